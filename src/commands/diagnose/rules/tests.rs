//! Tests of the diagnosis rules. Each test changes the facts about a healthy cluster, and checks the findings.

use super::membership::{are_two_servers, require_expected};
use super::{Expected, all_compared, apply_rules, group_keys};
use crate::base::facts::{Alarm, HashKv, Member, MemberList, MemberListHeader};
use crate::commands::diagnose::{EndpointFacts, Finding, MemberPosition, Severity, StatusSample, TestReadResult};

const MIB: i64 = 1024 * 1024;
const COPY_URL: &str = "http://10.0.9.1:2379";

/// Returns the facts about a healthy cluster. Its members have the names `m1`, `m2` and so on, the ids 1, 2 and so on,
/// and the endpoints `http://10.0.0.1:2379`, `http://10.0.0.2:2379` and so on. The first member is the leader.
fn healthy_cluster(member_count: u64) -> Vec<EndpointFacts> {
    let member = |id| Member {
        id,
        name: format!("m{id}"),
        peer_urls: vec![format!("http://10.0.0.{id}:2380")],
        client_urls: vec![format!("http://10.0.0.{id}:2379")],
        is_learner: false,
    };
    let members: Vec<Member> = (1..=member_count).map(member).collect();
    let healthy_read = TestReadResult { healthy: true, took_seconds: 0.002, error: None };
    let entry = |member: &Member| EndpointFacts {
        endpoint: member.client_urls[0].clone(),
        given: member.id == 1,
        reachable: true,
        member_id: Some(member.id),
        cluster_id: Some(0xc1),
        name: Some(member.name.clone()),
        version: Some("3.5.30".to_owned()),
        db_size: Some(20480),
        db_size_in_use: Some(16384),
        db_size_quota: Some(0),
        leader: Some(1),
        is_learner: Some(false),
        raft_term: Some(2),
        raft_index: Some(100),
        raft_applied_index: Some(100),
        revision: Some(50),
        linearizable: Some(healthy_read.clone()),
        serializable: Some(healthy_read.clone()),
        hash_kv: Some(HashKv { hash: 0xabcd, revision: 50, compact_revision: -1 }),
        member_list: Some(MemberList {
            header: MemberListHeader { cluster_id: 0xc1, member_id: member.id, raft_term: 2 },
            members: members.clone(),
        }),
        ..EndpointFacts::default()
    };
    members.iter().map(entry).collect()
}

/// Changes the facts so that a member does not answer.
fn make_unreachable(entry: &mut EndpointFacts) {
    *entry = EndpointFacts {
        endpoint: entry.endpoint.clone(),
        error: Some("Connection refused (os error 111)".to_owned()),
        member_id: entry.member_id,
        name: entry.name.clone(),
        ..EndpointFacts::default()
    };
}

/// Changes the facts so that only the first member answers. This member has no leader.
fn lose_quorum(endpoints: &mut [EndpointFacts]) {
    endpoints[1..].iter_mut().for_each(make_unreachable);
    endpoints[0].leader = Some(0);
    endpoints[0].linearizable = Some(failed_read());
}

fn failed_read() -> TestReadResult {
    TestReadResult { healthy: false, took_seconds: 5.0, error: Some("no answer within 5 s".to_owned()) }
}

fn change_member(endpoints: &mut [EndpointFacts], member_index: usize, change: impl Fn(&mut Member)) {
    for list in endpoints.iter_mut().filter_map(|entry| entry.member_list.as_mut()) {
        change(&mut list.members[member_index]);
    }
}

/// Adds a server that uses the id of the first member, and has different data.
fn add_server_with_copied_id(endpoints: &mut Vec<EndpointFacts>) {
    let mut copy = endpoints[0].clone();
    copy.endpoint = COPY_URL.to_owned();
    (copy.raft_index, copy.raft_term, copy.leader) = (Some(9000), Some(7), Some(5));
    copy.hash_kv.as_mut().unwrap().hash = 1;
    copy.duplicate_id_proof = status_samples(&[100, 9000, 100, 9001, 101]);
    endpoints.push(copy);
}

