//! Logs each diagnostic once when it appears or changes, and again when it is resolved.

use std::collections::{BTreeMap, BTreeSet};

use config::{Cause, Diagnostic, Severity};

use crate::group_diagnostics;

/// Tracks which diagnostics have been logged.
#[derive(Default)]
pub(crate) struct DiagnosticLogger {
    /// Maps each rendered diagnostic to its object and code, which identify it when it is resolved.
    logged: BTreeMap<String, DiagnosticKey>,
}

/// The object and code of a diagnostic, independent of its message.
type DiagnosticKey = (Option<String>, &'static str);

/// A change in the set of diagnostics.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum DiagnosticChange<'a> {
    Found(&'a Diagnostic),
    /// The object and code of a resolved diagnostic.
    Resolved(Option<String>, &'static str),
}

impl DiagnosticLogger {
    /// Logs new and resolved diagnostics.
    pub(crate) fn report(&mut self, diagnostics: &[Diagnostic]) {
        let news = self.track_changes(diagnostics);
        let found = news.iter().filter_map(|news| match news {
            DiagnosticChange::Found(found) => Some(Diagnostic::clone(found)),
            DiagnosticChange::Resolved(..) => None,
        });
        let found = group_diagnostics(&Vec::from_iter(found));
        for news in news {
            match news {
                DiagnosticChange::Found(_) => {}
                DiagnosticChange::Resolved(Some(object), code) => {
                    let has_more =
                        self.logged.values().any(|(other, _)| *other == Some(object.clone()));
                    match has_more {
                        true => tracing::info!(code, "{object}: resolved: {code}"),
                        false => tracing::info!(code, "{object}: all findings resolved"),
                    }
                }
                DiagnosticChange::Resolved(None, code) => tracing::info!(code, "resolved: {code}"),
            }
        }
        // These come last, so that "resolved" does not seem to answer an error that still stands.
        found.iter().for_each(log);
    }

    fn track_changes<'a>(&mut self, diagnostics: &'a [Diagnostic]) -> Vec<DiagnosticChange<'a>> {
        let mut changes = Vec::new();
        let mut now = BTreeMap::new();
        for diagnostic in diagnostics {
            let text = identifying_text(diagnostic);
            let subject = (diagnostic.object.as_deref().map(str::to_owned), diagnostic.code);
            let is_known = self.logged.contains_key(&text);
            if now.insert(text, subject).is_none() && !is_known {
                changes.push(DiagnosticChange::Found(diagnostic));
            }
        }
        let before = std::mem::replace(&mut self.logged, now);
        let still: BTreeSet<&DiagnosticKey> = self.logged.values().collect();
        let reported = changes.iter().filter_map(|changes| match changes {
            DiagnosticChange::Found(found) => found.object.as_deref().map(str::to_owned),
            DiagnosticChange::Resolved(..) => None,
        });
        // Skip the "resolved" line for an object that has a new diagnostic in the same report.
        let reported: BTreeSet<String> = reported.collect();
        let is_resolved = |subject: &DiagnosticKey| {
            !still.contains(subject) && subject.0.as_ref().is_none_or(|it| !reported.contains(it))
        };
        let resolved: BTreeSet<DiagnosticKey> = before.into_values().filter(is_resolved).collect();
        changes.extend(
            resolved.into_iter().map(|(object, code)| DiagnosticChange::Resolved(object, code)),
        );
        changes
    }
}

/// Returns the text whose change makes a diagnostic new. That includes the hint, which says what
/// serves meanwhile, and changes when a grace period ends.
fn identifying_text(diagnostic: &Diagnostic) -> String {
    let mut identity = diagnostic.clone();
    // The hint of a failed order has the time of the next attempt, which changes at each retry.
    if matches!(diagnostic.cause(), Some(Cause::Certificate { .. })) {
        identity.hint = None;
    }
    identity.to_string()
}

fn log(diagnostic: &Diagnostic) {
    let location = diagnostic.place.as_ref().map(tracing::field::display);
    let object = diagnostic.object.as_deref();
    let (code, hint, message) = (diagnostic.code, diagnostic.hint.as_deref(), &diagnostic.message);
    match diagnostic.severity {
        Severity::Warning => tracing::warn!(place = location, object, code, hint, "{message}"),
        Severity::Error => tracing::error!(place = location, object, code, hint, "{message}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Expects what is said of these messages about a router, as `+found` and `-resolved`.
    fn check(reporter: &mut DiagnosticLogger, messages: &[&str], expected: &[&str]) {
        let diagnostics: Vec<_> = messages
            .iter()
            .map(|message| {
                Diagnostic::error("invalid-rule", *message).with_object("router \"a@file\"")
            })
            .collect();
        let news: Vec<_> = reporter
            .track_changes(&diagnostics)
            .into_iter()
            .map(|news| match news {
                DiagnosticChange::Found(found) => format!("+{}", found.message),
                DiagnosticChange::Resolved(object, code) => {
                    format!("-{} {code}", object.unwrap_or_default())
                }
            })
            .collect();
        assert_eq!(news, expected);
    }

    #[test]
    fn diagnostic_is_logged_once_when_raised_and_when_resolved() {
        let mut reporter = DiagnosticLogger::default();
        check(&mut reporter, &["bad", "bad"], &["+bad"]);
        check(&mut reporter, &["bad"], &[]);
        check(&mut reporter, &["worse"], &["+worse"]);
        check(&mut reporter, &[], &["-router \"a@file\" invalid-rule"]);
    }

    #[test]
    fn diagnostic_is_logged_again_when_its_hint_changes() {
        let mut reporter = DiagnosticLogger::default();
        for hint in ["it still serves", "it is closed"] {
            let found = [Diagnostic::error("unknown-middleware", "missing").with_hint(hint)];
            assert_eq!(reporter.track_changes(&found), [DiagnosticChange::Found(&found[0])]);
            assert_eq!(reporter.track_changes(&found), []);
        }
    }

    #[test]
    fn failed_order_is_logged_again_only_when_its_cause_changes() {
        let mut reporter = DiagnosticLogger::default();
        let mut count_changes = |message: &str, time: &str| {
            let failure = Diagnostic::error("certificate-not-ordered", message)
                .caused_by(Cause::Certificate { domains: vec!["a.test".to_owned()] })
                .with_hint(format!("the next attempt is at {time}"));
            reporter.track_changes(&[failure]).len()
        };
        assert_eq!(count_changes("connection refused", "10:00"), 1);
        assert_eq!(count_changes("connection refused", "10:01"), 0);
        assert_eq!(count_changes("rate limited", "11:00"), 1);
    }

    #[test]
    fn superseded_diagnostic_is_not_logged_as_resolved() {
        let mut reporter = DiagnosticLogger::default();
        let soon = [Diagnostic::warning("certificate-expires-soon", "soon").with_object("a")];
        let over = [Diagnostic::error("certificate-expired", "over").with_object("a")];
        assert_eq!(reporter.track_changes(&soon), [DiagnosticChange::Found(&soon[0])]);
        assert_eq!(reporter.track_changes(&over), [DiagnosticChange::Found(&over[0])]);
    }
}
