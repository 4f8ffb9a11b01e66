//! The import report: an outcome for each source line.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Serialize;

use crate::source_files::{SourceFiles, SourceSpan};

/// How well a line was translated, in increasing order of severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum LineOutcome {
    /// There is nothing to translate.
    Unneeded,
    /// Ferrovia behaves the same.
    Same,
    /// Ferrovia behaves almost the same.
    Close,
    /// Ferrovia has no equivalent.
    Missing,
}

/// The report entry for one source line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ReportLine {
    pub file: Arc<str>,
    pub line: u32,
    pub outcome: LineOutcome,
    /// The equivalent Ferrovia options.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub to: Vec<String>,
    /// Which requests differ, or what happens instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The suggested fix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// Whether the line fails closed: its access control cannot be translated, so Ferrovia
    /// returns 403.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub closed: bool,
    /// Whether requests that the original served now fail, or may reach the wrong server.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub breaks: bool,
    /// The statuses of requests that fail because of this line, other than by failing closed.
    /// 0 stands for a closed connection.
    #[serde(rename = "deniedWith", skip_serializing_if = "BTreeSet::is_empty")]
    pub denied_with: BTreeSet<u16>,
}

/// Whether the imported configuration will serve its sites.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// Every line is equivalent or approximated.
    Works,
    /// All requests are served, but some features are missing.
    Incomplete,
    /// Some requests that the original served are denied, fail, or may reach the wrong server.
    Broken,
}

/// The outcomes of all source lines.
#[derive(Debug, Default)]
pub struct ImportReport {
    lines: BTreeMap<(Arc<str>, u32), ReportLine>,
    /// The directives that have an outcome. A line may contain several.
    reported_directives: BTreeSet<SourceSpan>,
    /// Hints that concern no particular line.
    pub hints: Vec<String>,
    /// Whether the result has no router at all.
    pub(crate) has_no_routers: bool,
}

impl ImportReport {
    /// Returns the lines, sorted by file and line number.
    pub fn lines(&self) -> impl Iterator<Item = &ReportLine> {
        self.lines.values()
    }

    pub fn verdict(&self) -> Verdict {
        if self.has_no_routers || self.lines().any(|line| line.breaks) {
            Verdict::Broken
        } else if self.lines().any(|line| line.outcome == LineOutcome::Missing) {
            Verdict::Incomplete
        } else {
            Verdict::Works
        }
    }

    pub(crate) fn has_line(&self, span: &SourceSpan) -> bool {
        self.lines.contains_key(&(Arc::clone(&span.file), span.line))
    }

    pub(crate) fn outcome(&self, span: &SourceSpan) -> Option<LineOutcome> {
        self.lines.get(&(Arc::clone(&span.file), span.line)).map(|line| line.outcome)
    }

    /// Returns `true` if a line is already reported as failing closed.
    pub(crate) fn fails_closed(&self, span: &SourceSpan) -> bool {
        self.lines.get(&(Arc::clone(&span.file), span.line)).is_some_and(|line| line.closed)
    }

    /// Returns `true` if this directive itself has an outcome, not just another one on its line.
    pub(crate) fn has_directive(&self, span: &SourceSpan) -> bool {
        self.reported_directives.contains(span)
    }

    pub(crate) fn mark_unneeded(&mut self, span: &SourceSpan) {
        self.record_outcome(span, LineOutcome::Unneeded, &[], None, None);
    }

    pub(crate) fn mark_equivalent(&mut self, span: &SourceSpan, to: &[&str]) {
        self.record_outcome(span, LineOutcome::Same, to, None, None);
    }

    /// Like `mark_equivalent`, with a hint.
    pub(crate) fn mark_equivalent_with_hint(&mut self, span: &SourceSpan, to: &[&str], hint: &str) {
        self.record_outcome(span, LineOutcome::Same, to, None, Some(hint));
    }

    pub(crate) fn mark_approximate(&mut self, span: &SourceSpan, reason: &str) {
        self.record_outcome(span, LineOutcome::Close, &[], Some(reason), None);
    }

    /// Reports a 303 redirect that `redirectRegex` or `redirectScheme` replaces.
    pub(crate) fn mark_repeated_post(&mut self, span: &SourceSpan) {
        self.mark_approximate(span, "a POST gets 307 instead of 303, so the client repeats it");
    }

    pub(crate) fn mark_missing(&mut self, span: &SourceSpan, reason: &str, hint: &str) {
        let hint = Some(hint).filter(|hint| !hint.is_empty());
        self.record_outcome(span, LineOutcome::Missing, &[], Some(reason), hint);
    }

    /// Reports a line without which some requests fail, other than by a denial.
    pub(crate) fn mark_broken(&mut self, span: &SourceSpan, reason: &str, hint: &str) {
        self.mark_missing(span, reason, hint);
        if let Some(line) = self.lines.get_mut(&(Arc::clone(&span.file), span.line))
            && !std::mem::replace(&mut line.breaks, true)
        {
            line.reason = Some(reason.to_owned());
        }
    }

