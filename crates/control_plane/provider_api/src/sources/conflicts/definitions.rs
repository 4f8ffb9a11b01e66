//! An index of the sources that define each name, which expands references to middlewares.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use config::decode_dynamic::{ConfigObjectKind, DecodedConfig};
use config::dynamic::{Middleware, TcpMiddleware};

use super::protocol::{HTTP, Protocol, TCP, local_name};
use super::source_scope::{ExternalObjects, SourceScope};
use crate::ServiceIdentity;
use crate::sources::SourceState;

/// A source, as an instance of a service.
pub(super) struct Instance<'a> {
    pub(super) state: &'a SourceState,
    /// Its objects. Those that an invalid section hides are rejected.
    pub(super) content: Arc<DecodedConfig>,
    pub(super) identity: Arc<ServiceIdentity>,
    /// A number that the instances of one service share.
    pub(super) service: usize,
}

/// Returns the sources in order of precedence.
pub(super) fn list_instances<'a>(
    states: &'a [SourceState],
    service_names: &HashMap<Arc<str>, String>,
) -> Vec<Instance<'a>> {
    let mut by_name = HashMap::new();
    let mut by_site = HashMap::new();
    let mut instances = Vec::new();
    for (position, state) in states.iter().enumerate() {
        let mut content = state.last_good.clone().unwrap_or_default();
        if !state.hidden_objects.is_empty() {
            Arc::make_mut(&mut content).rejected.extend_from_slice(&state.hidden_objects);
        }
        let name = service_names.get(&state.name).map_or(&*state.name, String::as_str);
        let site = describe_site(&content);
        let service = by_name.get(name).or(by_site.get(&site)).copied().unwrap_or(position);
        by_name.insert(name, service);
        if !site.is_empty() {
            by_site.entry(site.clone()).or_insert(service);
        }
        let identity = Arc::new(ServiceIdentity { name: name.to_owned(), site });
        instances.push(Instance { state, content, identity, service });
    }
    // An instance that is down must not keep its successor out of their load balancer.
    let is_up = |instance: &Instance<'_>| {
        [HTTP, TCP].iter().any(|protocol| protocol.has_servers(&instance.content.configuration))
    };
    let running = instances.iter().filter(|instance| is_up(instance));
    let running: HashSet<usize> = running.map(|instance| instance.service).collect();
    instances
        .sort_by_cached_key(|instance| running.contains(&instance.service) && !is_up(instance));
    instances
}

fn describe_site(content: &DecodedConfig) -> Vec<(ConfigObjectKind, String, String)> {
    let mut site = Vec::new();
    for protocol in [HTTP, TCP] {
        for name in defined_names(content, protocol.router) {
            let rule = protocol.router_view(content, name).rule;
            site.push((protocol.router, name.to_owned(), rule.to_owned()));
        }
    }
    if !site.is_empty() {
        for kind in [HTTP.service, TCP.service] {
            let names = defined_names(content, kind).into_iter();
            site.extend(names.map(|name| (kind, name.to_owned(), String::new())));
        }
    }
    site.sort();
    site
}

/// Returns the names of a source's objects of one kind, valid or not.
pub(super) fn defined_names(content: &DecodedConfig, kind: ConfigObjectKind) -> Vec<&str> {
    let rejected = content.rejected.iter().filter(|rejected| rejected.kind == kind);
    let valid = content.configuration.names(kind).into_iter();
    valid.chain(rejected.map(|rejected| &rejected.name)).map(String::as_str).collect()
}

