"""Accepts the snapshot commands of `etcdctl`, and explains unknown commands and flags."""

import argparse
import re
import sys
from collections.abc import Callable, Collection, Sequence
from functools import partial
lazy from difflib import SequenceMatcher, get_close_matches

from dcos_etcd._base.output.commands import PROGRAM
from dcos_etcd._calls.etcdctl_variables import UNSUPPORTED_VARIABLES
from dcos_etcd.exceptions import CorruptSnapshotError

_MIN_SIMILARITY = 0.75
# A wrong letter leaves one character of each name without a match.
_MAX_UNMATCHED = 2

_SNAPSHOT_COMMANDS = {"save": "backup", "status": "status", "restore": "restore"}
_COMMANDS_ONLY_IN_ETCDCTL = (
    "auth", "del", "downgrade", "elect", "lease", "lock", "make-mirror", "member promote", "member update",
    "move-leader", "put", "role", "txn", "user", "watch",
)  # fmt: skip

_COMMAND_HINTS = {
    **{command: f"use 'etcdctl {command}'" for command in _COMMANDS_ONLY_IN_ETCDCTL},
    **dict.fromkeys(
        ("alarm", "endpoint", "health", "member"),
        f"'{PROGRAM} diagnostic' shows the members, their health and their alarms",
    ),
    **{
        f"member {verb}": f"'{PROGRAM} replace-member NAME' removes a broken member and adds it again; to change the "
        f"size of the cluster, use 'etcdctl member {verb}'"
        for verb in ("add", "remove")
    },
    "alarm disarm": f"'{PROGRAM} defrag' frees space, and then clears NOSPACE; '{PROGRAM} diagnostic' names the repair "
    "for CORRUPT",
    **dict.fromkeys(
        ("compact", "compaction"),
        f"'{PROGRAM} defrag --compact' drops all old versions and frees their space; to compact up to a revision, use "
        "'etcdctl compaction'",
    ),
    "snapshot": "use 'snapshot save', 'snapshot status' or 'snapshot restore'",
    **dict.fromkeys(("snapshots", "snapshot list", "snapshot ls"), f"'{PROGRAM} list REPO' lists the backups"),
    "forget": f"'{PROGRAM} prune REPO' deletes old backups",
    "ls": f"'{PROGRAM} keys PATH' lists the keys of a backup, and '{PROGRAM} list REPO' the backups",
    "dump": f"'{PROGRAM} get PATH KEY' prints a value",
    "init": f"a repository needs no setup: '{PROGRAM} backup DIR/' creates it",
    **dict.fromkeys(
        ("undo", "rollback", "roll-back"),
        f"'{PROGRAM} revert' undoes changes to keys, which '{PROGRAM} log' finds; '{PROGRAM} recover' rolls the whole "
        f"cluster back to a backup; '{PROGRAM} recover --undo' undoes a recovery",
    ),
}
"""Commands of etcdctl, restic and other tools. An entry with two words comes before that for its first word."""

LOGIN_HINT = "log in with --user, or with --cert and --key"

_FLAG_HINTS = {
    "--auth-jwt-token": LOGIN_HINT,
    **dict.fromkeys(("-r", "--repo"), "the repository is the first argument, or else in DCOS_ETCD_REPOSITORY"),
    "--hex": "keys and values that are not text are printed as base64; leave the flag out",
    "--timeout": "leave it out; --dial-timeout and --command-timeout limit the requests to a cluster",
    "-d": UNSUPPORTED_VARIABLES["ETCDCTL_DISCOVERY_SRV"][1],
}

_TIME_FLAGS = {
    "--at": "TIME chooses the point in time",
    "--to": "TIME returns to the state at that time",
    "--at-a": "TIME chooses the point in time of A",
    "--at-b": "TIME chooses the point in time of B",
    "--since": "TIME chooses the first change",
    "--until": "TIME chooses the last change",
}
_ENCRYPTION_FLAGS = {
    "--recipient": "KEY encrypts with an age public key",
    "--recipients-file": "FILE reads the public keys from a file",
    "--identity": "FILE decrypts a backup",
}
_SYNONYMS = {
    **dict.fromkeys(("--at", "--to", "--time", "--timestamp", "--target-time", "--date"), _TIME_FLAGS),
    "--revision": {"--revisions": "FIRST-LAST chooses the changes", "--revision-a": "R chooses the revision of A"},
    "--revisions": {"--revision": "R chooses the state", "--deleted": "FIRST-LAST chooses the deletions"},
    "--delete-created": {"--delete-extra": "deletes the keys that are not in the snapshot"},
    "--delete-extra": {"--delete-created": "deletes what was created since"},
    "--missing": {"--deleted": "restores only what was deleted"},
    "--read-all": {"--all": "reads all files"},
    # It is a directory in restic, and a time in pgBackRest.
    "--target": {"--data-dir": "DIR names the data directory", **_TIME_FLAGS},
    "--force": {
        "--yes": "carries out the plan",
        "--replace": "replaces an existing data directory",
        "--allow-other-cluster": "accepts backups of another cluster",
    },
    "--encrypt": _ENCRYPTION_FLAGS,
    "--password-file": {**_ENCRYPTION_FLAGS, "--user": "NAME logs in to etcd, with the password in ETCDCTL_PASSWORD"},
    "--include": {"--prefix": "P chooses the keys that start with P"},
    "--exclude": {"--exclude-prefix": "P leaves out the keys that start with P"},
    "--older-than": {"--keep-within": "DURATION keeps the backups of that period, so that older ones can go"},
}
"""Flags of other commands and tools, with those for the same purpose. A similar spelling would mislead."""


