"""Warns about what the decoder has left out."""

from collections import Counter

from dcos_etcd._base.notes import warn_caller
from dcos_etcd._base.output.formats import escape_line, format_count


class KubernetesWarning(UserWarning):
    """Objects have fields, kinds or versions that can't be decoded or converted, or a kind's name fits only partly."""


def warn(message: str) -> None:
    warn_caller(escape_line(message), KubernetesWarning)


def warn_unknown(unknown: Counter[str]) -> None:
    """Warn once about each item of `KubernetesObject.unknown`. `unknown` counts the objects that have it."""
    for message in describe_unknown(unknown):
        warn(message)


def describe_unknown(unknown: Counter[str]) -> list[str]:
    return [
        f"this version of dcos-etcd can't decode {what}, so {format_count(count, 'object')} "
        f"{'is' if count == 1 else 'are'} shown incompletely; a restore is not affected"
        for what, count in sorted(unknown.items())
    ]
