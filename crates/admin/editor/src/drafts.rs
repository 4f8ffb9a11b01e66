//! Applies a list of changes to in-memory drafts of the files.

mod defining_file;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use config::decode_dynamic::{ConfigObjectKind, DecodedConfig, decode_text};
use config::located_tree::ConfigTreeNode;
use config::parse::{FileFormat, parse};
use config_edit::{DYNAMIC_SCHEMA, EditBudget, FoldedText, check_editable};
use control::ControlPlaneState;
use serde_json::{Value, json};

use crate::config_dir::{ConfigDir, EditableFile, FileReplacement, sha256_hex};
use crate::edit_base::{EditBases, OutdatedBase};
use crate::edit_request::RequestedChange;
use crate::error::EditorError;
use crate::file_content::{redact_content, try_content_to_json};

/// A file with uncommitted changes.
struct Draft {
    target: EditableFile,
    old_content: Vec<u8>,
    /// While `folded` is set, a version of that text.
    new_content: String,
    folded: Option<FoldedText>,
    /// Until it is merged, `new_content` is a version of this text.
    base: Option<OutdatedBase>,
    /// The whole new content of a finished draft that is folded.
    unfolded: String,
}

/// A changed file.
pub(crate) struct DraftedFile {
    pub(crate) replacement: FileReplacement,
    /// Its old and new content without the objects that were not edited.
    pub(crate) folded: Option<(FoldedText, String)>,
}

/// Folds a file, given its name and content.
pub(crate) type Folder<'a> = &'a dyn Fn(&str, &str) -> Option<FoldedText>;

/// The edited files, by name.
#[derive(Default)]
pub(crate) struct FileDrafts(BTreeMap<String, Draft>);

impl FileDrafts {
    /// Applies all changes. The drafts record the affected files even if a change is rejected.
    pub(crate) fn apply_changes(
        &mut self,
        bases: &EditBases<'_>,
        config_dir: &ConfigDir,
        state: &ControlPlaneState,
        new_file: &str,
        budget: &mut EditBudget,
        fold: Folder<'_>,
    ) -> Result<(), EditorError> {
        let changes = &bases.edit.changes;
        changes.iter().try_for_each(RequestedChange::validate)?;
        for change in changes {
            let file = match (&change.file, &change.path) {
                (Some(file), _) => file.clone(),
                (None, Some(path)) => {
                    let length = self.0.values().map(|draft| draft.new_content.len()).sum();
                    budget.charge(length, 1).map_err(|it| EditorError::too_large(it.message))?;
                    self.find_defining_file(path, config_dir, state)?
                        .unwrap_or_else(|| new_file.to_owned())
                }
                (None, None) => new_file.to_owned(),
            };
            self.open(&file, config_dir, Some(bases), fold)?.apply_change(change, budget)?;
        }
        self.merge_later_changes(budget)?;
        self.0.values_mut().try_for_each(Draft::finish)
    }

    /// Adds to each draft what its file has gained since the edit began.
    fn merge_later_changes(&mut self, budget: &mut EditBudget) -> Result<(), EditorError> {
        let (mut conflicts, mut hashes) = (Vec::new(), Vec::new());
        for draft in self.0.values_mut() {
            let Some(base) = draft.base.take() else { continue };
            budget
                .charge(draft.old_content.len(), MERGE_PARSE_COUNT)
                .map_err(|it| EditorError::too_large(it.message))?;
            hashes.push(sha256_hex(&draft.old_content));
            match base.merge(&draft.target.name, &draft.new_content, &draft.old_text())? {
                Ok(merged) => draft.new_content = merged,
                Err(found) => conflicts.extend(found),
            }
        }
        if conflicts.is_empty() {
            return Ok(());
        }
        Err(EditorError::merge_conflict(conflicts, "this edit began").with_field("hashes", hashes))
    }

    pub(crate) fn has_folds(&self) -> bool {
        self.0.values().any(|draft| draft.folded.is_some())
    }

