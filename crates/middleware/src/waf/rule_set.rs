//! The rules of a middleware, compiled once for all that have the same.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use config::Diagnostic;
use config::dynamic::Waf as Settings;
use exchange::{BuildContext, Kept, Live, LiveDiagnostics, Location};
use waf::Rules;

use super::Mode;
use super::sources::{Folder, allowances};

/// The rules of a middleware, or its behavior without them.
#[derive(Clone, Debug)]
pub(crate) enum RuleSet {
    Loaded(Arc<Rules>),
    /// They failed to load, and the configuration explicitly disables blocking.
    AllowAll,
    /// They failed to load, and may be meant to block.
    DenyAll,
}

struct LoadError {
    messages: Vec<String>,
    /// The directives explicitly disable blocking.
    is_detection_only: bool,
}

/// All rule sets in use, by what they were made of.
#[derive(Default)]
struct RuleSets(Mutex<Vec<(String, Weak<Rules>)>>);

impl Kept for RuleSets {}

/// Loads the rules and follows their folder.
///
/// # Errors
/// If they fail to load, unless blocking is explicitly disabled.
pub(super) fn follow(
    settings: &Settings,
    mode: Option<Mode>,
    context: &mut dyn BuildContext,
) -> Result<Live<RuleSet>, String> {
    let known: Arc<RuleSets> = context.shared("waf", || Ok(RuleSets::default()))?;
    let fails_open =
        move |error: &LoadError| mode.map_or(error.is_detection_only, |it| it == Mode::Detect);
    let settings = settings.clone();
    let mut fixed_error = None;
    let rules = if settings.rules.is_empty() {
        Live::fixed(match known.rules("", &settings) {
            Ok(rules) => RuleSet::Loaded(rules),
            Err(error) if fails_open(&error) => {
                fixed_error = Some(Diagnostic::error("invalid-middleware", told(error.messages)));
                RuleSet::AllowAll
            }
            Err(error) => return Err(error.messages.join("; ")),
        })
    } else {
        let location = Location::Folder(settings.rules.as_str().into());
        context.live("waf.rules", location, move |content, before: Option<&RuleSet>, faults| {
            let found = match content {
                Ok(listing) => known.rules(&String::from_utf8_lossy(&listing), &settings),
                Err(error) => {
                    let message = format!("the folder {}: {error}", settings.rules);
                    Err(LoadError::new(vec![message], &Folder::read(&settings.rules), &settings))
                }
            };
            let error = match found {
                Ok(rules) => return Ok(RuleSet::Loaded(rules)),
                Err(error) => error,
            };
            let fallback = match before {
                Some(last_good @ RuleSet::Loaded(_)) => last_good.clone(),
                _ if fails_open(&error) => RuleSet::AllowAll,
                Some(_) => RuleSet::DenyAll,
                None => return Err(told(error.messages)),
            };
            faults.push(told(error.messages));
            Ok(fallback)
        })?
    };
    let current = rules.clone();
    let diagnostics =
        move || fixed_error.iter().cloned().chain(current.load().warnings()).collect();
    context.show(Arc::new(LiveDiagnostics::new(diagnostics)));
    Ok(rules)
}

impl RuleSet {
    fn warnings(&self) -> Vec<Diagnostic> {
        let Self::Loaded(rules) = self else { return Vec::new() };
        let more = rules.warnings.len().saturating_sub(WARNINGS_MAX);
        let listed = rules.warnings.iter().take(WARNINGS_MAX).map(ToString::to_string);
        let messages = listed.chain((more > 0).then(|| format!("{more} more warnings")));
        messages.map(|it| Diagnostic::warning("not-supported-yet", format!("waf: {it}"))).collect()
    }
}

impl LoadError {
    fn new(messages: Vec<String>, folder: &Folder, settings: &Settings) -> Self {
        let layout = folder.layout(settings);
        Self { messages, is_detection_only: Rules::is_detection_only(&layout.sources, &layout) }
    }
}

/// Names the first ones, which the others often follow from.
fn told(errors: Vec<String>) -> String {
    let more = errors.len().saturating_sub(TOLD_MAX);
    let mut told = errors.into_iter().take(TOLD_MAX).collect::<Vec<_>>().join("; ");
    if more > 0 {
        told += &format!("; and {more} more");
    }
    format!("waf: {told}")
}

impl RuleSets {
    /// Gives the rules, which another middleware may have already. `listing` names all files with their contents' digests.
    fn rules(&self, listing: &str, settings: &Settings) -> Result<Arc<Rules>, LoadError> {
        // The mode is no part of them. Only whether there is one decides which files are required.
        let options = Settings { mode: settings.mode.is_empty().to_string(), ..settings.clone() };
        let key = format!("{listing}\n{options:?}");
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|(_, rules)| rules.strong_count() > 0);
        let same = known.iter().find(|(it, _)| *it == key).and_then(|(_, rules)| rules.upgrade());
        if let Some(rules) = same {
            return Ok(rules);
        }
        let folder = Folder::read(&settings.rules);
        let rules = load(&folder, settings).map_err(|it| LoadError::new(it, &folder, settings))?;
        let rules = Arc::new(rules);
        known.push((key, Arc::downgrade(&rules)));
        Ok(rules)
    }
}

fn load(folder: &Folder, settings: &Settings) -> Result<Rules, Vec<String>> {
    let mut layout = folder.layout(settings);
    if !layout.errors.is_empty() {
        return Err(layout.errors);
    }
    let allow = allowances(settings).map_err(|error| vec![error])?;
    let mut rules = Rules::read(&layout.sources, &layout, &waf::Settings { allow })
        .map_err(|problems| problems.iter().map(ToString::to_string).collect::<Vec<_>>())?;
    if rules.is_empty() && !settings.rules.is_empty() {
        layout.warn("directives", "the loaded files contain no rule");
    }
    rules.warnings.append(&mut layout.warnings);
    Ok(rules)
}

const TOLD_MAX: usize = 3;
const WARNINGS_MAX: usize = 100;
