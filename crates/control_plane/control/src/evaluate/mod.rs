//! Evaluates provider updates into a snapshot: merges, compiles, substitutes last known good
//! versions for broken objects, recompiles, and collects diagnostics.
//!
//! An object that worked before and is now broken keeps its last known good version, with its
//! dependencies, until it is fixed or deleted. The runtime status shows it as configured, with its
//! errors and the status `warning`. An object that never worked is `disabled`, as in Traefik. So is
//! one whose good version would admit more than its newest text: see `rollback_policy.rs`. A disabled
//! router keeps its requests, even if its rule is broken: see `claims/`.

mod claims;
mod closed_hints;
mod closed_routers;
mod fail_closed;
mod findings;
mod foreign_keys;
mod grace_periods;
mod last_good;
mod last_good_status;
mod lint;
mod missing_access;
mod reassigned;
mod reference_queries;
mod references;
#[cfg(test)]
mod reload_tests;
mod rollback_policy;
mod rule_typos;
mod source_locations;
mod stored_objects;
#[cfg(test)]
mod tests;
mod written_objects;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use config::protection::ProtectionModel;
use config::static_config::StaticConfiguration;
use config::{Diagnostic, Severity};
use exchange::MiddlewareFactory;
use provider_api::MergedProviderConfig;
use routing::compile::{CompileInput, CompileOutput, MergedObjects, RuntimeStatus, compile};

use self::claims::{ClaimInput, ClosedRoutes, NewestRouters};
pub(crate) use self::fail_closed::FailClosedPolicy;
use self::findings::DiagnosticsBuilder;
pub(crate) use self::grace_periods::GRACE_PERIOD;
use self::grace_periods::GracePeriods;
use self::last_good_status::LastGoodRollback;
pub use self::lint::ApiRoute;
use self::reassigned::Ownership;
use self::rollback_policy::RollbackPolicy;
pub(crate) use self::stored_objects::{ObjectKey, ObjectsRecord, RestoredObjects};
use crate::address_lists::find_undefined;
use crate::aggregate::{
    MergedConfig, ObjectId, PreviousConfig, StaticInputs, merge, set_addresses,
};
use crate::dns_discovery::ResolvedAddresses;
use crate::{BuiltInServices, ObjectLocator};

/// The result of evaluating a configuration.
pub struct EvaluatedConfig {
    pub compiled: CompileOutput,
    /// The status of every object, including last known good versions.
    pub runtime: Arc<RuntimeStatus>,
    pub diagnostics: Vec<Diagnostic>,
    /// The source locations of the objects.
    pub locator: ObjectLocator,
    /// Whether a last known good version replaces any broken object.
    pub(crate) uses_last_good: bool,
    pub(crate) factory: Arc<dyn MiddlewareFactory>,
    /// Hostnames that may expand to one server per address.
    pub(crate) expandable_hosts: BTreeSet<String>,
    /// The active configuration.
    merged: MergedConfig,
    /// The same without claims and narrowed rules, if it has any.
    unclaimed: Option<MergedConfig>,
    broken_objects: BTreeSet<ObjectId>,
    /// The objects that run on their last known good version.
    rolled_back: BTreeSet<ObjectId>,
    pub(crate) closed_routes: ClosedRoutes,
    /// The closed routers that have access control, so that no last known good version may serve.
    pub(crate) closed_routers: BTreeSet<ObjectId>,
    /// The objects with access control that failed to parse, and are absent for that reason.
    pub(crate) unparsable_checks: Vec<ObjectId>,
    /// When each guard that has disappeared, or lost a file, fails closed.
    grace_deadlines: BTreeMap<ObjectId, Instant>,
    ownership: Ownership,
    diagnostics_builder: DiagnosticsBuilder,
}

/// The origins of last known good versions.
#[derive(Clone, Copy)]
pub(crate) struct EvaluationHistory<'a> {
    pub(crate) previous: Option<&'a EvaluatedConfig>,
    /// The objects that an earlier process stored.
    pub(crate) restored: Option<&'a RestoredObjects>,
}

