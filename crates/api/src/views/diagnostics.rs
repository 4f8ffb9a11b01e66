//! What is wrong with the configuration, with the lines it is about.

use config::excerpt::{Excerpts, Shown};
use config::{Diagnostic, codes};
use serde::Serialize;

use crate::list::{ListQuery, Page};

/// The wanted diagnostics: `search` looks into their texts, `status` is `error` or `warning`.
pub(crate) fn list<'a>(
    diagnostics: &'a [Diagnostic],
    wish: &ListQuery,
) -> Result<Page<Shown<'a>>, String> {
    let severity =
        |diagnostic: &Diagnostic| if diagnostic.is_error() { "error" } else { "warning" };
    let found = diagnostics.iter().filter(|diagnostic| {
        wish.wants_status(severity(diagnostic)) && wish.finds(&[&diagnostic.to_string()])
    });
    let Page { items, next, total } = wish.page(found.collect())?;
    let mut excerpts = Excerpts::strict();
    let items = items.into_iter().map(|diagnostic| excerpts.shown(diagnostic)).collect();
    Ok(Page { items, next, total })
}

/// What a code means, as the program's own copy of `docs/findings.md` says.
#[derive(Serialize)]
pub(crate) struct Explanation<'a> {
    code: &'a str,
    /// Markdown.
    explanation: &'static str,
}

/// Explains a code, if there is one of this name.
pub(crate) fn explain(code: &str) -> Option<Explanation<'_>> {
    codes::explanation(code).map(|explanation| Explanation { code, explanation })
}
