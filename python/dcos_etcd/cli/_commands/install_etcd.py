"""The command `dcos-etcdctl install-etcd`: downloads an official etcd release for drills and test servers."""

import argparse

from dcos_etcd._commands.install_etcd import install_etcd
from dcos_etcd._servers import install
from dcos_etcd.cli._output import DONE, would
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._report import print_result


def _add_args(parser: argparse.ArgumentParser) -> None:
    parser.usage = f"{parser.prog} [VERSION] [flags]"
    parser.add_argument(
        "release",
        metavar="VERSION",
        nargs="?",
        help="a full version, or a release line such as 3.6 for the release that dcos-etcd was tested with "
        f"(default {install.resolve_version(None)})",
    )
    parser.add_argument("--mirror", metavar="URL", help="download from URL instead of etcd's releases on GitHub")
    shared.add_output_flags(parser, "table", "json")


def _run(flags: argparse.Namespace) -> int:
    report = install_etcd(flags.release, mirror=flags.mirror, dry_run=flags.dry_run)
    if report.state == "not installed":
        would(f"download {install.archive_url(report.version, flags.mirror)}")
    print_result(report, flags.write_out)
    return DONE


SPEC = Spec(_add_args, _run, has_repository=False, dry_run="say what would be downloaded, and where it would go")
