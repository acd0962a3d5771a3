//! The databases that a search has found in a file, and the choice among them.

use std::fmt::Write;
use std::fs::File;
use std::path::{Path, PathBuf};

use super::super::codec::Codec;
use super::super::content::Content;
use super::super::mangled::IgnoredText;
use super::super::member_files::{MemberFiles, PackedMember};
use super::super::origin::Origin;
use crate::base::advice::shell_word;
use crate::base::error::{Error, Result};
use crate::base::option::REVISION;
use crate::base::problem::{ProblemId, Problems};
use crate::base::size::format_size;

/// Maximum number of WAL segments that are kept open. etcd keeps 5 by default.
pub(super) const MAX_SEGMENTS: usize = 128;

/// Maximum number of names in a message about entries that are not used.
const MAX_NAMED: usize = 5;

/// A database is chosen only if no other one has the same or a higher rank.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// An unfinished snapshot, another file in `member/snap`, or a file in a container image.
    Minor,
    Snapshot,
    /// The database of a data directory. Backups next to it are older.
    Member,
}

impl Rank {
    pub(super) fn of(name: &str) -> Self {
        let mut parts = name.rsplit('/');
        match (parts.next().unwrap_or_default(), parts.next(), parts.next()) {
            _ if is_image(name) => Self::Minor,
            ("db", Some("snap"), _) => Self::Member,
            (_, Some("snap"), Some("member")) => Self::Minor,
            (_, Some("snap"), None) if name.ends_with(".snap.db") => Self::Minor,
            (file, ..) if file.rsplit('.').next() == Some("part") => Self::Minor,
            _ => Self::Snapshot,
        }
    }
}

/// Returns whether an entry is in the directory in which k0s keeps container images.
pub(super) fn is_image(name: &str) -> bool {
    name.starts_with("images/")
}

/// Returns whether an entry has the name of a change file of Gardener or of our recorder.
fn is_change_file(name: &str) -> bool {
    let mut parts = name.rsplit('/');
    let file = parts.next().unwrap_or_default();
    let is_own = parts.next() == Some("changes") && file.contains("Z.r");
    file.strip_prefix("Incr-").or(is_own.then_some(file)).is_some_and(|rest| rest.starts_with(char::is_numeric))
}

/// A database in the file.
pub(super) struct Found {
    /// Name of its entry. It is empty if the file has only layers of compression.
    pub(super) name: String,
    pub(super) len: u64,
    /// The unpacked database. `None` if it can't be chosen.
    pub(super) copy: Option<Result<File>>,
}

/// The chosen database of a file.
pub(in super::super) struct Chosen {
    pub(in super::super) file: File,
    pub(in super::super) origin: Origin,
    pub(in super::super) member: Option<MemberFiles>,
}

/// Everything that a search remembers.
pub(in super::super) struct Findings<'a> {
    path: &'a Path,
    /// The number after `#`. The first database has the number 1.
    wanted: Option<usize>,
    pub(super) databases: Vec<Found>,
    /// Names and copies of WAL segments.
    pub(super) segments: Vec<(String, File)>,
    /// Entries that could contain a snapshot, but can't be read.
    unread: Vec<(String, Error)>,
    /// An entry that explains why the file has no snapshot.
    pub(super) hint: Option<(String, Error)>,
    /// Text after compressed data.
    pub(super) ignored: IgnoredText,
    /// The extensions of the layers around the entries, as in `tar.gz`.
    kind: String,
    /// The first names, and the number of all files.
    names: Vec<String>,
    count: u64,
    /// True if the file is the archive of a directory with recorded changes.
    has_changes: bool,
}

impl<'a> Findings<'a> {
    pub(super) fn new(path: &'a Path, wanted: Option<usize>) -> Self {
        Self {
            path,
            wanted,
            databases: Vec::new(),
            segments: Vec::new(),
            unread: Vec::new(),
            hint: None,
            ignored: IgnoredText::default(),
            kind: String::new(),
            names: Vec::new(),
            count: 0,
            has_changes: false,
        }
    }

