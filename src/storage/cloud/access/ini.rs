//! The INI files in which `aws`, `az`, `gcloud` and `gsutil` keep their settings.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use configparser::ini::Ini;

use crate::base::error::{Error, Result};
use crate::base::text::decode;
use crate::storage::cloud::setting::{Setting, home_path};
use crate::storage::disk::read_key_file;

/// The section whose keys all other sections inherit.
pub(super) const INHERITED: &str = "DEFAULT";

/// Keys whose values have no white space, so that `#` or `;` after it begins a comment. A secret can contain both.
const ONE_WORD_KEYS: [&str; 6] = ["region", "aws_access_key_id", "role_arn", "endpoint_url", "account", "auth_mode"];

/// The content of a file. The titles of sections are case-sensitive, and keys are not.
pub(super) struct IniFile {
    pub(super) path: PathBuf,
    /// In the order of the file.
    sections: Vec<(String, BTreeMap<String, String>)>,
}

impl IniFile {
    /// Reads a file. It counts as empty if it is missing or no regular file, such as `/dev/null`.
    pub(super) fn read(path: &Path) -> Result<Self> {
        let bytes = if path.is_file() { read_key_file(path).map_err(Error::io("reading", path))? } else { Vec::new() };
        let invalid = |reason| Error::invalid_argument(format!("{} is not a valid INI file: {reason}", path.display()));
        let text = decode(&bytes).replace("\r\n", "\n").replace('\r', "\n");
        let sections = parse(&text).map_err(invalid)?;
        if sections.contains_key("") {
            return Err(invalid("it must begin with the title of a section, such as [default]".to_owned()));
        }
        let titles: Vec<_> =
            text.lines().filter_map(|line| Some(line.trim().strip_prefix('[')?.rsplit_once(']')?.0.trim())).collect();
        let mut sections = Vec::from_iter(sections);
        sections.sort_by_cached_key(|(title, _)| titles.iter().position(|found| found == title));
        Ok(Self { path: path.to_owned(), sections })
    }

    pub(super) fn sections(&self) -> impl DoubleEndedIterator<Item = &str> {
        self.sections.iter().map(|(title, _)| title.as_str())
    }

    pub(super) fn get(&self, section: &str, key: &str) -> Option<Setting> {
        let (section, text) = self.raw(section, key)?;
        self.setting(section, key, text)
    }

    /// Returns a setting in the indented lines below the key `block`.
    pub(super) fn nested(&self, section: &str, block: &str, key: &str) -> Option<Setting> {
        let (section, lines) = self.raw(section, block)?;
        self.setting(section, key, parse(lines).ok()?.get("")?.get(key)?)
    }

    /// Returns the title of the section that has the value, and the value.
    fn raw(&self, section: &str, key: &str) -> Option<(&str, &str)> {
        let find = |wanted: &str| self.sections.iter().find(|(title, _)| title == wanted);
        let mut sections = [find(section)?].into_iter().chain(find(INHERITED));
        sections.find_map(|(title, keys)| Some((title.as_str(), keys.get(key)?.as_str())))
    }

    fn setting(&self, section: &str, key: &str, text: &str) -> Option<Setting> {
        let text = match text.split_once([' ', '\t']) {
            Some((word, rest)) if ONE_WORD_KEYS.contains(&key) && rest.trim_start().starts_with(['#', ';']) => word,
            _ => text,
        };
        Setting::new(format!("{key} in [{section}] of {}", self.path.display()), text)
    }
}

/// Returns the files of the library boto, which `gsutil` and `aws` both use. That of the system comes first.
pub(super) fn boto_paths() -> Vec<PathBuf> {
    Setting::var("BOTO_CONFIG")
        .map_or_else(|| vec!["/etc/boto.cfg".into(), home_path(".boto")], |file| vec![file.path()])
}

/// Returns the first thing that `find` finds in these files. An error counts only if no other file has anything.
pub(super) fn search<T>(paths: &[PathBuf], find: impl Fn(&IniFile) -> Result<Option<T>>) -> Result<Option<T>> {
    let results = paths.iter().filter_map(|path| IniFile::read(path).and_then(|file| find(&file)).transpose());
    results.min_by_key(Result::is_err).transpose()
}

/// Parses the text. Keys before the first title are in the section `""`.
fn parse(text: &str) -> std::result::Result<BTreeMap<String, BTreeMap<String, String>>, String> {
    let mut ini = Ini::new_cs();
    ini.set_default_section("");
    ini.set_multiline(true);
    // A secret can contain `#` and `;`.
    ini.set_inline_comment_symbols(Some(&[]));
    let sections = ini.read(text.to_owned())?.into_iter().map(|(title, keys)| {
        let keys = keys.into_iter().map(|(key, value)| (key.to_ascii_lowercase(), value.unwrap_or_default()));
        (title, keys.collect())
    });
    Ok(sections.collect())
}
