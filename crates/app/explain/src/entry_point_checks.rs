//! Simulates the TLS handshake, the connection and request validation at an entry point.

use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use exchange::{ClientConnectionInfo, Request, TlsInfo};
use proxy::EntryPointSettings;
use proxy::dry_run::{self, LocalResponse};
use routing::Route;
use tls::{CertificateInfo, HandshakeRejection, ServerConfigSelection, ServerSettings};

use crate::request::ParsedRequest;
use crate::{CertificateSummary, ExplainableConfig, GeneratedResponse, TlsStep, explanation};

/// The result of presenting a request to an entry point.
pub(crate) struct Admission {
    pub(crate) connection: Rc<ClientConnectionInfo>,
    pub(crate) tls: Option<TlsStep>,
    /// The validated request, or the response if it is rejected.
    pub(crate) request: Result<Request, GeneratedResponse>,
}

impl Admission {
    pub(crate) fn new(
        config: &ExplainableConfig,
        parsed: &ParsedRequest<'_>,
        settings: &EntryPointSettings,
    ) -> Self {
        let routes = config.snapshot.entry_points.get(&settings.name);
        let peer = SocketAddr::new(parsed.client_ip, CLIENT_PORT);
        let local = match settings.ports().contains(&parsed.port()) {
            true => settings.address_at(parsed.port()),
            false => settings.address,
        };
        let connect = |tls| ClientConnectionInfo::new(peer, local, Arc::clone(&settings.name), tls);
        let handshake = routes.filter(|_| parsed.is_tls).map(|routes| {
            let name = parsed.server_name();
            let (mut tls, options) =
                simulate_handshake(&routes.tls, parsed.host(), settings.address);
            let order = name.filter(|_| tls.is_default_certificate);
            let order =
                order.and_then(|name| config.acme_orders.iter().find(|it| it.covers(&name)));
            if let Some(order) = order {
                tls.why = format!("{}; {order}", tls.why);
            }
            (tls, options)
        });
        let (tls, info) = match handshake {
            None => (None, None),
            Some((tls, Ok(options))) => (Some(tls), Some(simulated_tls_info(parsed, options))),
            Some((tls, Err(refusal))) => {
                let text = format!("the TLS handshake is rejected: {}", rejection_message(refusal));
                let request =
                    Err(GeneratedResponse { status: None, reason: None, text, redirect_url: None });
                let connection = Rc::new(connect(None));
                return Self { connection, tls: Some(tls), request };
            }
        };
        let mut connection = Rc::new(connect(info));
        let request = dry_run::admit(settings, &mut connection, &parsed.encode_head())
            .map_err(describe_response);
        Self { connection, tls, request }
    }

    /// Returns the router that matches the request.
    pub(crate) fn match_route<'r>(&self, config: &'r ExplainableConfig) -> Option<&'r Arc<Route>> {
        config.snapshot.find_route(self.request.as_ref().ok()?, &self.connection)
    }
}

/// Selects the TLS options and certificate. Also returns the name of the options, or why the
/// handshake is rejected.
pub(crate) fn simulate_handshake(
    settings: &ServerSettings,
    host: &str,
    local: SocketAddr,
) -> (TlsStep, Result<Arc<str>, HandshakeRejection>) {
    let address = host.parse::<IpAddr>().ok();
    let host = address
        .map_or_else(|| host.trim_end_matches('.').to_ascii_lowercase(), |it| it.to_string());
    // Clients send no SNI for an IP address.
    let server_name = Some(host.as_str()).filter(|host| address.is_none() && !host.is_empty());
    let local_ip = address.filter(|_| local.ip().is_unspecified()).unwrap_or(local.ip());
    let options = match settings.select(server_name, Some(local_ip)) {
        ServerConfigSelection::Options { name, .. } => name,
        ServerConfigSelection::Refused(refusal) => {
            let why = rejection_message(refusal).to_owned();
            return (TlsStep { why, ..TlsStep::default() }, Err(refusal));
        }
    };
    let shown = settings.served_certificate(server_name, Some(local_ip));
    let name = server_name.unwrap_or("the IP address");
    let why = match &shown {
        None => "no certificate is available".to_owned(),
        Some(shown) if shown.is_default => match server_name {
            None => "the client sends no SNI, so the default certificate is served".to_owned(),
            Some(_) => {
                format!("no certificate matches {name}, so the default certificate is served")
            }
        },
        Some(_) => format!("the certificate matches {name}"),
    };
    let certificate = shown.map(|shown| {
        let info = shown.certificate.info();
        // `why` already reports a default certificate for other names.
        let name_error =
            info.name_error(&host).filter(|_| !shown.is_default || info.matches(&host));
        CertificateSummary {
            subject: info.common_name.clone(),
            names: info.server_names.clone(),
            not_after: util::rfc3339::format(info.not_after),
            trouble: validity_error(info).or(name_error),
        }
    });
    let tls = TlsStep {
        options: Some(options.to_string()),
        certificate,
        is_default_certificate: shown.is_some_and(|shown| shown.is_default),
        why,
    };
    (tls, Ok(options))
}

/// Returns why clients reject a certificate, if it has expired or is not valid yet.
fn validity_error(info: &CertificateInfo) -> Option<String> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if info.not_after < now {
        return Some(format!("expired on {}", util::rfc3339::format(info.not_after)));
    }
    let is_early = info.not_before > now;
    is_early.then(|| format!("is not valid before {}", util::rfc3339::format(info.not_before)))
}

fn rejection_message(rejection: HandshakeRejection) -> &'static str {
    match rejection {
        HandshakeRejection::BrokenOptions => "the TLS options for this host are invalid or missing",
        HandshakeRejection::UnrecognizedName => {
            "sniStrict is set and no certificate matches the server name"
        }
        HandshakeRejection::NoQuic => "the TLS options for this host do not allow HTTP/3",
    }
}

/// Returns the TLS parameters that a modern client would negotiate.
fn simulated_tls_info(parsed: &ParsedRequest<'_>, options_name: Arc<str>) -> TlsInfo {
    TlsInfo {
        server_name: parsed.server_name().map(Arc::from),
        options_name,
        version: "1.3",
        cipher: "TLS_AES_128_GCM_SHA256",
        peer_certificates: Vec::new().into(),
        client_subject: None,
        client_auth: Default::default(),
    }
}

/// Describes a response that the data plane generates itself.
pub(crate) fn describe_response(local_response: LocalResponse) -> GeneratedResponse {
    let mut text = format!(
        "{} {}",
        local_response.status.as_u16(),
        exchange::status_text(local_response.status)
    );
    if let Some(detail) = local_response.detail {
        text.push_str(&format!(" ({detail})"));
    }
    let reason = local_response.reason.map(|reason| reason.as_str().to_owned());
    GeneratedResponse {
        status: Some(local_response.status.as_u16()),
        reason,
        text,
        redirect_url: None,
    }
}

/// Describes a request as routers see it.
pub(crate) fn describe_request(
    request: &Request,
    connection: &ClientConnectionInfo,
) -> explanation::NormalizedRequest {
    let scheme = if connection.is_tls() { "https" } else { "http" };
    let authority = String::from_utf8_lossy(request.authority.raw().as_bytes());
    explanation::NormalizedRequest {
        method: request.method.to_string(),
        url: format!("{scheme}://{authority}{}", request.target),
        host: request.authority.name().to_owned(),
        path: request.path().to_owned(),
        from: connection.peer.ip().to_canonical().to_string(),
    }
}

/// An arbitrary ephemeral source port.
const CLIENT_PORT: u16 = 49_152;
