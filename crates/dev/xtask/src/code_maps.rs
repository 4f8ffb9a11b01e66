//! Checks that the files in a crate's map exist. The map is the header of its root module.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

/// Reports stale paths. A path is relative to the crate's sources, or starts with `crates/`.
pub(crate) fn check(root: &Path, crate_dir: &Path, problems: &mut Vec<String>) -> Result<()> {
    let sources = crate_dir.join("src");
    let module = ["lib.rs", "main.rs"].iter().map(|name| sources.join(name)).find(|it| it.exists());
    let module = module.with_context(|| format!("{} has no root module", sources.display()))?;
    for path in paths_in_header(&fs::read_to_string(&module)?) {
        let base = if path.starts_with("crates/") { root } else { &sources };
        if !base.join(path).exists() {
            problems.push(format!("{}: names {path}, which does not exist", module.display()));
        }
    }
    Ok(())
}

fn paths_in_header(source: &str) -> impl Iterator<Item = &str> {
    let header = source.lines().take_while(|line| line.starts_with("//!"));
    let spans = header.flat_map(|line| line.split('`').skip(1).step_by(2));
    spans.filter(|span| span.starts_with("crates/") || span.ends_with(".rs") || span.ends_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_paths_are_extracted_only_from_module_doc_comments() {
        let source = "//! `a.rs`, `Type`, `/ping`\n//! `b/` and `crates/c.js`\n\n/// `d.rs`\n";
        assert!(paths_in_header(source).eq(["a.rs", "b/", "crates/c.js"]));
    }
}
