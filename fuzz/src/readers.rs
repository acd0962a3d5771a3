//! Reads a snapshot with every function of the crate, and restores it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use dcos_etcd::base::progress::NoProgress;
use dcos_etcd::base::risk::Accepted;
use dcos_etcd::commands::restore::{Bump, NoMoveHooks, ResetOptions, RestoreOptions, RewriteOptions, restore};
use dcos_etcd::snapshot::raft::BootstrapConfig;
use dcos_etcd::snapshot::read::{HashKvVariant, KeyCursor, KeyRange, RevisionScan, SnapshotReader};
use dcos_etcd::snapshot::schema::KeyVersion;
use dcos_etcd::snapshot::verify::{VerifyReport, snapshot_status};
use dcos_etcd::storage::Location;
use dcos_etcd::{Error, Result};

use crate::{IDENTITIES, temp_files};

/// Number of keys that are also read one by one.
const SINGLE_KEYS: usize = 8;

/// Reads the snapshot with every reader of the crate. With a `verify_report`, the snapshot is valid: no reader may
/// fail, and all results must agree.
pub fn read_snapshot_with_all_readers(path: &Path, verify_report: Option<&VerifyReport>) {
    let outcome = compare_readers_and_count_keys(path, verify_report.is_some());
    let Some(report) = verify_report else { return };
    match outcome {
        // The marker of a revision bump has the empty key. It can't be read, but etcd counts it.
        Ok(count) => assert!((count..=count + 1).contains(&report.status.total_key), "{count} live keys in {report:?}"),
        Err(error) => panic!("verified, but {error}"),
    }
    let found =
        snapshot_status(&Location::local(path), &IDENTITIES, &NoProgress).expect("a verified snapshot has figures");
    assert_eq!(found.status, report.status);
}

fn compare_readers_and_count_keys(path: &Path, is_verified: bool) -> Result<u64> {
    let store = Arc::new(SnapshotReader::open_snapshot(&Location::local(path), &IDENTITIES, &NoProgress)?);
    let mut expected_keys = ExpectedKeys::default();
    let mut scan = RevisionScan::all(Arc::clone(&store), KeyRange::with_prefix(b""));
    scan.visit(&NoProgress, &mut |stored| {
        expected_keys.add_key_revision(stored.kv.key, stored.at.revision.main, stored.at.tombstone, stored.kv.value);
        ControlFlow::Continue(())
    })?;
    let current = store.current_revision();
    read_metadata(&store)?;
    let oldest = store.compact_revision().unwrap_or(1).max(1);
    let middle = oldest.midpoint(current);
    for revision in [oldest, middle, current] {
        if revision < oldest || revision > current || revision < 1 {
            continue;
        }
        let rows = read_live_rows(&store, Some(revision))?;
        let expected = expected_keys.live_keys_at(revision);
        let found: Vec<_> = rows.iter().map(|row| (row.key.as_slice(), row.value.as_slice())).collect();
        if is_verified {
            assert_eq!(found, expected);
        }
        compare_single_keys(&store, revision, &rows)?;
        for rule in [HashKvVariant::SkipsTombstone, HashKvVariant::HashesTombstone] {
            store.hash_kv(Some(revision), rule, &NoProgress)?;
        }
        let stats = store.stats(&[KeyRange::with_prefix(b"")], Some(revision), 2, 5, 4, &NoProgress)?;
        assert!(!is_verified || stats.total.keys == rows.len() as u64);
        let mut live = 0;
        let mut scan = RevisionScan::live(Arc::clone(&store), KeyRange::with_prefix(b""), Some(revision), &NoProgress)?;
        while !scan.is_finished() {
            scan.visit(&NoProgress, &mut |_| {
                live += 1;
                if live % 3 == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })?;
        }
        assert!(!is_verified || live == rows.len());
    }
    Ok(expected_keys.live_keys_at(i64::MAX).len() as u64)
}

/// Reads everything except for the keys.
fn read_metadata(store: &SnapshotReader) -> Result<()> {
    store.members()?;
    store.alarms()?;
    store.users()?;
    store.roles()?;
    store.is_auth_enabled()?;
    store.cluster_version()?;
    store.leases(&NoProgress)?;
    store.size_in_use(&NoProgress)?;
    Ok(())
}

/// Reads every live key with its value, and compares the digests.
fn read_live_rows(store: &Arc<SnapshotReader>, revision: Option<i64>) -> Result<Vec<KeyVersion>> {
    let mut cursor =
        KeyCursor::new(Arc::clone(store), &KeyRange::with_prefix(b""), revision, None, false, &NoProgress)?;
    let mut rows = Vec::new();
    loop {
        let batch = cursor.next_versions(&NoProgress)?;
        if batch.is_empty() {
            break;
        }
        rows.extend(batch);
    }
    let mut digests =
        KeyCursor::new(Arc::clone(store), &KeyRange::with_prefix(b""), revision, None, false, &NoProgress)?;
    let mut place = 0;
    loop {
        let batch = digests.next_digests(&NoProgress)?;
        if batch.is_empty() {
            break;
        }
        for (key, digest) in batch {
            assert!(rows.get(place).is_some_and(|row| row.key == key && row.value.len() as u64 == digest.size));
            place += 1;
        }
    }
    assert_eq!(place, rows.len());
    Ok(rows)
}

