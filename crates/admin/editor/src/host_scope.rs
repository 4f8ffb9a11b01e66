//! Authorization of editors limited by `hosts`.
//!
//! All checks run on parsed and decoded settings, before anything is built, so a denied change
//! opens no file and resolves no variable. [`changed_keys`] checks the keys against the
//! [`allowlist`]. [`HostScope`] then checks who owns the changed objects, and what the editor's
//! routers reach afterwards.

mod changed_keys;
mod request_amplification;

use std::cell::OnceCell;
use std::collections::BTreeSet;

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::Router;
use config::host_limit::{allowlist, pattern_covers_host};
use config::static_config::StaticConfiguration;
use config_edit::KeyPathSegment;
use provider_api::MergedProviderConfig;
use routing::{provider_of, split_name};
use rule_language::{Rule, RuleSyntax};

pub(crate) use self::changed_keys::check_changed_keys;
use self::request_amplification::max_fan_out;
use crate::authorization::Principal;
use crate::config_dir::sha256_hex;
use crate::error::EditorError;
use crate::object_graph::{HttpObject, ObjectGraph, ObjectId, http_kind};
use crate::validate::ConfigValidator;

/// A limited editor's view of the configuration before a change.
pub(crate) struct HostScope<'a> {
    hosts: &'a [String],
    configuration: &'a StaticConfiguration,
    validator: &'a dyn ConfigValidator,
    /// Fingerprints of the objects that this editor wrote.
    authored_fingerprints: BTreeSet<String>,
    old_graph: &'a ObjectGraph,
    /// Objects reachable from the editor's routers.
    reachable_objects: BTreeSet<ObjectId>,
    /// Names that belong to others, or that their objects reference. They need not exist.
    foreign_objects: BTreeSet<ObjectId>,
    /// Other users' routers, with the hosts that they match.
    foreign_routers: OnceCell<Vec<(&'a ObjectId, Vec<String>)>>,
}

/// Source of the values in a change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChangeOrigin {
    Request,
    /// An undo, which restores secrets that the editor never saw.
    History,
}

impl<'a> HostScope<'a> {
    pub(crate) fn new(
        hosts: &'a [String],
        configuration: &'a StaticConfiguration,
        validator: &'a dyn ConfigValidator,
        authored_fingerprints: BTreeSet<String>,
        old_graph: &'a ObjectGraph,
    ) -> Self {
        let (reachable_objects, foreign_objects) = (BTreeSet::new(), BTreeSet::new());
        let mut scope = Self {
            hosts,
            configuration,
            validator,
            authored_fingerprints,
            old_graph,
            reachable_objects,
            foreign_objects,
            foreign_routers: OnceCell::new(),
        };
        let routers = old_graph.0.keys().filter(|id| scope.is_own_router(old_graph, id));
        scope.reachable_objects = old_graph.reachable_from(routers.cloned());
        let others = old_graph.0.iter().filter(|(id, object)| {
            let is_own = scope.reachable_objects.contains(id) || scope.is_authored(id, object);
            !is_own || provider_of(&id.1) != "file" || matches!(object, HttpObject::Invalid { .. })
        });
        let defaults = configuration.entry_points.values().flat_map(|it| &it.http.middlewares);
        let defaults = defaults.map(|name| {
            (ConfigObjectKind::Middleware, routing::qualify(name, "@file").into_owned())
        });
        scope.foreign_objects =
            old_graph.reachable_from(others.map(|(id, _)| id.clone()).chain(defaults));
        scope
    }

    /// Checks the path of a change. Otherwise the response would reveal whether a guess equals
    /// another site's secret.
    pub(crate) fn check_path(&self, path: &[KeyPathSegment]) -> Result<(), EditorError> {
        let [
            KeyPathSegment::Name(protocol),
            KeyPathSegment::Name(section),
            KeyPathSegment::Name(name),
            ..,
        ] = path
        else {
            return Err(scope_error(HTTP_ONLY_MESSAGE));
        };
        let kind = http_kind(protocol, section).ok_or_else(|| scope_error(HTTP_ONLY_MESSAGE))?;
        self.check_ownership(&(kind, format!("{name}@file")))
    }

