"""Measures `dcos-etcdctl log` on a million recorded revisions of a real etcd: `make bench NAME=find_change`."""

from __future__ import annotations

from functools import partial
from pathlib import Path

from change_log import RESTORES, find_last_revision, format_row, record_scenario
from report import format_table
from runner import OURS, create_parser, open_benchmark


def main() -> None:
    """Run the measurements and print the table."""
    parser = create_parser(__doc__)
    parser.add_argument("--repositories", type=Path, help="existing directory in which recorded changes are kept")
    with open_benchmark(parser, gib=3) as bench:
        [scenario] = (one for one in RESTORES if one.name == "million")
        repository = (bench.options.repositories or bench.directory) / scenario.name
        if not repository.exists():
            record_scenario(bench, scenario, repository)
        commands = {
            "`log` of 1,000,000 revisions of 0.5 kB": [],
            "`log --deleted` of the same": ["--deleted"],
            "`log` of their last 1,000": ["--revisions", f"{find_last_revision(repository) - 999}-"],
        }
        bench.repeat(
            [partial(bench.measure, title, [OURS, "log", repository, *flags]) for title, flags in commands.items()]
        )
        rows = [format_row(title, bench[title].wall, "s", bench[title].peak) for title in commands]
    print(format_table(["work", "measured", "memory, MiB"], rows))


if __name__ == "__main__":
    main()
