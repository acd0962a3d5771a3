"""`replace-member` makes no plan that would cost the quorum, hit the wrong member, or stop halfway."""

from dataclasses import replace

import pytest

import dcos_etcd
from dcos_etcd import InvalidArgumentError
from dcos_etcd.models import Member
from dcos_etcd.testing import Cluster
from safeguards.sites import open_site
from support.faults.agent_calls import intercept
from support.faults.docker_faults import presenting


@pytest.fixture(scope="module")
def broken(tmp_path_factory):
    """A site whose last member is stopped."""
    with open_site(3, tmp_path_factory.mktemp("site")) as site:
        site.stop(site.members[2])
        yield site


@pytest.fixture
def spare(broken):
    """The member of the container `d`, which has never run."""
    cluster = Cluster(1, names="spare")
    cluster.members[0].data_dir.mkdir(parents=True, exist_ok=True)
    broken.docker.register(cluster, "d")
    yield cluster.members[0]
    cluster.close()


def test_a_voter_that_the_quorum_needs_is_not_replaced(broken):
    with broken.refuses("only 1 of the 3 members could go on without it"):
        dcos_etcd.replace_member("m2", containers=broken.containers)


def test_no_member_joins_a_half_of_a_split_cluster(site):
    site.cluster.stop()
    for half in site.members[:2]:
        half.extra_args.append("--force-new-cluster")
    site.start(*site.members[:2])

    with site.refuses(r"the others are split into different clusters \(a; b\)"):
        site.plan_replacement().apply()


def test_a_host_with_the_name_or_the_address_of_another_member_is_refused(broken, spare):
    for flag in ("--name=m2", f"--initial-advertise-peer-urls={broken.members[1].peer_url}"):
        spare.extra_args[:] = [flag]
        with broken.refuses("d is set up as the member m2"):
            broken.plan_replacement(host="d", skip_peer_check=True)


@pytest.mark.parametrize(
    ("name", "host", "message"),
    [
        ("", None, "the name of the member is empty"),
        ("m4", None, "m4 is no member; the members are m1, m2, m3"),
        ("m4", "c", "m4 is no member; the members are m1, m2, m3"),
    ],
)
def test_the_name_must_be_that_of_a_member(broken, name, host, message):
    with broken.refuses(message, InvalidArgumentError):
        dcos_etcd.plan_replacement(name, host=host, containers=broken.containers)


@pytest.mark.usefixtures("spare")
def test_a_name_of_two_members_chooses_neither(broken):
    def add_namesake(send):
        members = send()
        [old] = [member for member in members if member.name == "m3"]
        return (*members, replace(old, id="1"))

    with intercept("members", add_namesake), broken.refuses("m3 fits several members", InvalidArgumentError):
        broken.plan_replacement(host="d")


def test_the_new_host_must_exist_and_outlast_a_stop(broken):
    with broken.refuses("gone: .*No such container"):
        broken.plan_replacement(host="gone")
    with (
        presenting(broken.docker, "c", HostConfig={"NetworkMode": "host", "AutoRemove": True}),
        broken.refuses("c: .*was started with --rm"),
    ):
        broken.plan_replacement()


def test_a_loopback_url_in_another_network_is_refused(broken):
    with (
        presenting(broken.docker, "c", HostConfig={"NetworkMode": "container:c"}),
        broken.refuses("c has no peer URL that the others can reach"),
    ):
        broken.plan_replacement()


def test_a_member_that_applies_no_write_does_not_count(broken):
    def stall(send):
        survey = send()
        return replace(survey, evidence=replace(survey.evidence, answer="stuck"))

    with intercept("survey", stall, ["b"]), broken.refuses("the others do not agree on one timeline"):
        broken.plan_replacement()


def test_another_learner_must_go_first(broken, spare):
    learner = Member(id="1", name="m4", peer_urls=(spare.peer_url,), client_urls=(spare.client_url,), is_learner=True)

    with (
        intercept("members", lambda send: (*send(), learner)),
        broken.refuses("m3 could not join. First give the learner m4 .* a vote"),
    ):
        broken.plan_replacement()


def test_it_needs_the_login_of_root(single):
    single.cluster.enable_auth()

    with single.refuses("a: .*; give .*user.* with the role root"):
        dcos_etcd.plan_replacement("m2", containers="a")
