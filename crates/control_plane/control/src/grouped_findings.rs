//! Groups identical findings about several objects into one line.

use std::collections::{HashMap, HashSet};

use config::{Diagnostic, DiagnosticObject};

/// Merges identical findings about several objects into one that lists them. Omits findings that
/// only follow from another finding about the same object.
pub fn group_diagnostics(diagnostics: &[Diagnostic]) -> Vec<Diagnostic> {
    let mut unknown = HashSet::new();
    unknown.extend(
        diagnostics.iter().filter(|it| it.code == "unknown-entry-point").map(|it| &it.object),
    );
    let mut groups: Vec<(&Diagnostic, Vec<&str>)> = Vec::new();
    let mut known = HashMap::new();
    for found in diagnostics {
        if found.code == "no-entry-point" && unknown.contains(&found.object) {
            continue;
        }
        let named = found.object.as_ref().and_then(DiagnosticObject::identity);
        let Some((kind, name)) = named else {
            groups.push((found, Vec::new()));
            continue;
        };
        let what = (found.severity, found.code, &found.message, &found.hint, kind);
        let group = *known.entry(what).or_insert(groups.len());
        if group == groups.len() {
            groups.push((found, Vec::new()));
        }
        groups[group].1.push(name);
    }
    groups.into_iter().map(|(first, names)| merge_group(first, &names)).collect()
}

fn merge_group(diagnostic: &Diagnostic, names: &[&str]) -> Diagnostic {
    let mut all = diagnostic.clone();
    let kind = diagnostic.object.as_ref().and_then(DiagnosticObject::identity);
    if let (Some((kind, _)), [first, .., last]) = (kind, names) {
        let listed: Vec<String> =
            names[..names.len() - 1].iter().take(NAMES_MAX).map(|it| format!("{it:?}")).collect();
        let rest = match names.len() {
            length if length > NAMES_MAX + 1 => format!("{} more", length - listed.len()),
            _ => format!("{last:?}"),
        };
        all.object = Some(match first == last {
            true => DiagnosticObject::new(kind, first),
            false => {
                let kind = kind.to_string();
                let plural = if kind.ends_with('s') { "" } else { "s" };
                format!("{kind}{plural} {} and {rest}", listed.join(", ")).into()
            }
        });
    }
    all
}

/// The maximum number of names to list; the rest are counted.
const NAMES_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use config::decode_dynamic::ConfigObjectKind::Router;

    use super::*;

    #[test]
    fn same_error_on_many_routers_is_grouped() {
        let missing = |router: &str, middleware: &str| {
            let message = format!("middleware {middleware:?} does not exist");
            Diagnostic::error("unknown-middleware", message).with_object((Router, router))
        };
        let mut all = vec![missing("a@file", "x"), missing("b@file", "y"), missing("c@file", "x")];
        all.push(Diagnostic::error("no-entry-point", "none").with_object((Router, "a@file")));
        all.push(Diagnostic::error("unknown-entry-point", "one").with_object((Router, "a@file")));
        all.push(Diagnostic::error("syntax", "bad"));
        let texts = |all: &[Diagnostic]| {
            group_diagnostics(all).iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(
            texts(&all),
            [
                "error: routers \"a@file\" and \"c@file\": middleware \"x\" does not exist",
                "error: router \"b@file\": middleware \"y\" does not exist",
                "error: router \"a@file\": one",
                "error: bad",
            ]
        );
        let many: Vec<Diagnostic> =
            (0..20).map(|number| missing(&number.to_string(), "x")).collect();
        let text = texts(&many).join("");
        assert!(text.contains("\"7\" and 12 more: "), "{text}");
    }
}
