//! Decides whether a last known good version may replace a broken or deleted object.
//!
//! It may if it protects at least what the newest text does. For a router, the mistake must also be
//! known to be harmless, because any part of it can restrict access. A deleted guard only has its
//! [grace period](super::grace_periods).

use std::collections::{BTreeMap, BTreeSet};

use config::decode_dynamic::{ConfigObjectKind as Kind, WrittenAccess};
use config::dynamic::{AccessRestriction, ClientAuth, middleware_kind};
use config::protection::{AccessCheck, Protection, ProtectionModel, RouterView};
use config::suggest;
use provider_api::MergedProviderConfig;
use routing::{qualify, split_name};
use rule_language::Rule;

use super::fail_closed::{FailClosedPolicy, needs_unparsable_service};
use super::grace_periods::GracePeriods;
use super::last_good::{plan_rollback, transitive_dependencies};
use super::rule_typos::{has_same_arguments, is_typo_of, is_typo_of_rule};
use super::written_objects::WrittenObjects;
use crate::aggregate::{DEFAULT_TLS_NAME, MergedConfig, ObjectId, PreviousConfig, StaticInputs};
use crate::router_summary::ROUTER_KINDS;

pub(super) struct RollbackPolicy<'a> {
    pub(super) inputs: &'a StaticInputs<'a>,
    pub(super) updates: &'a [&'a MergedProviderConfig],
    pub(super) grace: &'a GracePeriods<'a>,
    pub(super) fail_closed: &'a FailClosedPolicy,
}

