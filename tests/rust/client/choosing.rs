//! Tests which of several endpoints a command uses, and how long dead endpoints delay it.

use std::sync::Arc;
use std::time::Duration;

use crate::Error;
use crate::base::progress::NoProgress;
use crate::client::{ClusterAccess, member_list};
use crate::commands::backup::{BackupOptions, backup};
use crate::commands::diagnose::{DiagnoseOptions, diagnose};
use crate::snapshot::compose::{KeyChange, make_snapshot};
use crate::snapshot::verify::{VerifyOptions, verify};
use crate::storage::Location;
use sha2::{Digest, Sha256};
use tokio::net::{TcpListener, TcpSocket};

use super::fake_etcd::{ServerScript, StatusAnswer, StreamStep, start_fake_server};
use super::support::{
    Destination, back_up, backup_options, reserve_port, retry_with_longer_timeouts, run, valid_database,
};

/// Number of requests with which a diagnosis begins at each endpoint.
const FIRST_DIAGNOSIS_REQUESTS: usize = 5;

/// Number of requests with which a client gets an auth token.
const LOGIN_REQUESTS: usize = 2;

const NO_LEADER: (u32, &str) = (14, "etcdserver: no leader");

fn complete_stream() -> Vec<StreamStep> {
    let database = valid_database(1);
    let hash = Sha256::digest(&database).to_vec();
    vec![StreamStep::Send { blob: database, remaining: 0 }, StreamStep::Send { blob: hash, remaining: 0 }]
}

/// Returns an endpoint that refuses connections as long as the socket exists.
fn refusing_endpoint() -> (TcpSocket, String) {
    let (socket, port) = reserve_port();
    (socket, format!("127.0.0.1:{port}"))
}

/// Starts a server that accepts connections and never answers.
async fn silent_server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        let mut connections = Vec::new();
        while let Ok((socket, _)) = listener.accept().await {
            connections.push(socket);
        }
    });
    endpoint
}

#[test]
fn uses_the_first_healthy_endpoint() {
    run(async {
        let (_held, dead) = refusing_endpoint();
        let leaderless =
            start_fake_server(ServerScript { read: NO_LEADER, ..ServerScript::healthy(complete_stream()) }).await;
        let first = start_fake_server(ServerScript::healthy(complete_stream())).await;
        let second = start_fake_server(ServerScript::healthy(complete_stream())).await;
        let report = back_up(&Destination::new(), &[&dead, &leaderless, &first, &second]).await.unwrap();

        assert_eq!(report.endpoint, first);
        let skipped: Vec<(&str, &str)> =
            report.skipped.iter().map(|skipped| (skipped.endpoint.as_str(), skipped.reason.as_str())).collect();
        assert_eq!(skipped[1], (leaderless.as_str(), "etcdserver: no leader"));
        assert_eq!(skipped[0].0, dead);
        assert!(skipped[0].1.contains("refused"), "{skipped:?}");
        assert_eq!(report.warnings.messages(), [""; 0]);
    });
}

#[test]
fn backs_up_a_cluster_without_a_leader_with_a_warning() {
    run(async {
        let (_held, dead) = refusing_endpoint();
        let leaderless =
            start_fake_server(ServerScript { read: NO_LEADER, ..ServerScript::healthy(complete_stream()) }).await;
        let report = back_up(&Destination::new(), &[&dead, &leaderless]).await.unwrap();

        assert_eq!(report.endpoint, leaderless);
        assert_eq!(report.skipped.len(), 1);
        assert!(report.warnings.messages()[0].contains("no endpoint is healthy"), "{:?}", report.warnings);
    });
}

#[test]
fn without_a_leader_uses_the_member_with_the_highest_applied_index() {
    run(async {
        let mut endpoints = Vec::new();
        for raft_applied_index in [7, 900, 900, 12] {
            let status = vec![StatusAnswer { raft_applied_index, ..StatusAnswer::default() }];
            endpoints.push(
                start_fake_server(ServerScript { read: NO_LEADER, status, ..ServerScript::healthy(complete_stream()) })
                    .await,
            );
        }
        let given: Vec<&str> = endpoints.iter().map(String::as_str).collect();
        let report = back_up(&Destination::new(), &given).await.unwrap();

        assert_eq!(report.endpoint, endpoints[1]);
        assert_eq!(report.skipped.len(), 3);
    });
}