/// Evaluates configurations from scratch, as at startup. Starts nothing, but blocks while it reads
/// referenced files.
pub fn evaluate(
    static_configuration: &StaticConfiguration,
    updates: &[MergedProviderConfig],
    built_in: &BuiltInServices,
) -> EvaluatedConfig {
    let updates: Vec<&MergedProviderConfig> = updates.iter().collect();
    let resolve = |update: &&_| resolve_conflicts(update, &updates, static_configuration, built_in);
    let resolved: Vec<_> = updates.iter().map(resolve).collect();
    let updates = resolved.iter().zip(updates).map(|(new, old)| new.as_ref().unwrap_or(old));
    evaluate_next(static_configuration, &Vec::from_iter(updates), built_in, None, None, 1)
}

/// Resolves the conflicting names of one provider, if it has any, with the objects of the others.
pub(crate) fn resolve_conflicts(
    update: &MergedProviderConfig,
    providers: &[&MergedProviderConfig],
    static_configuration: &StaticConfiguration,
    built_in: &BuiltInServices,
) -> Option<MergedProviderConfig> {
    let declarations = static_configuration.plugin_declarations();
    let model = MergedObjects::new(&update.configuration, declarations, &*built_in.factory);
    update.resolve_conflicts(providers, &|middleware| model.restriction(middleware))
}

/// Evaluates configurations that replace previous ones. `addresses` holds the resolved addresses of
/// hostnames that may expand to several servers; `None` disables the expansion.
pub(crate) fn evaluate_next(
    static_configuration: &StaticConfiguration,
    updates: &[&MergedProviderConfig],
    built_in: &BuiltInServices,
    previous: Option<&EvaluatedConfig>,
    addresses: Option<&ResolvedAddresses>,
    generation: u64,
) -> EvaluatedConfig {
    let none = FailClosedPolicy::default();
    evaluate_with_policy(
        static_configuration,
        updates,
        built_in,
        EvaluationHistory { previous, restored: None },
        addresses,
        generation,
        &none,
    )
}