/// Returns status samples with these raft indexes, which alternate between two endpoints.
fn status_samples(raft_indexes: &[u64]) -> Vec<StatusSample> {
    let endpoints = ["http://10.0.0.1:2379", COPY_URL].into_iter().cycle();
    let sample = |(endpoint, index): (&str, &u64)| StatusSample {
        endpoint: endpoint.to_owned(),
        raft_term: 2,
        raft_index: *index,
        revision: 50,
    };
    endpoints.zip(raft_indexes).map(sample).collect()
}

fn ids(findings: &[Finding]) -> Vec<&'static str> {
    findings.iter().map(|finding| finding.id).collect()
}

fn check(endpoints: &[EndpointFacts], members: &[String]) -> Vec<Finding> {
    apply_rules(endpoints, Expected { members, flag: "--expect" })
}

/// Returns the findings for a cluster with `member_count` members after a change of the facts.
fn findings_after(member_count: u64, change: impl FnOnce(&mut Vec<EndpointFacts>)) -> Vec<Finding> {
    let mut endpoints = healthy_cluster(member_count);
    change(&mut endpoints);
    check(&endpoints, &[])
}

#[test]
fn finds_nothing_in_a_healthy_cluster() {
    assert_eq!(check(&healthy_cluster(3), &[]), vec![]);
    assert_eq!(check(&healthy_cluster(1), &[]), vec![]);
}

#[test]
fn reports_a_cluster_without_answers() {
    assert_eq!(ids(&check(&[], &[])), ["cluster-unreachable"]);
}

#[test]
fn names_the_members_that_apply_no_writes() {
    let found = findings_after(3, |all| all[1].overdue_requests = vec!["Alarm"]);

    assert_eq!(found[0].message, "reads work, but no write is applied in time on m2 (http://10.0.0.2:2379)");
}

#[test]
fn a_closed_peer_url_counts_only_next_to_an_open_one() {
    let find = |first| {
        ids(&findings_after(3, |all| (all[0].is_peer_listening, all[1].is_peer_listening) = (first, Some(false))))
    };

    assert_eq!([find(Some(true)), find(Some(false)), find(None)], [vec!["peer-url-unused"], vec![], vec![]]);
}

/// A change of the facts about a cluster with three members, and the ids of the expected findings.
type Problem = (fn(&mut Vec<EndpointFacts>), &'static [&'static str]);

