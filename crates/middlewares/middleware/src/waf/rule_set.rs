//! Loads a middleware's WAF rules. Identical rule sets are compiled once and shared.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use config::Diagnostic;
use config::dynamic::Waf as Settings;
use exchange::{
    MiddlewareBuildContext, Reloadable, RuntimeDiagnostics, SharedMiddlewareState, WatchedPath,
};
use waf::{CompiledRules, RuleSource};

use super::WafMode;
use super::exclusions;
use super::rule_files::{CRS_RELEASES_URL, RuleDirectory, RuleSources};

/// The rules of a middleware, or its behavior without them.
#[derive(Clone, Debug)]
pub(crate) enum RuleSet {
    Loaded(Arc<CompiledRules>),
    /// They failed to load, and the configuration does not enable blocking.
    AllowAll,
    /// They failed to load, and may be meant to block.
    DenyAll,
}

struct LoadError {
    messages: Vec<String>,
    /// Nothing enables blocking, and the errors cannot hide a directive that does.
    is_detection_only: bool,
}

/// All rule sets in use, keyed by their sources and settings.
#[derive(Default)]
struct RuleSets(Mutex<Vec<(RuleSetKey, Weak<CompiledRules>)>>);

impl SharedMiddlewareState for RuleSets {}

#[derive(PartialEq)]
struct RuleSetKey {
    file_listing: String,
    /// The mode does not affect the compiled rules. Only whether it is set decides which files are
    /// required.
    has_mode: bool,
    /// Without `mode` and `bodyLimits`.
    settings: Settings,
}

/// Loads the rules and reloads them when their directory changes.
///
/// # Errors
/// Fails if the rules cannot be loaded, unless they are certainly detection-only.
pub(super) fn load_and_watch(
    settings: &Settings,
    mode: Option<WafMode>,
    context: &mut dyn MiddlewareBuildContext,
) -> Result<Reloadable<RuleSet>, String> {
    let known: Arc<RuleSets> = context.get_or_create_state("waf", || Ok(RuleSets::default()))?;
    let fails_open =
        move |error: &LoadError| mode.map_or(error.is_detection_only, |it| it == WafMode::Detect);
    let settings = settings.clone();
    let mut fixed_error = None;
    let rules = if settings.rules.is_empty() {
        Reloadable::constant(match known.get_or_compile("", &settings) {
            Ok(rules) => RuleSet::Loaded(rules),
            Err(error) if fails_open(&error) => {
                fixed_error =
                    Some(Diagnostic::error("invalid-middleware", format_errors(error.messages)));
                RuleSet::AllowAll
            }
            Err(error) => return Err(error.messages.join("; ")),
        })
    } else {
        let location = WatchedPath::Folder(settings.rules.as_str().into());
        context.load_and_watch(
            "waf.rules",
            location,
            move |content, before: Option<&RuleSet>, faults| {
                let found = match content {
                    Ok(listing) => {
                        known.get_or_compile(&String::from_utf8_lossy(&listing), &settings)
                    }
                    Err(error) => {
                        let message = describe_unreadable(&settings.rules, &error.to_string());
                        let folder = RuleDirectory::read(&settings.rules);
                        Err(LoadError::new(vec![message], &folder.ordered_sources(&settings)))
                    }
                };
                let error = match found {
                    Ok(rules) => match before.and_then(|before| before.find_emptied_file(&rules)) {
                        Some(file) => LoadError {
                            messages: vec![format!("{file}:1: {EMPTY_FILE_MESSAGE}")],
                            is_detection_only: false,
                        },
                        None => return Ok(RuleSet::Loaded(rules)),
                    },
                    Err(error) => error,
                };
                let fallback = match before {
                    Some(last_good @ RuleSet::Loaded(_)) => last_good.clone(),
                    _ if fails_open(&error) => RuleSet::AllowAll,
                    Some(_) => RuleSet::DenyAll,
                    None => return Err(format_errors(error.messages)),
                };
                faults.push(format_errors(error.messages));
                Ok(fallback)
            },
        )?
    };
    let current = rules.clone();
    let diagnostics =
        move || fixed_error.iter().cloned().chain(current.load().warnings()).collect();
    context.expose_state(Arc::new(RuntimeDiagnostics::new(diagnostics)));
    Ok(rules)
}