#[test]
fn uses_a_corrupt_member_only_if_there_is_no_other() {
    run(async {
        let corrupt = "memberID:11 alarm:CORRUPT ";
        let status = vec![StatusAnswer { raft_applied_index: 900, errors: corrupt, ..StatusAnswer::default() }];
        let differing =
            start_fake_server(ServerScript { status: status.clone(), ..ServerScript::healthy(complete_stream()) })
                .await;
        let leaderless =
            start_fake_server(ServerScript { read: NO_LEADER, ..ServerScript::healthy(complete_stream()) }).await;
        let other = StatusAnswer { member_id: 12, errors: corrupt, ..StatusAnswer::default() };
        let sound =
            start_fake_server(ServerScript { status: vec![other], ..ServerScript::healthy(complete_stream()) }).await;

        let report = back_up(&Destination::new(), &[&differing, &leaderless, &sound]).await.unwrap();
        assert_eq!(report.endpoint, sound);
        assert!(report.skipped[0].reason.contains("CORRUPT"), "{:?}", report.skipped);

        let report = back_up(&Destination::new(), &[&differing, &leaderless]).await.unwrap();
        assert_eq!(report.endpoint, leaderless);

        let report = back_up(&Destination::new(), &[&differing]).await.unwrap();
        assert_eq!(report.endpoint, differing);
        assert!(report.warnings.messages()[0].contains("CORRUPT"), "{:?}", report.warnings);
    });
}

#[test]
fn follows_an_endpoint_that_moves_to_another_member() {
    run(async {
        let status = vec![StatusAnswer::default(), StatusAnswer { member_id: 12, ..StatusAnswer::default() }];
        let endpoint = start_fake_server(ServerScript { status, ..ServerScript::healthy(complete_stream()) }).await;
        let report = back_up(&Destination::new(), &[&endpoint]).await.unwrap();

        assert_eq!((report.manifest.member_id.as_str(), report.manifest.revision), ("c", 7));
        assert_eq!((report.warnings.messages(), report.skipped.clone()), (vec![], vec![]));
    });
}

#[test]
fn names_no_member_behind_a_load_balancer() {
    run(async {
        let status = [0xb, 0xc, 0xd].map(|member_id| StatusAnswer { member_id, ..StatusAnswer::default() }).to_vec();
        let balanced = start_fake_server(ServerScript { status, ..ServerScript::healthy(complete_stream()) }).await;
        let report = back_up(&Destination::new(), &[&balanced]).await.unwrap();

        let manifest = report.manifest;
        assert_eq!((manifest.cluster_id.as_str(), manifest.etcd_version.as_str()), ("c", "3.5.30"));
        assert_eq!((manifest.member_id.as_str(), manifest.raft_index), ("", 0));
        assert!(
            report.warnings.messages()[0].contains("3 members answer at this endpoint (b, c, d)"),
            "{:?}",
            report.warnings
        );
        assert_eq!(report.warnings.messages().len(), 1);
    });
}

#[test]
fn skips_an_endpoint_with_two_clusters() {
    run(async {
        let other = StatusAnswer { cluster_id: 0xd, member_id: 12, ..StatusAnswer::default() };
        let mixed = start_fake_server(ServerScript {
            status: vec![StatusAnswer::default(), other],
            ..ServerScript::healthy(complete_stream())
        })
        .await;
        let steady = start_fake_server(ServerScript::healthy(complete_stream())).await;
        let report = back_up(&Destination::new(), &[&mixed, &steady]).await.unwrap();
        assert_eq!(report.endpoint, steady);
        assert!(report.skipped[0].reason.contains("2 clusters answer there (c, d)"), "{:?}", report.skipped);

        let destination = Destination::new();
        let error = back_up(&destination, &[&mixed]).await.unwrap_err();
        assert!(matches!(&error, Error::Unavailable { .. }), "{error}");
        assert_eq!(destination.file_names(), [""; 0]);
    });
}

