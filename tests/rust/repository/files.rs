//! The files of a simulated repository, and their bytes.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::time::{Duration, SystemTime};

use bbolt::{EntryMap, build_database};
use dcos_etcd::base::clock::{format_rfc3339, format_stamp};
use dcos_etcd::base::hex::hex;
use dcos_etcd::repository::changes::{ChangeFile, MergedChangeFile, RecordedChange, encode_revision};
use dcos_etcd::repository::history::{HistoryEntry, HistoryId};
use dcos_etcd::snapshot::file::{ArchiveWriter, Codec, Manifest};
use dcos_etcd::snapshot::schema::{KeyValue, Lease, Revision, RevisionKey, buckets};
use dcos_etcd::storage::encryption::{MaybeEncrypted, Recipients};
use prost::Message;
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::dice::Dice;
use crate::history::{Change, FOREIGN_ID, History, LEASE, Millis};

pub(crate) const PRIVATE_KEY: &str = "AGE-SECRET-KEY-1FGEXEXLLGAJ75QL9AER2F3U6HATA29MQ099DQT7KCVN8CF7FXKFQLQSXZV";
pub(crate) const PUBLIC_KEY: &str = "age1gf9t3g2d093eg99rq37v4qs3l4lj07hh73n2ny39v6ce578nr5rq45rqu2";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Damage {
    Missing,
    Empty,
    Cut,
    FlippedBit,
}

/// What backups and change files have in common.
#[derive(Clone)]
pub(crate) struct Stored {
    pub(crate) name: String,
    pub(crate) history: usize,
    /// The true time of the write.
    pub(crate) written_at: Millis,
    pub(crate) damage: Option<Damage>,
    content: Vec<u8>,
}

#[derive(Clone)]
pub(crate) struct Backup {
    pub(crate) file: Stored,
    /// The revision of the data. The one in the name can be lower.
    pub(crate) revision: i64,
    pub(crate) named_revision: i64,
    /// The time in the name, in seconds.
    pub(crate) stamp: u64,
    pub(crate) entry: Option<HistoryEntry>,
    manifest: Vec<u8>,
}

#[derive(Clone)]
pub(crate) struct Changes {
    pub(crate) file: Stored,
    pub(crate) first: i64,
    pub(crate) last: i64,
    pub(crate) previous_id: u64,
    pub(crate) id: u64,
    /// The small files that this one consists of, each with its id and the arrival of its last revision.
    pub(crate) parts: Vec<Part>,
}

#[derive(Clone)]
pub(crate) struct Part {
    pub(crate) id: u64,
    pub(crate) stored: Option<HistoryId>,
    pub(crate) content: ChangeFile,
    pub(crate) last_arrival: Millis,
}

#[derive(Clone, Default)]
pub(crate) struct Files {
    pub(crate) backups: Vec<Backup>,
    /// The backups of members without a quorum. They prove nothing, so the oracle demands the same answers as without them.
    pub(crate) cut_off: Vec<Backup>,
    /// The change files in the order in which they were written.
    pub(crate) changes: Vec<Changes>,
    /// The time in seconds until which all changes are saved, and the last revision.
    pub(crate) status: Option<(u64, i64)>,
    /// The names and contents of the history files.
    pub(crate) histories: BTreeMap<OsString, Vec<u8>>,
}

/// The machine that writes a file.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Machine {
    /// Milliseconds that its clock is ahead.
    pub(crate) offset: i64,
    pub(crate) encrypts: bool,
}

impl Machine {
    pub(crate) fn clock(self, now: Millis) -> Millis {
        now.saturating_add_signed(self.offset)
    }

    fn store(self, name: &str, history: usize, plain: &[u8], now: Millis) -> Stored {
        let keys = Vec::from_iter(self.encrypts.then(|| PUBLIC_KEY.to_owned()));
        let recipients = Recipients::parse(&keys).unwrap();
        let mut writer = MaybeEncrypted::new(Vec::new(), &recipients).unwrap();
        writer.write_all(plain).unwrap();
        let name = format!("{name}.zst{}", if self.encrypts { ".age" } else { "" });
        Stored { name, history, written_at: now, damage: None, content: writer.finish().unwrap() }
    }
}

impl Stored {
    pub(crate) fn is_intact(&self) -> bool {
        self.damage.is_none()
    }

    pub(crate) fn content(&self) -> &[u8] {
        &self.content
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.name.rsplit('.').next() == Some("age")
    }