/// Reads some of the keys one by one, and compares them with `expected_rows`.
fn compare_single_keys(store: &Arc<SnapshotReader>, revision: i64, expected_rows: &[KeyVersion]) -> Result<()> {
    for row in expected_rows.iter().step_by(expected_rows.len() / SINGLE_KEYS + 1) {
        assert_eq!(store.get_key(&row.key, Some(revision), &NoProgress)?.as_ref(), Some(row));
        assert!(store.contains_key(&row.key, Some(revision), &NoProgress)?);
        assert!(store.history(&row.key, &NoProgress)?.contains(row));
    }
    Ok(())
}

/// Expected keys, computed from all revisions without an index.
#[derive(Default)]
struct ExpectedKeys(BTreeMap<Vec<u8>, Vec<ValueAtRevision>>);

/// A revision, and its value unless it is a deletion.
type ValueAtRevision = (i64, Option<Vec<u8>>);

impl ExpectedKeys {
    fn add_key_revision(&mut self, key: &[u8], revision: i64, tombstone: bool, value: &[u8]) {
        let versions = self.0.entry(key.to_vec()).or_default();
        versions.push((revision, (!tombstone).then(|| value.to_vec())));
    }

    fn live_keys_at(&self, revision: i64) -> Vec<(&[u8], &[u8])> {
        self.0
            .iter()
            .filter_map(|(key, versions)| {
                let (_, value) = versions.iter().rev().find(|(at, _)| *at <= revision)?;
                Some((key.as_slice(), value.as_deref()?))
            })
            .collect()
    }
}

/// Restores a verified snapshot and compares the restored keys. The restore must not fail. `options_seed` selects the
/// options of the restore.
pub fn restore_and_compare(path: &Path, report: &VerifyReport, options_seed: u32) {
    let Ok(store) = SnapshotReader::open_snapshot(&Location::local(path), &IDENTITIES, &NoProgress).map(Arc::new)
    else {
        return;
    };
    let current = store.current_revision();
    let revision = store.compact_revision().unwrap_or(1).max(1).midpoint(current);
    let mut rewrite = RewriteOptions::default();
    match options_seed % 6 {
        0 => {}
        1 => rewrite.compact = true,
        2 if revision > 0 && revision <= current => rewrite.revision = Some(revision),
        3 => rewrite.prefixes = vec![b"/".to_vec(), b"a".to_vec()],
        4 => rewrite.exclude_prefixes = vec![b"c".to_vec()],
        _ => rewrite.removals = ResetOptions { disable_auth: true, drop_leases: true, ..ResetOptions::default() },
    }
    let bump = if (options_seed / 8).is_multiple_of(4) { Bump::By(1_000) } else { Bump::Off };
    // Most runs are dry runs, because writing the WAL of a member takes as long as a hundred of them.
    let dry_run = !(options_seed / 32).is_multiple_of(64);
    let data_dir = temp_files::create_empty_temp_dir("restored").join("m1.etcd");
    let bootstrap = BootstrapConfig {
        name: "m1".to_owned(),
        initial_cluster: "m1=http://127.0.0.1:2380".to_owned(),
        initial_cluster_token: "etcd-cluster".to_owned(),
        initial_advertise_peer_urls: "http://127.0.0.1:2380".to_owned(),
    };
    let options = RestoreOptions {
        bump,
        accepted: Accepted::parse(["data-doubtful", "prefix-unmatched"].map(str::to_owned)).expect("the codes exist"),
        skip_hash_check: !report.hash_checked,
        rewrite: rewrite.clone(),
        dry_run,
        ..RestoreOptions::new(data_dir.clone(), bootstrap)
    };
    match restore(&Location::local(path), &options, &NoProgress, &NoMoveHooks) {
        Ok(_) => {}
        // A restore is rejected if the revision bump would exceed the maximum revision.
        Err(Error::InvalidArgument { .. }) if current > (1 << 61) - 2_000 => return,
        Err(error) => panic!("verified, but {error} with {rewrite:?} and the bump {bump:?}"),
    }
    if !dry_run {
        let after =
            SnapshotReader::open_snapshot(&Location::local(data_dir.join("member/snap/db")), &IDENTITIES, &NoProgress)
                .map(Arc::new);
        let after = after.expect("a restored database opens");
        let at = rewrite.revision.unwrap_or(current);
        if rewrite.prefixes.is_empty() && rewrite.exclude_prefixes.is_empty() && current > 0 && bump == Bump::Off {
            let strip = |rows: Vec<KeyVersion>| -> Vec<KeyVersion> {
                let lease = |row: &KeyVersion| if rewrite.removals.drop_leases { 0 } else { row.lease };
                rows.into_iter().map(|row| KeyVersion { lease: lease(&row), ..row }).collect()
            };
            let expected = read_live_rows(&store, Some(at)).expect("a verified snapshot can be read");
            assert_eq!(strip(expected), read_live_rows(&after, None).expect("a restored database can be read"));
            assert_eq!(at, after.current_revision());
        }
        let _ = std::fs::remove_dir_all(&data_dir);
    }
}