    fn open(
        &mut self,
        file: &str,
        config_dir: &ConfigDir,
        bases: Option<&EditBases<'_>>,
        fold: Folder<'_>,
    ) -> Result<&mut Draft, EditorError> {
        let target = config_dir.resolve_file(file)?;
        // Two names may resolve to the same file.
        if let Some(existing) = self.0.iter().find(|(_, draft)| draft.target.path == target.path) {
            let name = existing.0.clone();
            return self
                .0
                .get_mut(&name)
                .ok_or_else(|| EditorError::invalid_file(file, "no longer exists"));
        }
        let old_content = target.read()?;
        let new_content = String::from_utf8(old_content.clone())
            .map_err(|_| EditorError::not_editable("syntax", file, "the file is not UTF-8 text"))?;
        let base = bases.and_then(|it| it.find_outdated(&target.name, &new_content));
        let new_content = base.as_ref().and_then(|it| it.text.clone()).unwrap_or(new_content);
        target.check_editable(&new_content)?;
        let folded = base.is_none().then(|| fold(&target.name, &new_content)).flatten();
        let new_content = folded.as_ref().map_or(new_content, |it| it.text().to_owned());
        let draft =
            Draft { target, old_content, new_content, folded, base, unfolded: String::new() };
        Ok(self.0.entry(file.to_owned()).or_insert(draft))
    }

    /// Replaces a draft's contents with the result of `edit`. That gets the draft's text, which may
    /// be folded, and the whole file.
    pub(crate) fn replace_content(
        &mut self,
        file: &str,
        config_dir: &ConfigDir,
        fold: Folder<'_>,
        edit: impl FnOnce(&str, &[u8]) -> Result<String, EditorError>,
    ) -> Result<(), EditorError> {
        let draft = self.open(file, config_dir, None, fold)?;
        draft.new_content = edit(&draft.new_content, &draft.old_content)?;
        draft.finish()
    }

    /// Returns the files whose contents changed.
    pub(crate) fn into_replacements(self) -> Vec<FileReplacement> {
        self.into_files().into_iter().map(|file| file.replacement).collect()
    }

    /// Like [`Self::into_replacements`], with their folded versions.
    pub(crate) fn into_files(self) -> Vec<DraftedFile> {
        let drafts = self.0.into_values().filter(|draft| draft.new_content != draft.old_text());
        let file = |Draft { target, old_content, new_content, folded, unfolded, .. }| {
            let (new_content, folded) = match folded {
                Some(old) => (unfolded, Some((old, new_content))),
                None => (new_content, None),
            };
            DraftedFile {
                replacement: FileReplacement { target, old_content, new_content },
                folded,
            }
        };
        drafts.map(file).collect()
    }

    /// Checks that the original hash of every file is in `hashes`.
    pub(crate) fn check_hashes(&self, hashes: &IfMatchHashes) -> Result<(), EditorError> {
        match self.0.values().all(|draft| hashes.matches(&sha256_hex(&draft.old_content))) {
            true => Ok(()),
            false => Err(precondition_error(
                self.0.values().map(|draft| (&draft.target, draft.old_content.as_slice())),
            )),
        }
    }
}

