//! ``PeerIP(`10.0.0.0/8`)``: matches the direct peer's address. Unlike `ClientIP`, it ignores the
//! client address that a trusted proxy reports.

use std::net::IpAddr;

use util::IpRange;

use crate::matchers::client_ip::parse_ranges;
use crate::matchers::{Definition, HttpMatcher};

pub(super) const DEFINITION: Definition =
    Definition { name: "PeerIP", argument_counts: &[1], build };

fn build(arguments: &[Vec<u8>]) -> Result<HttpMatcher, String> {
    let ranges = parse_ranges(arguments)
        .map_err(|reason| format!("initializing IP checker for PeerIP matcher: {reason}"))?;
    Ok(HttpMatcher::PeerIp(PeerIp { ranges }))
}

pub struct PeerIp {
    ranges: Box<[IpRange]>,
}

impl PeerIp {
    #[inline]
    pub fn matches(&self, address: IpAddr) -> bool {
        self.ranges.iter().any(|range| range.contains(address))
    }
}