impl RuleSet {
    /// Returns a file that is empty in `new` and was not in the active rules.
    fn find_emptied_file<'a>(&self, new: &'a CompiledRules) -> Option<&'a String> {
        let Self::Loaded(active) = self else { return None };
        new.empty_files.iter().find(|it| !active.empty_files.contains(it))
    }

    fn warnings(&self) -> Vec<Diagnostic> {
        let Self::Loaded(rules) = self else { return Vec::new() };
        let more = rules.warnings.len().saturating_sub(WARNINGS_MAX);
        let listed = rules.warnings.iter().take(WARNINGS_MAX).map(ToString::to_string);
        let messages = listed.chain((more > 0).then(|| format!("{more} more warnings")));
        messages.map(|it| Diagnostic::warning("not-supported-yet", format!("waf: {it}"))).collect()
    }
}

impl LoadError {
    fn new(messages: Vec<String>, layout: &RuleSources<'_>) -> Self {
        // Detection is the default, but only an explicit directive outweighs a file whose content
        // is lost.
        let is_complete =
            !layout.is_engine_mode_uncertain && layout.empty_files.borrow().is_empty();
        let default =
            RuleSource { name: "default".into(), text: "SecRuleEngine DetectionOnly".into() };
        let sources: Vec<RuleSource> =
            is_complete.then_some(default).into_iter().chain(layout.sources.clone()).collect();
        Self { messages, is_detection_only: CompiledRules::is_detection_only(&sources, layout) }
    }
}

fn describe_unreadable(directory: &str, error: &str) -> String {
    match std::fs::exists(directory) {
        Ok(false) => format!(
            "failed to read directory {directory}: it does not exist; unpack a Core Rule Set 4 \
             release from {CRS_RELEASES_URL} there"
        ),
        _ => format!("failed to read directory {directory}: {error}"),
    }
}

/// Formats only the first errors, because later ones often follow from them.
fn format_errors(errors: Vec<String>) -> String {
    let more = errors.len().saturating_sub(REPORTED_ERRORS_MAX);
    let mut message = errors.into_iter().take(REPORTED_ERRORS_MAX).collect::<Vec<_>>().join("; ");
    if more > 0 {
        message += &format!("; and {more} more");
    }
    format!("waf: {message}")
}

impl RuleSets {
    /// Returns the compiled rules, reusing those of another middleware if possible. `listing` holds
    /// all file names and content digests.
    fn get_or_compile(
        &self,
        listing: &str,
        settings: &Settings,
    ) -> Result<Arc<CompiledRules>, LoadError> {
        let key = RuleSetKey {
            file_listing: listing.into(),
            has_mode: !settings.mode.is_empty(),
            settings: Settings { mode: String::new(), body_limits: Vec::new(), ..settings.clone() },
        };
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|(_, rules)| rules.strong_count() > 0);
        let same = known.iter().find(|(it, _)| *it == key).and_then(|(_, rules)| rules.upgrade());
        if let Some(rules) = same {
            return Ok(rules);
        }
        let folder = RuleDirectory::read(&settings.rules);
        let mut layout = folder.ordered_sources(settings);
        let rules =
            compile_rules(&mut layout, settings).map_err(|it| LoadError::new(it, &layout))?;
        let rules = Arc::new(rules);
        known.push((key, Arc::downgrade(&rules)));
        Ok(rules)
    }
}

fn compile_rules(
    layout: &mut RuleSources<'_>,
    settings: &Settings,
) -> Result<CompiledRules, Vec<String>> {
    if !layout.errors.is_empty() {
        return Err(layout.errors.clone());
    }
    let exclusions = exclusions::compile(&settings.allow).map_err(|error| vec![error])?;
    let mut rules =
        CompiledRules::load(&layout.sources, layout, &waf::RuleSetOptions { exclusions })
            .map_err(|problems| problems.iter().map(ToString::to_string).collect::<Vec<_>>())?;
    let empty = layout.empty_files.borrow().clone();
    // An empty file is taken for a placeholder, unless the rules or their engine state seem to be
    // lost with it.
    let lacks_engine =
        layout.has_only_inline_directives && settings.mode.is_empty() && rules.engine.is_none();
    if !empty.is_empty() && (rules.is_empty() || lacks_engine) {
        return Err(empty.iter().map(|name| format!("{name}:1: {EMPTY_FILE_MESSAGE}")).collect());
    }
    empty.iter().for_each(|name| layout.warn(name, EMPTY_FILE_MESSAGE));
    rules.empty_files.extend(empty);
    if rules.is_empty() && !settings.rules.is_empty() {
        layout.warn("directives", "the loaded files contain no rule");
    }
    rules.warnings.append(&mut layout.warnings);
    Ok(rules)
}

const EMPTY_FILE_MESSAGE: &str = "the file is empty; restore it, or add a comment";
const REPORTED_ERRORS_MAX: usize = 3;
const WARNINGS_MAX: usize = 100;
