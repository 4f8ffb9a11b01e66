//! Resolves request paths to files. Lookups block, so they run outside the workers.

mod cached_file;
mod scripts;

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use config::dynamic::FileServer as Settings;
use exchange::CgiScript;
use exchange::cgi::script_path_candidates;

pub(crate) use self::cached_file::CachedFile;
use crate::cache::{Cache, Timed};
use crate::digest_cache::DigestCache;
use crate::hidden::HideRules;
use crate::listing;
use crate::lookup_error::{is_absence, is_failure};
use crate::media_types::MediaTypes;
use crate::php_scripts::{is_script, may_be_source};
use crate::precompressed::{AcceptedCodings, ContentCoding};
use crate::request_path_mapping::{RequestPath, has_escaped_slash};
use crate::root_dir::{OpenRootDir, RootDir};
use crate::try_files::TryFilesEntry;

/// Resolves paths in a root directory and caches the results.
pub(crate) struct FileResolver {
    root: RootDir,
    try_files: Vec<TryFilesEntry>,
    index_files: Vec<String>,
    lists_directories: bool,
    /// A directory without an index file ends the lookup.
    ends_lookup_at_directory: bool,
    hide_rules: HideRules,
    precompressed: Vec<ContentCoding>,
    media_types: MediaTypes,
    /// Whether upstreams execute scripts, which are then never served as files.
    has_scripts: bool,
    /// Lookup results by escaped request path.
    lookup_cache: Cache<Timed<Resource>>,
    /// Files by root-relative path. Several request paths may resolve to one.
    file_cache: Cache<CachedFile>,
    digest_cache: DigestCache,
    used_bytes: Arc<AtomicU64>,
    /// When a denial or a failure may be logged again, in milliseconds since the service started.
    next_warning_at_ms: AtomicU64,
}

/// The result of a lookup.
pub(crate) enum LookupOutcome {
    /// An existing file, with an open handle if the chosen variant is not in memory.
    File(Arc<CachedFile>, Option<Arc<File>>),
    /// An existing script, for an upstream to execute.
    Script(Arc<CgiScript>),
    /// A directory, requested without the trailing slash.
    Folder,
    /// A directory listing.
    Page(String),
    Missing,
    /// Ferrovia lacks permission to read the file.
    Forbidden,
    /// A directory with neither an index file nor a listing.
    Bare,
    /// The file system failed, or no descriptor was free. The file may exist.
    Failed(io::Error),
}

/// The resource that a request path resolves to.
pub(crate) enum Resource {
    File(Arc<CachedFile>),
    Script(Arc<CgiScript>),
}

/// Larger files are not cached; the kernel reads them when they are sent.
pub(crate) const CACHED_FILE_BYTES_MAX: u64 = 128 << 10;
/// Maximum length of a cached request path, which clients control.
pub(crate) const CACHED_PATH_BYTES_MAX: usize = 1024;
const WARNING_INTERVAL_MS: u64 = 60_000;
const SYMLINK_DENIAL_MESSAGE: &str = "the path has a symlink that is absolute or leaves the root; set files.followSymlinks to follow it";
const SOURCE_DENIAL_MESSAGE: &str = "the file is source code of a PHP application; set files.scripts to run it, or name its type in files.contentTypes to publish it";
/// The script that handles paths without a file.
const FRONT_CONTROLLER: &str = "/index.php";

impl FileResolver {
    pub(crate) fn new(settings: &Settings) -> Result<Arc<Self>, String> {
        if settings.root.is_empty() {
            return Err("files.root: missing root directory".to_owned());
        }
        let is_name = |name: &String| !name.is_empty() && !name.contains('/') && name != "..";
        if let Some(wrong) = settings.index.iter().find(|name| !is_name(name)) {
            return Err(format!("files.index: invalid file name {wrong:?}"));
        }
        let has_scripts = !settings.scripts.is_empty();
        let tries = match &settings.try_files[..] {
            [] if has_scripts => &["{path}", "{path}/", FRONT_CONTROLLER].map(str::to_owned)[..],
            [] => &["{path}", "{path}/"].map(str::to_owned)[..],
            tries => tries,
        };
        let mut index_files = settings.index.clone();
        if has_scripts && index_files == Settings::default().index {
            index_files.insert(0, FRONT_CONTROLLER.trim_start_matches('/').to_owned());
        }
        let mut root = RootDir::new(settings.root.as_ref());
        root.follows_symlinks = settings.follow_symlinks;
        let resolver = Arc::new(Self {
            root,
            try_files: tries
                .iter()
                .map(|text| TryFilesEntry::new(text))
                .collect::<Result<_, _>>()?,
            index_files,
            lists_directories: settings.listing,
            ends_lookup_at_directory: settings.ends_at_folders,
            hide_rules: HideRules::new(&settings.hide, settings.allow_hidden)?,
            precompressed: ContentCoding::parse_list(&settings.precompressed)?,
            media_types: MediaTypes::new(&settings.content_types)?,
            has_scripts,
            lookup_cache: Cache::new(),
            file_cache: Cache::new(),
            digest_cache: DigestCache::default(),
            used_bytes: Arc::default(),
            next_warning_at_ms: AtomicU64::new(0),
        });
        ::cache::shrinkable_caches::register(&resolver, Self::shrink);
        Ok(resolver)
    }

