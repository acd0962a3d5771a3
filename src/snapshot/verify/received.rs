//! Judges a database that a backup has received.

use std::path::Path;

use bbolt::{Database, Defect, Outline};

use super::checked::SummarizedDatabase;
use super::samples::Samples;
use super::{EntryList, KeyConfig, KeyProof, NO_KEYS_WARNING, Needs, StreamCheck, free_list, loss};
use crate::base::error::{OVER_LIMIT, Result};
use crate::base::facts::Member;
use crate::base::problem::{ProblemId, Problems};
use crate::base::progress::Progress;
use crate::snapshot::file::{DatabaseCheck, Verdict};
use crate::snapshot::schema::read_members;

/// The result of a [`StreamCheck`] for a backup.
#[derive(Debug, Default)]
pub struct ReceivedDatabase {
    /// What the manifest stores.
    pub check: DatabaseCheck,
    /// The defects of a corrupt database.
    pub defects: Vec<Defect>,
    /// What the operator must know about a database that is not corrupt.
    pub warnings: Problems,
    /// A revision that the database lacks, if its member has lost writes.
    pub lost_revision: Option<i64>,
    /// The members that the database lists, by their ids. Empty if they can't be read.
    pub members: Vec<Member>,
    /// `None` for a corrupt or unchecked database.
    pub needs: Option<Needs>,
    /// `None` unless all keys have passed the check.
    outline: Option<Database<Outline>>,
    samples: Option<Samples>,
}

impl ReceivedDatabase {
    /// Ends the check of a database that is being saved at `path`.
    pub fn new(mut stream: StreamCheck, path: &Path, database_len: u64, progress: &dyn Progress) -> Result<Self> {
        let samples = stream.take_samples();
        let mut checked = stream.finish(path, database_len, progress)?;
        let members = checked.opened.as_ref().and_then(|opened| read_members(&opened.database).ok());
        let members = members.into_iter().flatten().map(Member::from).collect();
        let mut received = Self { members, samples, ..Self::default() };
        let newer_format = checked.opened.as_ref().and_then(|opened| opened.contents.meta.unsupported_version());
        if let Some(version) = newer_format {
            received.warnings.push(
                ProblemId::DatabaseUnchecked,
                format!(
                    "the database was not checked, because its storage version {version} is too new: upgrade dcos-etcd"
                ),
            );
        } else if let Some(limit) = checked.defects.iter().find(|defect| defect.code == OVER_LIMIT) {
            let reason = &limit.message;
            let message = format!("the database was not checked ({reason}): run 'verify' on this backup");
            received.warnings.push(ProblemId::DatabaseUnchecked, message);
        } else if let Some((repaired, _)) = checked.repair(path, progress)? {
            let message = format!("in the member's database, {}", free_list::advice(false).message);
            received.warnings.push(ProblemId::FreeListBroken, message);
            received.accept(repaired, Verdict::NeedsCompact, path, progress)?;
        } else if let Some(valid) = checked.opened.filter(|_| checked.defects.is_empty()) {
            received.accept(valid, Verdict::Valid, path, progress)?;
        } else {
            received.check.verdict = Verdict::Corrupt;
            received.defects = checked.defects;
        }
        Ok(received)
    }

    fn accept(
        &mut self,
        SummarizedDatabase { database, contents, .. }: SummarizedDatabase<Outline>,
        verdict: Verdict,
        path: &Path,
        progress: &dyn Progress,
    ) -> Result<()> {
        let key_count = contents.client_key_count();
        self.check = DatabaseCheck { verdict, revision: Some(contents.current_revision()), key_count: Some(key_count) };
        self.lost_revision = loss::examine_gap(&database, &contents, path, progress)?;
        self.warnings.push_each(ProblemId::NoKeys, (key_count == 0).then(|| NO_KEYS_WARNING.to_owned()));
        self.outline = Some(database);
        self.needs = Some(contents.needs);
        Ok(())
    }

