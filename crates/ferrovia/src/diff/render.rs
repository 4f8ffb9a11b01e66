//! Differences for people: what is alike stands together, and the first of it shows it.

use std::fmt::Write;

use explain::changes::{Change, Comparison, Kind};

use crate::report::count;

/// The text, without its last newline.
pub(super) fn text(comparison: &Comparison) -> String {
    let Comparison { changes, without_effect, .. } = comparison;
    let mut text = String::new();
    for kind in changes.chunk_by(|one, other| one.kind == other.kind) {
        of_kind(&mut text, kind);
    }
    text.push_str(&match changes.len() {
        0 => "no request is answered differently".to_owned(),
        number => count(number, "difference"),
    });
    if !without_effect.is_empty() {
        let names: Vec<&str> = without_effect.iter().take(NAMES_MAX).map(String::as_str).collect();
        let names = names.join(", ");
        let _ = write!(text, "\nchanged, but no request was found that shows it: {names}");
        if let Some(more) = without_effect.len().checked_sub(NAMES_MAX).filter(|more| *more > 0) {
            let _ = write!(text, " and {more} more");
        }
    }
    text
}

fn of_kind(text: &mut String, changes: &[Change]) {
    let heading = match changes[0].kind {
        Kind::EntryPoint => "Other entry points",
        Kind::NoLongerServed => "No longer served",
        Kind::NowServed => "Served now",
        Kind::OtherAnswer => "Answered otherwise",
        Kind::OtherService => "Answered by another service",
        Kind::OtherMiddlewares => "Through other middlewares",
        Kind::OtherSettings => "With other settings",
        Kind::OtherTls => "Another TLS handshake",
    };
    let _ = writeln!(text, "{heading}: {}", changes.len());
    let groups: Vec<&[Change]> =
        changes.chunk_by(|one, other| one.causes == other.causes).collect();
    for group in groups.iter().take(GROUPS_MAX) {
        let causes = group[0].causes.join("; ");
        if !causes.is_empty() {
            let number = if group.len() > 1 { format!(": {}", group.len()) } else { String::new() };
            let _ = writeln!(text, "  {causes}{number}");
        }
        // With many causes one example of each is enough.
        let shown = if groups.len() > EXAMPLES_MAX { 1 } else { EXAMPLES_MAX };
        group.iter().take(shown).for_each(|change| example(text, change));
        more(text, "    ", group.len(), shown);
    }
    more(text, "  ", groups.len(), GROUPS_MAX);
    text.push('\n');
}

fn example(text: &mut String, change: &Change) {
    let Change { request, was, is, behind, also_on, .. } = change;
    // Such as another timeout of an entry point.
    if was.is_empty() {
        return;
    }
    // Connections and datagrams have no method.
    let method = request.method.as_deref().unwrap_or("GET");
    let method = if request.url.starts_with("http") { format!("{method} ") } else { String::new() };
    let _ = write!(text, "    {method}{}", request.url);
    for (name, value) in &request.headers {
        let _ = write!(text, " -H '{name}: {value}'");
    }
    if let Some(from) = &request.from {
        let _ = write!(text, " --from {from}");
    }
    if !also_on.is_empty() {
        let _ = write!(text, " (also on {})", also_on.join(", "));
    }
    if let Some(middleware) = behind {
        let _ = write!(text, " (when {middleware} lets it pass)");
    }
    let _ = match was == is {
        true => writeln!(text, "\n      {is}"),
        false => writeln!(text, "\n      was {was}\n      is  {is}"),
    };
}

fn more(text: &mut String, indent: &str, all: usize, shown: usize) {
    if let Some(more) = all.checked_sub(shown).filter(|more| *more > 0) {
        let _ = writeln!(text, "{indent}… and {more} more (--json has all)");
    }
}

/// What a person reads: causes of a kind, requests of a cause, names of routers.
const GROUPS_MAX: usize = 10;
const EXAMPLES_MAX: usize = 3;
const NAMES_MAX: usize = 5;