    pub(crate) fn harm(&mut self, damage: Damage, dice: &mut Dice) {
        self.damage = Some(damage);
        let len = self.content.len();
        match damage {
            Damage::Missing | Damage::Empty => self.content.clear(),
            Damage::Cut => self.content.truncate(1 + dice.index(len - 1)),
            // Some bits of a zstd frame have no effect.
            Damage::FlippedBit => loop {
                let mut flipped = self.content.clone();
                // The header of age has a random length, and a changed one can look like that for another key.
                let offset = dice.index(if self.is_encrypted() { 64 } else { len });
                flipped[if self.is_encrypted() { len - 1 - offset } else { offset }] ^= 1 << dice.index(8);
                if self.is_encrypted() || zstd::decode_all(&*flipped).ok() != zstd::decode_all(&*self.content).ok() {
                    self.content = flipped;
                    break;
                }
            },
        }
    }

    fn write(&self, path: &Path, content: &[u8]) {
        if self.damage != Some(Damage::Missing) {
            let mut file = File::create(path).unwrap();
            file.write_all(content).unwrap();
            file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_millis(self.written_at)).unwrap();
        }
    }
}

impl Backup {
    /// Backs up a cluster that had `start_revision` when the backup started.
    pub(crate) fn new(
        number: usize,
        history: &History,
        start_revision: i64,
        machine: Machine,
        now: Millis,
        entry: Option<&HistoryEntry>,
    ) -> Self {
        let database = database(history);
        let (sha256, stamp) = (Sha256::digest(&database), machine.clock(now) / 1000);
        let host = if history.cluster_id == FOREIGN_ID { "f1" } else { "m1" };
        let urls = [format!("http://{host}:2380")];
        let member = json!({"id": "1", "name": host, "peer_urls": urls, "client_urls": [], "is_learner": false});
        let mut fields = json!({
            "format_version": 2, "created_at": format_rfc3339(stamp), "tool": "dcos-etcd 0.1.0",
            "endpoint": "http://m1:2379", "cluster_id": format!("{:x}", history.cluster_id), "member_id": "1",
            "etcd_version": "3.5.30", "storage_version": "", "revision": start_revision, "raft_term": 2,
            "raft_index": history.raft_index, "members": [member], "size": database.len(), "sha256": hex(&sha256),
        });
        let manifest: Manifest = serde_json::from_str(&fields.to_string()).unwrap();
        let snapshot = [&database, &sha256[..]].concat();
        let mut writer = ArchiveWriter::new(Vec::new(), Codec::Zstd, snapshot.len() as u64, stamp).unwrap();
        writer.write_snapshot(&snapshot).unwrap();
        let name = format!("{}-r{start_revision}-{:06x}.tar", format_stamp(stamp), now % (1 << 24));
        let file = machine.store(&name, number, &writer.finish(&manifest).unwrap(), now);
        fields["archive_size"] = file.content.len().into();
        fields["archive_blake3"] = blake3::hash(&file.content).to_string().into();
        if let Some(entry) = entry {
            fields["history"] = serde_json::to_value(entry).unwrap();
        }
        Self {
            file,
            revision: history.revision,
            named_revision: start_revision,
            stamp,
            entry: entry.cloned(),
            manifest: fields.to_string().into_bytes(),
        }
    }

    /// Returns the manifest in the archive.
    pub(crate) fn inner_manifest(&self) -> Manifest {
        serde_json::from_slice(&self.manifest).unwrap()
    }

    /// Returns the name without the extension.
    pub(crate) fn name(&self) -> &str {
        self.file.name.split('.').next().unwrap()
    }
}

impl Changes {
    /// Returns a small file for one part, and a merged file for several.
    pub(crate) fn new(history: usize, previous_id: u64, parts: Vec<Part>, machine: Machine, now: Millis) -> Self {
        let (head, tail) = (&parts[0], parts.last().unwrap());
        let (first, last, id) = (head.content.header.first_revision, tail.content.header.last_revision, tail.id);
        let bytes = if parts.len() == 1 {
            head.content.compress()
        } else {
            let mut merged = MergedChangeFile::new(&head.content).unwrap();
            parts[1..].iter().for_each(|part| merged.append_file(&part.content).unwrap());
            merged.to_bytes()
        };
        let [start, end] = [head.content.header.arrivals[0].1, tail.last_arrival].map(|at| format_stamp(at / 1000));
        let name = format!("{start}-{end}.r{first}-r{last}.{previous_id:016x}-{id:016x}");
        Self { file: machine.store(&name, history, &bytes.unwrap(), now), first, last, previous_id, id, parts }
    }

    pub(crate) fn contains(&self, revision: i64) -> bool {
        (self.first..=self.last).contains(&revision)
    }

    /// Returns the revisions whose arrival is stored, each with this time and with whether it came late.
    pub(crate) fn arrivals(&self) -> impl Iterator<Item = (i64, Millis, bool)> {
        self.parts.iter().map(|part| &part.content.header).flat_map(|header| {
            let is_late = |revision| header.late.iter().any(|late| (late.first..=late.last).contains(&revision));
            header.arrivals.iter().map(move |(revision, at)| (*revision, *at, is_late(*revision)))
        })
    }
}

