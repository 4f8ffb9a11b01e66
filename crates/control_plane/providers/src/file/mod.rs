//! The file provider: dynamic configuration from one file or from all files below a directory.
//!
//! Files are independent. One that is currently unusable (unreadable, partially written, truncated
//! to nothing, or with a template or syntax error) keeps its last known good content active, with a
//! diagnostic. Deleting it from the directory, or writing `{}` or only comments, removes its
//! objects. If the configured directory itself disappears, nothing changes.
//!
//! Traefik: an error in any file rejects the whole directory, an empty file removes all routers,
//! and only the directory itself is watched. Ferrovia also watches subdirectories.

mod config_file;
mod directory_scan;
#[cfg(all(test, unix))]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::Diagnostic;
use config::decode_dynamic::DecodedConfig;
use config::static_config::FileProvider as Settings;
use provider_api::{
    ConfigFragment, MergedProviderConfig, Provider, ProviderContext, ProviderFuture,
    ProviderSignal, SourceSet, UnmergedProviderConfig,
};
use storage::file_watch::{self, FileWatcher, WatchedDirEntries};

use self::config_file::ConfigFile;
use self::directory_scan::{DirectoryListing, list};

/// The `file` provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileProvider {
    root: Root,
    is_watching: bool,
    logs_rendered_templates: bool,
    /// The files to read instead of those at some paths. `None` leaves a path out.
    substitutes: BTreeMap<PathBuf, Option<PathBuf>>,
}

/// The configured files or directory.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Root {
    Files(Vec<PathBuf>),
    Directory(PathBuf),
}

impl Root {
    fn paths(&self) -> &[PathBuf] {
        match self {
            Self::Files(paths) => paths,
            Self::Directory(path) => std::slice::from_ref(path),
        }
    }
}

impl FileProvider {
    /// Creates a provider, or returns `None` if neither a directory nor a file is configured. As in
    /// Traefik, the directory takes precedence.
    pub fn new(settings: &Settings) -> Option<Self> {
        let root = if !settings.directory.is_empty() {
            Root::Directory(PathBuf::from(&settings.directory))
        } else if !settings.filename.is_empty() {
            Root::Files(vec![PathBuf::from(&settings.filename)])
        } else {
            return None;
        };
        Some(Self {
            root,
            is_watching: settings.watch,
            logs_rendered_templates: settings.debug_log_generated_template,
            substitutes: BTreeMap::new(),
        })
    }

    /// Creates a provider for exactly these files.
    pub fn from_files(paths: Vec<PathBuf>) -> Self {
        Self {
            root: Root::Files(paths),
            is_watching: false,
            logs_rendered_templates: false,
            substitutes: BTreeMap::new(),
        }
    }

    /// Reads other files as if they were at these paths, which decide their precedence.
    /// Diagnostics name the other files. `None` leaves a path out.
    #[must_use]
    pub fn with_substitutes(self, substitutes: BTreeMap<PathBuf, Option<PathBuf>>) -> Self {
        Self { substitutes, is_watching: false, ..self }
    }

    /// Returns the paths of the files that the provider reads now.
    pub fn files(&self) -> BTreeSet<PathBuf> {
        self.list().map(|(listing, _)| listing.files).unwrap_or_default()
    }

    /// Returns `true` if the provider reads this file.
    pub fn includes_file(&self, file: &Path) -> bool {
        let is_same = |path: &PathBuf| path.canonicalize().ok().zip(file.canonicalize().ok());
        let mut paths = self.root.paths().iter().filter_map(is_same);
        paths.any(|(path, file)| file.starts_with(path))
    }

    /// Returns the configuration that the provider would load at startup if files had the given
    /// contents, keyed by canonical path. Files that do not exist yet are included if the provider
    /// would read them. Unchanged files and objects are taken from `decoded`.
    pub fn load_with_overrides(
        &self,
        texts: &BTreeMap<PathBuf, Arc<str>>,
        decoded: &[Arc<DecodedConfig>],
    ) -> MergedProviderConfig {
        let decoded: BTreeMap<&str, _> = decoded.iter().map(|it| (&**it.file(), it)).collect();
        let mut files = self.files();
        if let Root::Directory(root) = &self.root
            && let Ok(whole) = root.canonicalize()
        {
            let below = texts.keys().filter_map(|path| path.strip_prefix(&whole).ok());
            files.extend(below.map(|path| root.join(path)));
        }
        let load_file = |path: &PathBuf| {
            let text = if texts.is_empty() { None } else { texts.get(&canonical_path(path)) };
            let load = |mut file: ConfigFile| {
                match text {
                    Some(text) => file.override_text(Arc::clone(text)),
                    None => drop(file.refresh(RefreshMode::Everything, false)),
                }
                file
            };
            let known = decoded.get(&*path.to_string_lossy());
            let file = known.map(|it| load(ConfigFile::with_last_good(path, Arc::clone(it))));
            // At startup, an emptied file is not an error.
            let file = file.filter(|it| it.content().is_ok());
            file.unwrap_or_else(|| load(self.open(path)))
        };
        let files: Vec<ConfigFile> = files.iter().map(load_file).collect();
        SourceSet::default().merge(self.name(), deliver(files.iter()))
    }

