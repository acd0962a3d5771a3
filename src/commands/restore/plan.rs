//! Plans and writes the database of a restored member.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use bbolt::{DatabasePatch, Defect, EntryMap};

use crate::base::error::{Error, Result, read_error};
use crate::base::progress::Progress;
use crate::snapshot::raft::{BootstrapConfig, InitialMembership, derive_membership};
use crate::snapshot::verify::{VerifiedSnapshot, with_temp_file};

use super::cluster_token::new_token;
use super::content::Content;
use super::database::Database;
use super::database_patch;
use super::inputs::RestoreInputs;
use super::leased::Leased;
use super::old_members::OldMembers;
use super::old_revisions::{check_bump, choose_bump};
use super::options::RestoreOptions;
use super::review::describe_new;
use super::rewrite::RewriteOutcome;
use crate::commands::risks::NewData;
use crate::repository::changes::BuiltDatabaseFacts;
use crate::repository::{SeenRevision, Source};
use crate::snapshot::schema::buckets;

/// The changes that turn a snapshot into the database of a restored member.
pub(super) struct RestorePlan<'p> {
    pub(super) source: &'p Source,
    pub(super) options: &'p RestoreOptions,
    pub(super) snapshot: &'p VerifiedSnapshot,
    /// `Some` if recorded changes were added to the snapshot.
    pub(super) built: Option<&'p BuiltDatabaseFacts>,
    /// Token of the new cluster.
    pub(super) cluster_token: String,
    /// Id and members of the new cluster, and the id of the restored member.
    pub(super) membership: InitialMembership,
    /// The restored revision: the value of `--revision`, or the revision of the snapshot.
    pub(super) revision: i64,
    /// The revision after `--bump-revision`, or `None` without this option.
    pub(super) bumped_revision: Option<i64>,
    pub(super) leased: Leased,
    /// The facts about the data from which risks follow.
    pub(super) new_data: NewData,
    pub(super) old_members: OldMembers,
    /// The new content of the buckets that the restore replaces, and the entry that `--bump-revision` appends.
    changes: DatabasePatch,
}

impl<'p> RestorePlan<'p> {
    /// Also refuses a new revision that is too low. `inputs` is `None` for an export. `highest` is that of the repository.
    pub(super) fn new(
        source: &'p Source,
        options: &'p RestoreOptions,
        database: &'p Database,
        inputs: Option<&RestoreInputs<'_>>,
        highest: Option<&SeenRevision>,
    ) -> Result<Self> {
        let (snapshot, built) = (&database.snapshot, database.built.as_ref());
        let revision = options.rewrite.target_revision(snapshot.contents())?;
        let new_data = snapshot.confirm(describe_new(snapshot, source.manifest(snapshot), revision))?;
        let old_members =
            inputs.filter(|_| !options.is_inner).map(|inputs| OldMembers::find(inputs, &new_data.identity));
        let seen = snapshot.contents().current_revision().max(highest.map_or(0, |highest| highest.revision));
        let bump = choose_bump(options, revision, seen, old_members.as_ref());
        let bumped_revision = bump.map(|by| database_patch::bump_revision(revision, by)).transpose()?;
        let cluster_token = new_token(source, options, snapshot, bump);
        let bootstrap = BootstrapConfig { initial_cluster_token: cluster_token.clone(), ..options.bootstrap.clone() };
        let membership = derive_membership(&bootstrap)?;
        let changes = database_patch::plan_patch(
            snapshot.database(),
            snapshot.contents(),
            &membership,
            bumped_revision,
            options.rewrite.removals,
        )
        .map_err(|error| read_error(error, &source.path()))?;
        let leased = snapshot.confirm(Leased::read(snapshot, &options.rewrite, revision))?;
        let plan = Self {
            source,
            options,
            snapshot,
            built,
            cluster_token,
            membership,
            revision,
            bumped_revision,
            leased,
            new_data,
            old_members: old_members.unwrap_or_default(),
            changes,
        };
        check_bump(&plan, highest)?;
        Ok(plan)
    }

    /// Leaves the members to the program that restores the database. `etcdctl` 3.4 would keep them next to its own.
    #[cfg_attr(not(feature = "client"), expect(dead_code))]
    pub(super) fn drop_members(&mut self) {
        self.changes.replace.insert(buckets::MEMBERS.to_vec(), EntryMap::new());
    }

    /// Writes the database of the restored member to `file`, and syncs the file.
    ///
    /// Usually the file already contains a copy of the snapshot's database, and only a few pages are changed. If
    /// options such as `--prefix` need a new database, the file must be empty. `path_in_errors` is its path in error
    /// messages.
    ///
    /// Returns the description of a new database, or `None` if only pages of the copy were changed.
    pub(super) fn write_database(
        &self,
        file: &File,
        path_in_errors: &Path,
        progress: &dyn Progress,
    ) -> Result<Option<RewriteOutcome>> {
        if self.options.rewrite.needs_new_database() {
            return self.rewrite(file, path_in_errors, progress).map(Some);
        }
        self.patch(file, path_in_errors)?;
        Ok(None)
    }

    /// Writes the new database into a temporary file, so that a dry run finds the same errors as a restore.
    ///
    /// Returns the outcome of this rewrite, or `None` if the options don't need a new database. A restore would then
    /// copy the snapshot's database.
    pub(super) fn simulate(&self, progress: &dyn Progress) -> Result<Option<RewriteOutcome>> {
        if !self.options.rewrite.needs_new_database() {
            return Ok(None);
        }
        with_temp_file(self.snapshot.path(), |file, dir| self.rewrite(file, dir, progress)).map(Some)
    }

    /// Writes a new database into `empty_file`, then reads and checks the written database, and syncs the file.
    fn rewrite(&self, empty_file: &File, path_in_errors: &Path, progress: &dyn Progress) -> Result<RewriteOutcome> {
        let reject = |defects| self.options.reject_defects(defects);
        self.content().rewrite(&self.changes, empty_file, path_in_errors, &reject, progress)
    }

    pub(super) fn content(&self) -> Content<'_> {
        Content {
            snapshot: self.snapshot,
            path: self.source.path(),
            options: &self.options.rewrite,
            revision: self.revision,
            is_bumped: self.bumped_revision.is_some(),
            leased: &self.leased,
        }
    }

    /// Appends the changed pages to the copied database, rewrites both meta pages, and reads the written pages back.
    ///
    /// The other pages of the copy are not read again, because they were checked when the snapshot was verified.
    fn patch(&self, copied_database: &File, path_in_errors: &Path) -> Result<()> {
        let database = self.snapshot.database();
        let pages = self.changes.to_pages(database).map_err(|error| read_error(error, &self.source.path()))?;
        let written = [(pages.tail, database.size()), (pages.metas.concat(), 0)];
        let write = || -> io::Result<()> {
            // The file is truncated to the size of the database, because unused space or the SHA-256 of the snapshot
            // can follow after the database.
            copied_database.set_len(database.size())?;
            written.iter().try_for_each(|(bytes, offset)| copied_database.write_all_at(bytes, *offset))?;
            copied_database.sync_all()
        };
        write().map_err(Error::io("writing", path_in_errors))?;
        for (bytes, offset) in written {
            let mut found = vec![0; bytes.len()];
            copied_database.read_exact_at(&mut found, offset).map_err(Error::io("reading", path_in_errors))?;
            if found != bytes {
                let message = format!("{}: differs from what the restore has written", path_in_errors.display());
                let defect = Defect::new("restored-file", message).at_offset(offset);
                self.options.reject_defects(vec![defect])?;
            }
        }
        Ok(())
    }
}
