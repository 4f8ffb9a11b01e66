//! What a change would come to. The program works it out, which knows what is served and how to compare it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::Diagnostic;
use config::dynamic::Middleware;
use provider::Update;
use serde_json::Value;

pub use super::asked::Way;

/// Evaluates texts that are not written yet.
pub trait Judge: Send + Sync {
    /// Decodes what all providers would deliver if files had these texts, by their names without links. Opens no file
    /// that an object names.
    fn decode(&self, texts: &BTreeMap<PathBuf, Arc<str>>) -> Vec<Update>;

    /// Returns the built-in middleware that a plugin section stands for, if any. Opens no file.
    fn built_in(&self, middleware: &Middleware) -> Option<Arc<Middleware>>;

    /// Builds and compares two configurations. This opens the files that they name.
    fn judge(&self, old: &[Update], new: &[Update], way: &Way) -> Judgement;

    /// Tells whether the file provider reads a file, or would if it were there.
    fn reads(&self, file: &Path) -> bool;
}

/// What a change would come to.
pub struct Judgement {
    /// What would be wrong that is not now.
    pub findings: Vec<Diagnostic>,
    /// As `ferrovia diff --json` has it.
    pub routes: Value,
    /// The same in a sentence.
    pub summary: String,
    /// The way of whoever asks would not lead to the API any more.
    pub closes_way: bool,
}
