"""Sorts the flags of a long help under headings. A flag has the same heading in every command."""

import argparse

_MAX_UNGROUPED_FLAGS = 10

_GROUPS = {
    "flags for the new member": (
        "--data-dir", "--wal-dir", "--name", "--initial-cluster", "--initial-advertise-peer-urls",
        "--initial-cluster-token", "--replace", "--discard-old", "--owner",
    ),
    "flags for an earlier recovery": ("--resume", "--undo", "--id"),
    "flags that choose the data": (
        "--from-member", "--at", "--at-a", "--at-b", "--revision", "--revision-a", "--revision-b", "--since", "--until",
        "--revisions", "--prefix", "--exclude-prefix", "--deleted", "--namespace", "--all-namespaces", "--object",
        "--selector", "--field-selector",
    ),
    "flags that change the data": (
        "--bump-revision", "--compact", "--disable-auth", "--drop-leases",
    ),
    "retention flags": (
        "--keep-last", "--keep-hourly", "--keep-daily", "--keep-weekly", "--keep-monthly", "--keep-yearly",
        "--keep-within",
    ),
    "flags for corrupt data": ("--skip-hash-check", "--salvage", "--salvage-base"),
    "Kubernetes flags": ("--kubeconfig", "--context", "--etcd-prefix", "--new-addresses"),
    "encryption flags": ("--identity", "--recipient", "--recipients-file", "--no-encryption", "--encryption-config"),
    "output flags": (
        "--write-out", "--quiet", "--html", "--textfile", "--ping-url", "--keys-only", "--print-value-only", "--values",
        "--show-secrets", "--show-managed-fields",
    ),
    "flags for the transfer": ("--max-rate", "--stall-timeout"),
}  # fmt: skip


def group_flags(parser: argparse.ArgumentParser) -> None:
    """Move flags from a long list of options into groups, which come before the command's own groups.

    The flags that reach the cluster come first, because nearly every call needs them.
    """
    positionals, options, *own_groups = parser._action_groups
    first = [group for group in own_groups if group.title == "cluster flags"]
    shown = [action for action in options._group_actions if action.help != argparse.SUPPRESS]
    parser._action_groups = [positionals, *first, options]
    for title, flags in _GROUPS.items() if len(shown) > _MAX_UNGROUPED_FLAGS else ():
        actions = [action for action in shown if any(flag in flags for flag in action.option_strings)]
        if len(actions) > 1:
            parser.add_argument_group(title)._group_actions = actions
            options._group_actions = [action for action in options._group_actions if action not in actions]
    parser._action_groups += [group for group in own_groups if group not in first]
