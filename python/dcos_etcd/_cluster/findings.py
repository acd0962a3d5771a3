"""The ids of all findings of `diagnostic`, including those of the core, and what follows from each."""

from typing import NamedTuple

SEVERITIES = ("critical", "warning", "info")


class Traits(NamedTuple):
    """How the judge and the report treat a finding.

    Attributes:
        message: The message if the judge finds it, with a place for the member.
        caution: What must not be done on the machine that has it.
        needs_data: The member can't go on with the data that it has.
        is_fault: It is repaired in place before any other step, even while the member still runs.
        is_judged: Its own advice is withheld while the judge has a step, because two repairs can harm each other.
        is_silence: It only says that a member does not answer, so it is left out if the cause is known.
        is_symptom: It follows from a member that does not work, so a report about that member explains it.
    """

    message: str = ""
    caution: str = ""
    needs_data: bool = False
    is_fault: bool = False
    is_judged: bool = False
    is_silence: bool = False
    is_symptom: bool = False


FINDINGS = {
    "access-denied": Traits("{} denies access"),
    "address-changed": Traits(
        "{} has a new address, and the cluster lists the old one",
        caution="etcd changes its list only with a quorum, so change the peer URL of one member at a time.",
    ),
    "address-not-here": Traits(),
    "alarm-corrupt": Traits(),
    "alarm-nospace": Traits(),
    "alarm-unknown": Traits(),
    "applied-index-lagging": Traits(),
    "certificate-expired": Traits(is_fault=True),
    "certificate-expires": Traits(),
    "certificate-unreadable": Traits(),
    "client-certificate-expired": Traits(),
    "cluster-id-mismatch": Traits(is_judged=True, is_symptom=True),
    "cluster-split": Traits("the members have different timelines"),
    "cluster-unreachable": Traits(is_judged=True, is_silence=True, is_symptom=True),
    "data-dir-damaged": Traits(
        "the etcd data of {} is corrupt", caution="Do not start etcd with this data.", needs_data=True
    ),
    "data-dir-elsewhere": Traits("the data of {} is not in the directory that its settings name", needs_data=True),
    "data-dir-missing": Traits(
        "{} has no etcd data",
        caution="If its volume is not mounted, mount it, and run this diagnosis again. Do not start etcd there: "
        "members without data can form an empty cluster, which replaces the data of the others.",
        needs_data=True,
    ),
    "data-dir-unreadable": Traits("the data directory of {} cannot be read"),
    "data-dir-write-cut-off": Traits(),
    "data-dir-wrong-owner": Traits(),
    "data-has-v2-keys": Traits(),
    "data-of-newer-etcd": Traits(),
    "data-of-other-member": Traits("{} has the data of another member"),
    "database-deleted": Traits(
        "the database of {} was deleted, and is lost when etcd stops", caution="Do not restart etcd.", needs_data=True
    ),
    "database-fragmented": Traits(),
    "database-near-quota": Traits(),
    "disk-full": Traits(is_fault=True),
    "disk-nearly-full": Traits(),
    "disk-slow": Traits(),
    "duplicate-member-id": Traits(is_judged=True, is_symptom=True),
    "endpoint-unreachable": Traits(is_judged=True, is_silence=True, is_symptom=True),
    "etcd-too-old": Traits("the etcd of {} is older than the cluster"),
    "even-voter-count": Traits(is_judged=True),
    "expected-member-missing": Traits(is_judged=True),
    "facts-incomplete": Traits(),
    "force-new-cluster": Traits(is_fault=True),
    "key-space-denied": Traits(),
    "key-space-mismatch": Traits("the members have different keys", needs_data=True),
    "key-space-not-compared": Traits(),
    "kubelet-down": Traits(),
    "learner-not-compared": Traits(),
    "linearizable-read-failed": Traits(is_judged=True, is_symptom=True),
    "local-etcd-silent": Traits("the etcd of {} does not answer"),
    "master-not-restored": Traits(),
    "masters-not-members": Traits(),
    "masters-split": Traits(),
    "masters-unclear": Traits(),
    "masters-unknown": Traits(),
    "member-cloned": Traits(
        "{} has a copy of another member's data",
        caution="Two servers with one id corrupt the cluster, so never run etcd with this copy.",
        needs_data=True,
    ),
    "member-is-learner": Traits("{} is a learner and has no vote", is_symptom=True),
    "member-list-mismatch": Traits(is_symptom=True),
    "member-not-examined": Traits(),
    "member-private": Traits(is_silence=True),
    "member-removed": Traits("the cluster does not have {} any more", needs_data=True),
    "member-restarts": Traits(),
    "member-slow": Traits(),
    "member-unreachable": Traits("{} can't be reached", is_judged=True, is_silence=True, is_symptom=True),
    "member-unstarted": Traits("{} is in the member list but has never started", is_symptom=True),
    "members-missing": Traits(),
    "members-only-in-database": Traits(),
    "members-unknown": Traits(),
    "mixed-versions": Traits(),
    "name-unresolved": Traits(is_symptom=True),
    "no-leader": Traits("{} has no leader", is_symptom=True),
    "not-a-master": Traits(),
    "old-peers-calling": Traits(),
    "other-etcd-answers": Traits(),
    "own-cluster": Traits("{} serves a cluster of its own", caution="Its clients see other keys.", needs_data=True),
    "own-writes": Traits(
        "{} has writes that the others lack",
        caution="Do not start etcd there: the others would overwrite these writes.",
        needs_data=True,
    ),
    "partition": Traits("a partition cuts {} off from the others"),
    "peer-certificate-unfit": Traits(is_fault=True),
    "peer-gauge-stale": Traits(is_judged=True),
    "peer-link-broken": Traits(is_judged=True),
    "peer-links-not-checked": Traits(),
    "peer-url-unused": Traits(is_fault=True, is_symptom=True),
    "peers-would-fail": Traits(),
    "process-paused": Traits(),
    "quorum-lost": Traits("quorum lost: the cluster does not serve", is_symptom=True),
    "quorum-unknown": Traits(is_symptom=True),
    "raft-index-lagging": Traits(),
    "recovery-blocked": Traits(),
    "recovery-unfinished": Traits(),
    "recovery-unknown": Traits(),
    "replacement-unfinished": Traits(),
    "requests-time-out": Traits("{} applies no write in time"),
    "runtime-down": Traits(),
    "second-etcd": Traits(),
    "serializable-read-failed": Traits(),
    "settings-changed": Traits(),
    "settings-unreadable": Traits(),
    "several-manifests": Traits(),
    "slow-read": Traits(),
    "start-file-missing": Traits(),
    "started-empty": Traits(),
    "unexpected-member": Traits(is_judged=True),
    "unit-disabled": Traits(),
    "unit-masked": Traits(),
    "version-loses-data": Traits(),
    "volume-not-mounted": Traits(),
    "wal-of-older-etcd": Traits(),
}


def traits_of(finding_id: str) -> Traits:
    """A newer agent can send an id that this release lacks."""
    return FINDINGS.get(finding_id, Traits())
