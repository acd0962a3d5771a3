//! Tests of the repairs that the diagnosis advises.

use super::*;
use crate::base::advice::Command;
use crate::commands::diagnose::rules::steps::{self, can_change_members, can_remove_member};

/// Returns the arguments of each `recover` command in an advice.
fn recover_args(finding: &Finding) -> Vec<String> {
    finding
        .advice
        .text()
        .lines()
        .filter_map(|line| Some(line.strip_prefix("  dcos-etcdctl recover ")?.to_owned()))
        .collect()
}

#[test]
fn recovers_from_the_survivor_with_the_newest_data() {
    let found = findings_after(5, |all| {
        all[2..].iter_mut().for_each(make_unreachable);
        (all[0].linearizable, all[1].linearizable) = (None, None);
        (all[0].revision, all[1].raft_index) = (Some(51), Some(101));
    });

    assert_eq!(recover_args(&found[0]), ["--from-member 10.0.0.1"]);
    assert_eq!(found[0].repair, Some(Repair::Rescue(1)));
    assert!(
        found[0].advice.text().contains(".tar.gz --endpoints http://10.0.0.1:2379\n"),
        "{}",
        found[0].advice.text()
    );
}

#[test]
fn names_no_survivor_that_may_have_started_without_data() {
    for (name, revision, expected) in [
        ("m3", 50, &["--from-member HOST", "BACKUP"][..]),
        // The cluster was restored.
        ("m3", 1_000_000_050, &["--from-member 10.0.0.1"]),
        // The third member was added.
        ("", 50, &["--from-member 10.0.0.1"]),
    ] {
        let found = findings_after(3, |all| {
            change_member(all, 2, |member| (member.name, member.client_urls) = (name.to_owned(), Vec::new()));
            lose_quorum(all);
            all[0].revision = Some(revision);
        });

        assert_eq!(found[0].id, "quorum-lost", "{name} {revision}");
        assert_eq!(recover_args(&found[0]), expected, "{name} {revision}");
    }
}

#[test]
fn uses_the_data_of_an_absent_member_unless_the_cluster_was_restored() {
    for (revision, source, repair) in
        [(50, "--from-member 10.0.0.3", Repair::Rescue(3)), (101, "--from-member 10.0.0.2", Repair::Remove(3))]
    {
        let found = findings_after(3, |all| {
            change_member(all, 2, |member| member.client_urls.clear());
            make_unreachable(&mut all[2]);
            all[2].member_id = None;
            (all[0].revision, all[1].revision) = (Some(revision), Some(revision));
        });

        assert_eq!(ids(&found), ["member-unstarted", "endpoint-unreachable"]);
        assert_eq!(recover_args(&found[0]), [source]);
        assert_eq!(found[0].repair, Some(repair));
        assert_eq!(found[1].advice.text().contains("Before you start etcd there"), repair == Repair::Rescue(3));
    }
}

#[test]
fn advises_recover_only_if_each_member_has_its_own_machine() {
    for (url, expected) in [
        ("https://[fd00::1]:2380", Some("--from-member fd00::1")),
        ("https://etcd-1.example:2380", Some("--from-member etcd-1.example")),
        ("http://10.0.0.2:2480", None),
        ("http://127.0.0.1:2380", None),
        ("http://localhost:2380", None),
        ("http://$(reboot):2380", None),
    ] {
        let found = findings_after(3, |all| {
            change_member(all, 0, |member| member.peer_urls = vec![url.to_owned()]);
            lose_quorum(all);
        });

        assert_eq!(recover_args(&found[0]), expected.as_slice(), "{url}");
        assert!(found[0].advice.text().contains("\n  dcos-etcdctl restore "), "{url}");
    }
}

#[test]
fn advises_no_member_change_without_a_quorum() {
    let mut endpoints = healthy_cluster(5);
    // The test data contains all other problems for which a rule may advise a change of the members.
    change_member(&mut endpoints, 3, |member| member.client_urls.clear());
    change_member(&mut endpoints, 4, |member| member.is_learner = true);
    let mut other = endpoints[4].clone();
    other.hash_kv.as_mut().unwrap().hash = 1;
    other.linearizable = None;
    lose_quorum(&mut endpoints);
    endpoints[4] = other;
    endpoints[0].serializable = Some(failed_read());
    endpoints[0].cluster_alarms = vec![Alarm { member_id: 1, name: "CORRUPT".to_owned() }];
    let found = check(&endpoints, &["m1", "m2", "m9"].map(str::to_owned));

    assert_eq!(found[0].id, "quorum-lost");
    for id in [
        "member-unstarted",
        "member-is-learner",
        "serializable-read-failed",
        "expected-member-missing",
        "unexpected-member",
        "key-space-mismatch",
        "alarm-corrupt",
    ] {
        assert!(ids(&found).contains(&id), "{id}: {:?}", ids(&found));
    }
    for finding in &found {
        assert!(!finding.advice.text().contains("etcdctl member"), "{}: {}", finding.id, finding.advice.text());
    }
}

#[test]
fn member_can_be_removed_if_the_others_have_a_quorum() {
    let mut endpoints = healthy_cluster(3);
    assert!(can_remove_member(&endpoints, 3));
    make_unreachable(&mut endpoints[2]);
    assert!(can_remove_member(&endpoints, 3), "the one that does not answer");
    assert!(!can_remove_member(&endpoints, 2), "one of the two that answer");
    assert!(!can_remove_member(&healthy_cluster(1), 1), "the only one");
}

#[test]
fn members_can_not_be_changed_in_two_clusters() {
    let mut endpoints = healthy_cluster(3);
    assert!(can_change_members(&endpoints));
    endpoints[2].cluster_id = Some(0xc2);

    assert!(!can_change_members(&endpoints));
}

#[test]
fn replaces_a_member_by_its_id_and_peer_url() {
    let mut endpoints = healthy_cluster(3);
    make_unreachable(&mut endpoints[2]);
    let (advice, _) = steps::replace_advice(&endpoints, 3, "Then");

    assert!(
        advice.text().contains(" && etcdctl member add m3 --learner --peer-urls=http://10.0.0.3:2380\n"),
        "{advice:?}"
    );
    assert!(advice.text().starts_with("Then replace the member:\n  etcdctl member remove 3 && "), "{advice:?}");
}

#[test]
fn sends_the_command_to_another_member_if_the_removed_member_runs() {
    let command = steps::remove_command(&healthy_cluster(3), 1);

    assert_eq!(command, Command::etcdctl(&["member", "remove", "1"]).at(Some("http://10.0.0.2:2379")));
}

#[test]
fn does_not_print_names_that_a_shell_would_execute() {
    for name in ["$(reboot)", "a b", "a;b", "a\nb", "--help", ""] {
        assert_eq!(steps::shell_safe(name, "NAME"), "NAME");
    }
    assert_eq!(steps::shell_safe("etcd-1.example", "NAME"), "etcd-1.example");
}
