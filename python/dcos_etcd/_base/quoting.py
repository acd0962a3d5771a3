"""The quoting rules of systemd, as in systemd.syntax(7), systemd.exec(5) and systemd.service(5).

They look like those of a shell, but differ: for example, `#` after a value is part of the value.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

NAME = r"[A-Za-z_][A-Za-z0-9_]*"
"""The name of a variable."""

_BLANKS = " \t\r\n"
_QUOTED = r""""((?:[^"\\]|\\.)*)(?:"|\Z)|'((?:[^'\\]|\\.)*)(?:'|\Z)"""
_WORD = re.compile(rf"""(?:{_QUOTED}|\\.?|[^ \t\r\n"'\\])+""", re.DOTALL)
_ESCAPE = re.compile(r"\\(x[0-9a-fA-F]{2}|[0-3][0-7]{2}|u[0-9a-fA-F]{4}|U000[0-9a-fA-F]{5}|.)", re.DOTALL)
_LETTERS = dict(zip("abfnrtvs\\\"'", "\a\b\f\n\r\t\v \\\"'", strict=True))

# A line of an environment file. Quotes count only at the start of a value, and directly after other quotes.
_IN_QUOTES = r"""'([^']*)(?:'|\Z)[ \t]*|"((?:[^"\\]|\\.?)*)(?:"|\Z)[ \t]*"""
_CLOSED_QUOTES = r"""(?s)(?:(?:'[^']*'|"(?:[^"\\]|\\.)*")[ \t]*)*"""
_LINE = re.compile(
    rf"[#;][^\r\n]*|(?P<name>[^ \t\r\n][^=\r\n]*)"
    rf"(?:=[ \t]*(?P<quoted>(?:{_IN_QUOTES})*)(?P<bare>(?:\\.?|[^\r\n\\])*))?",
    re.DOTALL,
)


def split_words(text: str, *, c_escapes: bool = True) -> list[str]:
    r"""Split the value of `ExecStart=` or `Environment=`. Without `c_escapes`, `\n` is the letter n."""

    def unquote(found: re.Match[str]) -> str:
        inner = found[0] if found[0][0] == "\\" else found[1] or found[2] or ""
        return unescape(inner) if c_escapes else re.sub(r"(?s)\\(.)", r"\1", inner)

    pieces = re.compile(rf"{_QUOTED}|{_ESCAPE.pattern}", re.DOTALL)
    return [pieces.sub(unquote, word[0]) for word in _WORD.finditer(text)]


def split_environment(text: str) -> list[str]:
    """Split the value of `Environment=`. systemd ignores a word whose quotes are not closed."""
    # Only open quotes swallow an additional word.
    return split_words(f"{text} .")[:-1]


def unescape(text: str) -> str:
    """Replace the escape sequences of C. Unknown ones stay."""

    def replace(found: re.Match[str]) -> str:
        code = found[1]
        if len(code) == 1:
            return _LETTERS.get(code, found[0])
        if code[0] in "uU":
            return chr(int(code[1:], 16))
        return bytes([int(code[1:], 16) if code[0] == "x" else int(code, 8)]).decode(errors="surrogateescape")

    return _ESCAPE.sub(replace, text)


def parse_assignments(words: Iterable[str]) -> dict[str, str]:
    """Return the variables of words like `NAME=value`. Other words are ignored."""
    pairs = (word.partition("=") for word in words)
    return {name: value for name, equals, value in pairs if equals and re.fullmatch(NAME, name)}


class EnvLine(NamedTuple):
    """A line of an environment file that is not a comment.

    Attributes:
        number: Its position, from 1.
        name: The text before `=`, which need not be a valid name.
        value: `None` if the line has no `=`.
        is_open: Whether a quote is never closed, so that the value has the rest of the file.
        has_remark: Whether the value ends with what a shell would take for a comment.
    """

    number: int
    name: str
    value: str | None
    is_open: bool
    has_remark: bool


def scan_env_file(text: str) -> Iterator[EnvLine]:
    def unquote(found: re.Match[str]) -> str:
        return found[1] or re.sub(r'\\(?:(["\\`$])|\n)', r"\1", found[2] or "")

    def unescape_bare(text: str) -> str:
        return re.sub(r"(?s)\\(?:[\r\n]|(.)|\Z)|[ \t]+\Z", r"\1", text)

    number, position = 1, 0
    for line in _LINE.finditer(text):
        number, position = number + text.count("\n", position, line.start()), line.start()
        if line["name"] is not None:
            quoted, bare = line["quoted"] or "", line["bare"]
            yield EnvLine(
                number=number,
                name=line["name"].rstrip(_BLANKS),
                value=None if bare is None else re.sub(f"(?s){_IN_QUOTES}", unquote, quoted) + unescape_bare(bare),
                is_open=not re.fullmatch(_CLOSED_QUOTES, quoted),
                has_remark=bool(re.search(r"[ \t]#", quoted[-1:] + (bare or ""))),
            )


def parse_env_file(text: str) -> dict[str, str]:
    """Return the variables of an `EnvironmentFile=`. Nothing is expanded, and a line with `export` sets nothing."""
    return parse_assignments(f"{line.name}={line.value}" for line in scan_env_file(text) if line.value is not None)


def parse_service(text: str) -> Iterator[tuple[str, str]]:
    """Yield the names and values in the section `[Service]` of a unit file."""
    section = started = ""
    for line in [*re.split(r"\r\n|\n|\r", text.removeprefix("\ufeff")), ""]:
        if line.lstrip(_BLANKS).startswith(("#", ";")):
            continue
        if (len(line) - len(line.rstrip("\\"))) % 2:
            started += f"{line[:-1]} "
            continue
        whole, started = (started + line).strip(_BLANKS), ""
        name, equals, value = whole.partition("=")
        if whole.startswith("["):
            section = whole
        elif equals and section == "[Service]":
            yield name.rstrip(_BLANKS), value.lstrip(_BLANKS)


def expand_words(words: Iterable[str], variables: Mapping[str, str]) -> list[str]:
    """Replace variables in a command line. `${NAME}` stays in its word, and the word `$NAME` is split."""
    expanded: list[str] = []
    for word in words:
        if word.startswith("$") and not word.startswith(("${", "$$")):
            expanded += split_words(variables.get(word[1:], ""), c_escapes=False)
        else:
            expanded.append(
                re.sub(r"\$\$|\$\{([^}:]*)\}", lambda one: "$" if one[1] is None else variables.get(one[1], ""), word)
            )
    return expanded
