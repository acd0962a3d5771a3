//! Commands that a user can paste into a shell, and steps that contain them.
//!
//! A [`Command`] stays a value until the Python package adds the user's flags and prints it. [`shell_word`] is the only
//! function that quotes for a shell, also in Python.

use std::ffi::OsStr;
use std::fmt::Write;
use std::os::unix::ffi::OsStrExt;

use serde::Serialize;

/// Returns a text or a path as one word of bash. If it can't be printed, its bytes become escapes.
pub fn shell_word(word: impl AsRef<OsStr>) -> String {
    let bytes = word.as_ref().as_bytes();
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"/._-+:@=,%".contains(byte);
    // Unlike that of `char`, the method of `str` keeps an accent after a letter.
    let is_printable = |one: char| "'\"\\".contains(one) || format!("a{one}").escape_debug().count() == 2;
    match str::from_utf8(bytes) {
        Ok(text) if !text.is_empty() && bytes.iter().all(is_plain) => text.to_owned(),
        Ok(text) if text.chars().all(is_printable) => format!("'{}'", text.replace('\'', r#"'"'"'"#)),
        _ => {
            let escapes = bytes.iter().fold(String::new(), |mut text, byte| {
                let _ = write!(text, "\\x{byte:02x}");
                text
            });
            format!("$'{escapes}'")
        }
    }
}

/// The flags of the user that a command needs too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Need {
    /// The endpoints, as a variable.
    Endpoints,
    /// The certificates and the user, as variables.
    Login,
    /// Both, as flags.
    Cluster,
}

/// A program with its arguments, which are not quoted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Command {
    program: &'static str,
    arguments: Vec<String>,
    needs: &'static [Need],
}

impl Command {
    /// Returns a command of this tool.
    pub fn own(arguments: &[&str], needs: &'static [Need]) -> Self {
        let arguments = arguments.iter().map(|word| (*word).to_owned()).collect();
        Self { program: "dcos-etcdctl", arguments, needs }
    }

    /// Returns a command of etcdctl for the user's cluster.
    pub fn etcdctl(arguments: &[&str]) -> Self {
        Self { program: "etcdctl", ..Self::own(arguments, &[Need::Endpoints, Need::Login]) }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
enum Part {
    Text(String),
    Command(Command),
}

/// Sentences and commands. Each command needs a connection to etcd.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Steps(Vec<Part>);

impl Steps {
    /// Appends a text, a command or other steps.
    pub fn push(&mut self, more: impl Into<Self>) {
        self.0.extend(more.into().0);
    }

    /// Returns the text without any flag of the user.
    #[cfg(all(test, feature = "client"))]
    pub(crate) fn text(&self) -> String {
        let format = |part: &Part| match part {
            Part::Text(text) => text.clone(),
            Part::Command(command) => format!("\n  {} {}\n", command.program, command.arguments.join(" ")),
        };
        self.0.iter().map(format).collect()
    }
}

impl From<String> for Steps {
    fn from(text: String) -> Self {
        Self(vec![Part::Text(text)])
    }
}

impl From<&str> for Steps {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl From<Command> for Steps {
    fn from(command: Command) -> Self {
        Self(vec![Part::Command(command)])
    }
}

/// Joins texts, commands and other steps to [`Steps`].
#[cfg(feature = "client")]
macro_rules! steps {
    ($($part:expr),+ $(,)?) => {{
        let mut steps = $crate::base::advice::Steps::default();
        $(steps.push($part);)+
        steps
    }};
}
#[cfg(feature = "client")]
pub(crate) use steps;
