//! Renders diagnostics as text, with source excerpts.

use std::collections::BTreeSet;
use std::fmt::Write;

use config::{Diagnostic, Severity, diagnostic_codes};
use config_edit::excerpt::SourceExcerpts;
use util::CompactSort;
use util::terminal::push_line;

/// Renders diagnostics with source excerpts, sorted by location. Each starts on a new line with
/// `error: ` or `warning: `.
pub fn render(diagnostics: &[Diagnostic]) -> String {
    let mut sorted = diagnostics.to_vec();
    sort(&mut sorted);
    render_sorted(&sorted, |_| None)
}

/// Renders diagnostics in the given order. The first one of each code links to its documentation.
pub(crate) fn render_with_links(diagnostics: &[Diagnostic]) -> String {
    let mut seen = BTreeSet::new();
    let link = |code| seen.insert(code).then(|| diagnostic_codes::docs_reference(code));
    render_sorted(diagnostics, link)
}

/// Sorts by location. Diagnostics without one come last.
pub(crate) fn sort(diagnostics: &mut [Diagnostic]) {
    diagnostics.compact_sort_by(|one, other| {
        let key = |diagnostic: &Diagnostic| diagnostic.place.is_none();
        key(one).cmp(&key(other)).then_with(|| one.place.cmp(&other.place))
    });
}

fn render_sorted(
    diagnostics: &[Diagnostic],
    mut link: impl FnMut(&'static str) -> Option<String>,
) -> String {
    let mut excerpts = SourceExcerpts::default();
    let mut text = String::new();
    for diagnostic in diagnostics {
        push_line(&mut text, format_args!("{diagnostic}"));
        if let Some(place) = &diagnostic.place
            && let Some(excerpt) = excerpts.render_excerpt(place)
        {
            text.push_str(&excerpt);
        }
        if let Some(link) = link(diagnostic.code) {
            let _ = writeln!(text, "   = {link}");
        }
    }
    text
}

/// Counts errors and warnings: `2 errors, 1 warning`.
pub fn format_counts(diagnostics: &[Diagnostic]) -> String {
    let errors = diagnostics.iter().filter(|diagnostic| diagnostic.is_error()).count();
    let warnings = diagnostics.len() - errors;
    format!("{}, {}", pluralize(errors, "error"), pluralize(warnings, "warning"))
}

/// `1 router`, `2 routers`, `no routers`.
pub fn pluralize(number: usize, noun: &str) -> String {
    match number {
        0 => format!("no {noun}s"),
        1 => format!("1 {noun}"),
        _ => format!("{number} {noun}s"),
    }
}

/// Writes a diagnostic to the log.
pub fn log(diagnostic: &Diagnostic) {
    let place = diagnostic.place.as_ref().map(tracing::field::display);
    let (object, hint) = (diagnostic.object.as_deref(), diagnostic.hint.as_deref());
    let (code, message) = (diagnostic.code, &diagnostic.message);
    match diagnostic.severity {
        Severity::Warning => tracing::warn!(place, object, code, hint, "{message}"),
        Severity::Error => tracing::error!(place, object, code, hint, "{message}"),
    }
}

#[cfg(test)]
mod tests {
    use config::SourceLocation;

    use super::*;

    #[test]
    fn diagnostics_without_a_location_sort_last() {
        let late = Diagnostic::error("syntax", "late");
        let second = Diagnostic::warning("deprecated", "second")
            .with_location(Some(SourceLocation::new("/no/such/file", 10, 1)));
        let first = Diagnostic::error("syntax", "first").with_location(Some(SourceLocation::new(
            "/no/such/file",
            9,
            1,
        )));
        let text = render(&[late, second, first]);
        assert_eq!(
            text,
            "error: /no/such/file:9:1: first\nwarning: /no/such/file:10:1: second\nerror: late\n"
        );
    }

    #[test]
    fn summary_counts_errors_and_warnings() {
        assert_eq!(format_counts(&[]), "no errors, no warnings");
        let one = [Diagnostic::error("syntax", "x")];
        assert_eq!(format_counts(&one), "1 error, no warnings");
        let both = [Diagnostic::warning("deprecated", "x"), Diagnostic::warning("deprecated", "y")];
        assert_eq!(format_counts(&both), "no errors, 2 warnings");
    }
}