    /// Frees the outline, and returns its entries. Returns `None` if a part of the database is unknown.
    pub fn take_entries(&mut self) -> Option<EntryList> {
        EntryList::read(&self.outline.take()?, self.samples.as_mut())
    }

    /// Tries the keys of the `configs` with which the check was [started](StreamCheck::with_samples). Returns `None` for a
    /// corrupt or unchecked database.
    pub fn prove_keys(&mut self, configs: &[Box<dyn KeyConfig>]) -> Option<KeyProof> {
        if self.samples.is_some() {
            // Only the list of entries shows which samples are live. A caller that needs it has taken it before.
            self.take_entries();
        }
        Some(KeyProof::new(configs, self.needs.as_ref()?, &self.samples.take().unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::progress::NoProgress;
    use crate::snapshot::compose::{KeyChange, make_snapshot};

    #[test]
    fn a_broken_list_of_free_pages_is_only_a_warning() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("snapshot.db");
        make_snapshot(&path, &[KeyChange { key: b"key".to_vec(), value: Some(vec![7; 5000]) }]).unwrap();
        let file = std::fs::read(&path).unwrap();
        let meta = bbolt::Meta { freelist: 1 << 40, ..bbolt::Meta::decode(&file, 0).unwrap() };
        let mut stream = StreamCheck::default();
        stream.feed(&[&meta.encode(0), &meta.encode(1), &file[8192..]].concat());

        let received = ReceivedDatabase::new(stream, &path, file.len() as u64, &NoProgress).unwrap();

        assert_eq!((received.check.verdict, received.check.key_count), (Verdict::NeedsCompact, Some(1)));
        assert!(received.defects.is_empty());
        assert_eq!(received.warnings.iter().map(|warning| warning.id).collect::<Vec<_>>(), [ProblemId::FreeListBroken]);
    }

    #[test]
    fn ignores_newer_revisions_on_free_pages() {
        const PAGE_SIZE: usize = 4096;
        for last_revision in [2, 900_u16] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("snapshot.db");
            let change = |number: u16| KeyChange { key: number.to_be_bytes().to_vec(), value: Some(b"value".to_vec()) };
            let changes: Vec<KeyChange> = (1..last_revision).map(change).collect();
            make_snapshot(&path, &changes).unwrap();
            let mut received = std::fs::read(&path).unwrap();
            received.truncate(received.len() / PAGE_SIZE * PAGE_SIZE);
            // A leaf page with one entry: the page header, the position and length of the key, and the key.
            let page_id = received.len() as u64 / PAGE_SIZE as u64;
            let header = [&page_id.to_le_bytes()[..], &[2, 0, 1, 0, 0, 0, 0, 0]].concat();
            let element = [0, 0, 0, 0, 16, 0, 0, 0, 17, 0, 0, 0, 0, 0, 0, 0];
            let key = [&1_000_000_u64.to_be_bytes()[..], b"_", &[0; 8]].concat();
            let page = [&header[..], &element, &key].concat();
            received.extend(page.iter().chain(&[0; PAGE_SIZE]).take(PAGE_SIZE));

            for page_id in 0..2 {
                let meta = bbolt::Meta::decode(&received[page_id * PAGE_SIZE..], 0).unwrap();
                let meta = bbolt::Meta { high_water_mark: meta.high_water_mark + 1, ..meta };
                received[page_id * PAGE_SIZE..][..PAGE_SIZE].copy_from_slice(&meta.encode(page_id as u64));
            }
            let mut stream = StreamCheck::default();
            stream.feed(&received);

            let check = ReceivedDatabase::new(stream, &path, received.len() as u64, &NoProgress).unwrap().check;

            assert_eq!((check.verdict, check.revision), (Verdict::Valid, Some(last_revision.into())));
            assert_eq!(check.key_count, Some(u64::from(last_revision) - 1));
        }
    }
}
