//! The profiles in `~/.aws/credentials` and `~/.aws/config`.

use std::path::{Path, PathBuf};

use super::ini::{INHERITED, IniFile};
use crate::base::error::{Error, Result};
use crate::storage::cloud::setting::{Setting, home_path, split_words};

/// The variables that name the files.
const FILE_VARIABLES: [&str; 2] = ["AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE"];

/// The keys with which a section selects credentials.
const IDENTITY_KEYS: [&str; 6] = [
    "aws_access_key_id",
    "role_arn",
    "web_identity_token_file",
    "credential_process",
    "sso_account_id",
    "login_session",
];

/// Both files. A file that does not exist is empty, as in the AWS tools.
pub(super) struct Profiles {
    credentials: IniFile,
    config: IniFile,
}

impl Profiles {
    /// Returns the paths of both files.
    pub(super) fn paths() -> [PathBuf; 2] {
        let path = |variable, default| Setting::var(variable).map_or_else(|| home_path(default), |file| file.path());
        let [credentials, config] = FILE_VARIABLES;
        [path(credentials, ".aws/credentials"), path(config, ".aws/config")]
    }

    /// Returns the name of the profile that the variables select.
    pub(super) fn selected() -> Option<Setting> {
        let name = Setting::first(&["AWS_PROFILE", "AWS_DEFAULT_PROFILE"])?;
        if let Some(other) = Setting::var("AWS_DEFAULT_PROFILE").filter(|other| other.text != name.text) {
            other.warn("is not used, because AWS_PROFILE comes first, as in the AWS CLI 2; unset one of them");
        }
        Some(name)
    }

    /// Reports settings that were meant to give credentials, before those of the machine are used.
    pub(super) fn check_unused(&self) -> Result<()> {
        for file in FILE_VARIABLES.into_iter().filter_map(Setting::var) {
            let path = file.path();
            if path.to_string_lossy().starts_with('~') {
                return Err(file.invalid("begins with ~USER, which is not supported; write the whole path"));
            }
            if !path.is_file() && path != Path::new("/dev/null") {
                file.warn(&format!("names {}, which is not a file that can be read; correct or unset it", file.text));
            }
        }
        for file in [&self.credentials, &self.config] {
            if let Some(key) = file.get(INHERITED, "aws_access_key_id") {
                key.warn("is not used, because the file lacks the profile; write [default] in lower case");
            }
        }
        Ok(())
    }

    pub(super) fn read([credentials, config]: &[PathBuf; 2]) -> Result<Self> {
        Ok(Self { credentials: IniFile::read(credentials)?, config: IniFile::read(config)? })
    }

    /// Returns a profile, or `None` if neither file has it.
    pub(super) fn find<'a>(&'a self, name: &'a str) -> Option<Profile<'a>> {
        let sections = self.sections().filter(|(profile, ..)| profile == name);
        let mut sections: Vec<_> = sections.map(|(_, file, section)| (file, section)).collect();
        // `[default]` and `[profile default]` are one profile, and the later section replaces the earlier one. The
        // earlier one is kept if the machine's credentials would be used without it.
        let has_identity = |(file, section): &(&IniFile, &str)| {
            std::ptr::eq(*file, &raw const self.config)
                && IDENTITY_KEYS.iter().any(|key| file.get(section, key).is_some())
        };
        if let Some(index) = sections.iter().position(has_identity) {
            sections.truncate(index + 1);
        }
        (!sections.is_empty()).then_some(Profile { name, profiles: self, sections })
    }

    /// Returns the profile that a setting names.
    pub(super) fn require<'a>(&'a self, name: &'a Setting) -> Result<Profile<'a>> {
        self.find(&name.text).ok_or_else(|| {
            let mut known: Vec<_> = self.sections().map(|(profile, ..)| profile).collect();
            known.sort();
            known.dedup();
            let advice = match known.as_slice() {
                [] => "create it with 'aws configure', or unset the variable".to_owned(),
                known => format!("they have {}", known.join(", ")),
            };
            let (credentials, config) = (self.credentials.path.display(), self.config.path.display());
            Error::invalid_argument(format!(
                "{} names the profile '{}', which is neither in {credentials} nor in {config}; {advice}",
                name.name, name.text
            ))
        })
    }

    /// Returns the profile, the file and the title of each section, by precedence.
    fn sections(&self) -> impl Iterator<Item = (String, &IniFile, &str)> {
        let credentials = self.credentials.sections().map(|title| (title.to_owned(), &self.credentials, title));
        let config = self.config.sections().rev().filter_map(|title| {
            let name = if title == "default" { title.to_owned() } else { titled("profile", title)? };
            Some((name, &self.config, title))
        });
        credentials.chain(config)
    }
}

/// Returns the name in a title such as `profile "night shift"`.
fn titled(kind: &str, title: &str) -> Option<String> {
    let [first, name] = <[String; 2]>::try_from(split_words(title)?).ok()?;
    (first == kind).then_some(name)
}

/// The sections of one profile.
pub(super) struct Profile<'a> {
    pub(super) name: &'a str,
    pub(super) profiles: &'a Profiles,
    sections: Vec<(&'a IniFile, &'a str)>,
}

impl Profile<'_> {
    pub(super) fn get(&self, key: &str) -> Option<Setting> {
        self.sections.iter().find_map(|(file, section)| file.get(section, key))
    }

    /// Returns a setting of the block `s3`.
    pub(super) fn s3(&self, key: &str) -> Option<Setting> {
        self.sections.iter().find_map(|(file, section)| file.nested(section, "s3", key))
    }

    /// Returns the address of a service such as `s3`.
    pub(super) fn endpoint(&self, service: &str) -> Result<Option<Setting>> {
        let config = &self.profiles.config;
        if let Some(name) = self.get("services") {
            let section = config.sections().find(|title| titled("services", title).as_ref() == Some(&name.text));
            let section = section.ok_or_else(|| name.invalid("names a section [services NAME] that does not exist"))?;
            if let Some(endpoint) = config.nested(section, service, "endpoint_url") {
                return Ok(Some(endpoint));
            }
        }
        // The guides of many S3 providers put it into the block `s3`, where a plugin of `aws` reads it.
        let in_block = if service == "s3" { self.s3("endpoint_url") } else { None };
        Ok(self.get("endpoint_url").or(in_block))
    }

    /// Returns the key id, the secret and the session token of the first file that has a key. They are never mixed.
    pub(super) fn keys(&self) -> Option<(Keys, &IniFile)> {
        for (file, section) in &self.sections {
            let token = file.get(section, "aws_session_token").or(file.get(section, "aws_security_token"));
            let keys = (file.get(section, "aws_access_key_id"), file.get(section, "aws_secret_access_key"), token);
            if keys.0.is_some() || keys.1.is_some() {
                return Some((keys, file));
            }
        }
        None
    }

    /// Returns whether the keys come before a `credential_process`, as those in `~/.aws/credentials` do.
    pub(super) fn has_shared_keys(&self) -> bool {
        self.keys().is_some_and(|(_, file)| std::ptr::eq(file, &raw const self.profiles.credentials))
    }
}

/// The key id, the secret and the session token.
pub(super) type Keys = (Option<Setting>, Option<Setting>, Option<Setting>);
