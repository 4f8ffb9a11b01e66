//! hot path
//!
//! Visits the other paths for which an upstream may take a request, and decides whether an exemption
//! holds against them. Most requests have none, and allocate nothing.

use util::path_readings::{self, PathReading, PathTooLongError, ReadingKind};

use super::IndexedRouter;
use super::hidden_guards::HostRouters;
use super::router_access::AccessDetails;
use crate::rule::literal_path::{LiteralPath, Variation};
use crate::rule::{RequestMatching, RequestView};

/// Another routing path for a request.
pub(super) struct Reading {
    pub(super) path: Vec<u8>,
    pub(super) change: Change,
}

/// How a reading differs from the request's path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    /// Dot segments or parameters are gone, so it may be anywhere.
    Moved,
    /// Reserved characters are decoded.
    Decoded,
    /// It is the script that runs.
    Script,
    /// It is the route that an `index.php` takes from its path info.
    PathInfo,
    /// It is the path as a rule spells it.
    Respelled(Variation),
    /// Ingress prefixes match only whole segments. The path is the same.
    WholeSegments,
    /// A `;` in the query is only data, or only a separator. The path is the same.
    Query,
}

impl Change {
    /// Returns `false` if the operator has exempted the request from `guarded`, which a reading with
    /// this change selects.
    pub(super) fn overrules(
        self,
        (winner, guarded): (&IndexedRouter, &IndexedRouter),
        (written, read): (&RequestView<'_>, &RequestView<'_>),
    ) -> bool {
        if matches!(self, Self::Moved | Self::WholeSegments) {
            return true;
        }
        // Other applications do not see this one's routes. A block belongs to none.
        let is_block = || guarded.denies_all() && !guarded.route.is_closed();
        if self == Self::PathInfo && !is_block() && !guarded.has_application_of(winner, written) {
            return false;
        }
        if self == Self::Query {
            return !winner.rule.matches(read) || !guarded.rule.matches(written);
        }
        // An exemption that also matches with another script's name is only about the path info,
        // which the client chooses freely.
        let holds_for_any_script = |is_exempt: &dyn Fn(&RequestView<'_>) -> bool| {
            self == Self::Script
                && rename_script(written.routing_path(), read.routing_path())
                    .is_none_or(|path| is_exempt(&read.with_path(path)))
        };
        // A negated matcher is an exemption too.
        let with_written_path = read.with_path(written.routing_path().to_vec());
        if !guarded.rule.matches_split(read, &with_written_path) {
            return holds_for_any_script(&|renamed| !guarded.rule.matches_split(read, renamed));
        }
        let has_higher_priority = guarded.priority_key().0 < winner.priority_key().0;
        guarded.outranks(winner)
            || has_higher_priority && !winner.outranks(guarded)
            // The winner is wider, or leaves this path to others.
            || winner.rule.matches(read)
            || !winner.rule.matches_split(written, read)
            || holds_for_any_script(&|renamed| winner.rule.matches(renamed))
            // An encoded slash has hidden the guard, so the winner is no exemption from it.
            || self == Self::Decoded && !guarded.rule.matches(written)
    }

    /// Returns `true` if ordinary links have such a path, so that it must not get a 400.
    pub(super) fn is_ordinary(self) -> bool {
        matches!(self, Self::Respelled(Variation::Directory | Variation::Placeholder))
    }
}

/// Returns a path with another file name for its script, if it starts with that script.
fn rename_script(path: &[u8], script: &[u8]) -> Option<Vec<u8>> {
    let path_info = path.strip_prefix(script)?;
    let slash = script.iter().rposition(|byte| *byte == b'/')?;
    Some([&script[..=slash], b"x", path_info].concat())
}

