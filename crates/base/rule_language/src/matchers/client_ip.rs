//! hot path
//!
//! `ClientIP`: matches the client IP against an address or CIDR range. Never reads headers.

use std::net::IpAddr;

use util::IpRange;

use crate::matchers::{Definition, HttpMatcher, MatcherCondition};
use crate::symbolic_condition::Term;

pub(super) const DEFINITION: Definition =
    Definition { name: "ClientIP", argument_counts: &[1], build };

fn build(arguments: &[Vec<u8>]) -> Result<HttpMatcher, String> {
    let ranges = parse_ranges(arguments)
        .map_err(|reason| format!("initializing IP checker for ClientIP matcher: {reason}"))?;
    Ok(HttpMatcher::ClientIp(ClientIp { ranges }))
}

pub struct ClientIp {
    pub(super) ranges: Box<[IpRange]>,
}

impl ClientIp {
    #[inline]
    pub fn matches(&self, address: IpAddr) -> bool {
        self.ranges.iter().any(|range| range.contains(address))
    }
}

impl MatcherCondition for ClientIp {
    fn terms(&self) -> Vec<Term<'_>> {
        vec![Term::ClientIp(&self.ranges)]
    }
}

/// Parses addresses and CIDR ranges. An IPv6 range contains no IPv4 addresses, not even `::/0`.
pub(crate) fn parse_ranges(arguments: &[Vec<u8>]) -> Result<Box<[IpRange]>, String> {
    arguments
        .iter()
        .map(|argument| {
            let text = String::from_utf8_lossy(argument);
            IpRange::parse_strict(&text).ok_or_else(|| {
                // Traefik: prints the range that failed to parse, which is nil.
                format!("parsing CIDR trusted IPs <nil>: invalid CIDR address: {text}")
            })
        })
        .collect()
}