impl Draft {
    /// Returns the text that `new_content` started as.
    fn old_text(&self) -> Cow<'_, str> {
        let base = self.base.as_ref().and_then(|it| it.text.as_deref());
        let text = base.or(self.folded.as_ref().map(FoldedText::text));
        text.map_or_else(|| String::from_utf8_lossy(&self.old_content), Cow::from)
    }

    fn apply_change(
        &mut self,
        change: &RequestedChange,
        budget: &mut EditBudget,
    ) -> Result<(), EditorError> {
        let name = &self.target.name;
        let format = FileFormat::from_file_name(name).unwrap_or(FileFormat::Yaml);
        let reject = |error| EditorError::from_edit_error(error, name);
        let old = self.old_text();
        self.new_content = match (&change.text, &change.path) {
            (Some(text), _) => {
                check_editable(text, name).map_err(reject)?;
                budget
                    .charge(text.len() + old.len(), SECRET_RESTORE_PARSE_COUNT)
                    .map_err(reject)?;
                config_edit::check_text_limits(text, name, format).map_err(reject)?;
                config_edit::restore_all_secrets(text, &old, name, format, &DYNAMIC_SCHEMA)
                    .map_err(reject)?
            }
            (None, path) => {
                let has_mask =
                    change.value.as_ref().is_some_and(|it| it.to_string().contains("***"));
                let changes = [config_edit::ValueEdit {
                    path: path.clone().unwrap_or_default(),
                    value: change.value.clone(),
                }];
                let text = config_edit::edit_with_budget(
                    &self.new_content,
                    name,
                    format,
                    &DYNAMIC_SCHEMA,
                    &changes,
                    budget,
                )
                .map_err(reject)?;
                if has_mask {
                    budget
                        .charge(text.len() + old.len(), SECRET_RESTORE_PARSE_COUNT)
                        .map_err(reject)?;
                    config_edit::restore_secret_values(&text, &old, name, format, &DYNAMIC_SCHEMA)
                        .map_err(reject)?
                } else {
                    text
                }
            }
        };
        Ok(())
    }

    /// Validates the names of new objects, which appear in references, rules and API URLs.
    fn check_new_names(&self) -> Result<(), EditorError> {
        let old = self.old_text();
        let format = FileFormat::from_file_name(&self.target.name).unwrap_or(FileFormat::Yaml);
        let read = |text: &str| parse(text, "", format).ok();
        let Some(new) = read(&self.new_content) else { return Ok(()) };
        let is_wrong = |name: &&str| {
            name.is_empty() || name.contains(|it: char| it.is_control() || it == '`' || it == '@')
        };
        let mut wrong = object_names(&new).filter(is_wrong).peekable();
        if wrong.peek().is_none() {
            return Ok(());
        }
        let old = read(&old);
        let known: BTreeSet<&str> = old.iter().flat_map(object_names).collect();
        match wrong.find(|name| !known.contains(name)) {
            Some(name) => Err(EditorError::invalid_name(name)),
            None => Ok(()),
        }
    }

    /// Runs the final checks. An emptied file gets a placeholder: an empty file looks partially
    /// written, so its objects would remain active.
    fn finish(&mut self) -> Result<(), EditorError> {
        if self.new_content.trim_start_matches('\u{feff}').trim().is_empty()
            && !self.old_content.trim_ascii().is_empty()
        {
            let is_toml = FileFormat::from_file_name(&self.target.name) == Some(FileFormat::Toml);
            self.new_content = if is_toml { "# empty\n" } else { "{}\n" }.to_owned();
        }
        let name = &self.target.name;
        let (old, format) =
            (self.old_text(), FileFormat::from_file_name(name).unwrap_or(FileFormat::Yaml));
        check_editable(&self.new_content, name)
            .and_then(|()| {
                config_edit::check_still_redacted(
                    &self.new_content,
                    &old,
                    name,
                    format,
                    &DYNAMIC_SCHEMA,
                )
            })
            .map_err(|declined| EditorError::from_edit_error(declined, name))?;
        if let Some(folded) = &self.folded {
            let unfolded = folded.unfold(&self.new_content);
            self.unfolded =
                unfolded.ok_or_else(|| EditorError::internal("failed to unfold a file"))?;
            check_editable(&self.unfolded, name)
                .map_err(|it| EditorError::from_edit_error(it, name))?;
        }
        self.check_new_names()
    }
}

/// Builds the error for a failed `If-Match`, with the current contents of the files.
pub(crate) fn precondition_error<'a>(
    files: impl Iterator<Item = (&'a EditableFile, &'a [u8])>,
) -> EditorError {
    let file = |(place, bytes): (&EditableFile, &[u8])| {
        let text = redact_content(&place.name, &String::from_utf8_lossy(bytes));
        json!({"file": place.name, "hash": sha256_hex(bytes), "text": text})
    };
    EditorError::precondition_failed(files.map(file).collect())
}

/// The file hashes in `If-Match`.
pub(crate) enum IfMatchHashes {
    Any,
    These(Vec<String>),
}

