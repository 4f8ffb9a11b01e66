//! Writes docs/reference.md and the pages below it: every option a user can write (`cargo xtask reference`).
//!
//! Nothing on those pages is written twice. Names, types and texts come from the source of the types
//! in `config` ([`source`]), defaults from those types' own `Default` ([`defaults`]), what is not
//! served yet from the list that start-up warns by. [`doc`] reads what a doc comment says beyond
//! prose: example, default, whether Traefik has the option. [`options`] puts all of it together and
//! [`page`] prints it. The tests compare the pages with the files, every example with the decoder and
//! every name with Traefik's.

mod defaults;
mod doc;
mod options;
mod page;
mod source;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};

use self::options::Reference;
use crate::options::Options;
use crate::program::repository;

/// Writes the pages, unless an option lacks what the page needs to know about it.
pub(crate) fn run(options: Options) -> Result<()> {
    options.end()?;
    let reference = Reference::collect(&repository())?;
    for problem in &reference.problems {
        println!("{problem}");
    }
    if !reference.problems.is_empty() {
        bail!("{} doc comments are incomplete", reference.problems.len());
    }
    let folder = repository().join(FOLDER);
    for name in written(&folder)?.keys() {
        fs::remove_file(folder.join(name))?;
    }
    for (name, text) in page::render(&reference) {
        let path = folder.join(name);
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::write(&path, text).with_context(|| path.display().to_string())?;
    }
    let schema = repository().join(SCHEMA);
    fs::write(&schema, page::schema(&reference)).with_context(|| schema.display().to_string())
}

/// The pages that are there, by their paths below `docs`.
fn written(folder: &Path) -> Result<BTreeMap<String, String>> {
    let mut pages = BTreeMap::new();
    let mut folders = vec![folder.join("reference")];
    let mut files = vec![folder.join(page::MAIN)];
    while let Some(folder) = folders.pop() {
        let Ok(entries) = fs::read_dir(folder) else { continue };
        for entry in entries {
            let path = entry?.path();
            if path.is_dir() { folders.push(path) } else { files.push(path) }
        }
    }
    for file in files.into_iter().filter(|file| file.exists()) {
        let name = file.strip_prefix(folder)?.display().to_string();
        pages.insert(name, fs::read_to_string(file)?);
    }
    Ok(pages)
}

const FOLDER: &str = "docs";
/// The same for programs: what the API answers to who wants to change options.
const SCHEMA: &str = "crates/editor/src/schema.json";
