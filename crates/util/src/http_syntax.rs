//! Classification of hosts and characters.

use std::net::IpAddr;

/// Returns `true` for `localhost` and loopback addresses, with or without brackets. Names below
/// `localhost` do not count, because some resolvers send them to DNS.
pub fn is_loopback_host(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Returns `true` for a token character (RFC 9110, 5.6.2).
#[inline]
pub fn is_token_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_certain_loopback_hosts_count() {
        assert_eq!(["LocalHost", "127.0.0.2", "::1", "[::1]"].map(is_loopback_host), [true; 4]);
        assert_eq!(["", "0.0.0.0", "a.localhost", "127.a.test"].map(is_loopback_host), [false; 4]);
    }
}
