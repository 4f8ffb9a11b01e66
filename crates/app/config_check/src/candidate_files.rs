//! Places candidate files among the files of the provider's directory, as if they were installed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::Configuration;
use config::parse::FileFormat;
use config::provider_files::is_config_file;
use config::static_config::StaticConfiguration;
use providers::FileProvider;
use util::CompactSort;

/// The directory of the file provider, with candidates in place of some files.
pub struct CandidateDirectory {
    root: PathBuf,
    provider: FileProvider,
    installed: BTreeSet<PathBuf>,
    /// The candidates, by the path that each will have. `None` leaves a file out.
    substitutes: BTreeMap<PathBuf, Option<PathBuf>>,
}

impl CandidateDirectory {
    /// Returns `None` unless the configuration has a directory that exists on this machine.
    pub fn open(configuration: &StaticConfiguration) -> Option<Self> {
        let settings = configuration.providers.file.as_ref()?;
        let root = Some(PathBuf::from(&settings.directory)).filter(|root| root.is_dir())?;
        let provider = FileProvider::new(settings)?;
        Some(Self { root, installed: provider.files(), provider, substitutes: BTreeMap::new() })
    }

    /// Returns the provider's path for a file, if the provider reads that file.
    pub fn find_installed(&self, file: &Path) -> Option<PathBuf> {
        let file = file.canonicalize().ok()?;
        self.installed.iter().find(|it| it.canonicalize().is_ok_and(|it| it == file)).cloned()
    }

    /// Returns `true` if a directory is another version of this one, and not a part of it: both
    /// have a file at the same relative path.
    pub(crate) fn is_replaced_by(&self, directory: &Path) -> bool {
        let mut paths = self.installed.iter().filter_map(|file| file.strip_prefix(&self.root).ok());
        paths.any(|path| directory.join(path).is_file())
    }

    /// Returns the installed files that are not among `operands`.
    pub(crate) fn neighbors(&self, operands: &[PathBuf]) -> Vec<PathBuf> {
        let named = BTreeSet::from_iter(operands.iter().filter_map(|it| self.find_installed(it)));
        self.installed.difference(&named).cloned().collect()
    }

    /// Returns the provider's path for a file that may not exist yet. `target` is a path in the
    /// directory, or relative to it.
    pub(crate) fn resolve_target(&self, target: &Path) -> Result<PathBuf, String> {
        let root = canonical_prefix(&self.root);
        let whole = canonical_prefix(target.parent().unwrap_or(target));
        let relative = match whole.strip_prefix(&root) {
            Ok(parent) => parent.join(target.file_name().unwrap_or_default()),
            Err(_) => target.to_owned(),
        };
        if relative.is_absolute() || !is_config_file(&relative) {
            return Err(format!(
                "--replaces: the file provider does not read {target:?}; name a YAML or TOML file \
                 in {:?}",
                self.root
            ));
        }
        Ok(self.root.join(relative))
    }

    /// Returns the file that a candidate replaces: the one with its name, or else the one that has
    /// most of its objects.
    pub fn find_replaced(&self, candidate: &Path) -> Option<PathBuf> {
        let new = read_objects(candidate);
        let free = self.installed.iter().filter(|file| !self.substitutes.contains_key(*file));
        let namesakes = free.clone().filter(|file| file.file_name() == candidate.file_name());
        let namesakes = namesakes.filter_map(|file| {
            // Subdirectories often have unrelated files of one name, such as `site.yml`.
            let has_same_path = candidate.ends_with(file.strip_prefix(&self.root).ok()?);
            let count = count_shared(&read_objects(file), &new);
            (has_same_path || count > 0).then_some((count, file))
        });
        if let Some((_, file)) = namesakes.max() {
            return Some(file.clone());
        }
        let versions = free.filter_map(|file| {
            let old = read_objects(file);
            // A copy for another site often keeps names by mistake, which the check must report.
            let is_version = has_temporary_name(candidate) || !is_other_site(&old, &new);
            Some((count_shared(&old, &new), file)).filter(|(count, _)| is_version && *count > 0)
        });
        versions.max().map(|(_, file)| file.clone())
    }