/// As [`evaluate_next`], with updates that may come from a control node.
#[expect(clippy::too_many_lines, reason = "the steps share the compile closure and its state")]
pub(crate) fn evaluate_with_policy(
    static_configuration: &StaticConfiguration,
    updates: &[&MergedProviderConfig],
    built_in: &BuiltInServices,
    EvaluationHistory { previous, restored }: EvaluationHistory<'_>,
    addresses: Option<&ResolvedAddresses>,
    generation: u64,
    fail_closed: &FailClosedPolicy,
) -> EvaluatedConfig {
    let inputs = StaticInputs::new(static_configuration, built_in);
    let extended =
        restored.and_then(|it| it.extend_previous(previous, &inputs, updates, addresses));
    let known = extended.as_ref().map(|(merged, broken)| (merged, broken));
    let known =
        known.or(previous.map(|previous| (previous.good_versions(), &previous.broken_objects)));
    let no_ownership = Ownership::default();
    let previous_ownership = previous.map_or(&no_ownership, |previous| &previous.ownership);
    let mut ownership = previous_ownership.next(updates, restored);
    let not_good =
        known.map(|(_, broken)| &*fail_closed.with_unsupported(broken) | &ownership.reassigned);
    let good = known.zip(not_good.as_ref());
    let grace = GracePeriods::new(previous);
    let policy = RollbackPolicy { inputs: &inputs, updates, grace: &grace, fail_closed };
    let earlier = known.map(|(merged, _)| merged);
    let may_restore = &|id: &ObjectId, merged: &MergedConfig| {
        earlier.is_some_and(|good| policy.allows(id, merged, good, &BTreeSet::new()))
    };
    let good = good.map(|((merged, _), broken_objects)| PreviousConfig {
        merged,
        broken_objects,
        may_restore,
    });
    let before = previous.map(|previous| &previous.compiled);
    let mut missing_access = Vec::new();
    let mut compile = |merged: &MergedConfig| {
        let configuration;
        (configuration, missing_access) =
            fail_closed.cluster_rules.enforce(merged, &inputs, updates);
        let fails_closed = |kind, name: &str| policy.fails_closed(kind, name, merged);
        let middleware_denial = |name: &str| merged.denied_middlewares.get(name).cloned();
        let input = CompileInput {
            fails_closed: &fails_closed,
            middleware_denial: &middleware_denial,
            ..inputs.compile_input(&configuration)
        };
        compile(&input, before, generation)
    };
    let mut merged = merge(&inputs, updates, good.as_ref());
    let set_addresses = |merged: &mut MergedConfig| {
        let found = addresses.map(|known| set_addresses(&mut merged.configuration, known));
        found.unwrap_or_default()
    };
    let mut expandable_hosts = set_addresses(&mut merged);
    let mut compiled = compile(&merged);
    let mut broken = last_good::broken_objects(&compiled.runtime_status, &merged);
    let mut configured_status = None;
    let mut replaced = BTreeMap::new();
    let mut newest = NewestRouters::new(&merged, updates);
    for _ in 0..ROLLBACK_ROUNDS_MAX {
        newest.record(&merged, broken.iter());
        let roll_back = |good| policy.roll_back(&mut merged, good, &broken, &mut replaced);
        let mut plan = good.as_ref().map(roll_back).unwrap_or_default();
        if plan.is_empty() {
            // The previous version may be another site's. Only the node of the provider can tell.
            let foreign = &ownership.reassigned | &fail_closed.disabled_routers;
            plan = closed_routers::close_dropped(&mut merged, &broken, earlier, &foreign, &inputs);
            replaced.extend(plan.iter().map(|id| (id.clone(), true)));
        }
        if plan.is_empty() {
            break;
        }
        merged.drop_unusable_health_checks();
        merged.apply_models(&inputs, earlier);
        expandable_hosts = set_addresses(&mut merged);
        let mut next = compile(&merged);
        last_good::keep_watching(&compiled, &broken, &mut next);
        configured_status.get_or_insert(std::mem::replace(&mut compiled, next).runtime_status);
        broken = last_good::broken_objects(&compiled.runtime_status, &merged);
    }
    let local_updates = updates.iter().copied().filter(|it| !fail_closed.is_remote(&it.provider));
    let claimed = claims::apply(&ClaimInput {
        merged: &merged,
        runtime: &compiled.runtime_status,
        broken: &broken,
        newest: &newest,
        inputs: &inputs,
        updates: &Vec::from_iter(local_updates),
        possible_parents: Default::default(),
    });
    let unclaimed = claimed.map(|claimed| std::mem::replace(&mut merged, claimed));
    if unclaimed.is_some() {
        merged.apply_models(&inputs, unclaimed.as_ref());
        let mut next = compile(&merged);
        last_good::keep_watching(&compiled, &broken, &mut next);
        compiled = next;
        broken = last_good::broken_objects(&compiled.runtime_status, &merged);
    }
    let closed_routes =
        ClosedRoutes::new(&compiled.runtime_status, &compiled.snapshot, &merged, &broken);
    merged.diagnostics.extend(closed_routes.text_findings());
    let closed_routers =
        closed_routers::list_protected(&merged, &broken, &compiled.runtime_status, &inputs);
    merged.diagnostics.extend(missing_access);
    merged.diagnostics.extend(find_undefined(
        static_configuration,
        &merged.configuration,
        &compiled,
    ));
    let uses_last_good = replaced.keys().any(|id| !broken.contains(id)) || merged.uses_last_good();
    let rolled_back = replaced.keys().chain(&merged.last_good_ids).cloned().collect();
    ownership.settle(previous_ownership, &broken, &rolled_back, &merged);
    let mut runtime = Arc::clone(&compiled.runtime_status);
    let shown = LastGoodRollback { configured_status, rolled_back: replaced }.annotate_status(
        &mut runtime,
        &merged,
        updates,
    );
    closed_routes.annotate_status(&mut runtime, &merged);
    let diagnostics_builder = DiagnosticsBuilder::new(&inputs, shown);
    let diagnostics = diagnostics_builder.collect(&runtime, &compiled, &merged, updates);
    let locator = ObjectLocator::new(updates, &merged.expanded_routers.configured_names);
    EvaluatedConfig {
        compiled,
        runtime,
        diagnostics,
        locator,
        uses_last_good,
        factory: Arc::clone(&built_in.factory),
        expandable_hosts,
        unparsable_checks: closed_routers::list_unparsable_checks(&merged, &inputs),
        merged,
        unclaimed,
        closed_routes,
        broken_objects: broken,
        rolled_back,
        closed_routers,
        grace_deadlines: grace.deadlines(),
        ownership,
        diagnostics_builder,
    }
}

