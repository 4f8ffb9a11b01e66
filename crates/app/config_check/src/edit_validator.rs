//! Validates changes made through the editor API, with the logic of `ferrovia check` and
//! `ferrovia diff`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant, SystemTime};

use config::Diagnostic;
use config::dynamic::Middleware;
use config::static_config::StaticConfiguration;
use control::{ApiRoute, ControlPlaneState, EvaluatedConfig, GuardLookup, HealthCheckTrial};
use editor::{BrokenRedirect, CallerRoute, ConfigValidator, RedirectFailure, ValidationReport};
use exchange::MiddlewareFactory;
use explain::diff::{
    ChangeKind, ConfigDiff, DiffInput, GuardLoss, RoutingChange, compare_with_deadline,
};
use explain::{ExplainRequest, ExplainableConfig};
use provider_api::MergedProviderConfig;
use providers::FileProvider;
use registry::MiddlewareAndServiceFactory;
use tokio::sync::watch;
use util::url::UrlParts;

use crate::{broken_redirects, lockout, offline_evaluation};

/// Validates changes against the active configuration.
pub struct ActiveConfigValidator {
    pub state: watch::Receiver<Arc<ControlPlaneState>>,
}

impl ActiveConfigValidator {
    fn file_provider(&self) -> Option<FileProvider> {
        let state = self.state.borrow();
        FileProvider::new(state.static_configuration.providers.file.as_ref()?)
    }
}

impl ConfigValidator for ActiveConfigValidator {
    fn decode_with_files(
        &self,
        texts: &BTreeMap<PathBuf, Arc<str>>,
    ) -> [Vec<MergedProviderConfig>; 2] {
        let state = Arc::clone(&self.state.borrow());
        let others = state.updates.iter().filter(|update| *update.provider != *"file");
        let active = state.updates.iter().find(|update| *update.provider == *"file");
        let decoded = active.map(|it| it.locations.sources.as_slice()).unwrap_or_default();
        [&BTreeMap::new(), texts].map(|texts| {
            let files = self.file_provider().map(|it| it.load_with_overrides(texts, decoded));
            others.clone().map(|update| MergedProviderConfig::clone(update)).chain(files).collect()
        })
    }

    fn builtin_for_plugin(&self, middleware: &Middleware) -> Option<Arc<Middleware>> {
        let configuration = Arc::clone(&self.state.borrow().static_configuration);
        let plugin = MiddlewareAndServiceFactory
            .parse_plugin(middleware, configuration.plugin_declarations());
        Some(plugin.ok()??.settings)
    }

    fn validate(
        &self,
        old: &[MergedProviderConfig],
        new: &[MergedProviderConfig],
        way: &CallerRoute,
    ) -> ValidationReport {
        let configuration = Arc::clone(&self.state.borrow().static_configuration);
        let configuration = &*configuration;
        let [(old, was), (new, is)] = [old, new].map(|updates| evaluate(configuration, updates));
        let [before, now] = [&old, &new]
            .map(|evaluated| offline_evaluation::build_explainable(configuration, evaluated));
        let sides =
            (diff_input(configuration, &before, &old), diff_input(configuration, &now, &new));
        let comparison =
            compare_with_deadline(&sides.0, &sides.1, Some(Instant::now() + COMPARISON_TIMEOUT));
        let locks_out_caller =
            lockout::may_lock_out(configuration, way, [(&before, &old), (&now, &new)]);
        let broken_redirects = broken_redirects::find([(&before, &old), (&now, &new)]);
        ValidationReport {
            findings: added_diagnostics(&was, is),
            route_changes: comparison.to_json(),
            summary: summarize_lost_guards(&comparison.lost_guards)
                + &summarize_broken_redirects(&broken_redirects)
                + &summarize_diff(&comparison),
            broken_redirects,
            new_health_checks: HealthCheckTrial::find(&old, &new),
            locks_out_caller,
            api_exposing_routers: routers_reaching_api(
                &new.api_routes(configuration) - &old.api_routes(configuration),
            ),
        }
    }

    fn is_provider_file(&self, file: &Path) -> bool {
        let folder = file.ancestors().skip(1).find(|folder| folder.exists());
        let Some(provider) = self.file_provider() else { return false };
        provider.includes_file(file)
            || !file.exists() && folder.is_some_and(|folder| provider.includes_file(folder))
    }
}

fn diff_input<'a>(
    configuration: &'a StaticConfiguration,
    explainable: &'a ExplainableConfig,
    evaluated: &'a EvaluatedConfig,
) -> DiffInput<'a> {
    DiffInput {
        explainable,
        configuration: evaluated.configuration(),
        default_transport: &configuration.servers_transport,
        default_tcp_transport: &configuration.tcp_servers_transport,
        guards: GuardLookup::new(evaluated, configuration),
    }
}

/// Evaluates updates as `ferrovia check` does. Also returns all findings.
fn evaluate(
    configuration: &StaticConfiguration,
    updates: &[MergedProviderConfig],
) -> (EvaluatedConfig, Vec<Diagnostic>) {
    let evaluated = offline_evaluation::evaluate_updates(configuration, updates);
    let given: Vec<&MergedProviderConfig> = updates.iter().collect();
    let advice = evaluated.lint(configuration, &given, SystemTime::now());
    let findings = evaluated.diagnostics.iter().cloned().chain(advice).collect();
    (evaluated, findings)
}