    /// Returns an unused path for a candidate that replaces no file.
    pub fn new_path(&self, candidate: &Path) -> PathBuf {
        let name = with_format(Path::new(candidate.file_name().unwrap_or_default()));
        let mut path = self.root.join(&name);
        while self.installed.contains(&path) || self.substitutes.contains_key(&path) {
            path.push(&name);
        }
        path
    }

    /// Reads `candidate` instead of the file at `path`.
    pub fn substitute(&mut self, path: PathBuf, candidate: &Path) {
        self.substitutes.insert(path, Some(candidate.to_owned()));
    }

    /// Leaves an installed file out.
    pub fn omit(&mut self, path: PathBuf) {
        self.substitutes.insert(path, None);
    }

    /// Places each file that the provider does not read already.
    pub(crate) fn place_all(&mut self, files: &[PathBuf]) {
        let mut candidates =
            Vec::from_iter(files.iter().filter(|file| self.find_installed(file).is_none()));
        // A name decides before any objects do.
        candidates.compact_sort_by_key(|file| {
            self.installed.iter().all(|installed| installed.file_name() != file.file_name())
        });
        for candidate in candidates {
            let path = self.find_replaced(candidate).unwrap_or_else(|| self.new_path(candidate));
            self.substitute(path, candidate);
        }
    }

    /// Says for each candidate which file it replaces.
    pub(crate) fn describe(&self) -> Vec<String> {
        let lines = self.substitutes.iter().filter_map(|(path, candidate)| {
            let candidate = candidate.as_ref()?.display();
            Some(match self.installed.contains(path) {
                true => format!("checked {candidate} in place of {}", path.display()),
                false => format!("checked {candidate} as a new file in {}", self.root.display()),
            })
        });
        lines.collect()
    }

    pub fn into_provider(self) -> FileProvider {
        self.provider.with_substitutes(self.substitutes)
    }
}

/// Returns a provider for only these files. `replaced` has the format of a file without one.
pub(crate) fn read_alone(files: &[PathBuf], replaced: Option<&Path>) -> FileProvider {
    let place = |file: &PathBuf| (with_format(replaced.unwrap_or(file)), Some(file.clone()));
    FileProvider::from_files(Vec::new()).with_substitutes(files.iter().map(place).collect())
}

/// Takes a file without a known extension for YAML.
fn with_format(file: &Path) -> PathBuf {
    match FileFormat::from_file_name(&file.to_string_lossy()) {
        Some(_) => file.to_owned(),
        None => file.with_added_extension("yml"),
    }
}

/// Resolves the symlinks in the part of a path that exists.
fn canonical_prefix(path: &Path) -> PathBuf {
    let resolve =
        |start: &Path| Some(start.canonicalize().ok()?.join(path.strip_prefix(start).ok()?));
    path.ancestors().find_map(resolve).unwrap_or_else(|| path.to_owned())
}

/// Returns the valid objects of a file.
fn read_objects(file: &Path) -> Configuration {
    read_alone(&[file.to_owned()], None).load_with_overrides(&BTreeMap::new(), &[]).configuration
}

/// Counts the objects and certificate files that both configurations define.
fn count_shared(old: &Configuration, new: &Configuration) -> usize {
    let objects = ConfigObjectKind::ALL.into_iter().map(|kind| {
        let names = old.names(kind);
        new.names(kind).iter().filter(|name| names.binary_search(name).is_ok()).count()
    });
    let certificates = new.tls.certificates.iter().filter(|it| old.tls.certificates.contains(it));
    objects.sum::<usize>() + certificates.count()
}

/// Returns `true` if a candidate has HTTP routers, and none with the name and rule of an old one.
fn is_other_site(old: &Configuration, new: &Configuration) -> bool {
    !new.http.routers.is_empty()
        && new.http.routers.iter().all(|(name, router)| {
            old.http.routers.get(name).is_none_or(|known| known.rule != router.rule)
        })
}

/// Returns `true` for a name such as `.source.yml` or `source`, which deployment tools choose.
fn has_temporary_name(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    name.starts_with('.') || FileFormat::from_file_name(&name).is_none()
}