    /// Breaks the verdict unless a line that selects servers is translated. Call it after the readers.
    pub(crate) fn require_translated(&mut self, span: &SourceSpan) {
        if let Some(line) = self.lines.get_mut(&(Arc::clone(&span.file), span.line)) {
            line.breaks |= line.outcome == LineOutcome::Missing;
        }
    }

    /// Reports the proxy's own status page. The caller denies its requests, which breaks no site.
    pub(crate) fn mark_status_page(&mut self, span: &SourceSpan) {
        let hint = "point your monitoring to metrics.prometheus";
        self.mark_missing(span, "returns 403: Ferrovia has its own metrics", hint);
        self.add_deny_status(span, 403);
    }

    /// Adds to [`ReportLine::denied_with`] of a line that is already reported.
    pub(crate) fn add_deny_status(&mut self, span: &SourceSpan, status: u16) {
        if let Some(line) = self.lines.get_mut(&(Arc::clone(&span.file), span.line)) {
            line.denied_with.insert(status);
        }
    }

    /// Reports a line whose access control cannot be translated and that therefore fails closed.
    pub(crate) fn mark_fail_closed(&mut self, span: &SourceSpan, reason: &str, hint: &str) {
        self.mark_missing(span, reason, hint);
        if let Some(line) = self.lines.get_mut(&(Arc::clone(&span.file), span.line)) {
            (line.closed, line.breaks) = (true, true);
            line.reason = Some(reason.to_owned());
            line.hint = Some(hint.to_owned());
        }
    }

    /// Reports a line that is not translated and may decide access. The caller denies its requests.
    pub(crate) fn mark_denied(&mut self, span: &SourceSpan, cause: &str) {
        self.mark_fail_closed(span, &format!("returns 403: {cause}"), DENIED_HINT);
    }

    /// Reports a line whose bytes are not UTF-8, unless nothing of it is used.
    pub(crate) fn mark_invalid_bytes(&mut self, span: &SourceSpan) {
        if self.outcome(span) == Some(LineOutcome::Unneeded) {
            return;
        }
        let effect = if self.fails_closed(span) { "returns 403" } else { "differs" };
        self.record_outcome(span, LineOutcome::Missing, &[], None, None);
        for number in span.line..=span.last_line {
            if let Some(line) = self.lines.get_mut(&(Arc::clone(&span.file), number)) {
                line.reason = Some(format!("{effect}: it uses bytes that are not UTF-8"));
                line.hint = Some(INVALID_BYTES_HINT.to_owned());
            }
        }
    }

    /// Reports a directive that is not translated and cannot decide access.
    pub(crate) fn mark_omitted(&mut self, span: &SourceSpan, name: &str) {
        self.mark_missing(span, &format!("ignored: {name:?} is not supported"), "");
    }

    /// Reports a line that serves files. It differs only if its directory has a dotfile.
    pub(crate) fn mark_file_server(&mut self, span: &SourceSpan, example: Option<&str>) {
        let effect = "return 404, unless you set allowHidden in the service";
        match example {
            Some(path) => {
                self.mark_approximate(span, &format!("dotfiles such as {path:?} {effect}"));
                self.add_deny_status(span, 404);
            }
            None => self.add_hint(format!("dotfiles, if you serve any: they {effect}")),
        }
    }

    /// Assigns an outcome to comment lines.
    pub(crate) fn mark_comments(&mut self, files: &SourceFiles) {
        for (file, text) in files.contents() {
            for (number, _) in
                (1..).zip(text.lines()).filter(|(_, line)| line.trim_start().starts_with('#'))
            {
                let span = SourceSpan::new(file, number, 1);
                if !self.has_line(&span) {
                    self.mark_unneeded(&span);
                }
            }
        }
    }

    pub(crate) fn add_hint(&mut self, hint: impl Into<String>) {
        let hint = hint.into();
        if !self.hints.contains(&hint) {
            self.hints.push(hint);
        }
    }

    /// Records an outcome. The most severe outcome wins, with its first reason.
    fn record_outcome(
        &mut self,
        span: &SourceSpan,
        outcome: LineOutcome,
        to: &[&str],
        reason: Option<&str>,
        hint: Option<&str>,
    ) {
        self.reported_directives.insert(span.clone());
        for number in span.line..=span.last_line {
            let line =
                self.lines.entry((Arc::clone(&span.file), number)).or_insert_with(|| ReportLine {
                    file: Arc::clone(&span.file),
                    line: number,
                    outcome,
                    to: Vec::new(),
                    reason: None,
                    hint: None,
                    closed: false,
                    breaks: false,
                    denied_with: BTreeSet::new(),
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

const INVALID_BYTES_HINT: &str =
    "if clients use UTF-8, convert the file and import again; otherwise remove these bytes";

pub(crate) const DENIED_HINT: &str =
    "if the line protects nothing, remove it and import again; otherwise add a router for it";
