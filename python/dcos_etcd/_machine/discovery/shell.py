"""Reads a shell script that only sets variables and starts one program. Nothing is run."""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from dcos_etcd._base.quoting import NAME
from dcos_etcd._machine.discovery.launch import UNKNOWN, Launch

_EXPANSION = rf"\$\([^()]*\)|`[^`]*`|\$\{{[^{{}}]*\}}|\$(?:{NAME}(?![A-Za-z0-9_])|[@*0-9])"
_PIECE = rf"""'[^']*'|"(?:{_EXPANSION}|\\.|[^"\\$`]|\$(?![({{\w@*]))*"|{_EXPANSION}|\\.|[^ \t\n"'\\$`;&|<>()]"""
_TOKEN = re.compile(rf"[ \t]+|\\\n|#[^\n]*|(?P<end>[;\n])|(?P<word>(?:{_PIECE})+)|(?P<other>.)", re.DOTALL)


def read_script(text: str, arguments: Sequence[str], launch: Launch) -> Launch | None:
    """Return the program that a script starts, or `None` if the script does more than that."""
    statements = _split(text)
    if not statements:
        return None
    values, exported, directory = dict(launch.variables), set(launch.variables), launch.directory
    *preparations, command = statements
    for words in preparations:
        if words[0] == "cd" and len(words) == 2:  # noqa: PLR2004
            directory = replace(launch, directory=directory).absolute(_join(words[1], values, arguments))
        elif words[0] == "export":
            exported.update(word.partition("=")[0] for word in words[1:])
            _assign([word for word in words if "=" in word], values, arguments)
        elif not _is_harmless(words) and _assign(words, values, arguments):
            return None
    # Variables before a command are not yet set when its arguments are expanded.
    own = dict(values)
    rest = _assign(command, own, arguments)
    exported.update(word.partition("=")[0] for word in command[: len(command) - len(rest)])
    expanded = [field for word in rest[rest[:1] == ["exec"] :] for field in _expand(word, values, arguments)]
    variables = {name: value for name, value in own.items() if name in exported}
    return replace(launch, words=tuple(expanded), variables=variables, directory=directory) if expanded else None


def _split(text: str) -> list[list[str]]:
    """Return the unexpanded words of each command. The list is empty if the text has other syntax, such as a pipe."""
    statements: list[list[str]] = [[]]
    for token in _TOKEN.finditer(text):
        if token["other"]:
            return []
        if token["end"]:
            statements.append([])
        elif token["word"]:
            statements[-1].append(token["word"])
    return [words for words in statements if words]


def _is_harmless(words: list[str]) -> bool:
    is_option = re.fullmatch(r"set( -[eux]+| -[eux]*o (pipefail|errexit|nounset))+", " ".join(words))
    return bool(is_option) or words[0] in ("ulimit", "umask")


def _assign(words: list[str], values: dict[str, str], arguments: Sequence[str]) -> list[str]:
    """Apply the assignments at the start of a command, and return its other words."""
    for index, word in enumerate(words):
        if not re.match(f"{NAME}=", word):
            return words[index:]
        name, _, value = word.partition("=")
        values[name] = _join(value, values, arguments)
    return []


def _join(word: str, values: Mapping[str, str], arguments: Sequence[str]) -> str:
    return "".join(text for text, _ in _pieces(word, values, arguments))


def _expand(word: str, values: Mapping[str, str], arguments: Sequence[str]) -> list[str]:
    """Expand a word. The values of variables outside of quotes are split at blanks."""
    if word in ('"$@"', '"${@}"'):
        return list(arguments)
    fields: list[str | None] = [None]
    for text, is_split in _pieces(word, values, arguments):
        for index, part in enumerate(re.split(r"[ \t\n]+", text) if is_split else [text]):
            if index:
                fields.append(None)
            if part or not is_split:
                fields[-1] = (fields[-1] or "") + part
    return [field for field in fields if field is not None]


def _pieces(word: str, values: Mapping[str, str], arguments: Sequence[str]) -> Iterator[tuple[str, bool]]:
    """Yield the text of each part of a word, and whether it is split."""

    def look_up(expansion: str) -> str:
        if re.fullmatch(r"\$\{?[@*]\}?", expansion):
            return " ".join(arguments) if expansion == word or not arguments[1:] else UNKNOWN
        found = re.fullmatch(rf"\$\{{?({NAME})(?::-([^$`\"'\\}}]*))?\}}?", expansion)
        if not found or (found[1] in ("HOSTNAME", "HOME", "USER", "PWD") and found[1] not in values):
            return UNKNOWN
        return values.get(found[1]) or found[2] or ""

    def in_quotes(found: re.Match[str]) -> str:
        return found[0][1:].strip("\n") if found[0][0] == "\\" else look_up(found[0])

    for piece in re.findall(_PIECE, word, re.DOTALL):
        if piece[0] == "'":
            yield piece[1:-1], False
        elif piece[0] == '"':
            yield re.sub(rf'\\["\\$`\n]|{_EXPANSION}', in_quotes, piece[1:-1]), False
        elif piece[0] in "$`":
            yield look_up(piece), True
        elif piece != "\\\n":
            yield piece[-1], False
