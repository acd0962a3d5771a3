"""Generates the flags in `docs/commands.md` from the parsers, and `docs/reference/` from the docstrings.

`test_docs.py` compares the result with the files. With `DCOS_ETCD_UPDATE_DOCS=1`, it writes them first.
"""

from __future__ import annotations

import argparse
import ast
import inspect
import re
import textwrap
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager
from datetime import timedelta
from functools import cache
from importlib import import_module
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple, get_args, get_origin

import dcos_etcd
from dcos_etcd import aio, dcos, kubernetes, testing
from dcos_etcd._base.output.report import ReportDisplay
from dcos_etcd._calls import options
from dcos_etcd._calls.signatures import read_signature
from dcos_etcd.cli._parsing.groups import _GROUPS
from dcos_etcd.cli._parsing.help import COMMANDS
from dcos_etcd.cli._parsing.parser import build_command_parser
from support.docs.problem_ids import insert_ids
from support.paths import ROOT
from support.sources import read_source

DOCS = ROOT / "docs"

NOTICE = "<!-- Generated from the docstrings: DCOS_ETCD_UPDATE_DOCS=1 pytest tests/docs/test_docs.py -k generated -->"

SECTIONS = {
    "functions": {
        "_commands.(backup|export|files|restore|verify)|_cluster.(defrag.api|diagnose.endpoints)": (
            "Backup, restore and diagnosis"
        ),
        "_commands.(copy|overview|ping|repository)": "Repositories",
        "_commands.(drill.api|install_etcd)": "Testing a restore",
        "_commands.log.api": "Listing changes",
        "_commands.compare": "Comparing",
        "_commands.revert.api": "Undoing a mistake",
        "_commands.put_back": "Putting keys back",
        "_cluster.(diagnose.all_members|fleet.tunnel|recover.api|replace.api)": "Recovering a cluster",
        "_cluster.diagnose.member|_machine.discovery.api": "Discovery",
    },
    "snapshots": {"_commands.(read|view)": "Snapshots"},
    "models": {
        "models.arguments": "Arguments",
        "models.snapshot": "Backups and snapshots",
        "models.repository": "Repositories",
        "models.job": "Jobs",
        "models.overview": "Several repositories",
        "models.copy": "Copies",
        "models.problem": "Problems of a job",
        "models.verification": "Verified backups",
        "models.restore": "Restores",
        "models.export": "Exports",
        "models.needs": "What else a restore needs",
        "models.files": "Included files",
        "models.salvage": "Salvages",
        "models.recovery": "Recoveries",
        "models.cluster": "Clusters",
        "models.diagnosis": "Diagnoses",
        "models.advice": "Advice",
        "models.defrag": "Defragmentations",
        "models.contents": "Contents of snapshots",
        "models.change_log": "Changes",
        "models.comparison": "Comparisons",
        "models.revert": "Undoing a mistake",
        "models.put_back": "Putting keys back",
        "models.setup": "Discovery",
        "models.install": "Installed releases of etcd",
    },
    "exceptions": {"exceptions": "Classes"},
}
"""The sections of each page about `dcos_etcd`, by a pattern for the modules that define their names."""

SHARED_ARGUMENTS = re.search(r"(?s)Each function blocks.*(?=PYTEST_DONT_REWRITE)", dcos_etcd.__doc__)[0]

INTRODUCTIONS = {
    "functions": ("Functions", None),
    "snapshots": ("Reading snapshots", "_commands.read"),
    "models": ("Data classes", "models"),
    "exceptions": ("Exceptions", "exceptions"),
    "aio": ("Async functions: `dcos_etcd.aio`", "aio"),
    "kubernetes": ("Kubernetes objects: `dcos_etcd.kubernetes`", "kubernetes"),
    "dcos": ("DC/OS masters: `dcos_etcd.dcos`", "dcos"),
    "testing": ("Test servers: `dcos_etcd.testing`", "testing"),
}
"""The title of each page, and the module whose docstring follows it."""

SPECIAL_METHODS = ("__len__", "__iter__", "__contains__", "__getitem__")

INTERNAL_RECORDS = ("PeerSetup",)
INTERNAL_FIELDS = {
    "DataDirInspection": (
        "last_write_index", "last_write_term", "end_index", "end_term", "terms", "runs", "committed_write_index",
        "applied_term", "samples",
    ),
    "MemberSetup": ("peer", "keep_dir", "data_doubt", "drift"),
}  # fmt: skip
"""Evidence for diagnoses and recoveries. These names are released, so they work, but the reference leaves them out."""

CLUSTER_FLAGS = "Cluster flags"
HEADINGS = {
    "job flags": "flags for checks and monitoring",
    "options": "other flags",
    "flags for all members": "flags for the members",
}
"""Headings of `--help` that have another name among the shared flags."""

