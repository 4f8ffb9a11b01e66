//! Parses the `traefik.ingress.kubernetes.io/…` annotations of Ingresses and Services.

use config::dynamic::{RouterObservability, RouterRespondingTimeouts, RouterTls, Sticky};
use config::labels::Labels;
use config::{Cause, Diagnostic};
use serde::Deserialize;

use crate::closed_hint::with_closed_hint;
use crate::object_store::Object;

/// The router annotations of an Ingress.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct RouterAnnotations {
    pub(super) path_matcher: String,
    pub(super) entry_points: Vec<String>,
    pub(super) middlewares: Vec<String>,
    pub(super) priority: i64,
    pub(super) rule_syntax: String,
    pub(super) tls: Option<RouterTls>,
    pub(super) observability: Option<RouterObservability>,
    pub(super) responding_timeouts: Option<RouterRespondingTimeouts>,
}

/// The annotations of a Service that configure how it is reached.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ServiceAnnotations {
    pub(super) servers_scheme: String,
    pub(super) servers_transport: String,
    pub(super) pass_host_header: Option<bool>,
    pub(super) middlewares: Vec<String>,
    pub(super) sticky: Option<Sticky>,
    #[serde(rename = "nativeLB")]
    pub(super) native_lb: Option<bool>,
    #[serde(rename = "nodePortLB")]
    pub(super) node_port_lb: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct IngressAnnotationRoot {
    router: RouterAnnotations,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct ServiceAnnotationRoot {
    service: ServiceAnnotations,
}

/// Parsed annotations and their diagnostics.
pub(super) struct ParsedAnnotations<T> {
    /// The annotations that could be parsed.
    pub(super) annotations: T,
    /// `false` if an error in them could leave a route unprotected.
    pub(super) is_safe_to_serve: bool,
    /// The lowercase keys, such as `router.tls`, that are left out because their values are invalid.
    pub(super) invalid_keys: Vec<String>,
    pub(super) diagnostics: Vec<Diagnostic>,
}

pub(super) fn parse_ingress(object: &Object) -> ParsedAnnotations<RouterAnnotations> {
    let ParsedAnnotations { annotations, is_safe_to_serve, invalid_keys, diagnostics } =
        parse::<IngressAnnotationRoot>(object);
    ParsedAnnotations {
        annotations: annotations.router,
        is_safe_to_serve,
        invalid_keys,
        diagnostics,
    }
}

pub(super) fn parse_service(object: &Object) -> ParsedAnnotations<ServiceAnnotations> {
    let ParsedAnnotations { annotations, is_safe_to_serve, invalid_keys, diagnostics } =
        parse::<ServiceAnnotationRoot>(object);
    ParsedAnnotations {
        annotations: annotations.service,
        is_safe_to_serve,
        invalid_keys,
        diagnostics,
    }
}

fn parse<T: Default + serde::de::DeserializeOwned>(object: &Object) -> ParsedAnnotations<T> {
    let origin = object.location("annotation").to_string();
    let pairs = object.annotations.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let decode = |pairs: &[(&str, &str)]| {
        Labels::from_annotations(&origin, PREFIX, pairs.iter().copied()).decode_settings::<T>()
    };
    let pairs = Vec::from_iter(pairs);
    let mut decoded = decode(&pairs);

    for found in decoded.diagnostics.iter_mut().filter(|_| object.source_tree.is_some()) {
        let name = found.place.as_ref().and_then(|place| place.file.strip_prefix(&*origin));
        if let Some(name) = name.map(|name| name.trim().to_owned()) {
            found.place = Some(object.location(&name));
        }
    }
    let value = decoded.value.take();
    // Traefik: any unknown key drops the whole Ingress.
    let is_safe_to_serve = value.is_some() && decoded.diagnostics.iter().all(is_ignorable);
    let diagnostics = decoded.diagnostics.into_iter();
    let diagnostics =
        diagnostics.map(|it| if is_ignorable(&it) { it } else { with_closed_hint(it) });
    let diagnostics = diagnostics.chain(unknown_section_warnings(object)).collect();
    let mut invalid_keys = Vec::new();
    // The routers that fail closed need the valid annotations to match the same requests.
    let annotations = value.unwrap_or_else(|| {
        let (valid, invalid): (Vec<_>, Vec<_>) =
            pairs.iter().partition(|pair| decode(&[**pair]).value.is_some());
        let keys = invalid.iter().filter_map(|(name, _): &(&str, &str)| name.split_once('/'));
        invalid_keys.extend(keys.map(|(_, key)| key.to_ascii_lowercase()));
        decode(&valid).value.unwrap_or_default()
    });
    ParsedAnnotations { annotations, is_safe_to_serve, invalid_keys, diagnostics }
}

/// Warns about annotations outside `router` and `service`. Traefik ignores them, and many clusters
/// still have those of its version 1.
fn unknown_section_warnings(object: &Object) -> impl Iterator<Item = Diagnostic> {
    object.annotations.keys().filter_map(|name| {
        let section = name.strip_prefix(PREFIX)?.strip_prefix('/')?.split('.').next()?;
        let is_known = ["router", "service"].iter().any(|it| it.eq_ignore_ascii_case(section));
        (!is_known).then(|| {
            Diagnostic::warning("unknown-key", format!("the annotation {name} has no effect"))
                .with_hint("the key after the slash must start with \"router.\" or \"service.\"")
                .with_location(Some(object.location(name)))
        })
    })
}

/// Returns `true` if ignoring the annotation cannot lift a restriction.
fn is_ignorable(diagnostic: &Diagnostic) -> bool {
    let Some(unknown) = diagnostic.unknown_key() else {
        return !diagnostic.is_error() && diagnostic.cause() != Some(&Cause::MalformedKey);
    };
    match diagnostic.key_path().split(['.', '[']).collect::<Vec<_>>()[..] {
        ["router", "observability" | "respondingTimeouts", ..]
        | ["router", "tls", "domains", ..]
        | ["service", "sticky", ..] => true,
        ["service"] => unknown.cannot_restrict_by_name(),
        _ => unknown.is_harmless(),
    }
}

pub(super) const PREFIX: &str = "traefik.ingress.kubernetes.io";
