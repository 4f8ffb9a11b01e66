//! Compares the TLS options and certificates selected for each SNI name.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use config::dynamic::TlsOptions;
use routing::EntryPointRoutes;
use routing::layer4::{ConnectionRouteMatch, TcpTlsMode};
use tls::{CertificateInfo, ServerConfigSelection};

use super::entry_points::EntryPointPair;
use super::{ChangeKind, DiffInput, RoutingChange};
use crate::ExplainRequest;
use crate::layer4::Client;

/// The TLS handshakes of an entry point on both sides.
pub(super) struct HandshakeComparison<'a> {
    inputs: (&'a DiffInput<'a>, &'a DiffInput<'a>),
    routes: (&'a EntryPointRoutes, &'a EntryPointRoutes),
    /// All names that have their own options or certificate on either side, plus one name that has
    /// neither.
    server_names: BTreeSet<String>,
    /// One session for each distinct pair of old and new options.
    distinct_sessions: Vec<TlsSession>,
}

/// A handshake that both sides accept.
#[derive(Clone, Debug)]
pub(super) struct TlsSession {
    /// The SNI name.
    pub(super) server_name: String,
    /// The old and new TLS options. A router accepts only requests negotiated with its own options.
    pub(super) options_names: (Arc<str>, Arc<str>),
}

impl<'a> HandshakeComparison<'a> {
    pub(super) fn new(
        inputs: (&'a DiffInput<'a>, &'a DiffInput<'a>),
        routes: (&'a EntryPointRoutes, &'a EntryPointRoutes),
    ) -> Self {
        let bound = routes.0.tls.hosts().chain(routes.1.tls.hosts());
        let certificates =
            [inputs.0, inputs.1].into_iter().flat_map(|side| certificate_names(side));
        let names = bound.chain(certificates).map(|name| name.replacen('*', "any", 1));
        let names = names.filter(|name| name.parse::<IpAddr>().is_err());
        let names = names.chain([UNCONFIGURED_HOST.to_owned()]).collect();
        let mut handshakes =
            Self { inputs, routes, server_names: names, distinct_sessions: Vec::new() };
        let mut seen = BTreeSet::new();
        for name in &handshakes.server_names {
            if let (Some(was), Some(is)) = handshakes.options_for_sni(name)
                && seen.insert((Arc::clone(&was), Arc::clone(&is)))
            {
                let session = TlsSession { server_name: name.clone(), options_names: (was, is) };
                handshakes.distinct_sessions.push(session);
            }
        }
        handshakes
    }

    /// Returns the sessions that can carry requests for `host`. Browsers send the host as SNI, but
    /// other clients may send any name. Returns `None` if only one side accepts a handshake for the
    /// host.
    pub(super) fn sessions_for_host(&self, host: &str) -> Option<Vec<TlsSession>> {
        let own = match self.options_for_sni(host) {
            (None, None) => None,
            (Some(was), Some(is)) => {
                Some(TlsSession { server_name: host.to_owned(), options_names: (was, is) })
            }
            _ => return None,
        };
        let is_other = |kind: &&TlsSession| {
            own.as_ref().is_none_or(|own| own.options_names != kind.options_names)
        };
        let others: Vec<TlsSession> =
            self.distinct_sessions.iter().filter(is_other).cloned().collect();
        Some(own.into_iter().chain(others).collect())
    }

    /// Returns the old and new options for a name. `None` means that the handshake is rejected.
    fn options_for_sni(&self, name: &str) -> (Option<Arc<str>>, Option<Arc<str>>) {
        (selected_options(self.routes.0, name), selected_options(self.routes.1, name))
    }

    /// Returns a change for each name whose handshake differs.
    pub(super) fn compare(&self, entry_points: EntryPointPair<'_>) -> Vec<RoutingChange> {
        let changes = self.server_names.iter().filter_map(|name| {
            let was = HandshakeOutcome::new(self.inputs.0, self.routes.0, name);
            let is = HandshakeOutcome::new(self.inputs.1, self.routes.1, name);
            let is_told = was != is && self.should_report(name, &was, &is);
            is_told.then(|| {
                let request = ExplainRequest {
                    url: format!("https://{name}:{}/", entry_points.1.address.port())
                        .replace(":443/", "/"),
                    entry_point: Some(entry_points.1.name.to_string()),
                    ..ExplainRequest::default()
                };
                let causes = was.differences(&is);
                RoutingChange::new(
                    ChangeKind::OtherTls,
                    causes,
                    request,
                    was.to_string(),
                    is.to_string(),
                )
            })
        });
        changes.collect()
    }