    /// Checks a change whose files [`check_changed_keys`] has accepted. Returns the fingerprints of
    /// the editor's objects after it.
    pub(crate) fn authorize_change(
        &self,
        new: &ObjectGraph,
        touched: &BTreeSet<ObjectId>,
        origin: ChangeOrigin,
    ) -> Result<BTreeSet<String>, EditorError> {
        let mut ids = self.old_graph.0.keys().chain(new.0.keys());
        if let Some(id) =
            ids.find(|id| !touched.contains(id) && self.old_graph.0.get(id) != new.0.get(id))
        {
            return Err(scope_error(&format!("change {}", describe_object(id))));
        }
        for id in touched {
            self.check_ownership(id)?;
            if let Some(object) = new.0.get(id) {
                self.check_object(new, id, object)?;
            }
        }
        let authored = self.updated_fingerprints(new, touched, origin);
        let own =
            |id: &&ObjectId| id.0 == ConfigObjectKind::Router && !self.foreign_objects.contains(id);
        for router in new.0.keys().filter(own) {
            let reached = new.reachable_from([router.clone()]);
            if !reached.is_disjoint(touched) {
                let before = self.old_graph.reachable_from([router.clone()]);
                reached.iter().try_for_each(|id| self.check_reference(id, &before))?;
                self.check_secrets(new, (&before, &reached), &authored)?;
                if max_fan_out(new, router) > FAN_OUT_MAX.max(max_fan_out(self.old_graph, router)) {
                    let name = describe_object(router);
                    return Err(scope_error(&format!(
                        "let a request to {name} cause more than {FAN_OUT_MAX} upstream requests"
                    )));
                }
            }
        }
        Ok(authored)
    }

    fn check_ownership(&self, id: &ObjectId) -> Result<(), EditorError> {
        match self.foreign_objects.contains(id) {
            true => Err(scope_error(&format!(
                "change {}, which belongs to others",
                describe_object(id)
            ))),
            false => Ok(()),
        }
    }

    /// Checks the new version of an object in isolation.
    fn check_object(
        &self,
        new: &ObjectGraph,
        id: &ObjectId,
        object: &HttpObject,
    ) -> Result<(), EditorError> {
        let problem = match object {
            HttpObject::Invalid { .. } => Some("it has an invalid value".to_owned()),
            HttpObject::Router(router) if self.is_own_router(new, id) => {
                self.find_router_conflict(id, router)
            }
            HttpObject::Router(_) => {
                Some("it may match other hosts, or reaches an internal service".to_owned())
            }
            HttpObject::Service(_) => None,
            HttpObject::Middleware(it) => it
                .forbidden_option(it)
                .map(|option| format!("{option} refers to a file or an environment variable")),
        };
        match problem.or_else(|| allowlist::find_invalid_value(&object.settings())) {
            Some(problem) => Err(scope_error(&format!("write {}: {problem}", describe_object(id)))),
            None => Ok(()),
        }
    }

    /// Finds another site's router whose requests or name this one would take over.
    fn find_router_conflict(&self, id: &ObjectId, router: &Router) -> Option<String> {
        let own = self.router_hosts(router).unwrap_or_default();
        // A router that is on several entry points is compiled once for each, as
        // `<entry point>-<name>`.
        let is_renamed = |one: &str, other: &str| {
            let prefix = one.strip_suffix(other).and_then(|it| it.strip_suffix('-'));
            prefix.is_some_and(|it| self.configuration.entry_points.contains_key(it))
        };
        let others = self.foreign_routers.get_or_init(|| {
            let others =
                self.old_graph.routers().filter(|(other, _)| self.foreign_objects.contains(other));
            // The part of a rule that names no host only receives requests that no other router matches.
            let named = |router| self.parse_rule(router).map(|rule| rule.named_hostnames());
            others.map(|(other, it)| (other, named(it).unwrap_or_default())).collect()
        });
        let (other, _) = others.iter().find(|(other, hosts)| {
            hosts.iter().any(|host| own.iter().any(|own| pattern_covers_host(own, host)))
                || is_renamed(&id.1, &other.1)
                || is_renamed(&other.1, &id.1)
        })?;
        Some(format!("it would take requests from {}", describe_object(other)))
    }

