"""Proves that the live values which Kubernetes has encrypted at rest can be read."""

import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from itertools import islice

from dcos_etcd import _core
from dcos_etcd._base.output.formats import escape_bytes, escape_line, format_count
from dcos_etcd._base.output.options import option
from dcos_etcd._calls.moments import choose_moment
from dcos_etcd._commands.files import read_contents
from dcos_etcd.models._problems import make_problems
lazy from dcos_etcd._commands.drill.choice import Source
lazy from dcos_etcd._commands.drill.runner import Drill
lazy from dcos_etcd._commands.read import Snapshot
lazy from dcos_etcd.models import Entry

_KIND = re.compile(rb"""(?:^|[{,]\s{0,99})["']?kind["']?: *["']?EncryptionConfig""", re.MULTILINE)
"""Tells a broken configuration from a file that only mentions one."""

_BATCH = 1000
"""The number of values between two chances to cancel."""

_MAX_KEY = 300
"""The number of bytes of an etcd key in a message."""


@dataclass
class _Tally:
    """Tries each value with each configuration, and counts the outcomes."""

    configs: dict[str, _core.KubernetesDecoder]
    is_included: bool
    opened: int = 0
    unproven: int = 0
    failed: int = 0
    by_config: Counter[str] = field(default_factory=Counter[str])
    first_failure: str = ""

    def add_batch(self, entries: Iterator[Entry]) -> bool:
        """Return false after the last entry."""
        entry = None
        for entry in islice(entries, _BATCH):
            if _core.kubernetes_form(entry.value) == "encrypted":
                self._add(entry)
        return entry is not None

    def _add(self, entry: Entry) -> None:
        results = {path: decoder.probe(entry.key, entry.value) for path, decoder in self.configs.items()}
        failures = [failure for failure in results.values() if failure]
        if len(failures) < len(results):
            self.opened += 1
            self.by_config.update(path for path, failure in results.items() if not failure)
        elif not results or any(lacks_kms for _, _, lacks_kms in failures):
            self.unproven += 1
        else:
            self.failed += 1
            code, message, _ = failures[0]
            if code == "kms" and self.is_included:
                # The decoder's message quotes the configuration, and included files are never shown.
                message = "needs a KMS provider that is not configured, or whose plugin does not decrypt it"
            self.first_failure = self.first_failure or f"{escape_bytes(entry.key[:_MAX_KEY])} {message}"


async def _read_included(drill: Drill, source: Source) -> dict[str, _core.KubernetesDecoder]:
    """Find the configurations among the included files by their content. If all are invalid, the drill fails."""
    if source.is_foreign:
        return {}
    files = await drill.run_task(read_contents(source.path, choose_moment(source.at, source.revision), drill.identity))
    configs: dict[str, _core.KubernetesDecoder] = {}
    invalid: list[str] = []
    for path, content in files.items():
        if decoder := _core.KubernetesDecoder.parse(content):
            configs[escape_line(path)] = decoder
        elif _KIND.search(content):
            invalid.append(f"the included {escape_line(path)} is no valid encryption configuration")
    if invalid and not configs:
        drill.unreadable = f"{invalid.pop(0)}; to see why, pass it as {option('encryption_config')}"
    drill.problems += make_problems("drill-incomplete", invalid)
    return configs


async def check_decryption(drill: Drill, source: Source, snapshot: Snapshot) -> None:
    """Decrypt and decode each encrypted value, and note the outcome in `drill`."""
    configs = drill.configs or await _read_included(drill, source)
    if drill.unreadable:
        return
    tally = _Tally(configs, is_included=drill.encryption_config is None)
    entries = await drill.call(snapshot.range)
    while await drill.call(partial(tally.add_batch, entries)):
        pass
    drill.decrypted = tally.opened
    complete = [path for path, count in tally.by_config.items() if count == tally.opened]
    drill.decrypted_with = tuple(complete[:1] or tally.by_config)
    if tally.opened and not complete:
        drill.warn(
            "key-elsewhere",
            f"no single encryption configuration opens all values: an API server that reads them all needs the keys "
            f"of {', '.join(tally.by_config)}",
        )
    if complete and (unfit := [path for path in configs if path not in complete]):
        drill.warn(
            "key-elsewhere",
            f"the included {', '.join(unfit)} can't open all values: after a restore, give the API server "
            f"{complete[0]}",
        )
    if tally.failed:
        count = format_count(tally.failed, "encrypted value")
        drill.unreadable = f"{count} can't be read with {', '.join(configs)}: {tally.first_failure}"
        if tally.is_included and source.backup is None:
            drill.warn(
                "key-elsewhere",
                "recorded changes contain no files. If a key was added after the backup, take a new backup, and test "
                f"this point in time with {option('encryption_config')}",
            )
    if tally.unproven:
        drill.unproven = f"that {format_count(tally.unproven, 'value')} encrypted at rest can be read"
        reason = (
            "no plugin of KMS v2 has answered; run the drill where the plugin works. KMS v1 can't be tested"
            if configs
            else "the backup includes no encryption configuration; back up the API server's "
            f"--encryption-provider-config file with {option('include')}, or pass it as {option('encryption_config')}"
        )
        drill.doubt("unproven", f"it is unproven {drill.unproven}, because {reason}")