/// Returns the new findings, ignoring changes of location.
fn added_diagnostics(previous: &[Diagnostic], current: Vec<Diagnostic>) -> Vec<Diagnostic> {
    let key = |found: &Diagnostic| {
        (
            found.code,
            found.severity,
            found.object.as_deref().map(str::to_owned),
            found.message.clone(),
        )
    };
    let mut known: HashMap<_, usize> = HashMap::new();
    previous.iter().for_each(|found| *known.entry(key(found)).or_default() += 1);
    let is_new = |found: &Diagnostic| match known.get_mut(&key(found)).filter(|count| **count > 0) {
        Some(count) => {
            *count -= 1;
            false
        }
        None => true,
    };
    let mut is_new = is_new;
    current.into_iter().filter(|found| is_new(found)).collect()
}

/// Returns the routers of the routes that reach the API. A route whose upstream is not resolved in
/// time counts as one.
fn routers_reaching_api(mut routes: BTreeSet<ApiRoute>) -> BTreeSet<String> {
    routes.retain(|route| route.needs_dns() || route.reaches_api());
    let unresolved: Vec<_> = routes.iter().filter(|route| route.needs_dns()).cloned().collect();
    if !unresolved.is_empty() {
        let deadline = Instant::now() + DNS_TIMEOUT;
        let (sender, harmless) = mpsc::channel();
        // The system's resolver cannot be canceled.
        let _ = std::thread::Builder::new().spawn(move || {
            let in_time = unresolved.into_iter().take_while(|_| Instant::now() < deadline);
            in_time.filter(|route| !route.reaches_api()).all(|route| sender.send(route).is_ok())
        });
        while let Ok(route) = harmless.recv_timeout(deadline.duration_since(Instant::now())) {
            routes.remove(&route);
        }
    }
    routes.into_iter().map(|route| route.router).collect()
}

/// Returns the clauses that start the summary, each with its separator.
fn summarize_lost_guards(losses: &[GuardLoss]) -> String {
    let clause = |loss: &GuardLoss| {
        let names: Vec<&str> = loss.lost.iter().map(|guard| guard.name.as_str()).collect();
        let client = loss.request.from.as_ref().map(|it| format!(" from {it}")).unwrap_or_default();
        format!("{}{client} loses access control ({}); ", subject(&loss.request), names.join(", "))
    };
    join_clauses(losses, clause)
}

fn summarize_broken_redirects(redirects: &[BrokenRedirect]) -> String {
    join_clauses(redirects, |BrokenRedirect { url, end, reason }| match reason {
        RedirectFailure::Loop => format!("`{url}` redirects in a loop; "),
        RedirectFailure::NotServed => {
            format!("`{url}` redirects to `{end}`, which is not served; ")
        }
    })
}

fn join_clauses<T>(items: &[T], clause: impl Fn(&T) -> String) -> String {
    let text: String = items.iter().take(SUMMARY_ITEMS_MAX).map(clause).collect();
    match items.len().saturating_sub(SUMMARY_ITEMS_MAX) {
        0 => text,
        more => format!("{text}likewise {more} more; "),
    }
}

/// Summarizes the affected routes in one sentence.
fn summarize_diff(comparison: &ConfigDiff) -> String {
    let sentence = |change: &RoutingChange| {
        let what = match change.kind {
            ChangeKind::NowServed => "new",
            ChangeKind::NoLongerServed => "no longer served",
            ChangeKind::OtherService => "service changed",
            ChangeKind::OtherMiddlewares => "middlewares changed",
            ChangeKind::OtherAnswer => "response changed",
            ChangeKind::OtherTls => "certificate or TLS options changed",
            ChangeKind::EntryPoint | ChangeKind::OtherSettings => "settings changed",
        };
        // Sites come before ports, of which one TCP router can change many.
        (!change.request.url.starts_with("http"), format!("{} → {what}", subject(&change.request)))
    };
    let sentences: BTreeSet<(bool, String)> = comparison.changes.iter().map(sentence).collect();
    let mut text = sentences
        .iter()
        .take(SUMMARY_ITEMS_MAX)
        .map(|it| it.1.as_str())
        .collect::<Vec<_>>()
        .join(", ");
    match sentences.len().saturating_sub(SUMMARY_ITEMS_MAX) {
        _ if comparison.is_partial => {
            let separator = if text.is_empty() { "" } else { "; " };
            format!("{text}{separator}the comparison timed out, so more routes may be affected")
        }
        0 if sentences.is_empty() => "no routes are affected".to_owned(),
        0 => text + "; no other routes are affected",
        more => {
            text.push_str(&format!(", and {more} more"));
            text
        }
    }
}

fn subject(request: &ExplainRequest) -> String {
    let UrlParts { scheme, authority: host, path_query_fragment: path } =
        UrlParts::split(&request.url);
    // HTTP requests are identified by hostname, other connections also by port.
    let host = match scheme {
        Some("http" | "https") => host.rsplit_once(':').map_or(host, |(name, _)| name),
        _ => host,
    };
    format!("`{host}{}`", path.strip_suffix('/').unwrap_or(path))
}

const DNS_TIMEOUT: Duration = Duration::from_secs(3);
const SUMMARY_ITEMS_MAX: usize = 4;
/// The search for affected requests grows with the product of all rules.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(5);