impl Files {
    /// Writes the repository into a directory, which may contain an earlier state of it.
    pub(crate) fn write(&self, dir: &Path) {
        let (snapshots, changes) = (dir.join("snapshots"), dir.join("changes"));
        for dir in [&snapshots, &changes] {
            fs::create_dir_all(dir).unwrap();
        }
        for backup @ Backup { file, manifest, .. } in self.backups.iter().chain(&self.cut_off) {
            file.write(&snapshots.join(&file.name), &file.content);
            file.write(&snapshots.join(format!("{}.json", backup.name())), manifest);
        }
        for backup in &self.cut_off {
            backup.file.write(&snapshots.join(format!("{}.no-quorum", backup.name())), b"{}");
        }
        for (name, content) in &self.histories {
            fs::write(snapshots.join(name), content).unwrap();
        }
        for Changes { file, .. } in &self.changes {
            file.write(&changes.join(&file.name), &file.content);
        }
        if let Some((saved_until, last_revision)) = self.status {
            let status = json!({"saved_until": saved_until, "last_revision": last_revision});
            fs::write(changes.join("recording-status.json"), status.to_string()).unwrap();
        }
    }

    /// Takes over the history files that the product has written or deleted in the directory.
    pub(crate) fn note_histories(&mut self, dir: &Path) {
        let files = fs::read_dir(dir.join("snapshots")).unwrap().map(|file| file.unwrap());
        let files = files.filter(|file| file.file_name().to_string_lossy().contains(".history-"));
        self.histories = files.map(|file| (file.file_name(), fs::read(file.path()).unwrap())).collect();
    }

    /// Marks the files as missing that were deleted from the directory.
    pub(crate) fn note_deletions(&mut self, dir: &Path) {
        self.note_histories(dir);
        let backups = self.backups.iter_mut().chain(&mut self.cut_off).map(|backup| ("snapshots", &mut backup.file));
        for (folder, file) in backups.chain(self.changes.iter_mut().map(|changes| ("changes", &mut changes.file))) {
            if !dir.join(folder).join(&file.name).exists() {
                file.damage = Some(Damage::Missing);
            }
        }
    }

    pub(crate) fn good_backups(&self) -> impl Iterator<Item = &Backup> {
        self.backups.iter().filter(|backup| backup.file.is_intact())
    }

    pub(crate) fn good_changes(&self, history: usize) -> impl Iterator<Item = &Changes> {
        self.changes.iter().filter(move |changes| changes.file.is_intact() && changes.file.history == history)
    }
}

/// Encodes a revision for a change file.
pub(crate) fn encode(changes: &[Change]) -> Vec<u8> {
    let values: Vec<_> = changes.iter().map(|change| (change.version.is_none(), stored_value(change))).collect();
    encode_revision(
        values.iter().map(|(is_deletion, stored_value)| RecordedChange { is_deletion: *is_deletion, stored_value }),
    )
}

fn stored_value(Change { key, version, .. }: &Change) -> Vec<u8> {
    let version = version.clone().unwrap_or_default();
    let mut encoded = Vec::new();
    KeyValue {
        key: key.as_bytes(),
        create_revision: version.created,
        mod_revision: version.modified,
        version: version.number,
        value: version.value.as_bytes(),
        lease: version.lease,
    }
    .encode(&mut encoded);
    encoded
}

fn database(history: &History) -> Vec<u8> {
    let mut contents = BTreeMap::from(buckets::ALL.map(|name| (name.to_vec(), EntryMap::new())));
    let mut put = |bucket: &[u8], key: &[u8], value: &[u8]| {
        contents.get_mut(bucket).unwrap().insert(key.to_vec(), value.to_vec());
    };
    for (main, change) in history.stored_changes() {
        let at = RevisionKey { revision: Revision { main, sub: change.sub }, tombstone: change.version.is_none() };
        put(buckets::KEY, &at.to_bytes(), &stored_value(&change));
    }
    put(buckets::CLUSTER, buckets::CLUSTER_VERSION, b"3.5.0");
    put(buckets::LEASE, &LEASE.to_be_bytes(), &Lease { id: LEASE, ttl: 600, remaining_ttl: 0 }.encode_to_vec());
    put(buckets::META, buckets::META_CONSISTENT_INDEX, &(history.revision + 4).to_be_bytes());
    put(buckets::META, buckets::META_TERM, &2_u64.to_be_bytes());
    if history.compacted() > 0 {
        for key in [buckets::META_SCHEDULED_COMPACT, buckets::META_FINISHED_COMPACT] {
            put(buckets::META, key, &Revision { main: history.compacted(), sub: 0 }.to_bytes());
        }
    }
    build_database(4096, &contents).unwrap()
}
