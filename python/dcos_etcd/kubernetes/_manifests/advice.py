"""Finds what the manifests alone do not bring back: volumes, the default account, and objects that refer to them."""

import base64
import zlib
from collections.abc import Iterator
from contextlib import suppress

from dcos_etcd import _core
from dcos_etcd._base.output.commands import Command
from dcos_etcd._base.output.formats import dump_json
from dcos_etcd.exceptions import ObjectDecodeError
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.kubernetes._manifests.result import Advice
from dcos_etcd.kubernetes._manifests.rules import DEFINITIONS
from dcos_etcd.kubernetes._resources import LAST_APPLIED, Object
lazy from dcos_etcd.kubernetes._store import Store

RELEASE: Object = {"spec": {"claimRef": {"uid": None, "resourceVersion": None}}}
"""The patch with which a released volume accepts a new PVC of the old name."""

# Helm writes the method near the end of a release, which is compressed.
_MAX_RELEASE_BYTES = 64 << 20
# Volumes have advice of their own, and the API server manages the addresses.
_NOT_SEARCHED = ("persistentvolumes", "ipaddresses.networking.k8s.io", "namespaces", DEFINITIONS)


def read(store: Store, kind: str, namespace: str | None, name: str) -> Field:
    """Return an object, or an empty field if it is missing or unreadable."""
    if entry := store.snapshot.get(store.key(store.resource(kind), namespace, name)):
        with suppress(ObjectDecodeError):
            return Field(store.decode(entry).to_dict(managed_fields=False))
    return Field(None)


def has_selector(store: Store, namespace: str | None, service: str) -> bool:
    """Return whether Kubernetes writes the Endpoints of a Service."""
    return bool(read(store, "services", namespace, service)["spec.selector"])


def _patch(target: str, patch: Object, *flags: str) -> str:
    return str(Command("kubectl", "patch", target, *flags, "--type=merge", "--patch", dump_json(patch)))


def for_claim(store: Store, claim: Field) -> Iterator[Advice]:
    """Yield the patch for the volume of a PVC."""
    name, volume_name = claim["metadata.name"].text, claim["spec.volumeName"].text
    if not volume_name:
        return
    policy = read(store, "persistentvolumes", None, volume_name)["spec.persistentVolumeReclaimPolicy"].text
    text = f"The PVC {name} is Pending until its volume {volume_name} is patched."
    if policy in ("Delete", "Recycle"):
        text = (
            f"The volume {volume_name} of the PVC {name} had the policy {policy}, so ITS DATA IS PROBABLY GONE. "
            "If the volume still exists, patch it. Otherwise the PVC stays Pending: restore the disk and its "
            "PersistentVolume, or delete the PVC and create it without spec.volumeName to get an empty volume."
        )
    elif not policy:
        text += " This volume is missing or unreadable here, so its data may be gone."
    yield Advice(text, _patch(f"persistentvolume/{volume_name}", RELEASE))


def find_settings(account: Field) -> Object:
    """Return what the account `default` has that a new one lacks."""
    patch = {name: account[name].value for name in ("automountServiceAccountToken", "imagePullSecrets")}
    patch = {name: value for name, value in patch.items() if value is not None}
    annotations = account["metadata.annotations"].mapping
    annotations.pop(LAST_APPLIED, None)
    metadata = {"annotations": annotations, "labels": account["metadata.labels"].mapping}
    if changed := {name: value for name, value in metadata.items() if value}:
        patch["metadata"] = changed
    return patch


def for_default_account(account: Field) -> Iterator[Advice]:
    """Yield the patch that repeats the changes to the account `default`. Kubernetes creates it before kubectl can."""
    if patch := find_settings(account):
        text = "The account default had settings of its own. Patch it, and then restart the pods that use it."
        yield Advice(text, _patch("serviceaccount/default", patch, f"--namespace={account['metadata.namespace'].text}"))


def is_release(secret: Field) -> bool:
    return secret["type"].text == "helm.sh/release.v1"


def _is_applied_by_server(release: Field) -> bool:
    """Return whether Helm has used server-side apply. Only Helm 4 does, and only it knows `--force-conflicts`."""
    try:
        packed = base64.b64decode(base64.b64decode(release["data.release"].text))
        return b'"apply_method":"ssa"' in zlib.decompressobj(wbits=31).decompress(packed, _MAX_RELEASE_BYTES)
    except ValueError, zlib.error:
        return False


def for_secret(secret: Field) -> Iterator[Advice]:
    """Yield the rollback for a release that `helm uninstall` had marked before it deleted this Secret."""
    labels = secret["metadata.labels"]
    if is_release(secret) and labels["status"].text == "uninstalling":
        name, version = labels["name"].text, labels["version"].text
        force = ["--force-conflicts"] * _is_applied_by_server(secret)
        words = ["helm", "rollback", f"--namespace={secret['metadata.namespace'].text}", *force, "--", name, version]
        text = f"The helm release {name} was being uninstalled, so helm can refuse to upgrade it before a rollback."
        yield Advice(text, str(Command(*words)))


def for_namespace(store: Store, namespace: str) -> Iterator[Advice]:
    """Yield the names of the objects without a namespace that refer to this one."""
    found = [name for name, content in _read_candidates(store, namespace) if _refers(content, namespace)]
    if found:
        text = f"These objects have no namespace and no manifest, but refer to {namespace}: {', '.join(found)}."
        if any("webhookconfigurations." in name for name in found):
            text += " A webhook whose pods are missing can refuse all new objects."
        yield Advice(text)


def _read_candidates(store: Store, namespace: str) -> Iterator[tuple[str, Object]]:
    for resource in store.select(None):
        if resource.definition is not None:
            yield f"{DEFINITIONS}/{resource.name}", resource.definition
        if resource.namespaced or resource.name in _NOT_SEARCHED:
            continue
        for entry in store.entries(resource, None):
            if namespace.encode() in entry.value or _core.kubernetes_form(entry.value) == "encrypted":
                with suppress(ObjectDecodeError):
                    found = store.decode(entry)
                    yield f"{resource.name}/{found.name}", found.to_dict(managed_fields=False)


def _refers(value: object, namespace: str) -> bool:
    if isinstance(value, list):
        return any(_refers(item, namespace) for item in value)
    if not isinstance(value, dict):
        return False
    if value.get("namespace") == namespace or (value.get("kind"), value.get("name")) == ("Namespace", namespace):
        return True
    return any(_refers(item, namespace) for item in value.values())