    pub(crate) fn root(&self) -> &RootDir {
        &self.root
    }

    pub(crate) fn negotiates_encoding(&self) -> bool {
        !self.precompressed.is_empty()
    }

    /// Returns the cached result for a request path.
    pub(crate) fn cached_lookup(&self, escaped: &str) -> Option<Arc<Timed<Resource>>> {
        self.lookup_cache.get(escaped)
    }

    /// Resolves a request path and caches the result. `clock` returns the milliseconds since the
    /// service started.
    pub(crate) fn resolve_and_cache(
        &self,
        escaped: &str,
        accepted: AcceptedCodings,
        clock: impl FnOnce() -> u64,
    ) -> LookupOutcome {
        let (outcome, denial) = self.resolve(escaped, accepted);
        // With an earlier time, the result of a slow lookup would already have expired.
        let now = clock();
        let (order, next) = (Ordering::Relaxed, now + WARNING_INTERVAL_MS);
        let is_due = |due: u64| (due <= now).then_some(next);
        let may_warn = || self.next_warning_at_ms.try_update(order, order, is_due).is_ok();
        let root = self.root.path().display();
        if let Some(denial) = denial
            && may_warn()
        {
            tracing::warn!(%root, path = escaped, "{denial}");
        } else if let LookupOutcome::Failed(error) = &outcome
            && may_warn()
        {
            tracing::warn!(%root, path = escaped, %error, "failed to read a file");
        }
        let answer = match &outcome {
            LookupOutcome::File(found, _) => Some(Resource::File(Arc::clone(found))),
            LookupOutcome::Script(script) => Some(Resource::Script(Arc::clone(script))),
            _ => None,
        };
        let known = answer.map(|answer| Arc::new(Timed::new(answer, now)));
        let is_worth_it = known.is_some() || self.lookup_cache.get(escaped).is_some();
        if is_worth_it && escaped.len() <= CACHED_PATH_BYTES_MAX {
            self.lookup_cache.set(escaped, known.as_ref());
        }
        outcome
    }

    /// Resolves a request path. Also returns the cause of a denial that affected the outcome.
    pub(crate) fn resolve(
        &self,
        escaped: &str,
        accepted: AcceptedCodings,
    ) -> (LookupOutcome, Option<&'static str>) {
        let root = match self.root.open() {
            Ok(root) => root,
            Err(error) => return (unopened_root_outcome(error), None),
        };
        let outcome =
            self.resolve_in_root(&root, escaped, accepted).unwrap_or_else(LookupOutcome::Failed);
        let is_listing = matches!(outcome, LookupOutcome::Page(_));
        let denial = match root.has_withheld_source.get() {
            true => Some(SOURCE_DENIAL_MESSAGE),
            false => root.has_denied_symlink.get().then_some(SYMLINK_DENIAL_MESSAGE),
        };
        (outcome, denial.filter(|_| !is_listing))
    }

    /// Resolves the path of a PHP file whose download an upstream has authorized. The result is not
    /// cached, because clients may reach this service too.
    pub(crate) fn resolve_authorized_source(
        &self,
        escaped: &str,
        accepted: AcceptedCodings,
    ) -> LookupOutcome {
        let mut root = match self.root.open() {
            Ok(root) => root,
            Err(error) => return unopened_root_outcome(error),
        };
        root.may_serve_source = true;
        self.resolve_in_root(&root, escaped, accepted).unwrap_or_else(LookupOutcome::Failed)
    }

    fn resolve_in_root(
        &self,
        root: &OpenRootDir,
        escaped: &str,
        accepted: AcceptedCodings,
    ) -> io::Result<LookupOutcome> {
        if self.has_scripts
            && let Some(outcome) = self.find_path_info_script(root, escaped)?
        {
            return Ok(outcome);
        }
        match RequestPath::new(escaped, self.hide_rules.allows_dotfiles()) {
            Some(path) => self.try_candidates(root, self.try_files.iter(), &path, accepted),
            None if self.has_scripts => {
                Ok(self.find_front_controller(root, escaped)?.unwrap_or(LookupOutcome::Missing))
            }
            // No file has such a path, but a route of a single-page application may.
            None if has_escaped_slash(escaped) => {
                let pages = self.try_files.iter().filter(|it| it.suffix.is_none() && !it.is_dir);
                self.try_candidates(root, pages, &RequestPath::default(), accepted)
            }
            None => Ok(LookupOutcome::Missing),
        }
    }

