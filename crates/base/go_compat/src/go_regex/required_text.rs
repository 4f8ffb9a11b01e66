//! Finds text that every match of a regex contains.

use regex_syntax::hir::{Class, Hir, HirKind};

use super::GoRegex;

impl GoRegex {
    /// Returns lowercase strings that every matching ASCII text contains, ignoring case.
    pub fn required_substrings(&self) -> Vec<String> {
        let mut runs = vec![String::new()];
        if let Some(hir) = self.hir() {
            collect(&hir, &mut runs);
        }
        runs.retain(|run| !run.is_empty());
        runs
    }
}

fn collect(hir: &Hir, runs: &mut Vec<String>) {
    let text = match hir.kind() {
        HirKind::Concat(parts) => return parts.iter().for_each(|part| collect(part, runs)),
        HirKind::Capture(group) => return collect(&group.sub, runs),
        HirKind::Literal(literal) => str::from_utf8(&literal.0).ok().map(str::to_ascii_lowercase),
        // A letter with the flag `i`.
        HirKind::Class(Class::Unicode(class)) => {
            let members = class.iter().flat_map(|range| range.start()..=range.end());
            let mut letters =
                members.take_while(char::is_ascii).map(|letter| letter.to_ascii_lowercase());
            letters.next().filter(|first| letters.all(|other| other == *first)).map(String::from)
        }
        _ => None,
    };
    match text.zip(runs.last_mut()) {
        Some((text, run)) => run.push_str(&text),
        None => runs.push(String::new()),
    }
}
