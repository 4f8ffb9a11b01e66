//! Resolves the names that several files define.
//!
//! The first file keeps the name. A later definition gets a generated one if it belongs to another
//! site. Otherwise the first file overrides it, and the merge ignores it.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::path::Path;

use config::decode_dynamic::{ConfigObjectKind as Kind, WrittenAccess};
use config::dynamic::{AccessRestriction, Middleware};
use config::protection::{Definition, ProtectionModel};
use config::qualified_names::split_name;

use super::definitions::{Definitions, SharedName, content, find_rejected, rejected_objects};
use super::hostnames::{NamedHostnames, names_hostnames};
use super::protocol::{Protocol, RouterMatch, UDP, is_middleware};
use super::references::{local_name, references};
use super::resolution::{Resolution, ResolvedSource};
use super::source_scope::{ExternalObjects, SourceScope};
use super::stale_copies::{StaleCopy, StaleCopySearch};
use crate::sources::SourceState;

/// Returns the sources to merge, and all names whose definitions the result depends on. Those are
/// `None` if it depends on all files.
pub(in crate::sources) fn resolve_files<'a>(
    provider: &'a str,
    states: &'a [SourceState],
) -> (Vec<ResolvedSource<'a>>, Option<HashSet<(Kind, String)>>) {
    let definitions = Definitions::new(provider, states.iter().collect(), ExternalObjects::UNKNOWN);
    let names = definitions.shared_names();
    let consulted = names.iter().map(|shared| (shared.kind, shared.name.to_owned())).collect();
    let mut resolver = FileResolver {
        resolution: Resolution::new(definitions, "rename one of them"),
        used_names: HashMap::new(),
        consulted: RefCell::new(consulted),
    };
    let mut candidates = Vec::new();
    // Routers come first, because the references of one that is overridden do not count.
    let routers = names.iter().filter_map(|it| Some((Protocol::of_router(it.kind)?, it)));
    // A UDP router has no hostnames, so the first one always overrides the others.
    let routers = Vec::from_iter(routers.filter(|(protocol, _)| *protocol != UDP));
    for &(protocol, shared) in &routers {
        resolver.resolve_router(protocol, shared);
    }
    for shared in names.iter().filter(|shared| Protocol::of_router(shared.kind).is_none()) {
        let independent = resolver.independent_sources(shared);
        candidates.extend(independent.into_iter().map(|source| (shared, source)));
    }
    // A new name changes the meaning of the definitions that refer to it.
    loop {
        let count = candidates.len();
        candidates.retain(|&(shared, source)| !resolver.rename_if_different(shared, source));
        if candidates.len() == count {
            break;
        }
    }
    // This needs all other names to be resolved.
    let mut search = StaleCopySearch::new(&resolver.resolution, &resolver.consulted);
    let copies = routers.iter().map(|&(protocol, it)| (it, search.find(protocol, it))).collect();
    let depends_on_all_files = search.has_read_all_routers();
    resolver.close_stale_copies(copies);
    let consulted = (!depends_on_all_files).then(|| resolver.consulted.into_inner());
    (resolver.resolution.into_sources(), consulted)
}

struct FileResolver<'a> {
    resolution: Resolution<'a>,
    /// The names that each file refers to, once they were needed.
    used_names: HashMap<usize, HashSet<(Kind, &'a str)>>,
    consulted: RefCell<HashSet<(Kind, String)>>,
}

