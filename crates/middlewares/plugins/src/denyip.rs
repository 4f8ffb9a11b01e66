//! `denyip`: an IP denylist.

use config::dynamic as settings;
use exchange::IpRanges;
use exchange::header_names::X_FORWARDED_FOR;
use exchange::{
    Exchange, Middleware, MiddlewareFlow, MiddlewarePhases, Preview, Response, StageState,
    parse_ignoring_port,
};
use http::StatusCode;

use crate::client_ip::peer_ip;

pub(crate) struct Denyip {
    denied_ranges: IpRanges,
}

impl Denyip {
    pub(crate) fn new(settings: &settings::Denyip) -> Result<Self, String> {
        if settings.ip_deny_list.is_empty() {
            return Err("ipDenyList is empty: no client would be denied".to_owned());
        }
        Ok(Self { denied_ranges: IpRanges::parse(&settings.ip_deny_list)? })
    }

    /// Checks the peer address and all `X-Forwarded-For` entries. The entry point accepts that
    /// header only from trusted proxies.
    fn denies(&self, exchange: &Exchange) -> bool {
        let named = exchange.request.headers.list_elements(X_FORWARDED_FOR);
        let mut all = named.filter_map(parse_ignoring_port).chain([peer_ip(exchange)]);
        all.any(|address| self.denied_ranges.contains(address))
    }
}

impl Middleware for Denyip {
    fn on_request(&self, exchange: &mut Exchange, _state: &mut StageState) -> MiddlewareFlow {
        match self.denies(exchange) {
            true => MiddlewareFlow::respond(Response::new(StatusCode::FORBIDDEN)),
            false => MiddlewareFlow::Continue,
        }
    }

    fn phases(&self) -> MiddlewarePhases {
        MiddlewarePhases::Request
    }

    fn preview(&self, scratch: &mut Exchange) -> Preview {
        match Preview::from_request_phase(self, scratch) {
            refused if refused.is_response() => {
                refused.with_clause(&format!("the client IP is in {}", self.denied_ranges))
            }
            passed => passed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{self, StubService};

    #[test]
    fn denied_ip_in_x_forwarded_for_is_blocked() {
        let settings = settings::Denyip { ip_deny_list: vec!["203.0.113.0/24".to_owned()] };
        let denyip = Denyip::new(&settings).expect("a list");
        let check = |client: &str, named: &str, is_denied: bool| {
            let fields = [("x-forwarded-for", named)];
            let exchange = fixture::exchange(client, "/", &fields, StubService(200, ""));
            assert_eq!(denyip.denies(&exchange), is_denied, "{client} {named}");
        };
        check("203.0.113.9", "", true);
        check("10.0.0.1", "203.0.113.9", true);
        check("10.0.0.1", "é, 203.0.113.9", true);
        check("10.0.0.1", "203.0.113.9:4711, 198.51.100.1", true);
        check("10.0.0.1", "198.51.100.1", false);
        assert!(Denyip::new(&settings::Denyip::default()).is_err(), "it would refuse nobody");
    }
}