NEVER_SHARED = ("--ask", "--yes", "--dry-run")
"""These say whether a command changes something, so they stay in its own table."""


# Flags


class Row(NamedTuple):
    """An argument in a table. Two commands share a flag if their rows are equal."""

    name: str
    invocation: str
    meaning: str


def list_rows(command: str) -> dict[Row, str]:
    """Returns the arguments of a command, each with the heading that it gets if it is shared."""
    parser, rows = build_command_parser(command), {}
    for group in parser._action_groups:
        for action in group._group_actions:
            if action.help == argparse.SUPPRESS or action.dest == "help":
                continue
            name = max(action.option_strings, key=len, default=str(action.metavar))
            where = "on a DC/OS master: " if "DC/OS" in str(group.title) else ""
            meaning = re.sub(r"(?<![\w-])(--?[a-z][\w-]*|\*[.\w]+|https?://[^\s),]+)", r"`\1`", str(action.help))
            if isinstance(action, argparse._AppendAction) and "repeated" not in meaning:
                meaning += "; can be repeated"
            title = next((title for title, flags in _GROUPS.items() if name in flags), group.title)
            title = group.title if group.title == "flags for containers" else HEADINGS.get(title, title)
            row = Row(name, parser._get_formatter()._format_action_invocation(action), where + meaning)
            rows[row] = title[0].upper() + title[1:]
    return rows


@cache
def group_shared_flags() -> dict[str, dict[Row, list[str]]]:
    """Returns the flags that several commands have, by heading, each with these commands."""
    users, headings, groups = defaultdict(list), {}, defaultdict(dict)
    for command in COMMANDS:
        for row, heading in list_rows(command).items():
            users[row].append(command)
            headings.setdefault(row, heading)
    for row, commands in users.items():
        if len(commands) > 1 and row.name.startswith("-") and row.name not in NEVER_SHARED:
            groups[headings[row]][row] = commands
    return dict(sorted(groups.items()))


def format_table(rows: Iterable[Row]) -> str:
    return "\n".join(
        ["| Argument | Meaning |", "|---|---|", *(f"| `{row.invocation}` | {row.meaning} |" for row in rows)]
    )


