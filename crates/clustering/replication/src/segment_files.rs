//! The journal in a directory.
//!
//! Each process appends to a file of its own and holds a lock on it, because two processes share
//! the directory during a binary upgrade. Compaction deletes the files of processes that have
//! exited. Nothing is created before the first write.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use crate::journal::{Disk, LineVisitor, Pages};
use crate::{BoxFuture, lock};

pub struct SegmentFiles {
    directory: Arc<Mutex<Directory>>,
    /// Has its own lock, so that reading it never waits for the disk.
    reclaimable_bytes: Arc<Mutex<u64>>,
}

struct Directory {
    path: PathBuf,
    active_segment: Option<Segment>,
    /// How many bytes of the other processes' files have been read.
    read_offsets: BTreeMap<PathBuf, u64>,
    /// Set if something else deleted this process's file, until a compaction restores its records.
    was_segment_deleted: bool,
}

struct Segment {
    path: PathBuf,
    file: File,
    /// The bytes that are known to be durable.
    durable_length: u64,
}

impl SegmentFiles {
    pub fn new(path: PathBuf) -> Self {
        let directory = Directory {
            path,
            active_segment: None,
            read_offsets: BTreeMap::new(),
            was_segment_deleted: false,
        };
        Self { directory: Arc::new(Mutex::new(directory)), reclaimable_bytes: Arc::default() }
    }

    /// Runs `work` on the blocking thread pool, and adds the directory to its error.
    fn run_blocking(
        &self,
        work: impl FnOnce(&mut Directory) -> io::Result<()> + Send + 'static,
    ) -> BoxFuture<'_, io::Result<()>> {
        let (directory, size) = (Arc::clone(&self.directory), Arc::clone(&self.reclaimable_bytes));
        let task = move || {
            let mut directory = lock(&directory);
            let result = work(&mut directory);
            *lock(&size) = directory.reclaimable_bytes();
            let path = directory.path.display();
            result.map_err(|error| io::Error::new(error.kind(), format!("{path}: {error}")))
        };
        Box::pin(async { tasks::spawn_blocking(task).await? })
    }
}

impl Disk for SegmentFiles {
    fn read_new_lines(&self, mut visit: LineVisitor) -> BoxFuture<'_, io::Result<()>> {
        self.run_blocking(move |directory| {
            // A file may vanish because its process compacts it into a new one.
            while !directory.read_new_lines(&mut visit)? {}
            Ok(())
        })
    }

    fn append(&self, lines: Vec<u8>) -> BoxFuture<'_, io::Result<()>> {
        self.run_blocking(move |directory| directory.append(lines))
    }

    fn replace(&self, pages: Pages) -> BoxFuture<'_, io::Result<()>> {
        self.run_blocking(move |directory| directory.replace(pages))
    }

    fn reclaimable_bytes(&self) -> u64 {
        *lock(&self.reclaimable_bytes)
    }
}