impl<'a> FileResolver<'a> {
    /// Keeps each later router for the hostnames that no earlier one of its name has.
    fn resolve_router(&mut self, protocol: Protocol, shared: &SharedName<'a>) {
        let mut named = NamedHostnames::default();
        for &source in &shared.sources {
            let router =
                protocol.router_view(self.resolution.definitions.states[source], shared.name);
            let host_rules = self.find_host_rules(protocol, source, shared.name);
            let remaining = if host_rules == [router.rule] {
                named.remove_from(router.rule)
            } else {
                let is_untouched = |rule: &&str| named.remove_from(rule).as_deref() == Some(*rule);
                host_rules.iter().all(is_untouched).then(|| router.rule.to_owned())
            };
            if source != shared.sources[0]
                && let Some(rule) = remaining
            {
                let mut outcome =
                    format!("this definition serves as {:?}", self.rename(shared, source));
                let edits = &mut self.resolution.edits[source];
                if rule != router.rule {
                    outcome.push_str(", without the hostnames of the other");
                    let narrowed = RouterMatch { rule, priority: router.priority };
                    edits.matches.push((protocol, shared.name, narrowed));
                }
                // It may be overridden, and must not serve. Or it may be another site's, and must
                // not leave its requests to a wider router.
                if named.has_lost_hostnames {
                    outcome = "this definition is closed until the other's hostnames can be read"
                        .to_owned();
                    edits.doubtful_routers.push((shared.kind, shared.name));
                }
                self.resolution.report(source, shared, &outcome);
            }
            host_rules.into_iter().for_each(|rule| named.add(rule));
        }
    }

    /// Closes the renamed routers that would bypass a guard.
    fn close_stale_copies(&mut self, copies: Vec<(&SharedName<'a>, Vec<StaleCopy<'a>>)>) {
        for (shared, copies) in copies {
            for StaleCopy { source, bypassed: (original, router) } in copies {
                let file = content(self.resolution.definitions.states[original]).file();
                let outcome = format!(
                    "this definition is closed, because it would reach the servers of the router \
                     {router:?} in {file} without its access control"
                );
                self.resolution.edits[source].doubtful_routers.push((shared.kind, shared.name));
                self.resolution.withdraw_report(source, shared);
                self.resolution.report_with_hint(source, shared, &outcome, STALE_COPY_HINT);
            }
        }
    }

    /// Returns the rules that select a router's hostnames: its own, or else those of its ancestors.
    fn find_host_rules(&self, protocol: Protocol, source: usize, name: &'a str) -> Vec<&'a str> {
        let definitions = &self.resolution.definitions;
        let (mut rules, mut pending, mut visited) =
            (Vec::new(), vec![(source, name)], HashSet::new());
        while let Some((source, name)) = pending.pop() {
            if !visited.insert((source, name)) {
                continue;
            }
            let router = protocol.router_view(definitions.states[source], name);
            let find_parent = |reference: &'a String| {
                let parent = local_name(reference, definitions.provider)?;
                self.consulted.borrow_mut().insert((protocol.router, parent.to_owned()));
                Some((definitions.find(source, protocol.router, parent)?, parent))
            };
            let parents: Option<Vec<_>> = router.parents.iter().map(find_parent).collect();
            match parents.filter(|it| !it.is_empty() && !names_hostnames(router.rule)) {
                Some(parents) => pending.extend(parents),
                None => rules.push(router.rule),
            }
        }
        rules
    }

    /// Returns the later files whose definition the first one does not override.
    fn independent_sources(&mut self, shared: &SharedName<'a>) -> Vec<usize> {
        let first = shared.sources[0];
        let is_first_guard = self.is_guard(first, shared);
        // An unreadable router may have referred to anything. That doubt makes no override, and
        // ends none that adds a guard.
        let may_use = !is_first_guard && self.has_unreadable_router(first);
        if !self.uses(first, shared) && !may_use {
            return Vec::new();
        }
        let mut later = shared.sources[1..].to_vec();
        later.retain(|&it| self.uses(it, shared) || self.has_unreadable_router(it));
        // A stale copy of a guard would admit a user whom the first one no longer lists.
        later.retain(|&it| !(is_first_guard && self.is_guard(it, shared)));
        later
    }

    fn has_unreadable_router(&self, source: usize) -> bool {
        rejected_objects(self.resolution.definitions.states[source]).any(|rejected| {
            Protocol::of_router(rejected.kind).is_some()
                && !is_overridden(&self.resolution, source, rejected.kind, &rejected.name)
        })
    }

    /// Returns `true` if it has renamed the definition.
    fn rename_if_different(&mut self, shared: &SharedName<'a>, source: usize) -> bool {
        let is_different = !self.resolution.is_same(shared, shared.sources[0], source);
        if is_different {
            let outcome = format!("this file uses its own as {:?}", self.rename(shared, source));
            self.resolution.report(source, shared, &outcome);
        }
        is_different
    }