impl EvaluatedConfig {
    /// Evaluates the configurations that replace this one, which supplies the last known good
    /// versions. Labels with conflicting names are not resolved.
    pub fn evaluate_changes(
        &self,
        static_configuration: &StaticConfiguration,
        updates: &[MergedProviderConfig],
        built_in: &BuiltInServices,
    ) -> Self {
        let (updates, generation) =
            (Vec::from_iter(updates), self.compiled.snapshot.generation + 1);
        evaluate_next(static_configuration, &updates, built_in, Some(self), None, generation)
    }

    /// Returns `true` if there is an error in the merge, the TLS settings or a middleware's file.
    /// These need not disable any object.
    pub(crate) fn has_skipped_input(&self) -> bool {
        self.merged.diagnostics.iter().any(Diagnostic::is_error)
            || self.compiled.diagnostics.iter().any(|it| it.severity == Severity::Error)
            || self.compiled.watched_sources.iter().any(|(_, file)| !file.errors().is_empty())
    }

    pub(crate) fn merged(&self) -> &MergedConfig {
        &self.merged
    }

    /// Returns the configuration from which the next run takes last known good versions.
    fn good_versions(&self) -> &MergedConfig {
        self.unclaimed.as_ref().unwrap_or(&self.merged)
    }

    /// Returns when this configuration must be evaluated again, because a grace period ends.
    pub(crate) fn expires_at(&self) -> Option<Instant> {
        self.grace_deadlines.values().min().copied()
    }

    /// Returns the objects that failed to build.
    pub(crate) fn broken_objects(&self) -> &BTreeSet<ObjectId> {
        &self.broken_objects
    }

    /// Returns `true` if an earlier version of the object, or of a dependency, may belong to an
    /// unrelated container or file.
    pub(crate) fn is_reassigned(&self, id: &ObjectId) -> bool {
        self.ownership.affects(id, &self.merged)
    }

    /// Returns the active configuration, with qualified names.
    pub fn configuration(&self) -> &config::dynamic::Configuration {
        &self.merged.configuration
    }

    /// Returns the model of what protects the active objects.
    pub fn protection_model<'a>(&'a self, settings: &'a StaticConfiguration) -> MergedObjects<'a> {
        MergedObjects::new(self.configuration(), settings.plugin_declarations(), &*self.factory)
    }

    /// Recomputes diagnostics and source locations for updates whose objects have only moved.
    pub(crate) fn recompute_locations(
        &self,
        updates: &[&MergedProviderConfig],
    ) -> (Vec<Diagnostic>, ObjectLocator) {
        let Self { diagnostics_builder, runtime, compiled, merged, .. } = self;
        let diagnostics = diagnostics_builder.collect(runtime, compiled, merged, updates);
        (diagnostics, ObjectLocator::new(updates, &merged.expanded_routers.configured_names))
    }
}

/// Each round restores one layer of the chain router, middleware or service, child service,
/// transport. Deeper chains of broken objects stay broken.
const ROLLBACK_ROUNDS_MAX: usize = 8;