    /// Returns the texts that the provider would decode now, or `None` if one is unavailable.
    pub fn read_texts(&self) -> Option<FileTexts> {
        let (listing, _) = self.list().ok()?;
        let mut texts = BTreeSet::new();
        for path in &listing.files {
            let text = util::text::decode(&std::fs::read(path).ok()?).text.into_owned();
            if template::needs_rendering(&text) {
                texts.insert(template::render(&path.to_string_lossy(), &text).ok()?);
            } else if !text.trim().is_empty() {
                texts.insert(text);
            }
        }
        Some(FileTexts(texts))
    }

    fn list(&self) -> Result<(DirectoryListing, Vec<Diagnostic>), Diagnostic> {
        let (mut listing, problems) = match &self.root {
            Root::Files(paths) => (DirectoryListing::from_files(paths), Vec::new()),
            Root::Directory(path) => list(path)?,
        };
        for (path, substitute) in &self.substitutes {
            match substitute {
                Some(_) => listing.files.insert(path.clone()),
                None => listing.files.remove(path),
            };
        }
        Ok((listing, problems))
    }

    fn open(&self, path: &Path) -> ConfigFile {
        match self.substitutes.get(path) {
            Some(Some(substitute)) => ConfigFile::in_place_of(substitute, path),
            _ => ConfigFile::new(path),
        }
    }

    async fn watch_files(&self, mut context: ProviderContext) {
        let mut files = FileSet::new(self);
        files.files.extend(context.take_restored_sources().into_iter().map(|source| {
            let path = PathBuf::from(&*source.name);
            let file = ConfigFile::with_last_good(&path, source.content);
            (path, file)
        }));
        let mut watch = None;
        let mut mode = RefreshMode::Everything;
        loop {
            files.scan_and_publish(mode, &context);
            if self.is_watching {
                let watch = watch.get_or_insert_with(FileWatcher::new);
                // Rescan, so that changes between the scan and the start of the watch are not
                // missed.
                while watch.set_entries(files.watched_entries.clone()) {
                    files.scan_and_publish(RefreshMode::Changed, &context);
                }
                if files.has_unreadable() {
                    watch.schedule_early_poll();
                }
            }
            mode = tokio::select! {
                signal = context.next_signal() => match signal {
                    ProviderSignal::Stop => return,
                    ProviderSignal::Reload => RefreshMode::Everything,
                },
                () = wait_for_change(&mut watch) => RefreshMode::Changed,
            };
        }
    }
}

/// The rendered texts of all files. Unlike their objects, they take little memory.
#[derive(PartialEq, Eq)]
pub struct FileTexts(BTreeSet<String>);

impl FileTexts {
    /// Returns `true` if an update was decoded from these texts.
    pub fn are_sources_of(&self, update: &MergedProviderConfig) -> bool {
        let decoded = update.locations.sources.iter().filter_map(|source| source.text());
        let decoded: BTreeSet<&str> = decoded.map(|text| &**text).collect();
        decoded.into_iter().eq(self.0.iter().map(String::as_str))
    }
}

impl Provider for FileProvider {
    fn name(&self) -> Arc<str> {
        "file".into()
    }

    fn run(&self, context: ProviderContext) -> ProviderFuture<'_> {
        Box::pin(async {
            self.watch_files(context).await;
            Ok(())
        })
    }

    fn local_root(&self) -> Option<&Path> {
        match self.root.paths() {
            [path] => Some(path),
            _ => None,
        }
    }
}

/// Returns the canonical path of a file that may not exist yet.
fn canonical_path(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| {
        let directory = path.parent().and_then(|directory| directory.canonicalize().ok());
        directory
            .zip(path.file_name())
            .map_or_else(|| path.to_owned(), |(directory, name)| directory.join(name))
    })
}

async fn wait_for_change(watch: &mut Option<FileWatcher>) {
    match watch {
        Some(watch) => watch.changed().await,
        None => std::future::pending().await,
    }
}