    /// Names a definition after its file, and returns the name.
    fn rename(&mut self, shared: &SharedName<'a>, source: usize) -> String {
        let path: &str = content(self.resolution.definitions.states[source]).file();
        let stem = Path::new(path).file_stem().unwrap_or_default().to_string_lossy();
        let new_name = self.resolution.generate_name(shared.kind, shared.name, &stem);
        self.resolution.edits[source].renames.insert(shared.kind, shared.name, new_name.clone());
        new_name
    }

    fn uses(&mut self, source: usize, shared: &SharedName<'a>) -> bool {
        let resolution = &self.resolution;
        let used = self.used_names.entry(source).or_insert_with(|| used_names(resolution, source));
        used.contains(&(shared.kind, shared.name))
    }

    /// Returns `true` for a middleware that admits only known clients, or whose guard is invalid.
    fn is_guard(&self, source: usize, shared: &SharedName<'a>) -> bool {
        if !is_middleware(shared.kind) {
            return false;
        }
        let definitions = &self.resolution.definitions;
        let is_invalid = |name: &str| {
            let owner = definitions.find(source, shared.kind, name);
            let rejected =
                owner.and_then(|it| find_rejected(definitions.states[it], shared.kind, name));
            rejected.is_some_and(|rejected| rejected.access == WrittenAccess::Invalid)
        };
        let model = FileScope { scope: definitions.scope(source), consulted: &self.consulted };
        let checks = model.protection(shared.kind, &model.scope.qualify(shared.name)).checks;
        // An unknown middleware must not count: it may be harmless, and would replace a guard.
        checks.iter().any(|check| {
            let is_known = check.is_resolved()
                || local_name(&check.name, definitions.provider).is_some_and(is_invalid);
            check.is_guard && is_known
        })
    }
}

/// Returns the names that a file's objects refer to, except its overridden routers.
fn used_names<'a>(resolution: &Resolution<'a>, source: usize) -> HashSet<(Kind, &'a str)> {
    let definitions = &resolution.definitions;
    let state = definitions.states[source];
    let mut used = HashSet::new();
    for kind in Kind::ALL {
        for name in definitions.names(source, kind) {
            let valid = references(definitions.objects(source), kind, name);
            let written = valid.or_else(|| {
                references(find_rejected(state, kind, name)?.access.readable()?, kind, name)
            });
            for (kind, reference) in written
                .filter(|_| !is_overridden(resolution, source, kind, name))
                .unwrap_or_default()
            {
                used.extend(local_name(reference, definitions.provider).map(|name| (kind, name)));
            }
        }
    }
    used
}

/// Returns `true` for a router that an earlier file replaces.
fn is_overridden(resolution: &Resolution<'_>, source: usize, kind: Kind, name: &str) -> bool {
    Protocol::of_router(kind).is_some()
        && resolution.definitions.first_source(kind, name) != Some(source)
        && resolution.edits[source].renames.get(kind, name).is_none()
}

/// A file's scope, which records the names that it looks up. A chain may list those of any file.
struct FileScope<'d, 'a> {
    scope: SourceScope<'d, 'a>,
    consulted: &'d RefCell<HashSet<(Kind, String)>>,
}

impl ProtectionModel for FileScope<'_, '_> {
    fn find<'a>(
        &'a self,
        kind: Kind,
        name: &'a str,
        scope: Option<usize>,
    ) -> Option<Definition<'a>> {
        self.consulted.borrow_mut().insert((kind, split_name(name).0.to_owned()));
        self.scope.find(kind, name, scope)
    }

    /// Only the static configuration tells what a plugin is.
    fn restriction(&self, middleware: &Middleware) -> Option<AccessRestriction> {
        middleware.plugin_name().is_none().then(|| middleware.access_restriction())
    }
}

const STALE_COPY_HINT: &str =
    "move a backup out of the directory, or rename the router if it is meant to serve";
