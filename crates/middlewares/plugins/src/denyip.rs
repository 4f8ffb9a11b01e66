//! `denyip`: an IP denylist.

use std::net::IpAddr;
use std::time::SystemTime;

use config::dynamic as settings;
use exchange::header_names::X_FORWARDED_FOR;
use exchange::{AddressLists, IpRanges};
use exchange::{
    Exchange, Middleware, MiddlewareFlow, MiddlewarePhases, Preview, Response, StageState,
    parse_ignoring_port,
};
use http::StatusCode;
use util::IpRange;

use crate::client_ip::peer_ip;

pub(crate) struct Denyip {
    denied_ranges: IpRanges,
    lists: AddressLists,
}

impl Denyip {
    pub(crate) fn new(settings: &settings::Denyip) -> Result<Self, String> {
        if settings.ip_deny_list.is_empty() && settings.source_lists.is_empty() {
            return Err("ipDenyList is empty: no client would be denied".to_owned());
        }
        Ok(Self {
            denied_ranges: IpRanges::parse(&settings.ip_deny_list)?,
            lists: AddressLists::new(&settings.source_lists),
        })
    }

    /// Checks the peer address and all `X-Forwarded-For` entries. The entry point accepts that
    /// header only from trusted proxies.
    fn find_denied(&self, exchange: &Exchange) -> Option<IpAddr> {
        let named = exchange.request.headers.list_elements(X_FORWARDED_FOR);
        let mut hops = named.filter_map(parse_ignoring_port).chain([peer_ip(exchange)]).peekable();
        let first_hop = *hops.peek()?;
        let reported_client = exchange.connection.proxy_ip.map(|_| peer_ip(exchange));
        hops.find(|&address| {
            let is_client = address == first_hop || Some(address) == reported_client;
            self.denied_ranges.contains(address)
                || self.lists.denies(address) && !self.is_exempt(exchange, address, is_client)
        })
    }

    /// Address lists skip trusted proxies, because published lists contain the private ranges. A
    /// client in a trusted range may be such a proxy's health check, so only an entry that singles
    /// it out denies it.
    fn is_exempt(&self, exchange: &Exchange, address: IpAddr, is_client: bool) -> bool {
        let own_proxies = exchange.connection.own_proxies.as_deref();
        let Some(trusted) = own_proxies.and_then(|it| it.narrowest_range(address)) else {
            return false;
        };
        let is_narrower = |entry: IpRange| entry.prefix_len() > trusted.prefix_len();
        !(is_client && self.lists.narrowest_denied(address).is_some_and(is_narrower))
    }
}

impl Middleware for Denyip {
    fn on_request(&self, exchange: &mut Exchange, _state: &mut StageState) -> MiddlewareFlow {
        // Checked on both sides of the lookup, because a list may arrive or vanish during it.
        let was_missing = self.lists.find_missing().is_some();
        match self.find_denied(exchange) {
            Some(_) => MiddlewareFlow::respond(Response::new(StatusCode::FORBIDDEN)),
            None if was_missing || self.lists.find_missing().is_some() => {
                MiddlewareFlow::respond(Response::missing_address_list())
            }
            None => MiddlewareFlow::Continue,
        }
    }

    fn phases(&self) -> MiddlewarePhases {
        MiddlewarePhases::Request
    }

    fn preview(&self, scratch: &mut Exchange) -> Preview {
        let clause = match self.find_denied(scratch) {
            Some(address) => {
                let entry = self.lists.describe_entry(address, SystemTime::now());
                let entry = entry.unwrap_or_else(|| self.denied_ranges.to_string());
                Some(format!("the client IP is in {entry}"))
            }
            None => self.lists.find_missing().map(|it| format!("address list {it:?} is missing")),
        };
        Preview::from_request_phase(self, scratch).with_clause(&clause.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{self, StubService};

    #[test]
    fn denied_ip_in_x_forwarded_for_is_blocked() {
        let settings = settings::Denyip {
            ip_deny_list: vec!["203.0.113.0/24".to_owned()],
            ..Default::default()
        };
        let denyip = Denyip::new(&settings).expect("a list");
        let check = |client: &str, named: &str, is_denied: bool| {
            let fields = [("x-forwarded-for", named)];
            let exchange = fixture::exchange(client, "/", &fields, StubService(200, ""));
            assert_eq!(denyip.find_denied(&exchange).is_some(), is_denied, "{client} {named}");
        };
        check("203.0.113.9", "", true);
        check("10.0.0.1", "203.0.113.9", true);
        check("10.0.0.1", "é, 203.0.113.9", true);
        check("10.0.0.1", "203.0.113.9:4711, 198.51.100.1", true);
        check("10.0.0.1", "198.51.100.1", false);
        assert!(Denyip::new(&settings::Denyip::default()).is_err(), "it would refuse nobody");
    }
}
