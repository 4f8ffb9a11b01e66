//! Decides whether a last known good version may replace a broken or deleted object.
//!
//! It may if it protects at least what the newest text does. A deleted guard only has its
//! [grace period](super::grace_periods).

use std::collections::BTreeSet;

use config::decode_dynamic::{ConfigObjectKind as Kind, WrittenAccess};
use config::dynamic::{AccessRestriction, ClientAuth, middleware_kind};
use config::protection::{AccessCheck, Protection, ProtectionModel, RouterView};
use config::suggest;
use provider_api::MergedProviderConfig;
use routing::rule::Rule;
use routing::split_name;

use super::grace_periods::GracePeriods;
use super::written_objects::WrittenObjects;
use crate::aggregate::{DEFAULT_TLS_NAME, MergedConfig, ObjectId, StaticInputs};

pub(super) struct RollbackPolicy<'a> {
    pub(super) inputs: &'a StaticInputs<'a>,
    pub(super) updates: &'a [&'a MergedProviderConfig],
    pub(super) grace: &'a GracePeriods<'a>,
}

impl RollbackPolicy<'_> {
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
            return !self.is_guard(id, good) || self.grace.covers(id);
        }
        // A broken filter, such as a WAF, costs no more than any other broken middleware.
        let is_required = |check: &AccessCheck| {
            let id = ObjectId::new(check.kind, &check.name);
            check.is_guard || !broken.contains(&id) && !merged.written_access.contains_key(&id)
        };
        let suffices = |old: &Protection, new: &Protection| !old.lacks(new).any(is_required);
        let written = WrittenObjects::new(merged, self.inputs);
        match id.kind {
            Kind::Router | Kind::TcpRouter => {
                good.router(id).zip(written.router(id)).is_some_and(|(old, new)| {
                    self.allows_router(&id.name, old, new, &written, suffices)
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

    /// Returns `true` if an object may keep the earlier content of a file that is unusable now.
    pub(super) fn allows_stale_file(&self, id: &ObjectId, merged: &MergedConfig) -> bool {
        // The file of a WebAssembly plugin is its code, which names no clients.
        let is_wasm = merged.configuration.http.middlewares.get(&id.name).is_some_and(|settings| {
            let experimental = self.inputs.static_configuration.experimental.as_ref();
            let plugin = self.inputs.built_in.factory.parse_plugin(settings, experimental);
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

    /// Returns `true` if a middleware that was no guard still has its plugin, or has only lost the
    /// options of its kind. The model cannot tell the kind of either.
    fn stays_harmless(&self, id: &ObjectId, merged: &MergedConfig, good: &MergedConfig) -> bool {
        let versions = [good, merged].map(|it| it.configuration.http.middlewares.get(&id.name));
        let [Some(old), Some(new)] = versions else { return false };
        let is_same_kind = match new.kinds().count() {
            0 => self.empty_kinds(id).max().is_some_and(|most| most != AccessRestriction::Known),
            1 => !new.plugin.is_empty() && new.plugin.keys().eq(old.plugin.keys()),
            _ => false,
        };
        is_same_kind && !self.is_guard(id, good)
    }

    /// Returns the restriction of each kind that a middleware names without a value.
    fn empty_kinds(&self, id: &ObjectId) -> impl Iterator<Item = AccessRestriction> {
        let (name, provider) = split_name(&id.name);
        let own = self.updates.iter().filter(move |update| *update.provider == *provider);
        own.flat_map(|update| &update.diagnostics)
            .filter(move |diagnostic| diagnostic.dynamic_object() == Some((id.kind, name)))
            .filter_map(|diagnostic| {
                Some(middleware_kind(diagnostic.key_path())?.access_restriction)
            })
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
        let new = RouterView { entry_points: &intended, ..new };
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
            || new.priority > old.priority
            || new.entry_points.iter().any(|name| !old.entry_points.contains(name));
        drops_requests && !adds_requests || has_guard && gains_requests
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

fn client_auth<'a>(id: &ObjectId, merged: &'a MergedConfig) -> Option<&'a ClientAuth> {
    let options = merged.configuration.tls.options.get(&id.name);
    options.filter(|_| id.kind == Kind::TlsOptions).map(|options| &options.client_auth)
}