#[test]
fn each_problem_has_its_finding() {
    let problems: [Problem; 28] = [
        (|all| all[1].overdue_requests = vec!["Status"], &["requests-time-out"]),
        (|all| all[1].leader = Some(0), &["no-leader"]),
        (|all| all[1].serializable = Some(failed_read()), &["serializable-read-failed"]),
        (|all| all[1].linearizable = Some(failed_read()), &["linearizable-read-failed"]),
        (|all| all[0].linearizable.as_mut().unwrap().took_seconds = 0.5, &["slow-read"]),
        (|all| all[0].linearizable.as_mut().unwrap().took_seconds = 0.499, &[]),
        (|all| make_unreachable(&mut all[2]), &["member-unreachable"]),
        (|all| drop(all.remove(2)), &["member-unreachable"]),
        (|all| all[0].denied = true, &["access-denied"]),
        (|all| all[0].error = Some("Alarm: permission denied".to_owned()), &["facts-incomplete"]),
        (|all| change_member(&mut all[1..2], 2, |member| member.name = "late".to_owned()), &[]),
        (|all| all[1].member_list.as_mut().unwrap().members.reverse(), &[]),
        (|all| drop(all[1].member_list.as_mut().unwrap().members.pop()), &["member-list-mismatch"]),
        (
            |all| all.iter_mut().for_each(|entry| entry.member_list = None),
            &["facts-incomplete", "facts-incomplete", "facts-incomplete", "key-space-not-compared"],
        ),
        (|all| change_member(all, 2, |member| member.client_urls.clear()), &[]),
        (|all| all[1].hash_kv = None, &["key-space-not-compared"]),
        (|all| all[1].hash_kv.as_mut().unwrap().hash = 1, &["key-space-mismatch"]),
        (
            |all| all[2].hash_kv = Some(HashKv { hash: 1, revision: 50, compact_revision: 40 }),
            &["key-space-not-compared"],
        ),
        (|all| all[2].version = Some("3.5.15".to_owned()), &["mixed-versions"]),
        (|all| all[2].version = Some("3.5.1".to_owned()), &["version-loses-data", "mixed-versions"]),
        (|all| all.iter_mut().for_each(|entry| entry.version = Some("not a version".to_owned())), &[]),
        (|all| (all[0].raft_index, all[0].raft_applied_index) = (Some(1100), Some(1100)), &[]),
        (|all| (all[0].raft_index, all[0].raft_applied_index) = (Some(1101), Some(1101)), &["raft-index-lagging"; 2]),
        (|all| (all[2].raft_index, all[2].raft_index_later) = (Some(84), Some(84)), &["raft-index-lagging"]),
        (|all| (all[2].raft_index, all[2].raft_index_later) = (Some(84), Some(100)), &[]),
        (|all| all[2].raft_index_later = Some(50), &[]),
        (|all| all.iter_mut().for_each(|entry| entry.raft_index = Some(1100)), &[]),
        (|all| all.iter_mut().for_each(|entry| entry.raft_index = Some(1101)), &["applied-index-lagging"; 3]),
    ];
    for (number, (change, expected)) in problems.into_iter().enumerate() {
        assert_eq!(ids(&findings_after(3, change)), expected, "problem {number}");
    }
}

#[test]
fn findings_name_the_affected_members() {
    let found = findings_after(3, |all| make_unreachable(&mut all[2]));
    assert_eq!(found[0].endpoint.as_deref(), Some("http://10.0.0.3:2379"));
    assert!(found[0].evidence.contains("Connection refused"));
    assert!(found[0].message.contains("m3 (3)"));

    let found = findings_after(3, |all| all[1].hash_kv.as_mut().unwrap().hash = 1);
    assert!(found[0].evidence.contains("43981: m1"), "{}", found[0].evidence);
}

#[test]
fn reports_only_the_cause_if_a_member_has_no_leader_or_can_not_read() {
    let fail_requests = |entry: &mut EndpointFacts| {
        entry.linearizable = Some(failed_read());
        entry.error = Some("Alarm: no answer within 5 s".to_owned());
    };
    let found = findings_after(3, |all| {
        fail_requests(&mut all[2]);
        all[2].leader = Some(0);
        all[2].member_list.as_mut().unwrap().members.pop();
        (all[2].raft_index, all[2].raft_index_later) = (Some(1), Some(1));
    });
    assert_eq!(ids(&found), ["no-leader"]);

    let found = findings_after(3, |all| {
        fail_requests(&mut all[2]);
        all[2].serializable = Some(failed_read());
        all[2].hash_kv = None;
    });
    assert_eq!(ids(&found), ["serializable-read-failed"]);
}

#[test]
fn does_not_compare_the_logs_and_member_lists_of_two_clusters() {
    let found = findings_after(3, |all| {
        all[2].cluster_id = Some(0xc2);
        all[2].member_list.as_mut().unwrap().members.pop();
        (all[2].raft_index, all[2].raft_applied_index) = (Some(1), Some(1));
    });

    assert_eq!(ids(&found), ["cluster-id-mismatch"]);
    assert!(found[0].evidence.contains("cluster c2: m3"));
}

