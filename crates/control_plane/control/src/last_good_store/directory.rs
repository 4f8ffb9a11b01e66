//! The stored last known good versions of one provider and root path.
//!
//! The directory `last-good/<provider>-<hash of the root>` has the records `root` and `objects`,
//! and a record `file-<hash of the relative path>` for each configuration file.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::decode_dynamic::{RejectedObject, decode_text};
use config::parse::FileFormat;
use config::static_config::StaticConfiguration;
use provider_api::LastGoodSource;
use serde::{Deserialize, Serialize};
use util::CompactSort;

use super::record_file::{self, hash, is_deleted, is_read_only};
use crate::evaluate::{ObjectKey, ObjectsRecord};

/// A directory of records, and what this process has written to it.
pub(super) struct StoreDirectory {
    pub(super) path: PathBuf,
    /// The provider's file or directory, as configured.
    root: PathBuf,
    absolute_root: PathBuf,
    /// The data directory, if it is the default one, which is never created for this.
    required_data_dir: Option<PathBuf>,
    /// By record name.
    written_files: HashMap<String, (Arc<str>, Vec<RejectedObject>)>,
    written_objects: Vec<u8>,
}

/// The last version of a configuration file that could be parsed.
#[derive(Serialize, Deserialize)]
struct FileRecord {
    /// Relative to the root.
    path: PathBuf,
    /// What follows the path in source locations, to mark a rendered template.
    suffix: String,
    /// For a template, its output.
    text: Arc<str>,
    /// As [`LastGoodSource::hidden_objects`].
    hidden: Vec<ObjectKey>,
}

/// The contents of a directory.
#[derive(Default)]
pub(super) struct LoadedRecords {
    /// The files that still exist, in order of precedence.
    pub(super) sources: Vec<LastGoodSource>,
    pub(super) objects: Option<ObjectsRecord>,
    pub(super) has_errors: bool,
}

impl StoreDirectory {
    pub(super) fn new(
        configuration: &StaticConfiguration,
        provider: &str,
        root: &Path,
    ) -> io::Result<Self> {
        let state_directory = std::env::var("STATE_DIRECTORY").ok();
        let data_dir = configuration.effective_data_dir(state_directory.as_deref());
        let absolute_root: PathBuf = std::path::absolute(root)?.components().collect();
        let name = format!("{provider}-{}", hash(absolute_root.as_os_str().as_encoded_bytes()));
        Ok(Self {
            path: std::path::absolute(data_dir.join("last-good").join(name))?,
            root: root.to_owned(),
            absolute_root,
            required_data_dir: configuration.data_dir.is_empty().then_some(data_dir),
            written_files: HashMap::new(),
            written_objects: Vec::new(),
        })
    }

    /// Returns `true` if both store the same files in the same place.
    pub(super) fn has_same_paths(&self, other: &Self) -> bool {
        (&self.path, &self.root) == (&other.path, &other.root)
    }

    /// Reads all records, and skips invalid ones. Fails for a read-only directory, whose records
    /// may have any age.
    pub(super) fn load(&self) -> io::Result<LoadedRecords> {
        let probe = self.path.join("probe");
        match system::private_file_options().open(&probe) {
            Err(error) if is_read_only(&error) => return Err(error),
            _ => drop(fs::remove_file(probe)),
        }
        if record_file::read::<PathBuf>(&self.path.join(ROOT_RECORD))? != self.absolute_root {
            return Err(io::Error::other("it belongs to another path"));
        }
        let mut loaded = LoadedRecords::default();
        for name in self.record_names()? {
            let path = self.path.join(&name);
            let read = match &*name {
                OBJECTS_RECORD => {
                    record_file::read(&path).map(|record| loaded.objects = Some(record))
                }
                name if is_file_record(name) => {
                    self.read_file(&path).map(|source| loaded.sources.extend(source))
                }
                _ => Ok(()),
            };
            if let Err(error) = read {
                tracing::warn!(%error, "ignoring the last known good version in {}", path.display());
                loaded.has_errors = true;
            }
        }
        loaded
            .sources
            .compact_sort_by(|one, other| Path::new(&*one.name).cmp(Path::new(&*other.name)));
        Ok(loaded)
    }

    /// Returns `None` if the configuration file has been deleted.
    fn read_file(&self, path: &Path) -> io::Result<Option<LastGoodSource>> {
        let record: FileRecord = record_file::read(path)?;
        let is_root = record.path.as_os_str().is_empty();
        let file = if is_root { self.root.clone() } else { self.root.join(&record.path) };
        if is_deleted(&file) {
            return Ok(None);
        }
        let name = file.display().to_string();
        let format = FileFormat::from_file_name(&name).ok_or(ErrorKind::InvalidData)?;
        let content = decode_text(record.text, &format!("{name}{}", record.suffix), format, None);
        let hidden = record.hidden.into_iter().filter_map(ObjectKey::parse);
        Ok(Some(LastGoodSource {
            name: name.into(),
            content: Arc::new(content.map_err(|_| ErrorKind::InvalidData)?),
            hidden_objects: hidden.map(|(kind, name)| RejectedObject::new(kind, name)).collect(),
            is_stale: false,
        }))
    }