#[test]
fn rejects_endpoints_of_two_clusters() {
    run(async {
        let status = vec![StatusAnswer { cluster_id: 0xd, member_id: 12, ..StatusAnswer::default() }];
        let one = start_fake_server(ServerScript::healthy(complete_stream())).await;
        let other = start_fake_server(ServerScript { status, ..ServerScript::healthy(complete_stream()) }).await;
        let destination = Destination::new();
        let error = back_up(&destination, &[&one, &other]).await.unwrap_err();

        assert!(matches!(&error, Error::InvalidArgument { .. }), "{error}");
        for part in [format!("{one} is in cluster c"), format!("{other} is in cluster d")] {
            assert!(error.to_string().contains(&part), "{error}");
        }
        assert_eq!(destination.file_names(), [""; 0]);
    });
}

/// Returns the stream of a valid database with this current revision.
fn stream_with_revision(last: i64) -> Vec<StreamStep> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("saved.db");
    let changes: Vec<KeyChange> =
        (1..last).map(|number| KeyChange { key: number.to_be_bytes().to_vec(), value: Some(b"v".to_vec()) }).collect();
    assert_eq!(make_snapshot(&path, &changes).unwrap(), last);
    let mut database = std::fs::read(&path).unwrap();
    let hash = database.split_off(database.len() - 32);
    vec![StreamStep::Send { blob: database, remaining: 0 }, StreamStep::Send { blob: hash, remaining: 0 }]
}

#[test]
fn manifest_has_no_revision_that_is_newer_than_the_database() {
    for (ends, revision, member_id, warned) in [(3, 3, "", true), (7, 7, "b", false), (900, 7, "b", false)] {
        for suffix in ["tar.gz", "tar.zst"] {
            run(async {
                let endpoint = start_fake_server(ServerScript::healthy(stream_with_revision(ends))).await;
                let dir = tempfile::tempdir().unwrap();
                let path = dir.path().join("etcd").with_extension(suffix);
                let report =
                    backup(&Location::local(&path), &backup_options(&[&endpoint]), Arc::new(NoProgress)).await.unwrap();

                assert_eq!((report.manifest.revision, report.manifest.member_id.as_str()), (revision, member_id));
                let is_expected =
                    |warning: &String| warning.contains("ends at revision 3, but the endpoint reported revision 7");
                assert_eq!(
                    (report.warnings.messages().iter().any(is_expected), report.warnings.messages().len()),
                    (warned, usize::from(warned))
                );
                let verified = verify(&Location::local(&path), &VerifyOptions::default(), &NoProgress).unwrap();
                assert_eq!(verified.manifest, Some(report.manifest));
                assert_eq!(verified.status.revision, ends);
            });
        }
    }
}

#[test]
fn skips_an_endpoint_that_can_not_start_a_stream() {
    run(async {
        let full =
            start_fake_server(ServerScript::healthy(vec![StreamStep::Fail(8, "etcdserver: too many requests")])).await;
        let silent = start_fake_server(ServerScript::healthy(vec![StreamStep::Silence])).await;
        let good = start_fake_server(ServerScript::healthy(complete_stream())).await;
        let report = back_up(&Destination::new(), &[&full, &good]).await.unwrap();
        assert_eq!(report.endpoint, good);
        assert_eq!(report.skipped[0].reason, "etcdserver: too many requests");

        let report = retry_with_longer_timeouts(async |stall_timeout| {
            let options = BackupOptions { stall_timeout, ..backup_options(&[&silent, &good]) };
            backup(&Location::local(Destination::new().path()), &options, Arc::new(NoProgress)).await
        })
        .await;
        assert_eq!(report.endpoint, good);
        assert!(report.skipped[0].reason.contains("no progress"), "{:?}", report.skipped);
    });
}

#[test]
fn restarts_a_broken_stream_at_another_endpoint() {
    run(async {
        let mut steps = complete_stream();
        steps.pop();
        steps.push(StreamStep::Fail(14, "gone"));
        let breaks = start_fake_server(ServerScript::healthy(steps)).await;
        let good = start_fake_server(ServerScript::healthy(complete_stream())).await;
        let destination = Destination::new();
        let (_socket, dead) = refusing_endpoint();

        let report = back_up(&Destination::new(), &[&breaks, &good]).await.unwrap();
        let error = back_up(&destination, &[&breaks, &dead]).await.unwrap_err();

        assert_eq!((&report.endpoint, &report.skipped[0].endpoint), (&good, &breaks));
        assert!(matches!(&error, Error::SnapshotTransfer { endpoint, .. } if *endpoint == breaks), "{error}");
        assert_eq!(destination.file_names(), [""; 0]);
    });
}

