"""Wraps a message at words, and keeps the shell commands in it whole.

A message is a plain string, because it passes through exceptions, JSON, the core and the agents on other machines. So
its commands are recognized by how all messages write them: in quotes, or as the end of a sentence after a colon or
"run". A program that messages advise must be in `_PROGRAMS`.
"""

import re
import textwrap
from collections.abc import Iterator

from dcos_etcd._base.output.printable import ShellLine

COMMAND_INDENT = "    "

_PROGRAMS = (
    "dcos-etcdctl", "dcos-shell", "etcdctl", "etcdutl", "kubectl", "helm", "systemctl", "journalctl", "chmod", "chown",
    "docker", "mkdir", "mv", "pip", "k3s server", "rke2 server", "{ test",
)  # fmt: skip

# A word that `quote` has put into quotes. It can contain anything that would otherwise end a command.
_QUOTED_WORD = r"""(?:[\w-]+=)?\$?'[^']*'(?:"'"'[^']*')*"""
# A flag whose value is the output of another command.
_SUBSTITUTION = r'[\w-]+="\$\([^"]*\)"'
# A word that ends with a comma belongs to a sentence.
_WORD = rf"""(?:{_QUOTED_WORD}(?:; }})?|{_SUBSTITUTION}|[^\s'"]+?(?<!,))"""
_PROGRAM = "|".join((*map(re.escape, _PROGRAMS), r"/[\w./-]+/kubectl"))
_COMMAND = rf"(?:(?=ETCDCTL_\w+=){_WORD} )*(?:{_PROGRAM})(?: {_WORD})+?"
_SENTENCE_END = r"$|; |(?<=[\w'/])\. (?=[A-Z])|(?= \[[a-z-]+\]$)"
_AFTER_INTRODUCTION = r"(?:(?<=: )|(?<=\b[Rr]un ))"

_ADVISED_COMMAND = re.compile(
    rf'"({_COMMAND})"[.,;]?'
    rf"|{_AFTER_INTRODUCTION}'({_COMMAND})'[.,;]?"
    rf"|{_AFTER_INTRODUCTION}({_COMMAND})(?:{_SENTENCE_END})"
)
# A command that a sentence only mentions, as in "see 'dcos-etcdctl list'", stays in the sentence as one word.
_SPACED_WORD = re.compile(rf" *(?:\(?'{_COMMAND}'[^ ]*|[^ ]+)")


class LineBreaker(textwrap.TextWrapper):
    """Wraps text at spaces, and also after the commas in a list of URLs such as `http://a:2379,http://b:2379`."""

    wordsep_simple_re = re.compile(r"( +)|(?<=,)(?=[^ ,]*://)")


def split_commands(message: str) -> Iterator[str]:
    """Yield the text of a message and its commands in turn. Each command is a `ShellLine`."""
    position = 0
    for found in _ADVISED_COMMAND.finditer(message):
        yield message[position : found.start()].strip()
        yield ShellLine(next(filter(None, found.groups())))
        position = found.end()
    yield message[position:].strip()


def wrap_prose(prefix: str, message: str, width: int, indent: int) -> str:
    """Wrap a message that follows `prefix`. Each command gets a line of its own, however long it is."""
    lines: list[str] = []
    line = prefix
    for part in split_commands(message):
        if isinstance(part, ShellLine):
            lines += [line, COMMAND_INDENT + part]
            line = " " * indent
            continue
        for word in _SPACED_WORD.findall(part):
            if len(line + word) <= width:
                line += word
            else:
                lines.append(line)
                line = " " * indent + word.lstrip()
    return "\n".join(text.rstrip() for text in (*lines, line) if text.strip())
