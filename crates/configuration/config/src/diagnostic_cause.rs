//! The causes of diagnostics that code decides on. Messages are only for display.

use std::error::Error;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use crate::unknown_key::UnknownKey;

/// Why a diagnostic was reported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    UnknownKey(UnknownKey),
    /// A label or annotation whose name is not a key path.
    MalformedKey,
    /// A section or list item without content.
    Empty,
    /// A mapping in place of another type.
    UnexpectedMapping,
    /// An I/O error. Errors of sockets have no path.
    Io {
        kind: io::ErrorKind,
        path: Option<PathBuf>,
    },
    /// Environment variables are missing or unusable.
    Environment,
    /// A source has not responded yet. Its provider delivers again when it does, or times out.
    Loading,
    /// A conflict or a deployment has discarded access control that an edit had added.
    LostAccessControl,
    /// The certificate for these domains has expired, or its order failed.
    Certificate {
        domains: Vec<String>,
    },
}

impl Cause {
    /// Creates the cause for a failed operation on a file or directory.
    pub fn io(path: impl Into<PathBuf>, error: &io::Error) -> Self {
        Self::Io { kind: error.kind(), path: Some(path.into()) }
    }

    /// Finds the I/O error in an error's source chain.
    pub fn from_error(error: &(dyn Error + 'static)) -> Option<Self> {
        if let Some(FileError { path, source }) = error.downcast_ref() {
            // A private key without PEM markers is taken for a path, and hints show paths.
            let is_private = crate::is_private_content(&path.to_string_lossy());
            return Some(Self::Io {
                kind: source.kind(),
                path: (!is_private).then(|| path.clone()),
            });
        }
        match error.downcast_ref::<io::Error>() {
            Some(error) => Some(Self::Io { kind: error.kind(), path: None }),
            None => Self::from_error(error.source()?),
        }
    }
}

/// An I/O error that knows its file. Displays only the error.
#[derive(Debug, thiserror::Error)]
#[error("{source}")]
pub struct FileError {
    pub path: PathBuf,
    pub source: io::Error,
}

impl FileError {
    /// Returns the error of opening a file, if that fails.
    pub fn probe_open(path: impl AsRef<Path>) -> Option<Self> {
        let path = path.as_ref();
        let source = match path.metadata() {
            // Opening a FIFO would block.
            Ok(metadata) if !metadata.is_file() => return None,
            _ => File::open(path).err()?,
        };
        Some(Self { path: path.to_owned(), source })
    }
}