def add_switch(group: argparse._ActionsContainer, flag: str, help_text: str = argparse.SUPPRESS) -> None:
    """Add a flag whose value `false` differs from leaving it out. `normalize_bools` turns it into `--no-NAME`."""
    add = partial(group.add_argument, dest=flag[2:].replace("-", "_"), default=argparse.SUPPRESS)
    add(flag, action="store_true", help=help_text)
    add(f"--no-{flag[2:]}", action="store_false", help=argparse.SUPPRESS)


def translate_command(command_and_arguments: list[str]) -> list[str]:
    """Replace `snapshot save`, `snapshot status` and `snapshot restore` by the commands of this program.

    All other commands are returned unchanged.
    """
    if command_and_arguments[0] == "snapshot" and command_and_arguments[1:2]:
        replacement = _SNAPSHOT_COMMANDS.get(command_and_arguments[1])
        return [replacement, *command_and_arguments[2:]] if replacement else command_and_arguments
    return command_and_arguments


def run_like_etcdctl(run_command: Callable[[argparse.Namespace], int], flags: argparse.Namespace) -> int:
    """Run a command. If its snapshot is corrupt, print the first defect like `etcdctl`, and raise the error again.

    Scripts that were written for `etcdctl snapshot` search the output for the printed line `Error: ...`.
    """
    try:
        return run_command(flags)
    except CorruptSnapshotError as error:
        print(f"Error: {error.defects[0]}", file=sys.stderr)
        raise


def command_hint(words: Sequence[str], known_commands: Collection[str]) -> str:
    """Return what to use instead of the unknown command with which `words` begin, or how to list all commands."""
    return (
        _COMMAND_HINTS.get(" ".join(words[:2]))
        or _COMMAND_HINTS.get(words[0])
        or _suggest(words[0], known_commands)
        or f"run '{PROGRAM} --help' for all commands"
    )


def flag_hint(unknown_flag: str, program: str, known_flags: Collection[str]) -> str:
    """Return what to use instead of an unknown flag, or how to list all flags."""
    variable = f"ETCDCTL_{unknown_flag.strip('-').replace('-', '_').upper()}"
    hint = UNSUPPORTED_VARIABLES[variable][1] if variable in UNSUPPORTED_VARIABLES else _FLAG_HINTS.get(unknown_flag)
    if hint:
        is_usable = all(flag in known_flags for flag in re.findall("--[a-z-]+", hint))
        return hint if is_usable else "this command has no use for it; leave the flag out"
    help_command = f"'{program} --help' lists all flags"
    if unknown_flag in _SYNONYMS:
        meant = [f"{flag} {effect}" for flag, effect in _SYNONYMS[unknown_flag].items() if flag in known_flags]
        return "; ".join([*meant, help_command])
    candidates = [flag for flag in known_flags if flag.startswith(unknown_flag) or _is_typo(unknown_flag, flag)]
    suggestion = _suggest(unknown_flag, candidates)
    return f"{suggestion} {help_command}" if suggestion else help_command


def _is_typo(typed: str, flag: str) -> bool:
    """Return whether two flags differ only by a typo, such as a wrong letter or two swapped ones.

    A flag with another word has another meaning: `--keep-tag` is not `--keep-last`, nor `--password-file` `--password`.
    """
    typed, flag = typed.lstrip("-").replace("_", "-"), flag.lstrip("-")
    matcher = SequenceMatcher(None, typed, flag)
    unmatched = len(typed) + len(flag) - 2 * sum(block.size for block in matcher.get_matching_blocks())
    return unmatched <= _MAX_UNMATCHED and matcher.ratio() >= _MIN_SIMILARITY


def _suggest(unknown_name: str, known_names: Collection[str]) -> str | None:
    """Return "did you mean NAME?", or `None` if no known name is similar."""
    similar = [known for known in known_names if known.startswith(unknown_name)] or get_close_matches(
        unknown_name, known_names, n=1, cutoff=_MIN_SIMILARITY
    )
    return f"did you mean {similar[0]}?" if similar else None
