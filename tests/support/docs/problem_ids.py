"""Generates the tables of `docs/reference/ids.md` from the table of problems in the core."""

import re

from dcos_etcd import _core
from support.paths import ROOT


def read_meanings():
    """Returns the doc comment of each id."""
    source = (ROOT / "src/base/problem/table.rs").read_text(encoding="utf-8")
    rows = re.findall(r'(?m)((?:^ +/// .*\n)+) +\w+ = "(.+)",$', source)
    return {name: " ".join(comment.replace("///", "").split()) for comment, name in rows}


def format_ids(wanted):
    meanings = read_meanings()
    rows = {name: fails for name, (kind, fails) in sorted(_core.problem_table().items()) if kind == wanted}
    if len(set(rows.values())) == 1:
        return "| Id | Meaning |\n|---|---|\n" + "".join(f"| `{name}` | {meanings[name]} |\n" for name in rows)
    return "| Id | Fails the job | Meaning |\n|---|---|---|\n" + "".join(
        f"| `{name}` | {'yes' if fails else 'with `--strict`'} | {meanings[name]} |\n" for name, fails in rows.items()
    )


def insert_ids(page):
    return re.sub(
        r"(?s)(<!-- generated: ids of (\w+) -->\n).*?(<!-- end -->)",
        lambda found: f"{found[1]}\n{format_ids(found[2])}\n{found[3]}",
        page,
    )
