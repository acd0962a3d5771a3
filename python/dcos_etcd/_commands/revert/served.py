"""Chooses for each object a version of its API that the server serves.

An object stays stored in an old version of its CRD until its next write.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import cache

from dcos_etcd._commands.revert.kubectl import Api, Ref, RefusedError
from dcos_etcd.kubernetes._field import Field
lazy from dcos_etcd._commands.revert.cases import Case


def choose_versions(api: Api, cases: Iterable[Case]) -> Iterator[tuple[Case, str | None]]:
    """Yield each object with the version for its requests, and why there is none."""

    @cache
    def discover(path: str) -> Field:
        return Field(api.get(Ref(path, "", None, None)))

    @cache
    def list_served(api_version: str, plural: str) -> list[str]:
        try:
            if plural in discover(api_version)["resources"].texts("name"):
                return [api_version]
            versions = discover(f"{api_version.partition('/')[0]}/")["versions"].texts("groupVersion")
            return [one for one in versions if plural in discover(one)["resources"].texts("name")]
        except RefusedError:
            return [api_version]  # the requests for the objects will name the cause

    for case in cases:
        stored = case.ref.api_version
        served = list_served(stored, case.ref.plural) or _list_defined(case) or [stored]
        if stored in served:
            yield case, None
        elif case.has_equal_versions or not case.old:
            yield replace(case, ref=case.ref._replace(api_version=served[0])), None
        else:
            way = f"print it with 'dcos-etcdctl objects --manifests --revision {case.revision}', and convert it by hand"
            yield case, f"it is stored as {stored}, but only {', '.join(served)} is served; {way}"


def _list_defined(case: Case) -> list[str]:
    """Return the versions that the CRD serves when it is back."""
    versions = Field(case.resource.definition)["spec.versions"]
    return [f"{case.resource.group}/{one['name'].text}" for one in versions if one["served"].value]
