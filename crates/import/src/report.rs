//! What became of each line.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Serialize;

use crate::source::{Files, Span};

/// What became of a line. The later ones count more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// There is nothing to translate.
    Unneeded,
    /// Ferrovia does the same.
    Same,
    /// Nearly the same.
    Close,
    /// There is no counterpart.
    Missing,
}

/// What became of one line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Line {
    pub file: Arc<str>,
    pub line: u32,
    pub outcome: Outcome,
    /// The options that do the same.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub to: Vec<String>,
    /// Which requests differ, or what happens now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// What to do about it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// Something is protected here in a way that Ferrovia does not know, so it answers 403.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub closed: bool,
}

/// What became of all lines.
#[derive(Debug, Default)]
pub struct Report {
    lines: BTreeMap<(Arc<str>, u32), Line>,
    /// What has an outcome, as several things may stand on a line.
    seen: BTreeSet<Span>,
    /// What concerns no single line.
    pub hints: Vec<String>,
    /// Something is only tried, and says nothing.
    pub(crate) is_silent: bool,
}

impl Report {
    /// The lines in the order of files and numbers.
    pub fn lines(&self) -> impl Iterator<Item = &Line> {
        self.lines.values()
    }

    pub(crate) fn knows(&self, span: &Span) -> bool {
        self.lines.contains_key(&(Arc::clone(&span.file), span.line))
    }

    /// Tells whether it is said already that nobody gets in because of a line.
    pub(crate) fn is_closed(&self, span: &Span) -> bool {
        self.lines.get(&(Arc::clone(&span.file), span.line)).is_some_and(|line| line.closed)
    }

    /// Tells whether this very directive has an outcome, not only another one on its line.
    pub(crate) fn has_seen(&self, span: &Span) -> bool {
        self.seen.contains(span)
    }

    pub(crate) fn unneeded(&mut self, span: &Span) {
        self.note(span, Outcome::Unneeded, &[], None, None);
    }

    pub(crate) fn same(&mut self, span: &Span, to: &[&str]) {
        self.note(span, Outcome::Same, to, None, None);
    }

    /// The same, with something to know about it.
    pub(crate) fn same_but_look(&mut self, span: &Span, to: &[&str], hint: &str) {
        self.note(span, Outcome::Same, to, None, Some(hint));
    }

    pub(crate) fn close(&mut self, span: &Span, reason: &str) {
        self.note(span, Outcome::Close, &[], Some(reason), None);
    }

    pub(crate) fn missing(&mut self, span: &Span, reason: &str, hint: &str) {
        let hint = Some(hint).filter(|hint| !hint.is_empty());
        self.note(span, Outcome::Missing, &[], Some(reason), hint);
    }

    /// Something is protected in a way that cannot be expressed, so nobody gets in.
    pub(crate) fn closed(&mut self, span: &Span, reason: &str, hint: &str) {
        self.missing(span, reason, hint);
        if self.is_silent {
            return;
        }
        if let Some(line) = self.lines.get_mut(&(Arc::clone(&span.file), span.line)) {
            line.closed = true;
            line.reason = Some(reason.to_owned());
            line.hint = Some(hint.to_owned());
        }
    }

    /// Reports a line that is not translated and may decide access. The caller denies its requests.
    pub(crate) fn denied(&mut self, span: &Span, cause: &str) {
        let hint = "if the line protects nothing, remove it and import again; otherwise write a router for it";
        self.closed(span, &format!("answers 403: {cause}"), hint);
    }

    /// Reports a directive that is not translated and cannot decide access.
    pub(crate) fn omitted(&mut self, span: &Span, name: &str) {
        self.missing(span, &format!("nothing happens here: Ferrovia has no {name:?}"), "");
    }

    /// Comments are lines, too.
    pub(crate) fn comments(&mut self, files: &Files) {
        for (file, text) in files.texts() {
            for (number, _) in
                (1..).zip(text.lines()).filter(|(_, line)| line.trim_start().starts_with('#'))
            {
                let span = Span::new(file, number, 1);
                if !self.knows(&span) {
                    self.unneeded(&span);
                }
            }
        }
    }

    pub(crate) fn hint(&mut self, hint: impl Into<String>) {
        let hint = hint.into();
        if !self.hints.contains(&hint) {
            self.hints.push(hint);
        }
    }

    /// The worst of several outcomes counts, and the first reason for it.
    fn note(
        &mut self,
        span: &Span,
        outcome: Outcome,
        to: &[&str],
        reason: Option<&str>,
        hint: Option<&str>,
    ) {
        if self.is_silent {
            return;
        }
        self.seen.insert(span.clone());
        for number in span.line..=span.last_line {
            let line = self.lines.entry((Arc::clone(&span.file), number)).or_insert_with(|| Line {
                file: Arc::clone(&span.file),
                line: number,
                outcome,
                to: Vec::new(),
                reason: None,
                hint: None,
                closed: false,
            });
            for option in to {
                if !line.to.iter().any(|known| known == option) {
                    line.to.push((*option).to_owned());
                }
            }
            if line.outcome < outcome || line.reason.is_none() && line.outcome == outcome {
                line.outcome = outcome;
                line.reason = reason.map(str::to_owned);
            }
            line.hint = line.hint.take().or_else(|| hint.map(str::to_owned));
        }
    }
}
