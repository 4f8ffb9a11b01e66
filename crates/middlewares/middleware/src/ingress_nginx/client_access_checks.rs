//! `denylist-source-range`, and the `auth-tls-…` checks that run after the handshake.

use config::dynamic::{NginxAccessRestrictions, NginxIngressPath};
use exchange::IpRanges;
use exchange::{
    Exchange, Middleware, MiddlewareFlow, MiddlewarePhases, Preview, Response, StageState,
};
use http::StatusCode;

use super::client_certificates::CertificatePolicy;
use super::variables::client_ip;

pub(super) struct AccessCheck {
    location: NginxIngressPath,
    denied_ranges: IpRanges,
    certificate_policy: Option<CertificatePolicy>,
}

impl AccessCheck {
    pub(super) fn new(
        location: &NginxIngressPath,
        settings: &NginxAccessRestrictions,
    ) -> Result<Self, String> {
        Ok(Self {
            location: location.clone(),
            denied_ranges: IpRanges::parse(&settings.denied)?,
            certificate_policy: settings
                .certificate
                .as_ref()
                .map(CertificatePolicy::new)
                .transpose()?,
        })
    }
}

impl Middleware for AccessCheck {
    fn on_request(&self, exchange: &mut Exchange, _state: &mut StageState) -> MiddlewareFlow {
        if !self.denied_ranges.is_empty()
            && self.denied_ranges.contains(client_ip(exchange, &self.location))
        {
            return MiddlewareFlow::respond(Response::with_status_text(StatusCode::FORBIDDEN));
        }
        let terms = self.certificate_policy.as_ref();
        match terms.and_then(|terms| terms.denial_response(exchange, &self.location)) {
            Some(refusal) => MiddlewareFlow::respond(refusal),
            None => MiddlewareFlow::Continue,
        }
    }

    fn phases(&self) -> MiddlewarePhases {
        MiddlewarePhases::Request
    }

    fn preview(&self, scratch: &mut Exchange) -> Preview {
        Preview::from_request_phase(self, scratch)
    }
}

#[cfg(test)]
mod tests {
    use config::dynamic::IpStrategy;

    use super::*;
    use crate::fixture;

    fn check(denied: &str, depth: i64, forwarded_for: &str, expected: Option<u16>) {
        let strategy = IpStrategy { depth, ..IpStrategy::default() };
        let location =
            NginxIngressPath { ip_strategy: Some(strategy), ..NginxIngressPath::default() };
        let settings =
            NginxAccessRestrictions { denied: vec![denied.to_owned()], certificate: None };
        let access = AccessCheck::new(&location, &settings).expect("valid settings");
        let mut exchange = fixture::exchange("GET", "http://h/");
        if !forwarded_for.is_empty() {
            let fields = [("X-Forwarded-For", forwarded_for)];
            exchange.request.headers = fixture::headers(&fields);
        }
        let answer = fixture::run_request_phase(&access, &mut exchange);
        assert_eq!(
            answer.map(|answer| answer.status.as_u16()),
            expected,
            "{denied} {forwarded_for}"
        );
    }

    #[test]
    fn denylisted_ips_get_403() {
        check("192.0.2.0/24", 0, "", Some(403));
        check("10.0.0.0/8", 0, "10.1.2.3", None);
        check("10.0.0.0/8", 1, "1.2.3.4, 10.1.2.3", Some(403));
        check("192.0.2.0/24", 1, "1.2.3.4", None);
        // Nobody says where it comes from but the connection itself.
        check("192.0.2.0/24", 1, "", Some(403));
    }
}
