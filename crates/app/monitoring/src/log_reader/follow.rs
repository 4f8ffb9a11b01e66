//! Follows a growing file across rotation and truncation, like `tail -F`.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use telemetry::log_file::Backup;

/// The number of existing lines to show first.
const INITIAL_LINE_COUNT: usize = 10;
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Reads the lines of a growing file.
pub struct FileFollower {
    path: PathBuf,
    file: BufReader<File>,
    inode: u64,
    /// The newest rotated file at the time when `file` was opened.
    last_backup: Option<Backup>,
    /// A partial line that is not yet terminated.
    partial_line: Vec<u8>,
    /// Existing lines to emit first.
    initial_lines: VecDeque<Vec<u8>>,
}

impl FileFollower {
    /// Starts at the last lines of a file.
    pub fn open(path: &Path, file: File, last_backup: Option<Backup>) -> io::Result<Self> {
        let inode = file.metadata()?.ino();
        let file = BufReader::new(file);
        let mut follower = Self {
            path: path.to_owned(),
            file,
            inode,
            last_backup,
            partial_line: Vec::new(),
            initial_lines: VecDeque::new(),
        };
        while let Some(line) = follower.next_line()? {
            follower.initial_lines.push_back(line);
            if follower.initial_lines.len() > INITIAL_LINE_COUNT {
                follower.initial_lines.pop_front();
            }
        }
        Ok(follower)
    }

    /// Emits all lines available so far.
    pub fn read_available(
        &mut self,
        mut sink: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        while let Some(line) = self.initial_lines.pop_front() {
            sink(&line)?;
        }
        loop {
            // Look first: a file gets its last lines before it is rotated.
            let is_replaced = fs::metadata(&self.path).is_ok_and(|it| it.ino() != self.inode);
            while let Some(line) = self.next_line()? {
                sink(&line)?;
            }
            let has_more = if is_replaced {
                self.follow_rotation(&mut sink)?
            } else {
                self.rewind_if_truncated()?
            };
            if !has_more {
                return Ok(());
            }
            self.partial_line.clear();
        }
    }

    /// Sleeps for one polling interval.
    pub fn wait_poll_interval(&self) {
        std::thread::sleep(POLL_INTERVAL);
    }

    fn next_line(&mut self) -> io::Result<Option<Vec<u8>>> {
        self.file.read_until(b'\n', &mut self.partial_line)?;
        let is_complete = self.partial_line.last() == Some(&b'\n');
        Ok(is_complete.then(|| std::mem::take(&mut self.partial_line)))
    }

    /// Switches to the file that has the name now, after emitting the files that were rotated in
    /// between. Returns `false` if it cannot be opened yet.
    fn follow_rotation(&mut self, sink: &mut LineSink<'_>) -> io::Result<bool> {
        let Ok((file, backups)) = open_with_backups(&self.path) else { return Ok(false) };
        let seen = backups.partition_point(|backup| Some(backup) <= self.last_backup.as_ref());
        // The first new backup is the file that has just been read.
        read_backups(backups.get(seen + 1..).unwrap_or_default(), sink)?;
        self.last_backup = backups.last().cloned();
        self.inode = file.metadata()?.ino();
        self.file = BufReader::new(file);
        Ok(true)
    }

    /// Rewinds the file if it was truncated. Returns `true` if it did.
    fn rewind_if_truncated(&mut self) -> io::Result<bool> {
        let is_truncated = self.file.get_ref().metadata()?.len() < self.file.stream_position()?;
        if is_truncated {
            self.file.seek(SeekFrom::Start(0))?;
        }
        Ok(is_truncated)
    }
}

/// Opens a log, and lists the rotated files that precede it.
pub fn open_with_backups(path: &Path) -> io::Result<(File, Vec<Backup>)> {
    loop {
        let file = File::open(path)?;
        let backups = Backup::list(path).unwrap_or_default();
        // Otherwise it was rotated meanwhile, and may be among them.
        if fs::metadata(path)?.ino() == file.metadata()?.ino() {
            return Ok((file, backups));
        }
    }
}

/// Emits the lines of rotated files, except those that have been deleted since they were listed.
pub fn read_backups(backups: &[Backup], sink: &mut LineSink<'_>) -> io::Result<()> {
    for backup in backups {
        let mut lines = match backup.open() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            lines => lines?,
        };
        let mut line = Vec::new();
        while lines.read_until(b'\n', &mut line)? > 0 {
            sink(&line)?;
            line.clear();
        }
    }
    Ok(())
}

type LineSink<'a> = dyn FnMut(&[u8]) -> io::Result<()> + 'a;

#[cfg(test)]
mod tests {
    use testkit::temp_dir::TempDir;

    use super::*;

    fn lines(follower: &mut FileFollower) -> String {
        let mut text = String::new();
        let taken = follower.read_available(|line| {
            text.push_str(&String::from_utf8_lossy(line));
            Ok(())
        });
        taken.expect("readable");
        text
    }

    #[test]
    fn lines_are_followed_over_rotations() {
        let folder = TempDir::new("follow");
        let path = folder.join("access.log");
        let append = |text: &str| {
            let file = fs::OpenOptions::new().create(true).append(true).open(&path);
            io::Write::write_all(&mut file.expect("a file"), text.as_bytes()).expect("written");
        };
        append("0\n1\n2\n3\n4\n5\n6\n7\n8\n9\n10\nbeg");
        let mut follower = FileFollower::open(&path, File::open(&path).expect("a file"), None)
            .expect("a follower");
        assert_eq!(lines(&mut follower), "1\n2\n3\n4\n5\n6\n7\n8\n9\n10\n");
        append("un\n");
        assert_eq!(lines(&mut follower), "begun\n");
        append("last\n");
        fs::rename(&path, folder.join("old.log")).expect("moved");
        append("first\n");
        assert_eq!(lines(&mut follower), "last\nfirst\n");
        fs::write(&path, "cut\n").expect("written");
        assert_eq!(lines(&mut follower), "cut\n");
        // Two rotations between two reads.
        append("one\n");
        fs::rename(&path, folder.join("access-2026-01-01T00-00-00.000.log")).expect("moved");
        append("two\n");
        fs::rename(&path, folder.join("access-2026-01-01T00-00-00.001.log")).expect("moved");
        append("three\n");
        assert_eq!(lines(&mut follower), "one\ntwo\nthree\n");
    }
}