impl Directory {
    fn list_files(&self) -> io::Result<Vec<PathBuf>> {
        match fs::read_dir(&self.path) {
            Ok(entries) => entries.map(|entry| Ok(entry?.path())).collect(),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    /// Returns `false` if a file vanished meanwhile.
    fn read_new_lines(&mut self, visit: &mut LineVisitor) -> io::Result<bool> {
        for path in self.list_files()? {
            let extension = path.extension().unwrap_or_default().to_string_lossy();
            if extension.starts_with("log") && extension != EXTENSION {
                let name = path.file_name().unwrap_or_default().display();
                let message = format!("{name} was written by a later release of Ferrovia");
                return Err(io::Error::new(ErrorKind::InvalidData, message));
            }
            if extension != EXTENSION
                || self.active_segment.as_ref().is_some_and(|own| own.path == path)
            {
                continue;
            }
            let offset = self.read_offsets.get(&path).copied().unwrap_or_default();
            match read_lines(&path, offset, visit) {
                Ok(offset) => _ = self.read_offsets.insert(path, offset),
                Err(error) if error.kind() == ErrorKind::NotFound && !path.is_symlink() => {
                    return Ok(false);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    fn append(&mut self, lines: Vec<u8>) -> io::Result<()> {
        self.was_segment_deleted |=
            self.active_segment.take_if(|segment| !segment.path.exists()).is_some();
        match &mut self.active_segment {
            Some(segment) => segment.append(&lines)?,
            None => self.active_segment = Some(Segment::create(&self.path, [lines].into_iter())?),
        }
        Ok(())
    }

    fn replace(&mut self, pages: Pages) -> io::Result<()> {
        let replaced = self.active_segment.replace(Segment::create(&self.path, pages)?);
        self.was_segment_deleted = false;
        if let Some(replaced) = replaced {
            fs::remove_file(replaced.path)?;
        }
        for path in self.list_files()? {
            let Ok(file) = File::open(&path) else { continue };
            let is_unfinished = path.extension().is_some_and(|it| it == TEMP_EXTENSION);
            let has_exited = file.try_lock().is_ok();
            let is_read =
                self.read_offsets.get(&path).is_some_and(|offset| !has_line_after(&file, *offset));
            if has_exited && (is_read || is_unfinished) {
                fs::remove_file(&path)?;
            }
        }
        // What remains belongs to a running process, and is read again if necessary.
        self.read_offsets.clear();
        Ok(())
    }

    fn reclaimable_bytes(&self) -> u64 {
        if self.was_segment_deleted {
            return u64::MAX;
        }
        let others = self.read_offsets.values().map(|length| length + FILE_OVERHEAD_BYTES);
        others.chain(self.active_segment.as_ref().map(|own| own.durable_length)).sum()
    }
}

impl Segment {
    /// Creates a locked file with these contents. It gets its name once it is complete.
    fn create(directory: &Path, pages: impl Iterator<Item = Vec<u8>>) -> io::Result<Self> {
        if !directory.is_dir() {
            system::create_private_directory(directory)?;
            system::sync_directory(&directory.join(".."))?;
        }
        let path = directory.join(format!("{:016x}.{EXTENSION}", fastrand::u64(..)));
        let unfinished = path.with_extension(TEMP_EXTENSION);
        let create = || {
            let file = system::private_file_options().create_new(true).open(&unfinished)?;
            file.lock()?;
            let mut durable_length = 0;
            for page in pages {
                file.write_all_at(&page, durable_length)?;
                durable_length += page.len() as u64;
            }
            file.sync_data()?;
            fs::rename(&unfinished, &path)?;
            system::sync_directory(directory)?;
            Ok(Self { path, file, durable_length })
        };
        create().inspect_err(|_: &io::Error| drop(fs::remove_file(&unfinished)))
    }

    fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        let written = self.file.write_all_at(lines, self.durable_length);
        match written.and_then(|()| self.file.sync_data()) {
            Ok(()) => self.durable_length += lines.len() as u64,
            Err(error) => {
                let _ = self.file.set_len(self.durable_length);
                return Err(error);
            }
        }
        Ok(())
    }
}

/// Visits the complete lines after an offset. Returns the offset of the rest.
fn read_lines(path: &Path, start: u64, visit: &mut LineVisitor) -> io::Result<u64> {
    let mut reader = BufReader::new(File::open(path)?);
    reader.seek(SeekFrom::Start(start))?;
    let (mut line, mut offset, mut corrupt) = (Vec::new(), start, 0);
    while reader.read_until(b'\n', &mut line)? > 0 {
        let Some(content) = line.strip_suffix(b"\n") else { break };
        corrupt += usize::from(!visit(content));
        offset += line.len() as u64;
        line.clear();
    }
    if corrupt > 0 {
        tracing::error!("{} has {corrupt} corrupt lines; their changes are lost", path.display());
    }
    if offset > start {
        // Its process may have crashed before syncing. A read-only file system cannot sync.
        let _ = reader.get_ref().sync_data();
    }
    Ok(offset)
}

/// Returns `true` if a file has, or may have, a complete line after an offset.
fn has_line_after(mut file: &File, offset: u64) -> bool {
    let mut line = Vec::new();
    let found = file.seek(SeekFrom::Start(offset));
    found.and_then(|_| BufReader::new(file).read_until(b'\n', &mut line)).is_err()
        || line.ends_with(b"\n")
}

/// Ends with the format version.
const EXTENSION: &str = "log1";
const TEMP_EXTENSION: &str = "new";
/// Makes many small files count as a reason to compact.
const FILE_OVERHEAD_BYTES: u64 = 16 << 10;

#[cfg(test)]
mod tests {
    use std::io::Write;

    use testkit::temp_dir::TempDir;

    use super::*;

    fn open(directory: &TempDir) -> SegmentFiles {
        SegmentFiles::new(directory.join("journal"))
    }

    fn list_files(directory: &TempDir) -> Vec<PathBuf> {
        lock(&open(directory).directory).list_files().expect("a list")
    }

    async fn read(disk: &SegmentFiles) -> io::Result<Vec<String>> {
        let (sender, lines) = std::sync::mpsc::channel();
        let visit = move |line: &[u8]| sender.send(String::from_utf8_lossy(line).into()).is_ok();
        disk.read_new_lines(Box::new(visit)).await?;
        let mut lines: Vec<String> = lines.into_iter().collect();
        lines.sort();
        Ok(lines)
    }

    async fn append(disk: &SegmentFiles, line: &str) {
        disk.append(format!("{line}\n").into()).await.expect("a write");
    }

    #[tokio::test]
    async fn journal_compaction_keeps_unread_lines_and_files_of_running_processes() {
        let directory = TempDir::new("journal");
        let (exited, late, running) = (open(&directory), open(&directory), open(&directory));
        for (disk, line) in [(&exited, "a"), (&late, "b"), (&running, "c")] {
            append(disk, line).await;
        }
        let new = open(&directory);
        assert_eq!(read(&new).await.expect("lines"), ["a", "b", "c"]);
        append(&running, "d").await;
        assert_eq!(read(&new).await.expect("lines"), ["d"]);
        append(&late, "e").await;
        drop((exited, late));
        new.replace(Box::new([b"all\n".to_vec()].into_iter())).await.expect("a compaction");
        assert_eq!(read(&open(&directory)).await.expect("lines"), ["all", "b", "c", "d", "e"]);
    }

    #[tokio::test]
    async fn truncated_last_journal_line_is_skipped_on_read() {
        let directory = TempDir::new("journal");
        assert!(read(&open(&directory)).await.expect("no lines").is_empty());
        assert!(!directory.join("journal").exists(), "reading creates nothing");
        append(&open(&directory), "a").await;
        let file = File::options().append(true).open(&list_files(&directory)[0]);
        file.and_then(|mut file| file.write_all(b"cut")).expect("a write");
        let new = open(&directory);
        assert_eq!(read(&new).await.expect("lines"), ["a"]);
        new.replace(Box::new(std::iter::empty())).await.expect("a compaction");
        assert_eq!(list_files(&directory).len(), 1);
    }

    #[tokio::test]
    async fn journal_file_from_a_newer_release_is_an_error() {
        let directory = TempDir::new("journal");
        append(&open(&directory), "a").await;
        fs::write(directory.join("journal/a.log2"), "").expect("a file");
        let error = read(&open(&directory)).await.expect_err("an error");
        assert!(error.to_string().contains("a.log2 was written by a later release"), "{error}");
    }
}