#[test]
fn reports_endpoints_that_do_not_answer() {
    for (member_id, severity) in [(Some(3), Severity::Warning), (None, Severity::Critical)] {
        let endpoint = "http://192.168.0.3:2379".to_owned();
        let dead = EndpointFacts { endpoint, given: true, member_id, ..EndpointFacts::default() };
        let found = findings_after(3, |all| all.push(dead));

        let unreachable = found.iter().find(|finding| finding.id == "endpoint-unreachable").unwrap();
        assert_eq!(unreachable.severity, severity);
    }
}

#[test]
fn asks_for_more_endpoints_if_only_a_learner_answers() {
    let found = findings_after(1, |all| {
        (all[0].is_learner, all[0].member_list, all[0].linearizable) = (Some(true), None, Some(failed_read()));
    });
    assert_eq!(ids(&found), ["quorum-unknown", "facts-incomplete"]);
    assert_eq!(found[0].severity, Severity::Critical);
}

#[test]
fn a_voter_that_never_started_is_critical() {
    for name in ["", "m3"] {
        let found = findings_after(3, |all| {
            all.pop();
            change_member(all, 2, |member| {
                member.name = name.to_owned();
                member.client_urls.clear();
            });
        });

        assert_eq!((ids(&found), found[0].severity), (vec!["member-unstarted"], Severity::Critical));
    }
}

#[test]
fn a_lower_revision_is_a_mismatch_only_after_the_same_raft_entries() {
    for (applied, revision, is_ahead) in
        [(99, 49, None), (100, 50, None), (100, 49, Some(false)), (100, 51, Some(true))]
    {
        let mut all = healthy_cluster(3);
        let position = |index, revision| MemberPosition { applied_before: index, revision, committed_after: index };
        (all[0].position, all[1].position) = (Some(position(100, 50)), Some(position(100, 50)));
        all[2].position = Some(position(applied, revision));

        assert_eq!(ids(&check(&all, &[])), is_ahead.map(|_| "key-space-mismatch").as_slice(), "{applied} {revision}");
        assert_eq!(group_keys(&all, &all[2]).map(|group| group.is_ahead), is_ahead);
    }
}

#[test]
fn equal_hashes_at_a_compacted_revision_prove_nothing() {
    let mut endpoints = healthy_cluster(3);
    assert!(all_compared(&endpoints));
    for entry in &mut endpoints {
        entry.hash_kv.as_mut().unwrap().compact_revision = 50;
    }

    assert!(!all_compared(&endpoints));
    assert_eq!(ids(&check(&endpoints, &[])), ["key-space-not-compared"]);
}

#[test]
fn counts_only_voting_members() {
    let found = findings_after(4, |_| ());
    assert_eq!(ids(&found), ["even-voter-count"]);
    assert_eq!(found[0].evidence, "3 are needed for a majority, so 1 can fail, as in a cluster of 3");

    let found = findings_after(4, |all| {
        change_member(all, 3, |member| member.is_learner = true);
        all[3].is_learner = Some(true);
        all[3].linearizable = Some(failed_read());
    });
    assert_eq!(ids(&found), ["member-is-learner"]);
}

#[test]
fn reports_a_lost_quorum() {
    let found = findings_after(3, |all| lose_quorum(all));

    assert_eq!(found[0].id, "quorum-lost");
    assert_eq!(found[0].message, "quorum lost: 1 of 3 voting members answer, and 2 are needed");
    assert_eq!(found.len(), 1, "{:?}", ids(&found));
    // The advice for an even number of members changes the members, so it must wait.
    assert_eq!(ids(&findings_after(4, |all| lose_quorum(all))), ["quorum-lost"]);

    // A healthy cluster at another endpoint must not hide the problem.
    let other = EndpointFacts { cluster_id: Some(0xc2), ..healthy_cluster(1).remove(0) };
    let found = findings_after(3, |all| {
        lose_quorum(all);
        all.push(other);
    });
    assert!(ids(&found).contains(&"quorum-lost"), "{:?}", ids(&found));
}