#[test]
fn reports_a_missing_role_for_every_etcd_version() {
    for (code, message) in [(2, "auth: permission denied"), (7, "etcdserver: permission denied")] {
        run(async {
            let endpoint = start_fake_server(ServerScript::healthy(vec![StreamStep::Fail(code, message)])).await;
            let destination = Destination::new();
            let error = back_up(&destination, &[&endpoint]).await.unwrap_err();

            assert!(matches!(&error, Error::Denied { message, .. } if message.contains("role root")), "{error}");
            assert_eq!(destination.file_names(), [""; 0]);
        });
    }
}

#[test]
fn names_all_dead_endpoints() {
    run(async {
        let ((_one, one), (_other, other)) = (refusing_endpoint(), refusing_endpoint());
        let destination = Destination::new();
        let error = back_up(&destination, &[&one, &other]).await.unwrap_err();

        assert!(matches!(&error, Error::Unavailable { tried } if tried.len() == 2), "{error}");
        assert_eq!(destination.file_names(), [""; 0]);
    });
}

/// Returns the script of a server that answers only after this number of requests.
fn answer_after(min_requests_before_answer: usize) -> ServerScript {
    ServerScript { min_requests_before_answer, ..ServerScript::healthy(Vec::new()) }
}

/// Shows that a silent endpoint costs one timeout and not one for each request. If the client waited for an answer
/// before it sends the next request, this test would hang.
#[test]
fn sends_the_first_requests_at_the_same_time() {
    run(async {
        let first = answer_after(2 * FIRST_DIAGNOSIS_REQUESTS);
        let status = vec![StatusAnswer { member_id: 12, ..StatusAnswer::default() }];
        let second = ServerScript { status, ..first.clone() };
        let endpoints = [start_fake_server(first).await, start_fake_server(second).await];
        let access = backup_options(&[&endpoints[0], &endpoints[1]]).access;
        let diagnosis = diagnose(&DiagnoseOptions {
            access,
            expect: Vec::new(),
            expect_flag: String::new(),
            quota: None,
            compares_keys: true,
        })
        .await
        .unwrap();
        assert_eq!(diagnosis.endpoints.iter().filter(|endpoint| endpoint.reachable).count(), 2);

        let mut access = backup_options(&[&start_fake_server(answer_after(LOGIN_REQUESTS)).await]).access;
        access.user = Some(("root".to_owned(), "secret".to_owned()));
        member_list(&access).await.unwrap();
    });
}

#[test]
fn sends_no_more_requests_to_an_endpoint_after_a_timeout() {
    run(async {
        let (first, second) = (answer_after(usize::MAX), answer_after(usize::MAX));
        let received = [&first, &second].map(|script| Arc::clone(&script.received_requests));
        let tls = format!("https://{}", silent_server().await);
        let mut access = ClusterAccess::new(vec![start_fake_server(first).await, silent_server().await, tls]);
        (access.dial_timeout, access.command_timeout) = (Duration::from_millis(300), Duration::from_millis(300));
        let diagnosis = diagnose(&DiagnoseOptions {
            access: access.clone(),
            expect: Vec::new(),
            expect_flag: String::new(),
            quota: None,
            compares_keys: true,
        })
        .await
        .unwrap();
        assert!(*received[0].borrow() <= FIRST_DIAGNOSIS_REQUESTS);
        assert!(!diagnosis.healthy);
        assert_eq!(diagnosis.header, None);
        assert!(diagnosis.findings.iter().any(|finding| finding.id == "cluster-unreachable"));

        access.user = Some(("root".to_owned(), "secret".to_owned()));
        access.endpoints = vec![start_fake_server(second).await];
        let error = member_list(&access).await.unwrap_err();
        assert!(*received[1].borrow() <= LOGIN_REQUESTS);
        assert!(matches!(error, Error::Unavailable { .. }), "{error}");
        assert!(!error.to_string().contains("secret"));
    });
}
