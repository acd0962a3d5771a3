//! The error of all functions that read a database.

use std::{fmt, io};

use crate::Defect;

/// The reason why a database could not be read: its content is wrong, or its bytes did not arrive.
#[derive(Debug)]
pub enum ReadError {
    /// The database is damaged. There is at least one defect.
    Damaged(Vec<Defect>),
    /// The source failed. This says nothing about the database, which may be valid.
    Io(io::Error),
}

impl ReadError {
    /// Returns the defects of a damaged database.
    ///
    /// # Errors
    /// The error of the source.
    pub fn into_defects(self) -> io::Result<Vec<Defect>> {
        match self {
            Self::Damaged(defects) => Ok(defects),
            Self::Io(error) => Err(error),
        }
    }
}

impl From<Defect> for ReadError {
    fn from(defect: Defect) -> Self {
        Self::Damaged(vec![defect])
    }
}

/// An I/O error counts as damage only if it contains a [`Defect`].
impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        error.downcast::<Defect>().map_or_else(Self::Io, Self::from)
    }
}

impl std::error::Error for ReadError {}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Damaged(defects) => {
                f.write_str(&defects.iter().map(Defect::to_string).collect::<Vec<_>>().join("; "))
            }
            Self::Io(error) => write!(f, "reading the database failed: {error}"),
        }
    }
}