/// Whether files with unchanged metadata are reread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RefreshMode {
    Changed,
    Everything,
}

/// The state of all files.
struct FileSet<'a> {
    provider: &'a FileProvider,
    /// The files by path, in order of precedence.
    files: BTreeMap<PathBuf, ConfigFile>,
    /// Diagnostics about directories.
    diagnostics: Vec<Diagnostic>,
    /// Files that are ignored only because of their extension.
    misnamed_files: BTreeSet<PathBuf>,
    /// Whether the root directory is unreadable.
    is_root_unreadable: bool,
    /// The file system entries to watch for events.
    watched_entries: WatchedDirEntries,
}

impl<'a> FileSet<'a> {
    fn new(provider: &'a FileProvider) -> Self {
        Self {
            provider,
            files: BTreeMap::new(),
            diagnostics: Vec::new(),
            misnamed_files: BTreeSet::new(),
            is_root_unreadable: false,
            watched_entries: WatchedDirEntries::default(),
        }
    }

    /// Scans all files, and publishes them if anything changed.
    fn scan_and_publish(&mut self, mode: RefreshMode, context: &ProviderContext) {
        // Files that are changed together are read either all before or all after the change.
        let _whole = file_watch::lock_for_read();
        let listed = self.provider.list();
        self.watched_entries =
            self.collect_watched_entries(listed.as_ref().ok().map(|(listing, _)| listing));
        match listed {
            Ok((listing, problems)) => {
                let has_changed = self.refresh(&listing, mode);
                let has_other_problems =
                    self.diagnostics != problems || self.misnamed_files != listing.misnamed_files;
                self.diagnostics = problems;
                self.misnamed_files = listing.misnamed_files;
                let was_failing = std::mem::take(&mut self.is_root_unreadable);
                if has_changed
                    || has_other_problems
                    || was_failing
                    || mode == RefreshMode::Everything
                {
                    context.publish(self.build_config());
                }
            }
            Err(why) => {
                self.is_root_unreadable = true;
                context.report_failure(why);
            }
        }
    }

    /// Rereads files. Returns `true` if any changed.
    fn refresh(&mut self, listing: &DirectoryListing, mode: RefreshMode) -> bool {
        let known = self.files.len();
        self.files.retain(|path, _| {
            listing.files.contains(path) || listing.is_in_unreadable_directory(path)
        });
        let mut has_changed = self.files.len() != known;
        for path in &listing.files {
            let is_new = !self.files.contains_key(path);
            let file = self.files.entry(path.clone()).or_insert_with(|| self.provider.open(path));
            has_changed |= file.refresh(mode, self.provider.logs_rendered_templates) || is_new;
        }
        has_changed
    }

    fn build_config(&self) -> UnmergedProviderConfig {
        let misnamed =
            self.misnamed_files.iter().map(|path| directory_scan::misnamed_diagnostic(path));
        UnmergedProviderConfig {
            diagnostics: self.diagnostics.iter().cloned().chain(misnamed).collect(),
            ..deliver(self.files.values())
        }
    }

    /// Returns `true` if a file or directory exists but could not be read.
    fn has_unreadable(&self) -> bool {
        let has_problems = self.is_root_unreadable || !self.diagnostics.is_empty();
        has_problems && self.provider.root.paths().iter().any(|path| path.exists())
            || self.files.values().any(ConfigFile::is_unreadable)
    }

    fn collect_watched_entries(&self, listing: Option<&DirectoryListing>) -> WatchedDirEntries {
        let mut entries = WatchedDirEntries::default();
        self.provider
            .root
            .paths()
            .iter()
            .for_each(|path| entries.extend(WatchedDirEntries::for_path(path)));
        if let Some(listing) = listing {
            listing
                .directories
                .iter()
                .for_each(|directory| entries.add_config_directory(directory));
            // Files may be symbolic links to anywhere, or mounted from there. Their directory
            // reports no changes of such files.
            for path in &listing.files {
                if path.is_symlink() || system::is_mount_point(path) {
                    entries.extend(WatchedDirEntries::for_path(path));
                }
            }
        }
        entries
    }
}

fn deliver<'a>(files: impl Iterator<Item = &'a ConfigFile> + Clone) -> UnmergedProviderConfig {
    let to_source =
        |file: &ConfigFile| ConfigFragment { name: file.name(), content: file.content() };
    UnmergedProviderConfig {
        sources: files.clone().map(to_source).collect(),
        unloaded_files: files.filter_map(ConfigFile::unloaded).collect(),
        ..UnmergedProviderConfig::default()
    }
}
