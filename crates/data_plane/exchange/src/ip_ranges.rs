//! Configured lists of IP ranges.

use std::fmt;
use std::net::IpAddr;

use util::IpRange;

/// A list of IP addresses and CIDR ranges.
#[derive(Debug, Default)]
pub struct IpRanges(Vec<IpRange>);

impl IpRanges {
    /// Parses addresses and CIDR ranges.
    ///
    /// # Errors
    /// Traefik's message if an entry is invalid.
    pub fn parse(texts: &[String]) -> Result<Self, String> {
        let parse_range = |text: &String| {
            text.parse::<IpRange>().map_err(|_| {
                format!("parsing CIDR trusted IPs <nil>: invalid CIDR address: {text}")
            })
        };
        Ok(Self(texts.iter().map(parse_range).collect::<Result<_, _>>()?))
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|range| range.contains(address))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Formats the ranges in configuration syntax, separated by commas. Long lists are truncated.
impl fmt::Display for IpRanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, range) in self.0.iter().take(DISPLAYED_MAX).enumerate() {
            f.write_str(if index == 0 { "" } else { ", " })?;
            match range.first() == range.last() {
                true => write!(f, "{}", range.first())?,
                false => write!(f, "{range}")?,
            }
        }
        match self.0.len().saturating_sub(DISPLAYED_MAX) {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}

/// Maximum number of ranges displayed.
const DISPLAYED_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse_address as parse;

    #[test]
    fn ranges_match_plain_and_mapped_ipv4() {
        let ranges = ["1.2.3.4/24", "::ffff:10.0.0.0/104"].map(str::to_owned);
        let ranges = IpRanges::parse(&ranges).expect("valid ranges");
        let inside = |text: &str| ranges.contains(parse(text).expect("valid address"));
        assert!(inside("1.2.3.9") && inside("::ffff:1.2.3.9") && inside("10.9.9.9"));
        assert!(!inside("1.2.4.1") && !inside("11.0.0.0"));
    }
}
