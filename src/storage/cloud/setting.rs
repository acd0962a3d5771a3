//! Values from the environment and from the files of other tools.
//!
//! Such values often come with a line break from a Kubernetes Secret, or with the quotes of a shell that has never read
//! them. These are removed. Any other character that can't be sent is an error that names the setting, but does not show
//! its value. The crate `object_store` would panic.

use std::env;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use reqwest::Url;

use super::variables;
use crate::base::error::{Error, Result};
use crate::base::text::QUOTES;

/// A value that is not empty. It has no `Debug`, because it can be a secret.
#[derive(Clone)]
pub(super) struct Setting {
    /// The variable, or the key and its file.
    pub(super) name: String,
    /// The value without white space and quotes around it.
    pub(super) text: String,
    pub(super) raw: OsString,
}

impl Setting {
    pub(super) fn new(name: impl Into<String>, raw: impl Into<OsString>) -> Option<Self> {
        let raw = raw.into();
        let text = clean(&raw.to_string_lossy()).to_owned();
        (!text.is_empty()).then(|| Self { name: name.into(), text, raw })
    }

    pub(super) fn var(name: &str) -> Option<Self> {
        Self::new(name, variables::var(name)?)
    }

    /// Returns the first of these variables that has a value.
    pub(super) fn first(names: &[&str]) -> Option<Self> {
        names.iter().find_map(|name| Self::var(name))
    }

    /// Returns a value that is derived from this one, and has its name.
    pub(super) fn with_text(&self, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { name: self.name.clone(), raw: text.clone().into(), text }
    }

    pub(super) fn invalid(&self, problem: &str) -> Error {
        Error::invalid_argument(format!("the value of {} {problem}", self.name))
    }

    fn only(&self, is_allowed: impl Fn(char) -> bool) -> Result<String> {
        let Some((index, found)) = self.text.chars().enumerate().find(|(_, one)| !is_allowed(*one)) else {
            return Ok(self.text.clone());
        };
        let what = match found {
            '\n' | '\r' => "a line break",
            ' ' | '\t' => "white space",
            char::REPLACEMENT_CHARACTER => "a byte that is not UTF-8",
            _ if !found.is_ascii() => "a character that is not ASCII",
            _ => "a character that is not allowed",
        };
        Err(self.invalid(&format!("has {what} at position {}; copy or type it again", index + 1)))
    }

    /// Returns a value that is one line of text.
    pub(super) fn line(&self) -> Result<String> {
        self.only(|one| !one.is_control() && one != char::REPLACEMENT_CHARACTER)
    }

    /// Returns a value that fits into a header.
    pub(super) fn ascii(&self) -> Result<String> {
        self.only(|one| one.is_ascii_graphic() || one == ' ')
    }

    /// Returns a value that fits into the name of a host.
    pub(super) fn label(&self) -> Result<String> {
        self.only(|one| one.is_ascii_alphanumeric() || "-._".contains(one))
    }

    /// Returns whether the value is this word, in any case.
    pub(super) fn is(&self, word: &str) -> bool {
        self.text.eq_ignore_ascii_case(word)
    }

    pub(super) fn flag(&self) -> Result<bool> {
        match self.text.to_ascii_lowercase().as_str() {
            "true" | "1" | "on" | "yes" | "y" => Ok(true),
            "false" | "0" | "off" | "no" | "n" => Ok(false),
            _ => Err(self.invalid("must be true or false")),
        }
    }

    /// Returns an HTTP URL in its normal form.
    pub(super) fn url(&self) -> Result<String> {
        let url = self.only(|one| !one.is_whitespace() && !one.is_control() && !"\"“”‘’\u{fffd}".contains(one))?;
        let is_valid =
            |url: &Url| matches!(url.scheme(), "http" | "https") && url.as_str().parse::<http::Uri>().is_ok();
        let advice = "is not a URL; write for example https://store.example.com or http://10.0.0.9:9000";
        url.parse().ok().filter(is_valid).map(String::from).ok_or_else(|| self.invalid(advice))
    }

    /// Returns an HTTP URL to which a path can be added.
    pub(super) fn base_url(&self) -> Result<String> {
        Ok(self.url()?.trim_end_matches('/').to_owned())
    }

    /// Adds a scheme to a value that has none. For settings whose tools take the name of a host.
    pub(super) fn with_scheme(&self, scheme: &str) -> Self {
        if self.text.contains("://") { self.clone() } else { self.with_text(format!("{scheme}://{}", self.text)) }
    }

    /// Returns a path, with `~/` and variables expanded.
    pub(super) fn path(&self) -> PathBuf {
        if Path::new(&self.raw).exists() {
            return self.raw.clone().into();
        }
        // A service of systemd can lack `HOME`.
        let value = |name: &str| match name {
            "HOME" => env::home_dir()?.into_os_string().into_string().ok(),
            _ => variables::var(name)?.into_string().ok(),
        };
        let text = shellexpand::env_with_context_no_errors(&self.text, value);
        text.strip_prefix("~/").map_or_else(|| PathBuf::from(&*text), home_path)
    }

    /// Warns that this setting is not followed. The command line shows this also without `--verbose`.
    pub(super) fn warn(&self, problem: &str) {
        log::warn!(target: "dcos_etcd::storage.settings", "{} {problem}", self.name);
    }
}

/// Splits a command or a title like Python's `shlex.split`, in which `#` begins no comment.
pub(super) fn split_words(text: &str) -> Option<Vec<String>> {
    let words = shlex::split(&text.replace('#', "\0"))?;
    Some(words.iter().map(|word| word.replace('\0', "#")).collect())
}

/// Returns a path in the home directory.
pub(super) fn home_path(name: &str) -> PathBuf {
    env::home_dir().filter(|home| home.is_absolute()).unwrap_or_else(|| "/nonexistent".into()).join(name)
}

fn clean(text: &str) -> &str {
    let is_blank = |one: char| one.is_whitespace() || matches!(one, '\u{feff}' | '\u{200b}');
    let text = text.trim_matches(is_blank);
    let unquoted = QUOTES.iter().find_map(|(open, close)| text.strip_prefix(*open)?.strip_suffix(*close));
    unquoted.unwrap_or(text).trim_matches(is_blank)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removes_white_space_and_quotes_around_a_value() {
        for text in ["a b", "a b\r\n", " \"a b\"\n", "'a b\n'", "\u{feff}“a b”", "a b\u{a0}"] {
            assert_eq!(Setting::new("X", text).unwrap().text, "a b", "{text:?}");
        }
        assert_eq!(Setting::new("X", "\"a").unwrap().text, "\"a");
        assert!(["", "\r", "\"\""].into_iter().all(|text| Setting::new("X", text).is_none()));
    }

    #[test]
    fn rejects_addresses_that_can_not_be_sent() {
        for text in [
            "s3cret:9000",
            "s3cret",
            "ftp://s3cret",
            "http://",
            "http://s3cret/a b",
            "http://s3cret{",
            "http://s3cret\"",
            "http://s3cret:x",
        ] {
            let message = Setting::new("X", text).unwrap().url().unwrap_err().to_string();
            assert!(message.contains("the value of X ") && !message.contains("s3cret"), "{message}");
        }
        assert_eq!(Setting::new("X", "HTTP://Host:80/ü/ ").unwrap().base_url().unwrap(), "http://host/%C3%BC");
    }
}
