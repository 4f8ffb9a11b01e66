//! Generates the configuration reference: docs/reference.md and its subpages
//! (`cargo xtask reference`).
//!
//! The pages have a single source. Names, types and descriptions come from the source code of
//! `config` ([`rust_type_parser`]), defaults from the types' `Default` ([`defaults`]), and
//! unsupported options from the list that startup warnings use. [`doc_comment`] parses the
//! annotations in doc comments: example, default, and whether Traefik has the option. [`options`]
//! combines all this and [`page`] renders it. The tests check the generated files, decode every
//! example, and compare every name with Traefik's.
//!
//! It also writes `schemas/`: [`json_schema`] from the same options, and [`openapi`] from the API's
//! endpoint table and response types. The man page comes from `command_line`.

mod defaults;
mod doc_comment;
mod form_hints;
mod json_schema;
mod openapi;
mod options;
mod page;
mod rust_type_parser;
mod schema_text;
mod serde_index;
mod serde_schema;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};
use command_line::man_page;

use self::options::Reference;
use crate::cli_args::Options;
use crate::external_programs::workspace_root;

/// Writes the pages. Fails if an option's doc comment is incomplete.
pub(crate) fn run(options: Options) -> Result<()> {
    options.finish()?;
    let reference = Reference::collect(&workspace_root())?;
    for problem in &reference.problems {
        println!("{problem}");
    }
    if !reference.problems.is_empty() {
        bail!("{} doc comments are incomplete", reference.problems.len());
    }
    let dir = workspace_root().join(DOCS_DIR);
    let (generated, pages) = (read_generated_pages(&dir)?, page::render(&reference));
    if let Some(name) =
        pages.keys().find(|it| !generated.contains_key(*it) && dir.join(it).exists())
    {
        bail!("{DOCS_DIR}/{name} is hand-written, but a section's page needs this name");
    }
    for name in generated.keys() {
        fs::remove_file(dir.join(name))?;
    }
    for (name, text) in pages {
        let path = dir.join(name);
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::write(&path, text).with_context(|| path.display().to_string())?;
    }
    for (name, text) in render_schemas(&reference)? {
        let path = workspace_root().join(name);
        // The binary embeds these files, so a write causes a rebuild.
        if fs::read_to_string(&path).ok().as_ref() != Some(&text) {
            fs::write(&path, text).context(name)?;
        }
    }
    fs::write(workspace_root().join(man_page::PATH), man_page::render()).context(man_page::PATH)
}

/// Returns the machine-readable files, by path in the repository.
fn render_schemas(reference: &Reference) -> Result<[(&'static str, String); 4]> {
    let of_part = |at: usize| schema_text::format_json(&json_schema::build(&reference.parts[at]));
    Ok([
        (SCHEMA_PATH, page::render_schema(reference)),
        ("schemas/static.schema.json", of_part(0)),
        ("schemas/dynamic.schema.json", of_part(1)),
        ("schemas/openapi.json", schema_text::format_json(&openapi::build(&workspace_root())?)),
    ])
}

/// Returns the existing pages that start with the generator's notice, keyed by path under `docs`.
fn read_generated_pages(dir: &Path) -> Result<BTreeMap<String, String>> {
    let mut pages = BTreeMap::new();
    let mut folders = vec![dir.join("reference")];
    let mut files = vec![dir.join(page::INDEX_PAGE)];
    while let Some(dir) = folders.pop() {
        let Ok(entries) = fs::read_dir(dir) else { continue };
        for entry in entries {
            let path = entry?.path();
            if path.is_dir() { folders.push(path) } else { files.push(path) }
        }
    }
    for file in files.into_iter().filter(|file| file.exists()) {
        let name = file.strip_prefix(dir)?.display().to_string();
        let bytes = fs::read(file)?;
        if bytes.starts_with(page::GENERATED_NOTICE.as_bytes()) {
            pages.insert(name, String::from_utf8(bytes)?);
        }
    }
    Ok(pages)
}

const DOCS_DIR: &str = "docs";
/// The machine-readable reference, which the editor API serves.
const SCHEMA_PATH: &str = "crates/admin/editor/src/schema.json";
