"""The work that `wide.py` measures: each command, its Python call, and its peer.

`recover` and `replace-member` need machines, and are in `recovery.py`. `install-etcd` only downloads.

In their texts, `{name}` stands for a value of `wide.Scene.names`.
"""

from __future__ import annotations

from typing import Literal, NamedTuple

PLAIN = ("flat", "deep", "large", "histories", "leases")
ALL = (*PLAIN, "objects")
ONE = ("flat",)
"""For work that hardly depends on the shape."""

_LIVE, _PREFIX = "--endpoints={url}", "--prefix={prefix}"
_GET = "{etcdctl} --endpoints={url} --command-timeout=10m get --prefix {prefix}"
_OPEN = "with dcos_etcd.open('{archive}') as snapshot: "
_LIST_PODS = "{kubectl} --kubeconfig={new} --cache-dir={new}.cache get pods -A"
_OBJECTS = f"{_OPEN}list(snapshot.kubernetes().list())"


class Work(NamedTuple):
    """One row for each of its `shapes`, and for each of `command` and `call` that it has.

    Attributes:
        command: The arguments of `dcos-etcdctl`.
        call: Python code with the same effect.
        peer: A shell command of other tools for the same job.
        needs: `deletion` if the live keys must be deleted before each run, and `pin` if the backup must be pinned.
        status: The exit status of the command.
        until: For a service, a shell command that waits for its first result. The service is stopped after that.
    """

    title: str
    command: str
    call: str
    peer: str = ""
    shapes: tuple[str, ...] = ALL
    needs: Literal["", "deletion", "pin"] = ""
    status: int = 0
    until: str = ""


WORKS = (
    Work(
        "backup",
        f"backup {{new}}.tar.zst {_LIVE}",
        "dcos_etcd.backup('{new}.tar.zst', endpoints='{url}')",
        "{etcdctl} --endpoints={url} snapshot save {new} && zstd -1 -T0 {new} && {etcdutl} snapshot status {new}",
    ),
    Work(
        "restore",
        "restore {archive} --data-dir={new}",
        "dcos_etcd.restore('{archive}', data_dir='{new}')",
        "zstd -d {zstd} -o {new}.db && {etcdutl} snapshot restore {new}.db --data-dir={new}",
    ),
    Work(
        "restore .db",
        "restore {database} --data-dir={new}",
        "dcos_etcd.restore('{database}', data_dir='{new}')",
        "{etcdutl} snapshot restore {database} --data-dir={new}",
    ),
    Work("status", "status {database}", "dcos_etcd.status('{database}')", "{etcdutl} snapshot status {database}"),
    Work("verify", "verify {archive}", "dcos_etcd.verify('{archive}')"),
    Work("export", "export {archive} {new}.db", "dcos_etcd.export('{archive}', '{new}.db')"),
    Work("stats", "stats {archive}", f"{_OPEN}snapshot.stats()"),
    Work("keys", "keys {archive}", f"{_OPEN}list(snapshot)", f"{_GET} --keys-only"),
    Work("keys --json", "keys {archive} --json", "", f"{_GET} --write-out=json"),
    Work("get", "get {archive} {key}", f"{_OPEN}snapshot['{{key}}']", shapes=PLAIN),
    Work(
        "get --history", "get {archive} {key} --history", f"{_OPEN}snapshot.history('{{key}}')", shapes=("histories",)
    ),
    Work("get --prefix", "get {archive} {prefix} --prefix", f"{_OPEN}sum(1 for _ in snapshot.range())", _GET),
    Work("get --prefix --json", "get {archive} {prefix} --prefix --json", "", f"{_GET} --write-out=json", PLAIN),
    Work(
        "to_arrow",
        "",
        f"import pyarrow\n{_OPEN}sum(map(len, pyarrow.RecordBatchReader.from_stream(snapshot.to_arrow())))",
    ),
    Work("diff", "diff {archive} {url} --only-keys", "dcos_etcd.compare('{archive}', '{url}')", _GET),
    Work("diff --json", "diff {archive} {empty} --only-keys --json", "", f"{_GET} --write-out=json", PLAIN, status=1),
    Work("log", "log {archive}", "dcos_etcd.log('{archive}')"),
    Work("objects", "objects {archive} -A", _OBJECTS, shapes=("objects",)),
    Work("objects -w yaml", "objects {archive} -A -w yaml", "", shapes=("objects",)),
    Work("diagnostic", f"diagnostic {_LIVE}", "dcos_etcd.diagnose('{url}')", shapes=ONE),
    Work("drill", "drill {archive} --members=1", "dcos_etcd.drill('{archive}', members=1)", shapes=ONE),
    Work("list", "list {repository}", "dcos_etcd.Repository('{repository}').list()", shapes=ONE),
    Work("check", "check {repository}", "dcos_etcd.Repository('{repository}').check()", shapes=ONE),
    Work(
        "prune",
        "prune {repository} --keep-last=1 --yes",
        "dcos_etcd.Repository('{repository}').prune(keep_last=1)",
        shapes=ONE,
    ),
    Work(
        "pin",
        "pin {repository} {backup} --reason=test",
        "dcos_etcd.Repository('{repository}').pin('{backup}', 'test')",
        shapes=ONE,
    ),
    Work(
        "unpin",
        "unpin {repository} {backup}",
        "dcos_etcd.Repository('{repository}').unpin('{backup}')",
        shapes=ONE,
        needs="pin",
    ),
    Work(
        "files",
        "files {encrypted} --identity={identity} --extract={new}",
        "dcos_etcd.files('{encrypted}', identity='{identity}', extract='{new}')",
        shapes=ONE,
    ),
    Work("completion", "completion bash", "", shapes=ONE),
    Work(
        "record",
        f"record {{new}}/ {_LIVE}",
        "with dcos_etcd.Repository('{new}').record_in_background(endpoints='{url}'): pass",
        shapes=ONE,
        until="ls {new}/snapshots/*.zst",
    ),
    Work(
        "serve",
        "serve {archive} --kubeconfig={new}",
        f"import os\n{_OPEN}\n with snapshot.kubernetes().serve('{{new}}'): assert os.system('{_LIST_PODS}') == 0",
        shapes=("objects",),
        until=f"test -s {{new}} && {_LIST_PODS}",
    ),
    Work("copy", "copy {repository} {new}", "dcos_etcd.copy('{repository}', '{new}')", shapes=ONE),
    Work(
        "put-back",
        f"put-back {{archive}} {_PREFIX} {_LIVE} --yes",
        "dcos_etcd.put_back('{archive}', '{url}', prefix='{prefix}')",
        shapes=PLAIN,
        needs="deletion",
    ),
    Work(
        "revert",
        f"revert {{mistake}} --revisions={{revision}} --deleted {_PREFIX} {_LIVE} --yes",
        "dcos_etcd.revert('{mistake}', '{url}', revisions=({revision}, {revision}), deleted=True, prefix='{prefix}')",
        shapes=PLAIN,
        needs="deletion",
    ),
    Work(
        "defrag",
        f"defrag {_LIVE} --yes",
        "dcos_etcd.defrag('{url}')",
        "{etcdctl} --endpoints={url} --command-timeout=10m defrag",
        ONE,
    ),
)
"""The works that write come last."""