    /// Adds a layer of the file itself, from the outside.
    pub(super) fn add_layer(&mut self, content: Content, codec: Codec) {
        let extension = match content {
            Content::Database => "db",
            Content::Tar => "tar",
            Content::Zip => "zip",
            Content::Encrypted => ".age",
            Content::Compressed => codec.names().2.trim_start_matches("db"),
        };
        self.kind.insert_str(0, extension);
    }

    pub(super) fn add_name(&mut self, name: &str) {
        self.count += 1;
        self.has_changes |= is_change_file(name);
        if self.names.len() < MAX_NAMED {
            self.names.push(name.to_owned());
        }
    }

    pub(super) fn add_unread(&mut self, name: &str, error: Error) {
        if self.unread.len() < MAX_NAMED {
            self.unread.push((name.to_owned(), error));
        }
    }

    /// Adds a database. Only the copy that can still be chosen is kept.
    pub(super) fn add_database(&mut self, name: String, len: u64, copy: Result<File>) {
        let is_best = || self.best_rank().is_none_or(|best| Rank::of(&name) > best);
        let is_kept = self.wanted.map_or_else(is_best, |wanted| wanted == self.databases.len() + 1);
        if is_kept {
            self.databases.iter_mut().for_each(|earlier| earlier.copy = None);
        }
        self.databases.push(Found { name, len, copy: is_kept.then_some(copy) });
    }

    pub(super) fn best_rank(&self) -> Option<Rank> {
        self.databases.iter().map(|found| Rank::of(&found.name)).max()
    }

    /// Returns whether the user has chosen a database that was found, and needs no other entry.
    pub(super) fn is_complete(&self) -> bool {
        let wanted = self.wanted.and_then(|wanted| self.databases.get(wanted.checked_sub(1)?));
        wanted.is_some_and(|found| Rank::of(&found.name) != Rank::Member)
    }

    /// Adds a way on to an error that has ended the search, if a snapshot was complete before it.
    pub(super) fn explain(&self, mut error: Error) -> Error {
        let is_usable = |found: &Found| matches!(found.copy, Some(Ok(_))) && Rank::of(&found.name) == Rank::Snapshot;
        if let Error::Corrupt { defects, .. } = &mut error
            && let Some((defect, index)) = defects.first_mut().zip(self.databases.iter().position(is_usable))
        {
            let _ = write!(defect.message, ". An earlier entry can be read: {}", self.describe(index));
        }
        error
    }

    /// Returns an error if there is more than one database, of any rank.
    pub(in super::super) fn require_single(&self) -> Result<()> {
        if self.databases.len() > 1 { Err(self.ask("holds several snapshots")) } else { Ok(()) }
    }

    /// Returns the wanted database, or else the only one of the highest rank.
    pub(in super::super) fn choose(mut self) -> Result<Chosen> {
        let Some(best) = self.best_rank() else { return Err(self.into_missing()) };
        let mut candidates = (0..self.databases.len()).filter(|index| match self.wanted {
            Some(wanted) => wanted == index + 1,
            None => self.databases.get(*index).is_some_and(|found| Rank::of(&found.name) == best),
        });
        let index = match (candidates.next(), candidates.next()) {
            (Some(index), None) => index,
            (None, _) => return Err(self.ask("has no snapshot with this number")),
            _ => return Err(self.ask("holds several snapshots")),
        };
        let taken = self.databases.get_mut(index).and_then(|found| Some((found.name.clone(), found.copy.take()?)));
        let Some((name, copy)) = taken else { return Err(self.ask("holds several snapshots")) };
        let file = copy.map_err(|error| name_entry(error, &name))?;
        let warnings = if self.wanted.is_some() { Problems::default() } else { self.warn_about_others(index, &name) };
        let entry = Some(name.clone()).filter(|name| !name.is_empty());
        let mut origin = Origin { entry, warnings, ..Origin::new(&self.kind) };
        origin.ignore(&self.ignored, self.path);
        let member = name.strip_suffix("snap/db").filter(|_| Rank::of(&name) == Rank::Member);
        let member = member.map(|dir| MemberFiles::Packed(self.into_member(dir)));
        Ok(Chosen { file, origin, member })
    }

