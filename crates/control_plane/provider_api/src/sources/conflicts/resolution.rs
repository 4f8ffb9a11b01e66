//! The planned changes to all sources, and the names that they generate.

use std::collections::HashMap;

use config::Diagnostic;
use config::decode_dynamic::ConfigObjectKind as Kind;

use super::definitions::{Definitions, SharedName, content};
use super::references::references;
use super::source_edits::SourceEdits;
use crate::sources::SourceState;

/// A source, ready for the merge.
pub(in crate::sources) struct ResolvedSource<'a> {
    pub(in crate::sources) written: &'a SourceState,
    /// `None` if it needs no changes.
    pub(in crate::sources) edited: Option<SourceState>,
}

impl<'a> ResolvedSource<'a> {
    pub(in crate::sources) fn unchanged(written: &'a SourceState) -> Self {
        Self { written, edited: None }
    }

    pub(in crate::sources) fn state(&self) -> &SourceState {
        self.edited.as_ref().unwrap_or(self.written)
    }
}

/// The edits of each source, by its position in [`Definitions::states`].
pub(super) struct Resolution<'a> {
    pub(super) definitions: Definitions<'a>,
    pub(super) edits: Vec<SourceEdits<'a>>,
    /// How often each generated name has been asked for.
    name_counts: HashMap<(Kind, String), usize>,
    hint: &'static str,
}

impl<'a> Resolution<'a> {
    /// `hint` is the default for findings.
    pub(super) fn new(definitions: Definitions<'a>, hint: &'static str) -> Self {
        let edits = definitions.states.iter().map(|_| SourceEdits::default()).collect();
        Self { definitions, edits, name_counts: HashMap::new(), hint }
    }

    /// Returns the name that a source's definition has so far.
    pub(super) fn current_name<'s>(&'s self, source: usize, kind: Kind, name: &'s str) -> &'s str {
        self.edits[source].renames.get(kind, name).unwrap_or(name)
    }

    pub(super) fn is_renamed(&self, source: usize, shared: &SharedName<'_>) -> bool {
        self.edits[source].renames.get(shared.kind, shared.name).is_some()
    }

    /// Returns `true` if two valid definitions are equal, and refer to the same objects.
    pub(super) fn is_same(&self, shared: &SharedName<'_>, one: usize, other: usize) -> bool {
        let [own, others] = [one, other].map(|source| self.definitions.objects(source));
        own.contains(shared.kind, shared.name)
            && own.has_equal_object(others, shared.kind, shared.name)
            && self.has_same_targets(shared, one, other)
    }

    /// Returns `true` if the references of a definition mean the same in the other source.
    pub(super) fn has_same_targets(
        &self,
        shared: &SharedName<'_>,
        one: usize,
        other: usize,
    ) -> bool {
        let SharedName { kind, name, .. } = *shared;
        let written = references(self.definitions.objects(one), kind, name).unwrap_or_default();
        written.into_iter().all(|(target_kind, reference)| {
            let [own, others] = [one, other].map(|source| {
                let reference = (target_kind, reference.as_str());
                self.edits[source].new_target((kind, name), reference, self.definitions.provider)
            });
            own == others
        })
    }

    /// Returns an unused name of the form `name~owner`. Routing lets such a router lose ties.
    pub(super) fn generate_name(&mut self, kind: Kind, name: &str, owner: &str) -> String {
        let owner = owner.replace(|letter: char| !letter.is_alphanumeric(), "-");
        let count = self.name_counts.entry((kind, format!("{name}~{owner}"))).or_default();
        loop {
            *count += 1;
            let candidate = match *count {
                1 => format!("{name}~{owner}"),
                number => format!("{name}~{owner}~{number}"),
            };
            if self.definitions.first_source(kind, &candidate).is_none() {
                return candidate;
            }
        }
    }

    /// Reports what becomes of a source's definition of a name that an earlier source has too.
    pub(super) fn report(&mut self, source: usize, shared: &SharedName<'_>, outcome: &str) {
        self.report_with_hint(source, shared, outcome, self.hint);
    }

    pub(super) fn report_with_hint(
        &mut self,
        source: usize,
        shared: &SharedName<'_>,
        outcome: &str,
        hint: &'static str,
    ) {
        let SharedName { kind, name, .. } = *shared;
        let locate =
            |source: usize| content(self.definitions.states[source]).location(kind, name, "");
        let message = match locate(shared.sources[0]) {
            Some(place) => format!("is defined differently at {place}; {outcome}"),
            None => format!("is defined differently elsewhere; {outcome}"),
        };
        let diagnostic = Diagnostic::warning("duplicate-name", message)
            .with_object((kind, name))
            .with_location(locate(source))
            .with_hint(hint);
        self.edits[source].diagnostics.push(diagnostic);
    }

    /// Removes the finding about a definition whose outcome has changed.
    pub(super) fn withdraw_report(&mut self, source: usize, shared: &SharedName<'_>) {
        let object = Some((shared.kind, shared.name));
        self.edits[source].diagnostics.retain(|it| it.dynamic_object() != object);
    }

    pub(super) fn into_sources(self) -> Vec<ResolvedSource<'a>> {
        let Definitions { provider, states, .. } = self.definitions;
        let resolve = |(written, edits): (&'a SourceState, SourceEdits<'a>)| ResolvedSource {
            written,
            edited: edits.apply(written, provider),
        };
        states.into_iter().zip(self.edits).map(resolve).collect()
    }
}