impl IfMatchHashes {
    pub(crate) fn parse(headers: &[String]) -> Result<Self, EditorError> {
        let items = headers.iter().flat_map(|header| header.split(',')).map(str::trim);
        let items: Vec<&str> = items.filter(|item| !item.is_empty()).collect();
        match items[..] {
            [] => Err(EditorError::missing_if_match()),
            ["*"] => Ok(Self::Any),
            _ => {
                let hash =
                    |item: &&str| item.strip_prefix('"')?.strip_suffix('"').map(str::to_lowercase);
                Ok(Self::These(items.iter().filter_map(hash).collect()))
            }
        }
    }

    fn matches(&self, hash: &str) -> bool {
        match self {
            Self::Any => true,
            Self::These(hashes) => hashes.iter().any(|it| it == hash),
        }
    }
}

/// Returns the option paths that differ between two versions, without list indices. A version that
/// does not parse has no options.
pub(crate) fn changed_paths(file: &str, old: &str, new: &str) -> BTreeSet<String> {
    fn collect_changed_paths(
        old: Option<&Value>,
        new: Option<&Value>,
        path: &str,
        paths: &mut BTreeSet<String>,
    ) {
        if old == new {
            return;
        }
        let entries = [old, new].into_iter().filter_map(|value| value?.as_object());
        let keys: BTreeSet<&String> = entries.flat_map(|entries| entries.keys()).collect();
        if keys.is_empty() {
            paths.insert(path.to_owned());
        }
        for key in keys {
            let [old, new] = [old, new].map(|value| value?.get(key));
            collect_changed_paths(old, new, &format!("{path}.{key}"), paths);
        }
    }
    let mut found = BTreeSet::new();
    collect_changed_paths(
        try_content_to_json(file, old).as_ref(),
        try_content_to_json(file, new).as_ref(),
        "",
        &mut found,
    );
    found
}

/// Decodes a file, and reuses what is unchanged since `previous`. `None` if it does not parse.
pub(crate) fn decode_content(
    file: &str,
    text: &str,
    previous: Option<&DecodedConfig>,
) -> Option<DecodedConfig> {
    let format = FileFormat::from_file_name(file).unwrap_or(FileFormat::Yaml);
    decode_text(text.into(), file, format, previous).ok()
}

/// Returns the names of all objects in a file.
fn object_names(root: &ConfigTreeNode) -> impl Iterator<Item = &str> {
    let sections =
        KINDS.iter().filter_map(|(protocol, section, _)| root.child(protocol)?.child(section));
    sections.flat_map(|section| section.entries()).map(|(key, _)| key.text.as_str())
}

pub(crate) fn object_kind(protocol: &str, section: &str) -> Option<ConfigObjectKind> {
    let is = |one: &str, other: &str| {
        protocol.eq_ignore_ascii_case(one) && section.eq_ignore_ascii_case(other)
    };
    let known = KINDS.iter().find(|(protocol, section, _)| is(protocol, section));
    known.map(|(_, _, kind)| *kind)
}

const KINDS: [(&str, &str, ConfigObjectKind); 13] = [
    ("http", "routers", ConfigObjectKind::Router),
    ("http", "services", ConfigObjectKind::Service),
    ("http", "middlewares", ConfigObjectKind::Middleware),
    ("http", "serversTransports", ConfigObjectKind::ServersTransport),
    ("tcp", "routers", ConfigObjectKind::TcpRouter),
    ("tcp", "services", ConfigObjectKind::TcpService),
    ("tcp", "middlewares", ConfigObjectKind::TcpMiddleware),
    ("tcp", "serversTransports", ConfigObjectKind::TcpServersTransport),
    ("udp", "routers", ConfigObjectKind::UdpRouter),
    ("udp", "services", ConfigObjectKind::UdpService),
    ("tls", "options", ConfigObjectKind::TlsOptions),
    ("tls", "stores", ConfigObjectKind::TlsStore),
    ("tls", "certificates", ConfigObjectKind::Certificate),
];
/// How often restoring `***` parses the old and the new text.
const SECRET_RESTORE_PARSE_COUNT: usize = 4;
/// How often a merge parses a text of the file's size.
const MERGE_PARSE_COUNT: usize = 8;