    /// Returns the files of the member whose names begin with `dir`.
    fn into_member(self, dir: &str) -> PackedMember {
        let inside = |name: &str, sub: &str| Some(name.strip_prefix(dir)?.strip_prefix(sub)?.to_owned());
        let numbered = self.databases.iter().enumerate();
        let snap_files =
            numbered.filter_map(|(index, found)| Some((inside(&found.name, "snap/")?, self.path_of(index))));
        let snap_files = snap_files.collect();
        let is_complete = self.segments.len() < MAX_SEGMENTS;
        let segments = self.segments.into_iter().filter_map(|(name, file)| Some((inside(&name, "wal/")?, file)));
        // `tar --append` adds a newer version under the same name. The map keeps the last one.
        PackedMember { segments: segments.collect(), snap_files, is_complete }
    }

    fn warn_about_others(&self, chosen: usize, name: &str) -> Problems {
        let path = self.path.display();
        let is_other = |(index, found): &(usize, &Found)| *index != chosen && !is_image(&found.name);
        let others: Vec<_> = self.databases.iter().enumerate().filter(is_other).map(|(index, _)| index).collect();
        let mut warnings = Problems::of(
            ProblemId::OtherDatabases,
            (!others.is_empty()).then(|| {
                let named: Vec<_> = others.iter().take(MAX_NAMED).map(|index| self.describe(*index)).collect();
                let (count, named) = (others.len(), named.join(", "));
                format!(
                    "{name} is read from {path}, which has other databases too ({count}). To read one, pass {named}"
                )
            }),
        );
        warnings.push_each(
            ProblemId::OtherDatabases,
            self.unread.iter().filter(|(name, _)| !is_image(name)).map(|(name, error)| {
                format!("{name} in {path} can't be read, and may contain another snapshot: {}", cause(error))
            }),
        );
        warnings.push_each(ProblemId::OtherData, self.warn_about_changes());
        warnings
    }

    fn warn_about_changes(&self) -> Option<String> {
        self.has_changes.then(|| {
            format!(
                "the recorded changes in {} are left out. For the newest data, unpack it, and pass the directory with \
                 {}",
                self.path.display(),
                REVISION.text("latest")
            )
        })
    }

    /// Returns the path that chooses a database.
    fn path_of(&self, index: usize) -> PathBuf {
        let mut path = self.path.as_os_str().to_owned();
        path.push(format!("#{}", index + 1));
        path.into()
    }

    fn describe(&self, index: usize) -> String {
        let (name, len) = self.databases.get(index).map_or(("", 0), |found| (&found.name, found.len));
        format!("{} for {name} ({})", shell_word(self.path_of(index)), format_size(len))
    }

    fn ask(&self, problem: &str) -> Error {
        let choices: Vec<_> = (0..self.databases.len()).map(|index| self.describe(index)).collect();
        let changes = self.warn_about_changes().map(|warning| format!(". With each of them, {warning}"));
        Error::invalid_argument(format!(
            "{} {problem}. Pass one of these paths: {}{}",
            self.path.display(),
            choices.join(", "),
            changes.unwrap_or_default()
        ))
    }

    fn into_missing(self) -> Error {
        if let Some((name, error)) = self.unread.into_iter().next().or(self.hint) {
            return name_entry(error, &name);
        }
        let more = if self.count > self.names.len() as u64 { ", ..." } else { "" };
        let reason = match self.count {
            0 => "the archive has no files".to_owned(),
            count => format!(
                "none of the files in the archive ({count}) is a database of etcd: {}{more}",
                self.names.join(", ")
            ),
        };
        Error::NotASnapshot { path: self.path.to_owned(), reason }
    }
}

/// Adds the name of an entry to an error about its content.
fn name_entry(mut error: Error, name: &str) -> Error {
    match &mut error {
        _ if name.is_empty() => {}
        Error::NotASnapshot { reason, .. } => *reason = format!("its entry {name} can't be used: {reason}"),
        Error::Corrupt { defects, .. } => {
            for defect in defects {
                defect.message = format!("in its entry {name}, {}", defect.message);
            }
        }
        _ => {}
    }
    error
}

/// Returns the text of an error about an entry, without the verdict on the whole file.
fn cause(error: &Error) -> String {
    match error {
        Error::NotASnapshot { reason, .. } => reason.clone(),
        Error::Corrupt { defects, .. } => defects.first().map_or_default(|defect| defect.message.clone()),
        other => other.to_string(),
    }
}