def format_names(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def format_shared_flags() -> Iterator[str]:
    """Yields a heading and a table for each group. The rarer meanings of a flag name their commands."""
    for heading, users in group_shared_flags().items():
        rows = []
        for name in dict.fromkeys(row.name for row in users):
            usual, *others = sorted((row for row in users if row.name == name), key=lambda row: -len(users[row]))
            rows += [usual, *(row._replace(meaning=f"in {format_names(users[row])}: {row.meaning}") for row in others)]
        # The cluster flags have a written introduction, and so a marker of their own.
        if heading != CLUSTER_FLAGS:
            yield from (f"### {heading}", format_table(rows))


def format_flags(command: str) -> str:
    """Returns the usage and the arguments of a command. `cluster` and `shared` stand for the shared flags."""
    groups = group_shared_flags()
    if command == "cluster":
        return format_table(groups[CLUSTER_FLAGS])
    if command == "shared":
        return "\n\n".join(format_shared_flags())
    parser, rows, links = build_command_parser(command), list_rows(command), []
    for heading, users in groups.items():
        if names := [row.name for row in rows if row in users]:
            anchor = heading.lower().replace(" ", "-").replace("/", "")
            links.append(f"- [{heading}](#{anchor}): {format_names(names)}")
    own = [row for row in rows if not any(row in users for users in groups.values())]
    parts = [f"`{parser.usage}`: {parser.description}.", own and format_table(own), "\n".join(links)]
    return "\n\n".join(filter(None, parts))


def insert_flags(page: str) -> str:
    return re.sub(
        r"(<!-- generated: flags of (\S+) -->\n).*?(<!-- end -->)",
        lambda found: f"{found[1]}\n{format_flags(found[2])}\n\n{found[3]}",
        page,
        flags=re.DOTALL,
    )


# Docstrings


def format_docstring(docstring: str | None, types: dict[str, str] | None = None) -> str:
    """Converts a docstring in Google's style to Markdown. `types` has the annotations of the attributes."""

    def format_item(found: re.Match[str]) -> str:
        annotation = (types or {}).get(found[1])
        return f"- `{found[1]}`{f' (`{annotation}`)' if annotation else ''}:"

    def format_section(found: re.Match[str]) -> str:
        title, body = found[1].replace("Args", "Arguments"), textwrap.dedent(found[2])
        if title in {"Returns", "Yields"}:
            return f"**{title}:** {body}"
        items = re.sub(r"^([\w*., ]+?):", format_item, re.sub(r"(?m)^    ", "\t", body), flags=re.MULTILINE)
        return f"**{title}:**\n\n" + items.replace("\t", "  ")

    def format_example(found: re.Match[str]) -> str:
        code = re.sub(r" *# doctest: .*", "", textwrap.dedent(found[0]))
        return f"```pycon\n{code}```\n"

    text = inspect.cleandoc(docstring or "") + "\n"
    text = re.sub(r"::\n\n((?:    .*\n)+)", lambda found: f":\n\n```text\n{textwrap.dedent(found[1])}```\n", text)
    text = re.sub(r"(?m)^ *>>> .*\n(?:.+\n)*", format_example, text)
    return re.sub(r"(?m)^(Args|Attributes|Returns|Yields|Raises|Warns):\n((?:    .*\n)+)", format_section, text).strip()


def parse_definition(item: Any) -> Any:
    """Returns the syntax tree of a function or class. Its annotations are the same text in every version of Python."""
    return ast.parse(textwrap.dedent(read_source(item))).body[0]


def format_default(value: object) -> str:
    if isinstance(value, timedelta):
        return f"timedelta(seconds={value.total_seconds():.0f})"
    return repr(value).replace("'", '"')


SHARED_TYPES = {
    field.target.id: field.annotation.slice.elts[0]
    for field in ast.walk(ast.parse(inspect.getsource(options).replace('["JobReport"]', "[JobReport]")))
    if isinstance(field, ast.AnnAssign) and ast.unparse(field.annotation).startswith("Annotated")
}


def format_signature(name: str, function: Any, *, is_method: bool = False) -> str:
    """Returns the signature of a function. Blocking functions return the result of the task that they wrap."""
    innermost = inspect.unwrap(function)
    tree = parse_definition(inspect.unwrap(getattr(innermost, "_like", innermost)))
    annotations = SHARED_TYPES | {one.arg: one.annotation for one in ast.walk(tree.args) if isinstance(one, ast.arg)}
    signature, parts = read_signature(function), []
    for one in list(signature.parameters.values())[is_method:]:
        if one.kind == one.KEYWORD_ONLY and not any(part.startswith("*") for part in parts):
            parts.append("*")
        stars = {one.VAR_POSITIONAL: "*", one.VAR_KEYWORD: "**"}.get(one.kind, "")
        default = "" if one.default is one.empty else f" = {format_default(one.default)}"
        parts.append(f"{stars}{one.name}: {ast.unparse(annotations[one.name])}{default}")
    returns = signature.return_annotation
    if hasattr(innermost, "_like"):
        returns = returns.__name__
    elif get_origin(returns) is AbstractContextManager and get_args(returns) == (None,):
        returns = "AbstractContextManager[None]"
    else:
        returns = re.sub(r"^(?:\w*Task|Job)\[(.*)\]$", r"\1", ast.unparse(tree.returns))
    result = "" if function.__name__ == "__init__" else f" -> {returns}"
    line = f"{name}({', '.join(parts)}){result}"
    if len(line) > 100:
        line = f"{name}(\n" + "".join(f"    {part},\n" for part in parts) + f"){result}"
    return "```py\n" + line.replace("'", '"') + "\n```"


def list_own_classes(cls: type) -> list[type]:
    """Returns the class and its base classes in this package, without those that have their own entry.

    The introduction of the functions describes what all reports have.
    """
    own = [base for base in cls.__mro__ if base.__module__.startswith("dcos_etcd") and base is not ReportDisplay]
    return [cls, *(base for base in own[1:] if not any(base in other.__mro__ for other in own[1:] if is_public(other)))]


def is_public(cls: type) -> bool:
    return any(cls.__name__ in module.__all__ for module in (dcos_etcd, testing, dcos, kubernetes))


def list_members(cls: type) -> dict[str, Any]:
    """Returns the public methods and properties. A method with several names appears under the first one."""
    members: dict[str, Any] = {}
    for base in list_own_classes(cls):
        inspect.getmembers(base)  # a method of a repository is made at its first use
        for name, member in vars(base).items():
            is_shown = not name.startswith("_") or name in SPECIAL_METHODS
            is_code = inspect.isfunction(member) or isinstance(member, property | classmethod | staticmethod)
            if is_shown and is_code and member.__doc__ and member not in members.values():
                members.setdefault(name, member)
    return members


def list_attribute_docstrings(cls: type) -> Iterator[str]:
    """Returns a list item for each attribute whose assignment is followed by a docstring."""
    for base in list_own_classes(cls):
        for node in ast.walk(parse_definition(base)):
            body = getattr(node, "body", None)
            for statement, after in pairwise(body if isinstance(body, list) else ()):
                if isinstance(statement, ast.AnnAssign | ast.Assign) and isinstance(after, ast.Expr):
                    name = re.split(r"[: ]", ast.unparse(statement))[0].removeprefix("self.")
                    if isinstance(after.value, ast.Constant) and not name.startswith("_"):
                        yield f"- `{name}`: {' '.join(after.value.value.split())}"


def format_class(name: str, cls: type) -> Iterator[str]:
    types = {
        ast.unparse(node.target): ast.unparse(node.annotation).replace("'", '"')
        for base in list_own_classes(cls)
        for node in parse_definition(base).body
        if isinstance(node, ast.AnnAssign)
    }
    if bases := [f"`{one.__name__}`" for one in cls.__bases__ if is_public(one) or issubclass(cls, BaseException)]:
        yield f"A subclass of {' and '.join(bases)}."
    has_constructor = cls in {dcos_etcd.Repository, testing.Cluster}
    if has_constructor:
        yield format_signature(name, cls.__init__, is_method=True)
    docstring = inspect.cleandoc(cls.__doc__ or "")
    for field in INTERNAL_FIELDS.get(name, ()):
        docstring = re.sub(rf"\n    {field}: .*(\n        .*)*", "", docstring)
    yield format_docstring(docstring, types)
    if has_constructor:
        yield format_docstring(cls.__init__.__doc__)
    yield "\n".join(list_attribute_docstrings(cls))
    for member_name, member in list_members(cls).items():
        yield f"#### `{name}.{member_name}`"
        if isinstance(member, property):
            yield f"A property of the type `{ast.unparse(parse_definition(member.fget).returns)}`."
        else:
            function = getattr(member, "__func__", member)
            yield format_signature(member_name, function, is_method=not isinstance(member, staticmethod))
        yield format_docstring(member.__doc__)


def format_entries(items: dict[str, Any]) -> Iterator[str]:
    for name, item in items.items():
        yield f"### `{name}`"
        if inspect.isclass(item):
            yield from format_class(name, item)
        else:
            yield from (format_signature(name, item), format_docstring(item.__doc__))


def is_in(pattern: str, item: Any) -> bool:
    """Returns whether a module with this pattern defines a function or class."""
    return re.fullmatch(pattern, item.__module__.removeprefix("dcos_etcd.")) is not None


def group_public_names() -> dict[str, dict[str, dict[str, Any]]]:
    """Returns the functions and classes by page, section and name."""
    hidden = {"__version__", "aio", *INTERNAL_RECORDS}
    items = {name: getattr(dcos_etcd, name) for name in dcos_etcd.__all__ if name not in hidden}
    pages = {
        page: {
            title: {name: item for name, item in items.items() if is_in(pattern, item)}
            for pattern, title in sections.items()
        }
        for page, sections in SECTIONS.items()
    }
    for page, module in (("dcos", dcos), ("testing", testing), ("kubernetes", kubernetes)):
        pages[page] = {"Functions and classes": {name: getattr(module, name) for name in module.__all__}}
    return pages


def link_classes(text: str, page: str, homes: dict[str, str]) -> str:
    """Turns names of classes into links, except in headings and code blocks."""

    def link(found: re.Match[str]) -> str:
        home = homes.get(found[1] or "")
        return f"[{found[0]}]({'' if home == page else f'{home}.md'}#{found[1].lower()})" if home else found[0]

    text = text.replace("`help(dcos_etcd)`", "[Functions](functions.md#functions)")
    return re.sub(r"(?ms)^```.*?^```|^#[^\n]*|`([A-Z]\w+)`", link, text)


def generate_pages() -> dict[Path, str]:
    """Returns the text that each generated page must have."""
    partly = {DOCS / "commands.md": insert_flags, DOCS / "reference/ids.md": insert_ids}
    pages = {page: insert(page.read_text(encoding="utf-8")) for page, insert in partly.items()}
    groups = group_public_names()
    names = {page: [name for items in sections.values() for name in items] for page, sections in groups.items()}
    for page, (title, module) in INTRODUCTIONS.items():
        introduction = SHARED_ARGUMENTS if module is None else import_module(f"dcos_etcd.{module}").__doc__
        parts = [f"# {title}", NOTICE, format_docstring(introduction)]
        for section, items in groups.get(page, {}).items():
            functions_first = dict(sorted(items.items(), key=lambda item: inspect.isclass(item[1])))
            parts += [f"## {section}", *format_entries(functions_first)]
        if page == "aio":
            methods = [f"Repository.{name}" for name in list_members(aio.Repository)]
            parts += ["## Coroutines", "\n".join(f"- `{one}`" for one in aio.__all__[1:] + methods)]
        # A name on the same page comes first. The anchor of `Diagnostic` is that of the function `diagnostic`.
        homes = {
            name: home for home in (*reversed(names), page) for name in names.get(home, ()) if name != "Diagnostic"
        }
        text = "\n\n".join(filter(None, parts)) + "\n"
        pages[DOCS / "reference" / f"{page}.md"] = link_classes(text, page, homes)
    return pages
