//! A single difference, with an example request.

use serde::Serialize;

use super::effective_settings::EffectiveSettings;
use super::route_format;
use super::settings_diff::RouteSettings;
use crate::request_tracer::RequestTrace;
use crate::{ExplainRequest, Explanation};

/// A request that is handled differently.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct RoutingChange {
    pub kind: ChangeKind,
    /// The causes of the difference, such as `service "shop@file"`. Changes with the same kind and
    /// causes form a group.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub causes: Vec<String>,
    pub request: ExplainRequest,
    /// How the old configuration handles the request, such as `router a@file → service x@file`.
    pub was: String,
    /// How the new configuration handles the request.
    pub is: String,
    /// The middleware that responds to this example on both sides. The difference affects only
    /// requests that it allows, such as those with valid credentials.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub behind: Option<String>,
    /// Other entry points with the same change.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub also_on: Vec<String>,
}

/// The category of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ChangeKind {
    /// An entry point was added or removed, or its settings changed.
    EntryPoint,
    /// A router matched the request, and none does now.
    NoLongerServed,
    /// No router matched the request, and one does now.
    NowServed,
    /// Ferrovia generates the response on one side only, or generates a different one.
    OtherAnswer,
    /// A different service handles the request.
    OtherService,
    /// The middlewares or their order changed.
    OtherMiddlewares,
    /// The request passes the same objects, but their settings changed.
    OtherSettings,
    /// The handshake selects a different certificate or different TLS options.
    OtherTls,
}

impl RoutingChange {
    pub(super) fn new(
        kind: ChangeKind,
        causes: Vec<String>,
        request: ExplainRequest,
        was: String,
        is: String,
    ) -> Self {
        Self { kind, causes, request, was, is, behind: None, also_on: Vec::new() }
    }

    /// Compares the traces of one request on both sides. Returns `None` if they are equivalent.
    pub(super) fn from_traces(
        request: ExplainRequest,
        (old, new): (&RequestTrace<'_>, &RequestTrace<'_>),
        (old_settings, new_settings): &(EffectiveSettings<'_>, EffectiveSettings<'_>),
    ) -> Option<Self> {
        let (one, other) = (&old.explanation, &new.explanation);
        if let Some((kind, causes)) = diff_responses(one, other) {
            let (was, is) = (route_format::format_route(one), route_format::format_route(other));
            return Some(Self::new(kind, causes, request, was, is));
        }
        let behind = match local_response_reason(one) {
            None => None,
            Some("middleware") => one.middlewares.last().map(|middleware| middleware.name.clone()),
            // These occur after the middlewares, which may respond to other requests.
            Some("no_router_matched" | "no_healthy_server") => None,
            // Another path may reach another location.
            Some(_) if one.services.iter().any(|service| service.kind == "nginx") => None,
            // Both sides reject the request for the same reason.
            Some(_) => return None,
        };
        let old_settings = RouteSettings::new(old_settings, old.route, one);
        let new_settings = RouteSettings::new(new_settings, new.route, other);
        let (kind, causes) = old_settings.difference(&new_settings)?;
        let (was, is) = match behind {
            None => route_format::format_route_pair(one, other),
            Some(_) => (old_settings.to_string(), new_settings.to_string()),
        };
        Some(Self { behind, ..Self::new(kind, causes, request, was, is) })
    }

    /// Returns a sort key that groups similar changes.
    pub(super) fn sort_key(&self) -> (ChangeKind, &[String], &str) {
        (self.kind, &self.causes, &self.request.url)
    }
}

/// Returns the difference if the responses themselves differ.
fn diff_responses(old: &Explanation, new: &Explanation) -> Option<(ChangeKind, Vec<String>)> {
    match (is_unrouted(old), is_unrouted(new)) {
        (true, true) => return None,
        (false, true) => return Some((ChangeKind::NoLongerServed, Vec::new())),
        (true, false) => return Some((ChangeKind::NowServed, Vec::new())),
        (false, false) => {}
    }
    let text = |explanation: &Explanation| match &explanation.answer {
        Some(answer) => answer.text.clone(),
        None => "the service's response".to_owned(),
    };
    if text(old) == text(new) {
        return None;
    }
    // The redirect target varies with the request.
    let brief = |explanation: &Explanation| {
        let redirect = explanation.answer.as_ref().filter(|answer| answer.redirect_url.is_some());
        match redirect.and_then(|answer| http::StatusCode::from_u16(answer.status?).ok()) {
            Some(status) => format!("{} {}", status.as_u16(), exchange::status_text(status)),
            None => text(explanation),
        }
    };
    let cause = match (brief(old), brief(new)) {
        (was, is) if was == is => format!("{was} to a different URL"),
        (was, is) => format!("{was} → {is}"),
    };
    Some((ChangeKind::OtherAnswer, vec![cause]))
}

/// Returns `true` if no router, or no child router, matches the request.
pub(super) fn is_unrouted(explanation: &Explanation) -> bool {
    local_response_reason(explanation) == Some("no_router_matched")
}

/// Returns the reason for a response that Ferrovia generates itself.
fn local_response_reason(explanation: &Explanation) -> Option<&str> {
    let answer = explanation.answer.as_ref()?;
    Some(answer.reason.as_deref().unwrap_or_default())
}