    /// Checks an object that a changed route reaches. `reachable_before` is what its router reached
    /// before.
    fn check_reference(
        &self,
        id: &ObjectId,
        reachable_before: &BTreeSet<ObjectId>,
    ) -> Result<(), EditorError> {
        if provider_of(&id.1) == "file" && !self.foreign_objects.contains(id) {
            return Ok(());
        }
        // Another site's service is protected by that site's routers, so it is never reached from
        // here.
        let is_allowed = id.0 == ConfigObjectKind::Middleware
            && (reachable_before.contains(id)
                || self.old_graph.0.get(id).is_some_and(|it| {
                    self.reachable_objects.contains(id)
                        || !it.has_secret() && allowlist::is_shareable(&it.settings())
                }));
        match is_allowed {
            true => Ok(()),
            false => {
                Err(scope_error(&format!("use {}, which belongs to others", describe_object(id))))
            }
        }
    }

    /// Checks that a secret the editor did not write stays on its router and gets no new
    /// destination.
    fn check_secrets(
        &self,
        new: &ObjectGraph,
        (before, reached): (&BTreeSet<ObjectId>, &BTreeSet<ObjectId>),
        authored: &BTreeSet<String>,
    ) -> Result<(), EditorError> {
        let outlets = |graph: &ObjectGraph, ids: &BTreeSet<ObjectId>| -> BTreeSet<_> {
            let objects = ids.iter().filter_map(|id| graph.0.get(id));
            objects.flat_map(|object| allowlist::egress_values(&object.settings())).collect()
        };
        let has_secret = |id: &&ObjectId| {
            let object = new.0.get(id);
            object.is_some_and(|it| {
                it.may_send_secret(self.validator) && !authored.contains(&fingerprint(id, it))
            })
        };
        let secrets: Vec<&ObjectId> = reached.iter().filter(has_secret).collect();
        let had_secret = |id: &ObjectId| {
            before.contains(id) && self.old_graph.0.get(id).is_some_and(HttpObject::has_secret)
        };
        let moved = secrets.iter().find(|id| !had_secret(id)).or_else(|| {
            secrets
                .first()
                .filter(|_| !outlets(new, reached).is_subset(&outlets(self.old_graph, before)))
        });
        moved.map_or(Ok(()), |id| {
            Err(scope_error(&format!(
                "change where the secret in {} is sent: remove it first",
                describe_object(id)
            )))
        })
    }

    /// Files do not record ownership, so the history does: an unused object belongs to the editor
    /// only in the exact version that the editor wrote or stopped using.
    fn updated_fingerprints(
        &self,
        new: &ObjectGraph,
        touched: &BTreeSet<ObjectId>,
        origin: ChangeOrigin,
    ) -> BTreeSet<String> {
        let routers = new
            .0
            .keys()
            .filter(|id| id.0 == ConfigObjectKind::Router && !self.foreign_objects.contains(id));
        let used = new.reachable_from(routers.cloned());
        let is_authored = |(id, object): &(&ObjectId, &HttpObject)| {
            if touched.contains(id) && origin == ChangeOrigin::Request {
                // The secrets of the old version may still be in the new one.
                let old = self.old_graph.0.get(id);
                return !object.has_secret()
                    || old.is_none_or(|it| !it.has_secret() || self.is_authored(id, it));
            }
            self.is_authored(id, object)
                || !used.contains(id)
                    && !object.has_secret()
                    && allowlist::is_allowlisted(id.0, &object.settings())
        };
        let own = new.0.iter().filter(|(id, _)| {
            id.0 != ConfigObjectKind::Router && !self.foreign_objects.contains(id)
        });
        own.filter(is_authored)
            .map(|(id, object)| fingerprint(id, object))
            .take(FINGERPRINTS_MAX)
            .collect()
    }

    fn is_authored(&self, id: &ObjectId, object: &HttpObject) -> bool {
        !self.authored_fingerprints.is_empty()
            && id.0 != ConfigObjectKind::Router
            && self.authored_fingerprints.contains(&fingerprint(id, object))
    }