/// A part of a definition. Definitions are the same if their steps are.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Step<'a> {
    Http(&'a Middleware),
    Tcp(&'a TcpMiddleware),
    /// Only its text is known, as for another provider's middleware.
    Opaque(&'a str),
    /// An invalid object. Instances of one service share its last known good version.
    Invalid {
        name: &'a str,
        service: usize,
    },
}

/// The definitions of all sources. A source is identified by its position in `instances`.
pub(super) struct Definitions<'a> {
    pub(super) provider: &'a str,
    pub(super) instances: &'a [Instance<'a>],
    pub(super) external: ExternalObjects<'a>,
    /// The sources that define each name, in ascending order.
    sources: BTreeMap<(ConfigObjectKind, &'a str), Vec<usize>>,
    /// The middlewares that may decide access, and on which unrelated services disagree.
    ambiguous: HashSet<(ConfigObjectKind, &'a str)>,
}

impl<'a> Definitions<'a> {
    pub(super) fn new(
        provider: &'a str,
        instances: &'a [Instance<'a>],
        external: ExternalObjects<'a>,
    ) -> Self {
        let mut sources = BTreeMap::<_, Vec<usize>>::new();
        for (source, instance) in instances.iter().enumerate() {
            for kind in [HTTP, TCP].into_iter().flat_map(Protocol::kinds) {
                for name in defined_names(&instance.content, kind) {
                    sources.entry((kind, name)).or_default().push(source);
                }
            }
        }
        let mut definitions =
            Self { provider, instances, external, sources, ambiguous: HashSet::new() };
        for kind in [HTTP.middleware, TCP.middleware] {
            let names = definitions.shared_names(kind).map(|(name, _)| (kind, name));
            let names = names.filter(|(_, name)| definitions.services_disagree(kind, name));
            let names: Vec<_> = names.collect();
            definitions.ambiguous.extend(names);
        }
        definitions
    }

    pub(super) fn content(&self, source: usize) -> &'a DecodedConfig {
        &self.instances[source].content
    }

    pub(super) fn names(&self, source: usize, kind: ConfigObjectKind) -> Vec<&'a str> {
        defined_names(self.content(source), kind)
    }

    /// Returns the names that several sources define, with those sources.
    pub(super) fn shared_names(
        &self,
        kind: ConfigObjectKind,
    ) -> impl Iterator<Item = (&'a str, &[usize])> {
        self.sources.iter().filter_map(move |(&(other_kind, name), sources)| {
            (other_kind == kind && sources.len() > 1).then_some((name, sources.as_slice()))
        })
    }

    /// Returns the sources that define a name, oldest first.
    pub(super) fn sources<'s>(&'s self, kind: ConfigObjectKind, name: &'s str) -> &'s [usize] {
        self.sources.get(&(kind, name)).map_or(&[], Vec::as_slice)
    }

    pub(super) fn is_defined(&self, kind: ConfigObjectKind, name: &str) -> bool {
        !self.sources(kind, name).is_empty()
    }

    pub(super) fn defines(&self, source: usize, kind: ConfigObjectKind, name: &str) -> bool {
        self.sources(kind, name).binary_search(&source).is_ok()
    }

    pub(super) fn is_ambiguous(&self, kind: ConfigObjectKind, name: &str) -> bool {
        self.ambiguous.contains(&(kind, name))
    }

    pub(super) fn local_name(&self, reference: &'a str) -> Option<&'a str> {
        local_name(reference, self.provider)
    }

    /// Returns the steps of a middleware that the source defines.
    pub(super) fn middleware_steps(
        &self,
        source: usize,
        kind: ConfigObjectKind,
        name: &'a str,
    ) -> Vec<Step<'a>> {
        let mut steps = Vec::new();
        let mut pending = vec![(source, Ok(name))];
        let mut budget = CHAIN_MEMBERS_MAX;
        while let Some((user, name)) = pending.pop() {
            let found = name.and_then(|name| Ok((self.find(user, kind, name).ok_or(name)?, name)));
            let (owner, name) = match found {
                Ok(found) => found,
                Err(reference) => {
                    steps.push(Step::Opaque(reference));
                    continue;
                }
            };
            let invalid = Step::Invalid { name, service: self.instances[owner].service };
            let configuration = &self.content(owner).configuration;
            if kind == TCP.middleware {
                steps.push(configuration.tcp.middlewares.get(name).map_or(invalid, Step::Tcp));
                continue;
            }
            let middleware = configuration.http.middlewares.get(name);
            let chain = middleware.filter(|middleware| middleware.kinds().count() == 1);
            match chain.and_then(|chain| chain.chain_members()) {
                Some(members) if members.len() > budget => steps.push(invalid),
                Some(members) => {
                    budget -= members.len();
                    let member = |name: &'a String| (owner, self.local_name(name).ok_or(&**name));
                    pending.extend(members.iter().rev().map(member));
                }
                None => steps.push(middleware.map_or(invalid, |settings| Step::Http(settings))),
            }
        }
        steps
    }

    /// Returns the middlewares that an HTTP service lists, or `None` if it is invalid.
    pub(super) fn service_middlewares(&self, source: usize, name: &str) -> Option<&'a [String]> {
        let service = self.content(source).configuration.http.services.get(name)?;
        Some(&service.middlewares)
    }

    pub(super) fn scope(&self, source: usize) -> SourceScope<'_, 'a> {
        SourceScope { definitions: self, source }
    }

    /// Returns the source whose object `user` gets under this name: its own, or else the oldest.
    pub(super) fn find(&self, user: usize, kind: ConfigObjectKind, name: &str) -> Option<usize> {
        if self.defines(user, kind, name) {
            return Some(user);
        }
        self.sources(kind, name).first().copied().filter(|_| !self.is_ambiguous(kind, name))
    }

    /// Returns `true` if services define a middleware differently, and one of the definitions may
    /// decide access. The oldest instance of each service represents it.
    fn services_disagree(&self, kind: ConfigObjectKind, name: &'a str) -> bool {
        let mut services = HashSet::new();
        let sources = self.sources(kind, name).iter();
        let oldest = sources.filter(|&&source| services.insert(self.instances[source].service));
        let oldest: Vec<usize> = oldest.copied().collect();
        let first = self.middleware_steps(oldest[0], kind, name);
        let decides_access =
            |&source: &usize| self.scope(source).local_protection(kind, name).restricts_access();
        oldest.iter().any(|&source| self.middleware_steps(source, kind, name) != first)
            && oldest.iter().any(decides_access)
    }
}

/// Only a circular chain is longer than this.
const CHAIN_MEMBERS_MAX: usize = 1000;
