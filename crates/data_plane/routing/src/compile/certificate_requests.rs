//! The certificates that a configuration requests from its resolvers.

use config::dynamic::TlsDomain;

use super::{ObjectStatus, RuntimeStatus};

/// One requested certificate.
pub struct CertificateRequest<'a> {
    pub resolver: &'a str,
    /// The names as written, the main one first.
    pub names: Vec<String>,
    /// The requester, such as `router "shop@docker"`.
    pub requester: String,
}

impl RuntimeStatus {
    /// Returns the requests of enabled routers and of the default certificate.
    pub fn certificate_requests(
        &self,
        includes_resolver: impl Fn(&str) -> bool,
    ) -> Vec<CertificateRequest<'_>> {
        let is_included = |resolver: &str| !resolver.is_empty() && includes_resolver(resolver);
        let mut requests = Vec::new();
        for (name, info) in &self.routers {
            if let Some(tls) = &info.router.tls
                && is_included(&tls.cert_resolver)
                && info.status != ObjectStatus::Disabled
            {
                let hostnames =
                    || info.rule.iter().flat_map(|rule| rule.certificate_names()).collect();
                for names in name_lists(&tls.domains, hostnames) {
                    let requester = format!("router {name:?}");
                    requests.push(CertificateRequest {
                        resolver: &tls.cert_resolver,
                        names,
                        requester,
                    });
                }
            }
        }
        for (name, info) in &self.tcp_routers {
            if let Some(tls) = &info.settings.tls
                && !tls.passthrough
                && is_included(&tls.cert_resolver)
                && info.status != ObjectStatus::Disabled
            {
                for names in name_lists(&tls.domains, || info.certificate_names()) {
                    let requester = format!("TCP router {name:?}");
                    requests.push(CertificateRequest {
                        resolver: &tls.cert_resolver,
                        names,
                        requester,
                    });
                }
            }
        }
        if let Some(order) = &self.default_certificate_order
            && is_included(&order.resolver)
        {
            requests.push(CertificateRequest {
                resolver: &order.resolver,
                names: order.domain.as_ref().map(main_and_sans).unwrap_or_default(),
                requester: "the default certificate".to_owned(),
            });
        }
        requests
    }
}

/// Returns the names of each certificate of a router. `tls.domains` replaces the rule's hostnames.
fn name_lists(domains: &[TlsDomain], hostnames: impl FnOnce() -> Vec<String>) -> Vec<Vec<String>> {
    if domains.is_empty() { vec![hostnames()] } else { domains.iter().map(main_and_sans).collect() }
}

fn main_and_sans(domain: &TlsDomain) -> Vec<String> {
    std::iter::once(&domain.main).chain(&domain.sans).cloned().collect()
}