    /// Writes the records that changed, and removes those of other files.
    pub(super) fn save(
        &mut self,
        sources: &[LastGoodSource],
        objects: &ObjectsRecord,
    ) -> io::Result<()> {
        let objects = record_file::encode(objects)?;
        let wanted: HashMap<String, &LastGoodSource> =
            sources.iter().filter_map(|it| Some((self.record_name(it)?, it))).collect();
        let has_same_files = wanted.len() == self.written_files.len()
            && wanted.iter().all(|(name, source)| self.has_written(name, source));
        if has_same_files && objects == self.written_objects {
            return Ok(());
        }
        let _lock = self.lock()?;
        let present = self.record_names()?;
        self.written_files.retain(|name, _| wanted.contains_key(name) && present.contains(name));
        self.written_objects.clear();
        // Continue after an error, so that no outdated record remains.
        let mut outcome = Ok(());
        for name in present
            .iter()
            .filter(|it| it.starts_with(FILE_RECORD_PREFIX) && !wanted.contains_key(*it))
        {
            outcome = outcome.and(fs::remove_file(self.path.join(name)));
        }
        let root = record_file::encode(&self.absolute_root);
        outcome =
            outcome.and(root.and_then(|it| record_file::write(&self.path.join(ROOT_RECORD), &it)));
        // Before the files, which lose the good version of an object that has just broken.
        outcome = outcome.and(record_file::write(&self.path.join(OBJECTS_RECORD), &objects));
        for (name, source) in wanted {
            if !self.has_written(&name, source) {
                outcome = outcome.and(self.write_file(name, source));
            }
        }
        outcome.and(system::sync_directory(&self.path))?;
        self.written_objects = objects;
        Ok(())
    }

    fn write_file(&mut self, name: String, source: &LastGoodSource) -> io::Result<()> {
        self.written_files.remove(&name);
        let record = FileRecord {
            path: self.relative_path(source).ok_or(ErrorKind::InvalidInput)?.to_owned(),
            suffix: source.content.file().strip_prefix(&*source.name).unwrap_or("").to_owned(),
            text: source.content.text().cloned().unwrap_or_default(),
            hidden: source
                .hidden_objects
                .iter()
                .map(|it| ObjectKey::new(it.kind, &it.name))
                .collect(),
        };
        record_file::write(&self.path.join(&name), &record_file::encode(&record)?)?;
        self.written_files.insert(name, (record.text, source.hidden_objects.clone()));
        Ok(())
    }

    fn has_written(&self, name: &str, source: &LastGoodSource) -> bool {
        self.written_files.get(name).zip(source.content.text()).is_some_and(
            |((text, hidden), now)| {
                (Arc::ptr_eq(text, now) || text == now) && *hidden == source.hidden_objects
            },
        )
    }

    /// Returns `None` for an empty file, which needs no record.
    fn record_name(&self, source: &LastGoodSource) -> Option<String> {
        source.content.text()?;
        Some(format!(
            "{FILE_RECORD_PREFIX}{}",
            hash(self.relative_path(source)?.as_os_str().as_encoded_bytes())
        ))
    }

    fn relative_path<'a>(&self, source: &'a LastGoodSource) -> Option<&'a Path> {
        Path::new(&*source.name).strip_prefix(&self.root).ok()
    }

    fn record_names(&self) -> io::Result<HashSet<String>> {
        let entries = fs::read_dir(&self.path)?;
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    /// Creates the directory and locks it. Two processes write to it during a binary upgrade.
    fn lock(&self) -> io::Result<File> {
        if self.required_data_dir.as_ref().is_some_and(|data_dir| !data_dir.is_dir()) {
            return Err(ErrorKind::NotFound.into());
        }
        system::create_private_directory(&self.path)?;
        let file = system::private_file_options().open(self.path.join("lock"))?;
        file.lock()?;
        Ok(file)
    }

    /// Removes the directories of other roots that no longer exist, so that their secrets do not
    /// stay behind.
    pub(super) fn remove_orphans(&self) {
        let siblings = self.path.parent().and_then(|parent| fs::read_dir(parent).ok());
        for path in siblings.into_iter().flatten().flatten().map(|entry| entry.path()) {
            let root = record_file::read::<PathBuf>(&path.join(ROOT_RECORD));
            if path != self.path && root.is_ok_and(|root| is_deleted(&root)) {
                let _ = fs::remove_dir_all(path);
            }
        }
    }
}

/// Returns `false` also for the temporary file of an interrupted write.
fn is_file_record(name: &str) -> bool {
    name.starts_with(FILE_RECORD_PREFIX) && !name.contains('.')
}

const ROOT_RECORD: &str = "root";
const OBJECTS_RECORD: &str = "objects";
const FILE_RECORD_PREFIX: &str = "file-";
