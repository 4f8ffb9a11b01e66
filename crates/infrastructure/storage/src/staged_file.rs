//! Replaces several files together. The editor stores the list of an unfinished replacement, and
//! backups read it.

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};

use crate::file_watch;

/// New contents staged in a synced temporary file next to the target.
#[derive(Debug, Serialize, Deserialize)]
pub struct StagedFile {
    /// `None` deletes the file.
    pub beside: Option<PathBuf>,
    pub path: PathBuf,
}

impl StagedFile {
    /// Renames all staged files into place. Readers in this process never see a mix of old and new
    /// files.
    pub fn commit_all(files: &[Self]) -> io::Result<()> {
        {
            let _others_wait = file_watch::lock_for_replace();
            files.iter().try_for_each(Self::replace_target)?;
        }
        files.iter().try_for_each(|staged| sync_parent_dir(&staged.path))
    }

    /// Completes a replacement that was interrupted when the process exited. Some files may already
    /// be in place.
    pub fn resume_commit(files: &[Self]) -> io::Result<()> {
        let is_left = |staged: &&Self| match &staged.beside {
            Some(temp_path) => temp_path.exists(),
            None => staged.path.exists(),
        };
        files.iter().filter(is_left).try_for_each(Self::replace_target)?;
        files.iter().try_for_each(|staged| sync_parent_dir(&staged.path))
    }

    fn replace_target(&self) -> io::Result<()> {
        match &self.beside {
            Some(temp_path) => fs::rename(temp_path, &self.path),
            None => fs::remove_file(&self.path),
        }
    }

    pub fn discard_all(files: &[Self]) {
        for temp_path in files.iter().filter_map(|staged| staged.beside.as_ref()) {
            let _ = fs::remove_file(temp_path);
        }
    }
}

/// Syncs the parent directory to make a rename durable.
fn sync_parent_dir(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), system::sync_directory)
}