impl RollbackPolicy<'_> {
    /// Restores and returns the next layer of objects. `replaced` records whether each still existed.
    pub(super) fn roll_back(
        &self,
        merged: &mut MergedConfig,
        good: &PreviousConfig<'_>,
        broken: &BTreeSet<ObjectId>,
        replaced: &mut BTreeMap<ObjectId, bool>,
    ) -> Vec<ObjectId> {
        let exempt = self.fail_closed.rollback_exempt_objects(broken, merged);
        let usable = PreviousConfig {
            merged: good.merged,
            broken_objects: &(good.broken_objects | &exempt),
            may_restore: &|id, merged| self.allows(id, merged, good.merged, broken),
        };
        let mended = self.mend_first_denylists(merged, &usable, broken);
        if !mended.is_empty() {
            replaced.extend(mended.iter().map(|id| (id.clone(), true)));
            return mended;
        }
        let plan = plan_rollback(broken, merged, &usable, replaced);
        for id in &plan {
            replaced.insert(id.clone(), merged.contains(id));
            merged.roll_back(good.merged, id);
        }
        plan
    }

    /// Keeps the valid entries of each denylist that has no good version, and that an edit only adds
    /// to working routers. Otherwise those would go back to their versions without the list.
    fn mend_first_denylists(
        &self,
        merged: &mut MergedConfig,
        good: &PreviousConfig<'_>,
        broken: &BTreeSet<ObjectId>,
    ) -> Vec<ObjectId> {
        let mut mended = Vec::new();
        for id in
            broken.iter().filter(|it| it.kind == Kind::Middleware && !good.has_good_version(it))
        {
            let settings = merged.configuration.http.middlewares.get(&id.name);
            let Some(valid) = settings.and_then(|it| it.with_valid_denials()) else { continue };
            let users = Vec::from_iter(broken.iter().filter(|it| {
                it.kind == Kind::Router && transitive_dependencies(it, merged).contains(id)
            }));
            if !users.is_empty()
                && users.iter().all(|it| good.has_good_version(it))
                && self.keep_all_checks(&users, merged, good.merged)
            {
                merged.configuration.http.middlewares.insert(id.name.clone(), valid.into());
                mended.push(id.clone());
            }
        }
        mended
    }

    /// Returns `true` if the routers still have each restriction that they have in `good`.
    fn keep_all_checks(
        &self,
        routers: &[&ObjectId],
        merged: &MergedConfig,
        good: &MergedConfig,
    ) -> bool {
        let now = self.inputs.compile_input(&merged.configuration).protection_model();
        let before = self.inputs.compile_input(&good.configuration).protection_model();
        routers.iter().all(|id| {
            good.router(id).zip(merged.router(id)).is_some_and(|(old, new)| {
                let checks = now.router_protection(&id.name, new);
                new.keeps_client_limits_of(&old)
                    && checks.includes(&before.router_protection(&id.name, old))
            })
        })
    }

    /// Implements [`routing::compile::CompileInput::fails_closed`].
    pub(super) fn fails_closed(&self, kind: Kind, name: &str, merged: &MergedConfig) -> bool {
        if !ROUTER_KINDS.contains(&kind) {
            return !self.allows_stale_file(&ObjectId::new(kind, name), merged);
        }
        let router = ObjectId::new(kind, merged.configured_name(name));
        self.fail_closed.keeps_requests(&router, merged)
            || needs_unparsable_service(&router, merged)
    }

    /// Returns `true` if the object's version in `good` may be served.
    pub(super) fn allows(
        &self,
        id: &ObjectId,
        merged: &MergedConfig,
        good: &MergedConfig,
        broken: &BTreeSet<ObjectId>,
    ) -> bool {
        let is_deleted = match merged.written_access.get(id) {
            Some(WrittenAccess::Invalid) => return false,
            Some(access) => *access == WrittenAccess::Missing,
            None => !merged.contains(id),
        };
        if is_deleted {
            return match self.is_guard(id, good) {
                true => self.grace.covers(id),
                false => !self.is_default_with_written_client_auth(id),
            };
        }
        // A broken filter, such as a WAF, costs no more than any other broken middleware.
        let is_required = |check: &AccessCheck| {
            let id = ObjectId::new(check.kind, &check.name);
            let is_valid = !broken.contains(&id) && !merged.written_access.contains_key(&id);
            (check.is_guard || is_valid) && !self.is_empty_and_harmless(&id, merged)
        };
        let is_undefined = |check: &AccessCheck| {
            let id = ObjectId::new(check.kind, &check.name);
            !merged.contains(&id) && !merged.written_access.contains_key(&id)
        };
        let suffices = |old: &Protection, new: &Protection| {
            let lacking = Vec::from_iter(old.lacks(new).filter(|check| is_required(check)));
            // The first step of a move may change the reference.
            let is_move =
                lacking.iter().copied().all(is_undefined) && new.lacks(old).any(|it| it.is_guard);
            lacking.is_empty() || is_move && self.grace.covers(id)
        };
        let written = WrittenObjects::new(merged, self.inputs);
        match id.kind {
            Kind::Router | Kind::TcpRouter => {
                good.router(id).zip(written.router(id)).is_some_and(|(old, new)| {
                    let middlewares = &self.intended_middlewares(id, &old, &new, merged);
                    let new = RouterView { middlewares, ..new };
                    self.has_only_harmless_mistakes(id, &old, &new)
                        && self.allows_router(&id.name, old, new, &written, suffices)
                })
            }
            Kind::UdpRouter => {
                let new = written.find(id.kind, &id.name, None);
                let new = new.and_then(|it| it.objects.udp.routers.get(it.key));
                good.configuration.udp.routers.get(&id.name).zip(new).is_some_and(|(old, new)| {
                    let served = &old.entry_points;
                    new.entry_points.is_empty()
                        || !served.is_empty() && names_all(&new.entry_points, served)
                })
            }
            Kind::Middleware if self.stays_harmless(id, merged, good) => true,
            Kind::Middleware | Kind::TcpMiddleware | Kind::Service => {
                let new = written.object_protection(id);
                let old = written.with_earlier_version(id, good).object_protection(id);
                let is_changed_guard = new.lacks(&old).any(|check| {
                    check.is_guard
                        && check.kind != Kind::Service
                        && ObjectId::new(check.kind, &check.name) == *id
                });
                suffices(&old, &new) && !is_changed_guard
            }
            Kind::TlsOptions => {
                let new = written.find(id.kind, &id.name, None);
                let new = new.and_then(|it| Some(&it.objects.tls.options.get(it.key)?.client_auth));
                // Options with revocation lists that fail to build always fail closed.
                new == client_auth(id, good)
                    && client_auth(id, merged).is_none_or(|it| it.crl_files.is_empty())
            }
            _ => true,
        }
    }

    /// Returns `true` for the default TLS options, if a provider's version requires a client
    /// certificate. They count as deleted while several providers define them.
    fn is_default_with_written_client_auth(&self, id: &ObjectId) -> bool {
        let requires_certificate = |update: &&MergedProviderConfig| {
            let options = update.configuration.tls.options.get(DEFAULT_TLS_NAME);
            options.is_some_and(|it| it.client_auth.is_required())
        };
        id.kind == Kind::TlsOptions
            && id.name == DEFAULT_TLS_NAME
            && self.updates.iter().any(requires_certificate)
    }

    /// Returns `true` if an object may keep the earlier content of a file that is unusable now.
    fn allows_stale_file(&self, id: &ObjectId, merged: &MergedConfig) -> bool {
        // The file of a WebAssembly plugin is its code, which names no clients.
        let is_wasm = merged.configuration.http.middlewares.get(&id.name).is_some_and(|settings| {
            let declarations = self.inputs.static_configuration.plugin_declarations();
            let plugin = self.inputs.built_in.factory.parse_plugin(settings, declarations);
            plugin.ok().flatten().map_or(settings.is_wasm(), |plugin| plugin.settings.is_wasm())
        });
        id.kind == Kind::Middleware && is_wasm
            || !self.is_guard(id, merged)
            || self.grace.covers(id)
    }

    fn is_guard(&self, id: &ObjectId, merged: &MergedConfig) -> bool {
        let model = self.inputs.compile_input(&merged.configuration).protection_model();
        // An upstream may trust an optional certificate that has been verified.
        client_auth(id, merged).is_some_and(|it| !it.ca_files.is_empty())
            || matches!(id.kind, Kind::Middleware | Kind::TcpMiddleware | Kind::TlsOptions)
                && model.protection(id.kind, &id.name).has_guard()
    }

    /// Returns `true` if a middleware is still the plugin that it was, and that is no guard. The model
    /// cannot classify a plugin with invalid options.
    fn stays_harmless(&self, id: &ObjectId, merged: &MergedConfig, good: &MergedConfig) -> bool {
        let versions = [good, merged].map(|it| it.configuration.http.middlewares.get(&id.name));
        let [Some(old), Some(new)] = versions else { return false };
        new.kind() == "plugin"
            && new.plugin.keys().eq(old.plugin.keys())
            && !self.is_guard(id, good)
    }

    /// Returns `true` for a middleware such as `compress:`, which only names kinds that are no guards.
    fn is_empty_and_harmless(&self, id: &ObjectId, merged: &MergedConfig) -> bool {
        let settings = merged.configuration.http.middlewares.get(&id.name);
        let (name, provider) = split_name(&id.name);
        let own = self.updates.iter().filter(|update| *update.provider == *provider);
        let restrictions = own
            .flat_map(|update| &update.diagnostics)
            .filter(|diagnostic| diagnostic.dynamic_object() == Some((id.kind, name)))
            .filter_map(|diagnostic| middleware_kind(diagnostic.key_path()))
            .map(|kind| kind.access_restriction);
        settings.is_some_and(|settings| settings.kind().is_empty())
            && restrictions.max().is_some_and(|most| most != AccessRestriction::Known)
    }

    /// Returns `true` unless a mistake in the rule or the entry points may hide a restriction.
    fn has_only_harmless_mistakes(
        &self,
        id: &ObjectId,
        old: &RouterView<'_>,
        new: &RouterView<'_>,
    ) -> bool {
        let (name, provider) = split_name(&id.name);
        let own = self.updates.iter().filter(|update| *update.provider == *provider);
        let mut rejected = own.flat_map(|update| &update.rejected_objects);
        let keeps_rule = match rejected.find(|it| it.kind == id.kind && it.name == name) {
            Some(router) if router.has_stray_match => false,
            Some(router) if router.has_misspelled_rule => new.rule == old.rule,
            _ => self.inputs.can_parse_rule(new) || is_typo_of_rule(new.rule, old.rule),
        };
        let mut served = self.intended_entry_points(old);
        served.retain(|name| old.entry_points.is_empty() || old.entry_points.contains(name));
        keeps_rule && (new.entry_points.is_empty() || names_all(new.entry_points, &served))
    }

    fn allows_router(
        &self,
        name: &str,
        old: RouterView<'_>,
        new: RouterView<'_>,
        model: &WrittenObjects<'_>,
        suffices: impl Fn(&Protection, &Protection) -> bool,
    ) -> bool {
        let [served, mut intended] = [old, new].map(|router| self.intended_entry_points(&router));
        if intended.is_empty() {
            intended.clone_from(&served);
        }
        let old = RouterView { entry_points: &served, ..old };
        let mut new = RouterView { entry_points: &intended, ..new };
        if !self.inputs.can_parse_rule(&new) && has_same_arguments(new.rule, old.rule) {
            (new.rule, new.priority) = (old.rule, old.priority);
        }
        let protects = |entry_point: &str| {
            let [old, new] = [old, new].map(|router| self.with_default_tls(router, entry_point));
            (old.is_tls || !new.is_tls)
                && suffices(
                    &model.router_protection(name, old),
                    &model.router_protection(name, new),
                )
        };
        let checks = model.router_protection(name, new).checks;
        let has_own_guard = checks.iter().any(|it| it.is_guard && it.name != DEFAULT_TLS_NAME);
        !old.is_unreadable
            && old.keeps_client_limits_of(&new)
            && served
                .iter()
                .map(String::as_str)
                .chain(served.is_empty().then_some(""))
                .all(protects)
            && !self.changes_access_by_match(&old, &new, has_own_guard)
    }

    /// Returns `true` if `new` only excludes requests, or extends a guard to further ones.
    fn changes_access_by_match(
        &self,
        old: &RouterView<'_>,
        new: &RouterView<'_>,
        has_guard: bool,
    ) -> bool {
        if !self.inputs.can_parse_rule(new) {
            return false;
        }
        let [old_rule, new_rule] = [old, new]
            .map(|router| Rule::parse(router.rule, self.inputs.rule_syntax(router.rule_syntax)));
        let (adds_requests, drops_requests) = match (old_rule, new_rule) {
            _ if old.rule == new.rule => (false, false),
            (Ok(old), Ok(new)) => (!old.covers(&new), !new.covers(&old)),
            _ => (true, true),
        };
        let gains_requests = adds_requests
            || new.priority > old.priority && usize::try_from(new.priority) != Ok(new.rule.len())
            || new.entry_points.iter().any(|name| !old.entry_points.contains(name));
        drops_requests && !adds_requests || has_guard && gains_requests
    }

    /// Corrects the names that an edit has misspelled, unless they may stand for a guard.
    fn intended_middlewares(
        &self,
        router: &ObjectId,
        old: &RouterView<'_>,
        new: &RouterView<'_>,
        merged: &MergedConfig,
    ) -> Vec<String> {
        let kind = if new.is_tcp { Kind::TcpMiddleware } else { Kind::Middleware };
        let id = |name: &str| ObjectId::new(kind, qualify(name, &router.name));
        let correct = |name: &String| {
            let is_written =
                merged.contains(&id(name)) || merged.written_access.contains_key(&id(name));
            let mut dropped = old.middlewares.iter().filter(|it| !new.middlewares.contains(it));
            let meant = dropped.find(|it| {
                !is_written && is_typo_of_middleware(name, it) && !self.is_guard(&id(it), merged)
            });
            meant.unwrap_or(name).clone()
        };
        new.middlewares.iter().map(correct).collect()
    }

    /// Returns the existing entry points that a router names, or misspells.
    fn intended_entry_points(&self, router: &RouterView<'_>) -> Vec<String> {
        if router.entry_points.is_empty() && router.parents.is_empty() {
            return self.inputs.models.default_entry_points.clone();
        }
        let existing = || self.inputs.entry_point_names();
        let find = |name: &String| {
            existing().find(|it| it == name).or_else(|| suggest::nearest(name, existing()))
        };
        router.entry_points.iter().filter_map(find).map(str::to_owned).collect()
    }

    fn with_default_tls<'r>(&'r self, router: RouterView<'r>, entry_point: &str) -> RouterView<'r> {
        let model = self.inputs.models.by_entry_point.get(entry_point);
        match model.and_then(|model| model.tls.as_ref()) {
            Some(tls) if !router.is_tls && !router.is_tcp => {
                RouterView { is_tls: true, tls_options: Some(&tls.options), ..router }
            }
            _ => router,
        }
    }
}

/// Returns `true` if each of the `served` entry points is still written, or has one wrong letter.
fn names_all(written: &[String], served: &[String]) -> bool {
    served.iter().all(|meant| {
        written.iter().any(|name| is_typo_of(&name.to_lowercase(), &meant.to_lowercase()))
    })
}

/// Any name of one or two letters is near many others.
fn is_typo_of_middleware(written: &str, meant: &str) -> bool {
    let [written, meant] = [written, meant].map(|name| split_name(name).0);
    written.len().min(meant.len()) >= 3 && is_typo_of(written, meant)
}

fn client_auth<'a>(id: &ObjectId, merged: &'a MergedConfig) -> Option<&'a ClientAuth> {
    let options = merged.configuration.tls.options.get(&id.name);
    options.filter(|_| id.kind == Kind::TlsOptions).map(|options| &options.client_auth)
}