#[test]
fn recognizes_two_servers_by_repeated_decreases() {
    for (raft_indexes, is_different) in [
        ([100, 100, 100, 100, 100, 100, 100], false),
        ([100, 101, 101, 2000, 2002, 2002, 90000], false),
        // A server that restarts can lose the last entries once.
        ([100, 101, 98, 102, 103, 103, 104], false),
        ([100, 130, 100, 130, 100, 130, 100], true),
        // An idle server can have the same index as the other server once.
        ([100, 99, 100, 100, 100, 101, 100], true),
    ] {
        assert_eq!(are_two_servers(&status_samples(&raft_indexes)), is_different, "{raft_indexes:?}");
    }
}

#[test]
fn reports_both_servers_with_the_same_member_id_and_nothing_else() {
    for member_count in [1, 3] {
        let found = findings_after(member_count, add_server_with_copied_id);

        assert_eq!(ids(&found), ["duplicate-member-id"]);
        assert_eq!(found[0].message, "2 servers run as the same member 1");
        for part in ["10.0.0.1", COPY_URL, "hash 43981 at revision 50", "raft index 9000", "raft index 100"] {
            assert!(found[0].evidence.contains(part), "{part}: {}", found[0].evidence);
        }
    }
}

#[test]
fn does_not_count_a_copied_member_as_a_vote() {
    let found = findings_after(3, |all| {
        add_server_with_copied_id(all);
        all[1..3].iter_mut().for_each(make_unreachable);
        for entry in all {
            entry.linearizable = None;
        }
    });

    assert_eq!(found[0].message, "quorum lost: 1 of 3 voting members answer, and 2 are needed");
}

#[test]
fn compares_the_members_with_the_expected_ones() {
    for (expected_members, expected_ids) in [
        ("10.0.0.1,10.0.0.2,10.0.0.3", vec![]),
        ("m1,10.0.0.2:2379,http://10.0.0.3:2380", vec![]),
        (" 10.0.0.1 ,10.0.0.2,,10.0.0.3", vec![]),
        ("10.0.0.1,10.0.0.2,10.0.0.3,10.0.0.4", vec!["expected-member-missing"]),
        ("10.0.0.1,10.0.0.2", vec!["unexpected-member"]),
        ("10.0.0.1,10.0.0.2,10.0.0.33", vec!["expected-member-missing", "unexpected-member"]),
        ("10.0.0.1", vec!["unexpected-member"; 2]),
    ] {
        let items: Vec<String> = expected_members.split(',').map(str::to_owned).collect();
        let found = check(&healthy_cluster(3), &items);

        assert_eq!(ids(&found), expected_ids, "{expected_members}");
    }
}

#[test]
fn rejects_a_list_that_matches_no_member() {
    let check = |endpoints: &[EndpointFacts], item: &str| {
        require_expected(endpoints, Expected { members: &[item.to_owned()], flag: "--expect" })
    };
    let mut endpoints = healthy_cluster(3);
    assert_eq!(
        check(&endpoints, "typo").unwrap_err().to_string(),
        "--expect typo matches no member; the members are m1 (1) at http://10.0.0.1:2380, m2 (2) at \
         http://10.0.0.2:2380, m3 (3) at http://10.0.0.3:2380"
    );
    for item in ["10.0.0.1:9999", "10.0.0.11"] {
        assert!(check(&endpoints, item).is_err(), "{item}");
    }

    // The other members still list the member that does not answer.
    make_unreachable(&mut endpoints[2]);
    change_member(&mut endpoints, 0, |member| member.peer_urls = vec!["https://[fd00::1]:2380".to_owned()]);
    for item in ["m3", "10.0.0.3", "http://10.0.0.3:2380", "fd00:0:0::1"] {
        assert!(check(&endpoints, item).is_ok(), "{item}");
    }
}