/// Passes each reading of a request that `winner` takes as it is written to `visit`. A request may
/// have hundreds, each as long as its path, so `visit` must not keep them all.
#[inline]
pub(super) fn for_each(
    hosts: &[HostRouters<'_>],
    view: &RequestView<'_>,
    winner: &IndexedRouter,
    visit: &mut dyn FnMut(Reading),
) -> Result<(), PathTooLongError> {
    let path = view.routing_path();
    let details = winner.access.details.as_deref();
    let mut reader = PathReader { hosts, details, visit };
    if view.request().target.is_plain() && !path.contains(&b';') {
        reader.visit_variations(path, None);
    } else {
        reader.visit_all(path, None)?;
        if let Some(unresolved) = view.unresolved_path().filter(|it| it != path) {
            reader.visit_all(&unresolved, Some(Change::Decoded))?;
        }
    }
    for prefix in details.iter().flat_map(|it| &it.stripped_prefixes) {
        // Without `/app`, the upstream gets `/admin` for `/appadmin`, as for `/app/admin`.
        let rest = path.strip_prefix(prefix.as_slice());
        if let Some(rest) = rest.filter(|rest| rest.first().is_some_and(|byte| *byte != b'/')) {
            reader.visit_all(&[prefix.as_slice(), b"/", rest].concat(), Some(Change::Decoded))?;
        }
    }
    if winner.matches_inside_segment(path) {
        visit(Reading { path: path.to_vec(), change: Change::WholeSegments });
    }
    if view.has_ambiguous_query() {
        visit(Reading { path: path.to_vec(), change: Change::Query });
    }
    Ok(())
}

struct PathReader<'r, 'a> {
    hosts: &'r [HostRouters<'a>],
    details: Option<&'r AccessDetails>,
    visit: &'r mut dyn FnMut(Reading),
}

impl PathReader<'_, '_> {
    /// Visits the readings of a path. With a `change`, it is not the request's, and is one itself.
    fn visit_all(&mut self, path: &[u8], change: Option<Change>) -> Result<(), PathTooLongError> {
        let readings = path_readings::readings(path)?;
        if let Some(change) = change {
            (self.visit)(Reading { path: path.to_vec(), change });
        }
        self.visit_variations(path, None);
        for PathReading { path, kind } in readings {
            // The variations of a resolved path are as far from the request's as that.
            let is_resolved = matches!(kind, ReadingKind::Resolved { .. });
            self.visit_variations(&path, is_resolved.then_some(Change::Moved));
            let change = if kind == ReadingKind::Decoded { Change::Decoded } else { Change::Moved };
            (self.visit)(Reading { path, change });
        }
        Ok(())
    }

    fn visit_variations(&mut self, path: &[u8], change: Option<Change>) {
        self.visit_respellings(path, change);
        let splits = self.details.into_iter().flat_map(|it| &it.script_splits);
        let split_scripts = splits.filter_map(|regex| {
            let groups = regex.engine().captures(std::str::from_utf8(path).ok()?)?;
            path.strip_suffix(groups.get(2)?.as_str().as_bytes()).filter(|it| *it != path)
        });
        for script in path_readings::script_paths(path).chain(split_scripts) {
            if let Some(directory) = script.strip_suffix(b"/index.php") {
                let route = [directory, &path[script.len()..]].concat();
                let change = change.unwrap_or(Change::PathInfo);
                self.visit_respellings(&route, Some(change));
                (self.visit)(Reading { path: route, change });
            }
            let change = change.unwrap_or(Change::Script);
            (self.visit)(Reading { path: script.to_vec(), change });
        }
    }

    #[inline]
    fn visit_respellings(&mut self, path: &[u8], change: Option<Change>) {
        let Self { hosts, details, visit } = self;
        let mut respell = |literal: &LiteralPath| {
            // Path info may be the title of a page, as in MediaWiki's `/index.php/Maintenance`.
            if change == Some(Change::PathInfo) && !path.starts_with(literal.stem()) {
                return;
            }
            if let Some((path, variation)) = literal.respell(path) {
                let change = change.unwrap_or(Change::Respelled(variation));
                visit(Reading { path, change });
            }
        };
        let buckets = hosts.iter().flat_map(|host| host.buckets.into_iter().flatten());
        for paths in buckets.filter_map(|bucket| bucket.guarded_paths.as_ref()) {
            paths.walk(path, &mut respell);
        }
        details.iter().flat_map(|it| &it.excluded_paths).for_each(respell);
    }
}