    fn should_report(
        &self,
        name: &str,
        old: &HandshakeOutcome<'_>,
        new: &HandshakeOutcome<'_>,
    ) -> bool {
        match (self.routes.0.https.may_match_host(name), self.routes.1.https.may_match_host(name)) {
            _ if old.options.is_some() != new.options.is_some() => true,
            (true, true) => true,
            (false, false)
                if old.certificate != new.certificate
                    && has_terminating_tcp_router(self.routes.0, name)
                    && has_terminating_tcp_router(self.routes.1, name) =>
            {
                true
            }
            // A client that sends this name may still request another host.
            (false, false) => old.options_name() != new.options_name(),
            // An added or removed host is reported as a router change.
            _ => false,
        }
    }
}

/// Returns the name of the selected TLS options, or `None` if the handshake is rejected.
fn selected_options(routes: &EntryPointRoutes, name: &str) -> Option<Arc<str>> {
    let name = name.parse::<IpAddr>().is_err().then_some(name);
    match routes.tls.select(name, None) {
        ServerConfigSelection::Options { name, .. } => Some(name),
        ServerConfigSelection::Refused(_) => None,
    }
}

/// Returns `true` if a TCP router serves the certificate for this name.
fn has_terminating_tcp_router(routes: &EntryPointRoutes, name: &str) -> bool {
    let client = Client::with_tls(Ipv4Addr::LOCALHOST.into(), name, Vec::new());
    let ConnectionRouteMatch::Tcp(route) = client.match_route(routes) else { return false };
    matches!(route.tls_mode, TcpTlsMode::Ended(_))
}

/// Returns the names for which a side has certificates.
fn certificate_names<'a>(side: &'a DiffInput<'_>) -> impl Iterator<Item = String> + 'a {
    let all = side.explainable.runtime.certificates.iter().flat_map(|all| all.iter_with_paths());
    all.flat_map(|(certificate, _)| certificate.info().server_names.iter().cloned())
}

/// The outcome of a handshake as the client sees it.
#[derive(PartialEq)]
struct HandshakeOutcome<'a> {
    /// `None` if the handshake is rejected.
    options: Option<(Arc<str>, Option<&'a TlsOptions>)>,
    /// `None` for the self-signed certificate, which is regenerated at each start.
    certificate: Option<&'a CertificateInfo>,
}

impl<'a> HandshakeOutcome<'a> {
    fn new(side: &'a DiffInput<'_>, routes: &'a EntryPointRoutes, name: &str) -> Self {
        let options = selected_options(routes, name).map(|options| {
            let settings = side.configuration.tls.options.get(&*options);
            (options, settings)
        });
        let shown = routes.tls.served_certificate(Some(name), None).filter(|_| options.is_some());
        let certificate = shown.and_then(|shown| {
            let certificates = side.explainable.runtime.certificates.as_ref()?;
            let is_own = shown.is_default && certificates.configured_default().is_none();
            (!is_own).then(|| shown.certificate.info())
        });
        Self { options, certificate }
    }

    fn options_name(&self) -> Option<&str> {
        self.options.as_ref().map(|(name, _)| &**name)
    }

    /// Lists the differences.
    fn differences(&self, other: &Self) -> Vec<String> {
        let mut causes = Vec::new();
        match (self.options_name(), other.options_name()) {
            (Some(was), Some(is)) if was != is => causes.push(format!("TLS options {was} → {is}")),
            (Some(name), Some(_)) if self.options != other.options => {
                causes.push(format!("settings of TLS options {name}"));
            }
            (Some(_), None) => causes.push("the handshake is rejected".to_owned()),
            (None, Some(_)) => causes.push("the handshake is no longer rejected".to_owned()),
            _ => {}
        }
        if self.certificate != other.certificate
            && self.options.is_some()
            && other.options.is_some()
        {
            causes.push("different certificate".to_owned());
        }
        causes
    }
}

impl std::fmt::Display for HandshakeOutcome<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Some(options) = self.options_name() else {
            return formatter.write_str("the handshake is rejected");
        };
        match self.certificate {
            Some(info) => write!(
                formatter,
                "certificate for {}, valid until {}",
                info.server_names.join(", "),
                util::rfc3339::format(info.not_after)
            )?,
            None => formatter.write_str("self-signed default certificate")?,
        }
        write!(formatter, "; TLS options {options}")
    }
}

/// A name that is unlikely to be configured.
const UNCONFIGURED_HOST: &str = "elsewhere.example";
