//! Reads, renders and decodes one configuration file, and tracks its current error.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use config::decode_dynamic::{DecodedConfig, decode_text_with};
use config::dynamic::Configuration;
use config::parse::{self, FileFormat};
use config::{Cause, Diagnostic, SourceLocation};
use provider_api::reload_size::{claim_room_to_parse, reserve_room_to_parse};
use provider_api::{UnloadedFile, catch_panic};
use storage::file_watch::FileFingerprint;
use util::text::DecodedText;

use super::RefreshMode;

/// The state of one configuration file.
pub(super) struct ConfigFile {
    path: PathBuf,
    /// The name used in source locations.
    name: Arc<str>,
    /// `None` for an unsupported extension.
    format: Option<FileFormat>,
    /// The file's metadata at the last read, if it is reliable enough to detect a later change.
    fingerprint: Option<FileFingerprint>,
    /// The text last read, valid or not. `None` if the file could not be read.
    text: Option<Arc<str>>,
    /// Whether U+FFFD in `text` stands for invalid bytes.
    has_invalid_bytes: bool,
    /// The last known good content. The next version is decoded incrementally against it.
    last_good: Option<Arc<DecodedConfig>>,
    /// The reason why the current content is unusable.
    error: Option<Diagnostic>,
}

impl ConfigFile {
    pub(super) fn new(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            name: path.display().to_string().into(),
            format: FileFormat::from_file_name(&path.to_string_lossy()),
            fingerprint: None,
            text: None,
            has_invalid_bytes: false,
            last_good: None,
            error: None,
        }
    }

    /// Creates a file that takes its format from another, if its own name has none.
    pub(super) fn in_place_of(path: &Path, replaced: &Path) -> Self {
        let file = Self::new(path);
        Self { format: file.format.or(Self::new(replaced).format), ..file }
    }

    /// Creates a file whose last known good content comes from an earlier process.
    pub(super) fn with_last_good(path: &Path, good: Arc<DecodedConfig>) -> Self {
        Self { last_good: Some(good), ..Self::new(path) }
    }

    pub(super) fn name(&self) -> Arc<str> {
        Arc::clone(&self.name)
    }

    /// Returns the content or error from the last read.
    pub(super) fn content(&self) -> Result<Arc<DecodedConfig>, Diagnostic> {
        match &self.error {
            Some(problem) => Err(problem.clone()),
            None => Ok(self.last_good.clone().unwrap_or_default()),
        }
    }

    /// Returns the text of a file that fails to load, unless an earlier version has objects.
    pub(super) fn unloaded(&self) -> Option<UnloadedFile> {
        let text = self.text.clone().filter(|_| self.error.is_some() && !self.has_objects())?;
        Some(UnloadedFile { name: self.name(), text })
    }

    /// Rereads the file if it may have changed. Returns `true` if anything changed.
    pub(super) fn refresh(&mut self, mode: RefreshMode, logs_rendered: bool) -> bool {
        self.run_catching_panic(|file| file.reread(mode, logs_rendered))
    }

    /// Uses the given text instead of the file's content.
    pub(super) fn override_text(&mut self, text: Arc<str>) {
        self.text = Some(text);
        self.has_invalid_bytes = false;
        self.run_catching_panic(|file| match file.decode(false) {
            Ok(decoded) => file.record_success(decoded),
            Err(problem) => file.record_failure(problem),
        });
    }

    /// Returns `true` if the file exists but could not be read.
    pub(super) fn is_unreadable(&self) -> bool {
        self.text.is_none() && self.fingerprint.is_none() && self.path.exists()
    }

    /// Runs an operation on the file and catches panics. A panic only affects this file, which is
    /// reread at the next scan.
    fn run_catching_panic(&mut self, work: impl FnOnce(&mut Self) -> bool) -> bool {
        catch_panic(|| work(&mut *self)).unwrap_or_else(|panic| {
            self.fingerprint = None;
            self.text = None;
            let message = format!("file {:?} cannot be read: {panic}", &*self.name);
            let problem = Diagnostic::error("internal", message);
            self.record_failure(problem.with_hint("this is a bug in Ferrovia"))
        })
    }

    fn reread(&mut self, mode: RefreshMode, logs_rendered: bool) -> bool {
        let now = SystemTime::now();
        let fingerprint = FileFingerprint::from_path(&self.path);
        if mode == RefreshMode::Changed && fingerprint.is_some() && fingerprint == self.fingerprint
        {
            return false;
        }
        let bytes = match fs::read(&self.path) {
            Ok(bytes) => bytes,
            Err(error) => {
                self.fingerprint = None;
                self.text = None;
                let message = format!("file {:?}: {error}", &*self.name);
                let cause = Cause::io(&self.path, &error);
                return self.record_failure(
                    Diagnostic::error("unreadable-file", message).caused_by(cause),
                );
            }
        };
        self.fingerprint = fingerprint.filter(|found| found.is_settled(now));
        let DecodedText { text, has_invalid_bytes } = util::text::decode(&bytes);
        let is_known =
            self.text.as_deref() == Some(&*text) && self.has_invalid_bytes == has_invalid_bytes;
        if mode == RefreshMode::Changed && is_known {
            return false;
        }
        self.text = Some(text.into());
        self.has_invalid_bytes = has_invalid_bytes;
        // Parsing a large file needs the memory.
        drop(bytes);
        match self.decode(logs_rendered) {
            Ok(decoded) => self.record_success(decoded),
            Err(problem) => self.record_failure(problem),
        }
    }

    fn record_success(&mut self, decoded: DecodedConfig) -> bool {
        self.error = None;
        self.last_good = Some(Arc::new(decoded));
        true
    }

    fn record_failure(&mut self, problem: Diagnostic) -> bool {
        let problem = Some(problem);
        let is_new = self.error != problem;
        self.error = problem;
        is_new
    }

    /// Decodes the file's text into configuration objects.
    fn decode(&self, logs_rendered: bool) -> Result<DecodedConfig, Diagnostic> {
        let unusable = |message: &str| {
            let diagnostic = Diagnostic::error("unreadable-file", message);
            Err(diagnostic.with_location(Some(SourceLocation::new(self.name(), 1, 1))))
        };
        let Some(text) = &self.text else { return unusable("the file has not been read") };
        if text.trim().is_empty() {
            if !self.has_objects() {
                return Ok(DecodedConfig::default());
            }
            // Probably truncated and not rewritten yet.
            let diagnostic = Diagnostic::warning("empty-file", "the file is empty")
                .with_location(Some(SourceLocation::new(self.name(), 1, 1)))
                .with_hint("to remove its objects, write {} or delete it");
            return Err(diagnostic);
        }
        let Some(format) = self.format else {
            return unusable("unsupported file extension, use toml, yaml, yml or json");
        };
        // An action could turn an invalid byte into valid output, or into another branch.
        if self.has_invalid_bytes
            && let Some((line, column)) =
                template::find_in_actions(text, char::REPLACEMENT_CHARACTER)
        {
            return Err(invalid_bytes_error(SourceLocation::new(self.name(), line, column)));
        }
        let rendered = self.render(text, logs_rendered)?;
        let (text, name) = match rendered {
            None => (Arc::clone(text), self.name()),
            // Line numbers in the rendered text differ from those in the file.
            Some(rendered) => (
                rendered.into(),
                format!("{}{}", self.name, SourceLocation::RENDERED_SUFFIX).into(),
            ),
        };
        if self.has_invalid_bytes {
            parse::reject_invalid_bytes(&text, &name, format)
                .map_err(|error| invalid_bytes_error(error.location))?;
        }
        match self.last_good.as_deref() {
            // Usually so after a restart, which then decodes each file only once.
            Some(good) if good.text() == Some(&text) && *good.file() == name => {
                reserve_room_to_parse(&text);
                Ok(good.clone())
            }
            before => decode_text_with(text, &name, format, before, claim_room_to_parse),
        }
    }

    /// Returns `true` if the last known good content defines any object, valid or not.
    fn has_objects(&self) -> bool {
        self.last_good.as_ref().is_some_and(|good| {
            good.configuration != Configuration::default()
                || good.diagnostics.iter().any(Diagnostic::is_error)
        })
    }

    /// Renders the file if it is a template.
    fn render(&self, text: &str, logs_rendered: bool) -> Result<Option<String>, Diagnostic> {
        if !template::needs_rendering(text) {
            return Ok(None);
        }
        let rendered = template::render(&self.name, text).map_err(|error| {
            let place = SourceLocation::new(self.name(), error.line.unwrap_or(1), error.column.unwrap_or(1));
            let line = text.lines().nth(place.line.saturating_sub(1) as usize).unwrap_or_default();
            let hint = match line.contains("{{") && line.contains("\\\"") {
                true => "templates are rendered before the file is parsed, so do not escape their quotes",
                false => "files are Go templates; literal braces are written {{ \"{{\" }}",
            };
            Diagnostic::error("template", error.message)
                .with_location(Some(place))
                .with_hint(hint)
        })?;
        if logs_rendered {
            tracing::debug!(file = &*self.name, rendered, "template rendered");
        }
        Ok(Some(rendered))
    }
}

fn invalid_bytes_error(location: SourceLocation) -> Diagnostic {
    Diagnostic::error("unreadable-file", parse::NOT_UTF8_MESSAGE).with_location(Some(location))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_is_reread_after_a_panic() {
        let name = format!("providers-text-{}.yml", std::process::id());
        let path = std::env::temp_dir().join(name);
        fs::write(&path, "http: {routers: {r: {rule: Path(`/`), service: s}}}").expect("a file");
        let mut file = ConfigFile::new(&path);
        assert!(file.refresh(RefreshMode::Changed, false));
        assert!(file.run_catching_panic(|_| panic!("what nobody thought of")), "it is news");
        assert!(
            !file.run_catching_panic(|_| panic!("what nobody thought of")),
            "it is no news any more"
        );
        let problem = file.content().expect_err("a problem").to_string();
        assert!(problem.contains("cannot be read: what nobody thought of"), "{problem}");
        assert!(file.refresh(RefreshMode::Changed, false), "read again though it looks the same");
        let content = file.content().expect("the content");
        assert_eq!(content.configuration.http.routers.len(), 1);
        let _ = fs::remove_file(&path);
    }
}
