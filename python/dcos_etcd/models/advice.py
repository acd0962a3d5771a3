"""Advice as a value: a list of sentences, conditions and commands, which becomes text only to be shown."""

from collections.abc import Iterable, Iterator
from dataclasses import field, replace
from typing import Literal, TypeAlias

from dcos_etcd._base.model import model
from dcos_etcd._base.output.commands import Command

_INDENT = "  "


@model
class AdviceStep:
    """One part of the advice of a `Finding`.

    Attributes:
        kind: `sentence`, `command`, or `condition`. Take the steps after a condition only if it is true. Of several
            commands in a row, run each only if the one before has succeeded.
        text: The words, or a line for the shell of `Finding.host`.
        needs: What a command works on. `shell`: only the operator's programs. `files`: the files or the services of a
            member, as root. `etcd`: a connection to etcd. `None` for other steps.
        words: For a command that needs `etcd` and names no endpoint itself: its program and arguments, without the
            flags for the connection.
        can_ask: True for a command that has a plan to confirm, and takes `--ask` on a terminal. A program adds `--yes`
            instead.
    """

    kind: Literal["sentence", "condition", "command"]
    text: str
    needs: Literal["shell", "files", "etcd"] | None = None
    words: tuple[str, ...] = ()
    can_ask: bool = field(default=False, compare=False, repr=False)


Advice: TypeAlias = tuple[AdviceStep, ...]
Part: TypeAlias = str | AdviceStep | Iterable["Part"] | None


def condition(text: str) -> AdviceStep:
    """Return what must be true for the next steps, such as "Only if it is gone"."""
    return AdviceStep(kind="condition", text=text)


def in_shell(command: Command | str) -> AdviceStep:
    """Return a command that reaches the members by itself, or needs none."""
    return AdviceStep(kind="command", text=str(command), needs="shell")


def with_plan(command: Command) -> AdviceStep:
    """Return a command of `recover` or `replace-member`. Its sentence must be true with `--ask` and without."""
    return replace(in_shell(command), can_ask=True)


def on_files(*commands: Command | str) -> AdviceStep:
    """Return commands with the paths or the services of a member."""
    return AdviceStep(kind="command", text=" && ".join(map(str, commands)), needs="files")


def on_etcd(command: Command) -> AdviceStep:
    """Return a command that connects to etcd."""
    return AdviceStep(kind="command", text=str(command), needs="etcd", words=command.without_connection())


def join(*parts: Part) -> Advice:
    """Return the steps of all parts. A text is a sentence, and empty parts are left out."""
    steps: list[AdviceStep] = []
    for part in filter(None, parts):
        if isinstance(part, str):
            steps.append(AdviceStep(kind="sentence", text=part.strip()))
        else:
            steps += [part] if isinstance(part, AdviceStep) else join(*part)
    return tuple(steps)


def add_ask(steps: Advice) -> Advice:
    """Return the steps for a person, who gets the plan and the question in one run."""
    return tuple(replace(step, text=f"{step.text} --ask") if step.can_ask else step for step in steps)


def list_lines(steps: Advice) -> Iterator[tuple[str, bool]]:
    """Yield each line, and whether it is a command. A condition begins a new line."""
    lines: list[list[AdviceStep]] = []
    last = ""
    for step in steps:
        if step.kind == last or (last, step.kind) == ("condition", "sentence"):
            lines[-1].append(step)
        else:
            lines.append([step])
        last = step.kind
    for line in lines:
        is_command = line[0].kind == "command"
        texts = (f"{step.text}:" if step.kind == "condition" else step.text for step in line)
        yield (" && " if is_command else " ").join(texts), is_command


def format_advice(steps: Advice) -> str:
    """Write advice as in `Finding.advice`."""
    return "\n".join(_INDENT + text if is_command else text for text, is_command in list_lines(steps))


def format_inline(steps: Advice) -> str:
    """Write advice for an error message, which is one line."""
    return " ".join(f'"{text}".' if is_command else text for text, is_command in list_lines(steps))