#[test]
fn reports_each_alarm_once() {
    let alarms = [(2, "NOSPACE"), (2, "NOSPACE"), (3, "CORRUPT"), (1, "7"), (0xdead, "NOSPACE")];
    let found = findings_after(3, |all| {
        let alarm = |(member_id, name): (u64, &str)| Alarm { member_id, name: name.to_owned() };
        all[0].cluster_alarms = alarms.map(alarm).to_vec();
    });

    assert_eq!(ids(&found), ["alarm-unknown", "alarm-nospace", "alarm-corrupt", "alarm-nospace"]);
    assert_eq!(found[1].endpoint.as_deref(), Some("http://10.0.0.2:2379"));
    assert!(found[1].evidence.contains("its database has 20 kB"));
    assert!(found[3].message.contains("not a member any more"));
    assert!(found[3].advice.text().starts_with("The alarm is left over from a removed member"));
}

#[test]
fn no_alarm_is_cleared_until_all_members_are_known_to_have_the_same_keys() {
    let is_cleared = |member_id, change: fn(&mut [EndpointFacts])| {
        let found = findings_after(3, |all| {
            let alarms = [(member_id, "CORRUPT"), (0xdead, "NOSPACE"), (1, "7")];
            all[0].cluster_alarms = alarms.map(|(member_id, name)| Alarm { member_id, name: name.to_owned() }).to_vec();
            change(all);
        });
        let alarms = found.iter().filter(|finding| finding.id.starts_with("alarm-"));
        alarms.map(|finding| finding.advice.text().contains("\n  etcdctl alarm disarm")).collect::<Vec<_>>()
    };
    for member_id in [0, 2, 0xdead] {
        assert_eq!(is_cleared(member_id, |_| {}), [true; 3]);
        assert_eq!(is_cleared(member_id, |all| all[1].hash_kv.as_mut().unwrap().hash += 1), [false; 3]);
        assert_eq!(is_cleared(member_id, |all| make_unreachable(&mut all[2])), [false; 3]);
    }
}

#[test]
fn a_database_at_its_quota_is_critical_without_an_alarm() {
    let found = findings_after(1, |all| {
        (all[0].db_size, all[0].db_size_in_use, all[0].db_size_quota) = (Some(100), Some(100), Some(100));
    });

    assert_eq!((ids(&found), found[0].severity), (vec!["database-near-quota"], Severity::Critical));
}

#[test]
fn checks_the_size_of_the_database() {
    for (size, in_use, quota, expected) in [
        (79, 79, 100, None),
        (80, 80, 100, Some(("database-near-quota", "84 MB of 105 MB, 80 %"))),
        (1600, 1600, 0, None),
        (1800, 1800, 0, Some(("database-near-quota", "another one may be set"))),
        // A database that is larger than the default quota has another quota, which is unknown.
        (4000, 4000, 0, None),
        (4000, 4000, -1, None),
        // The free space of a small database does not matter.
        (99, 0, 8192, None),
        (300, 151, 8192, None),
        (300, 150, 8192, Some(("database-fragmented", "50 %"))),
        (0, 0, 0, None),
    ] {
        let found = findings_after(1, |all| {
            all[0].db_size = Some(size * MIB);
            all[0].db_size_in_use = Some(in_use * MIB);
            all[0].db_size_quota = Some(quota * MIB);
        });

        assert_eq!(ids(&found), expected.iter().map(|(id, _)| *id).collect::<Vec<_>>(), "{size} {in_use} {quota}");
        if let Some((_, evidence)) = expected {
            assert!(found[0].evidence.contains(evidence), "{}", found[0].evidence);
        }
    }
}

#[test]
fn warns_only_about_mixed_minor_versions() {
    for (version, severity) in [("3.6.11", Severity::Warning), ("3.5.29", Severity::Info)] {
        let found = findings_after(3, |all| all[0].version = Some(version.to_owned()));

        assert_eq!((ids(&found), found[0].severity), (vec!["mixed-versions"], severity));
    }
}