    /// Returns the outcome of the first `tryFiles` candidate that matches.
    fn try_candidates<'a>(
        &self,
        root: &OpenRootDir,
        candidates: impl Iterator<Item = &'a TryFilesEntry>,
        request_path: &RequestPath,
        accepted: AcceptedCodings,
    ) -> io::Result<LookupOutcome> {
        let mut is_forbidden = false;
        for candidate in candidates {
            match self.try_candidate(root, candidate, request_path, accepted) {
                Ok(Some(outcome)) => return Ok(outcome),
                Ok(None) => {}
                // A later candidate must not stand in for a file that may exist.
                Err(error) if is_failure(&error) => return Err(error),
                Err(error) => is_forbidden |= error.kind() == io::ErrorKind::PermissionDenied,
            }
        }
        Ok(if is_forbidden { LookupOutcome::Forbidden } else { LookupOutcome::Missing })
    }

    /// Checks one `tryFiles` candidate.
    fn try_candidate(
        &self,
        root: &OpenRootDir,
        candidate: &TryFilesEntry,
        request_path: &RequestPath,
        accepted: AcceptedCodings,
    ) -> io::Result<Option<LookupOutcome>> {
        // `docs/.html` would be a hidden file.
        let ends_name = candidate.suffix.as_ref().is_some_and(|after| after.starts_with('.'));
        if request_path.is_dir && ends_name {
            return Ok(None);
        }
        let path = candidate.expand_path(request_path);
        if self.hide_rules.hides_path(&path) {
            return Ok(None);
        }
        if !candidate.is_dir {
            return match script_path_candidates(&path).next().filter(|_| self.has_scripts) {
                Some((script, rest)) => self.resolve_script(root, script, rest.into()),
                None => self.resolve_file(root, &path, accepted),
            };
        }
        match ignore_not_found(root.open_for_stat(&path))? {
            Some(found) if found.metadata()?.is_dir() => {}
            _ => return Ok(None),
        }
        // Relative links in the page need the trailing slash.
        let is_named = request_path.is_dir || candidate.suffix.is_none();
        for name in self
            .index_files
            .iter()
            .filter(|name| !self.hide_rules.hides_path(&format!("{path}{name}")))
        {
            let Some(found) = self.resolve_file(root, &format!("{path}{name}"), accepted)? else {
                continue;
            };
            return Ok(Some(if is_named { found } else { LookupOutcome::Folder }));
        }
        Ok(match (self.lists_directories, request_path.is_dir) {
            (false, _) if self.ends_lookup_at_directory => {
                Some(if is_named { LookupOutcome::Bare } else { LookupOutcome::Folder })
            }
            (false, _) => None,
            (true, false) => Some(LookupOutcome::Folder),
            (true, true) => {
                let dir = root.open(&path)?;
                Some(LookupOutcome::Page(listing::render(root, dir, &path, &self.hide_rules)?))
            }
        })
    }

    fn resolve_file(
        &self,
        root: &OpenRootDir,
        path: &str,
        accepted: AcceptedCodings,
    ) -> io::Result<Option<LookupOutcome>> {
        if self.has_scripts && is_script(path) {
            return self.resolve_script(root, path, Vec::new());
        }
        if self.has_scripts && may_be_source(path) {
            return Ok(None);
        }
        let open = |path: &str| {
            let Some(file) = ignore_not_found(root.open(path))? else { return Ok(None) };
            let metadata = file.metadata()?;
            Ok::<_, io::Error>(metadata.is_file().then_some((file, metadata)))
        };
        let Some(plain) = open(path)? else { return Ok(None) };
        if !root.may_serve_source && self.is_application_source(root, path)? {
            root.has_withheld_source.set(true);
            return Ok(None);
        }
        let mut compressed = Vec::new();
        for coding in &self.precompressed {
            // Skip unreadable variants; the uncompressed file remains.
            if let Ok(Some(file)) = open(&format!("{path}{}", coding.extension())) {
                compressed.push((*coding, file));
            }
        }
        self.get_or_load(path, plain, compressed, accepted).map(Some)
    }
}

fn unopened_root_outcome(error: io::Error) -> LookupOutcome {
    match error.kind() {
        io::ErrorKind::PermissionDenied => LookupOutcome::Forbidden,
        _ if is_absence(&error) => LookupOutcome::Missing,
        _ => LookupOutcome::Failed(error),
    }
}

/// Returns `None` if there is nothing to serve, as behind a symlink that escapes the root.
fn ignore_not_found(opened: io::Result<File>) -> io::Result<Option<File>> {
    match opened {
        Ok(file) => Ok(Some(file)),
        Err(error) if is_absence(&error) => Ok(None),
        Err(error) => Err(error),
    }
}