    /// Returns `true` for a router in a file that matches only the editor's hosts and reaches no
    /// internal service. A child has the hosts of its parent, and names none itself.
    fn is_own_router(&self, graph: &ObjectGraph, id: &ObjectId) -> bool {
        let Some(HttpObject::Router(router)) = graph.0.get(id) else { return false };
        let is_own = |host: &String| self.hosts.iter().any(|own| pattern_covers_host(own, host));
        let mut domains = router.tls.iter().flat_map(|tls| &tls.domains);
        let has_own_hosts = match graph.site_router(id, router) {
            Some(_) => {
                let names = router.parent_refs.iter().map(|name| routing::qualify(name, &id.1));
                let parents = BTreeSet::from_iter(names.map(|name| (id.0, name.into_owned())));
                parents.iter().all(|parent| self.is_own_router(graph, parent))
                    && self.parse_rule(router).is_some_and(|it| {
                        it.host_arguments().is_empty() && it.matched_hostnames().is_none()
                    })
            }
            None => {
                router.parent_refs.is_empty()
                    && self
                        .router_hosts(router)
                        .is_some_and(|hosts| !hosts.is_empty() && hosts.iter().all(is_own))
            }
        };
        provider_of(&id.1) == "file"
            && has_own_hosts
            && domains.all(|it| is_own(&it.main) && it.sans.iter().all(is_own))
            && graph
                .reachable_from([id.clone()])
                .iter()
                .all(|(_, name)| provider_of(name) != "internal")
    }

    /// Returns the hosts that a router matches, or `None` for any or unknown hosts.
    fn router_hosts(&self, router: &Router) -> Option<Vec<String>> {
        self.parse_rule(router)?.matched_hostnames()
    }

    fn parse_rule(&self, router: &Router) -> Option<Rule> {
        let default = self.configuration.core.as_ref().map_or("", |core| &core.default_rule_syntax);
        let syntax = if router.rule_syntax.is_empty() { default } else { &router.rule_syntax };
        Rule::parse(&router.rule, RuleSyntax::from_name(syntax)).ok()
    }
}

/// Denies a change to an object that several files define, because the effective definition depends
/// on the other files.
pub(crate) fn check_single_definition(
    updates: &[MergedProviderConfig],
    touched: &BTreeSet<ObjectId>,
) -> Result<(), EditorError> {
    let files = updates.iter().filter(|update| *update.provider == *"file");
    let is_repeated = |(kind, name): &&ObjectId| {
        let sources = files.clone().flat_map(|update| &update.locations.sources);
        sources.filter(|source| source.defines(*kind, split_name(name).0)).count() > 1
    };
    touched.iter().find(is_repeated).map_or(Ok(()), |id| {
        Err(scope_error(&format!("change {}, which is defined twice", describe_object(id))))
    })
}

impl Principal {
    /// Returns `true` unless `hosts` excludes this hostname.
    pub fn covers_host(&self, host: &str) -> bool {
        self.hosts
            .as_ref()
            .is_none_or(|own| own.iter().any(|pattern| pattern_covers_host(pattern, host)))
    }
}

fn fingerprint(id: &ObjectId, object: &HttpObject) -> String {
    sha256_hex(format!("{} {}", describe_object(id), object.settings()).as_bytes())
}

fn describe_object((kind, name): &ObjectId) -> String {
    format!("the {kind} {name:?}")
}

pub(crate) fn scope_error(action: &str) -> EditorError {
    EditorError::forbidden(format!("an editor limited to some hosts may not {action}"))
}

/// Adds the caller's allowed hosts to a refusal.
pub(crate) fn name_hosts(
    mut error: EditorError,
    caller: impl FnOnce() -> Option<Principal>,
) -> EditorError {
    if error.reason == "role"
        && let Some(caller) = caller()
    {
        error.message += &caller.allowed_hosts_note();
    }
    error
}

const HTTP_ONLY_MESSAGE: &str = "change anything but single HTTP routers, services and middlewares";
const FAN_OUT_MAX: u64 = 200;
/// Bounds the size of a history entry.
const FINGERPRINTS_MAX: usize = 1000;
