//! What is certainly not meant in a configuration that works: findings beyond errors.
//!
//! Nothing is said that could be as the user wants it: a configuration without faults has no advice.
//! Working it out takes time, so it is done after a snapshot went live, or when somebody asks.

mod certificates;
mod chain;
mod exposure;
mod paths;
mod routers;
mod scripts;
mod services;
#[cfg(test)]
mod tests;
mod unused;

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use config::decode_dynamic::Kind;
use config::static_config::{EntryPoint, Providers, StaticConfiguration};
use config::{Diagnostic, Place};
use provider::Update;
use routing::compile::Runtime;

use super::Evaluated;
use super::places::Places;
use crate::aggregate::{INTERNAL, Id, Merged};

impl Evaluated {
    /// Finds what works but is certainly not meant: objects without use, routers that get no
    /// requests, middlewares that undo each other, certificates near their end. `updates` are those
    /// that were evaluated. Takes a tenth of a second for ten thousand routers.
    pub fn advise(
        &self,
        static_configuration: &StaticConfiguration,
        updates: &[&Update],
        now: SystemTime,
    ) -> Vec<Diagnostic> {
        let now = now.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        let mut advisor = Advisor {
            static_configuration,
            evaluated: self,
            runtime: &self.runtime,
            merged: &self.merged,
            places: Places::new(updates),
            is_sound: !self.diagnostics.iter().any(Diagnostic::is_error),
            now: i64::try_from(now).unwrap_or(i64::MAX),
            found: BTreeMap::new(),
        };
        advisor.routers();
        advisor.exposure();
        advisor.unused();
        advisor.chains();
        advisor.services();
        advisor.scripts();
        advisor.certificates();
        advisor.finish()
    }
}

struct Advisor<'a> {
    static_configuration: &'a StaticConfiguration,
    evaluated: &'a Evaluated,
    runtime: &'a Runtime,
    merged: &'a Merged,
    places: Places<'a>,
    /// Whether there are no errors. What is broken may have been meant to name anything.
    is_sound: bool,
    /// Unix seconds.
    now: i64,
    found: BTreeMap<&'static str, Found>,
}

/// What was found of one kind.
#[derive(Default)]
struct Found {
    diagnostics: Vec<Diagnostic>,
    more: usize,
}

impl<'a> Advisor<'a> {
    /// Adds a finding about a value of an object.
    fn say(&mut self, code: &'static str, id: &Id, field: &str, message: String, hint: &str) {
        let about = id.to_string();
        self.say_at(code, about, |places| places.find(id, field), message, hint);
    }

    /// Adds a finding. Where it stands is looked up only if the finding is told.
    fn say_at(
        &mut self,
        code: &'static str,
        about: String,
        place: impl FnOnce(&Places<'a>) -> Option<Place>,
        message: String,
        hint: &str,
    ) {
        let found = self.found.entry(code).or_default();
        if found.diagnostics.len() >= FINDINGS_MAX {
            found.more += 1;
            return;
        }
        let diagnostic = match code {
            // Clients refuse it, so nothing works.
            "certificate-expired" => Diagnostic::error(code, message),
            _ => Diagnostic::warning(code, message),
        };
        let diagnostic = diagnostic.about(about).hint(hint);
        found.diagnostics.push(diagnostic.at(place(&self.places)));
    }

    fn finish(self) -> Vec<Diagnostic> {
        let mut all = Vec::new();
        for (code, Found { diagnostics, more }) in self.found {
            all.extend(diagnostics);
            if more > 0 {
                let message = format!("{more} more findings of this kind are not listed");
                all.push(Diagnostic::warning(code, message));
            }
        }
        all
    }

    /// Tells whether all there is to know is known: no provider may deliver what is served elsewhere.
    fn knows_all_providers(&self) -> bool {
        let others = Providers {
            file: None,
            providers_throttle_duration: Providers::default().providers_throttle_duration,
            precedence: Vec::new(),
            ..self.static_configuration.providers.clone()
        };
        self.is_sound && others == Providers::default()
    }

    /// The entry points that a router is served on.
    fn entry_points(&self, names: &[std::sync::Arc<str>]) -> Vec<&'a EntryPoint> {
        let named = &self.static_configuration.entry_points;
        names.iter().filter_map(|name| named.get(&**name)).collect()
    }
}

/// Tells whether an object is one that users wrote.
fn is_users(name: &str) -> bool {
    !name.strip_suffix(INTERNAL).is_some_and(|name| name.ends_with('@'))
}

/// The router of this name, as users know it.
fn router(name: &str) -> Id {
    Id::new(Kind::Router, name)
}

/// The provider that makes a router with TLS and one without it for each path.
const INGRESS_NGINX: &str = "kubernetesingressnginx";
/// Nobody mends more of one kind at a time, and ten thousand lines in the log help nobody.
const FINDINGS_MAX: usize = 100;
