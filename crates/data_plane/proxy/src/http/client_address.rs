//! hot path
//!
//! Extracts the real client IP from a trusted proxy's headers.

use std::net::IpAddr;
use std::rc::Rc;

use config::keyword_enums::ClientIpSelection;
use exchange::{ClientConnectionInfo, parse_ignoring_port};
use header_list::HeaderList;
use http::HeaderName;

use crate::entry_point_settings::{ClientIpSettings, HttpSettings};

/// Returns the connection with the real client IP for later stages, or `None` if it is unchanged.
/// `headers` are the headers as received.
pub(crate) fn resolve_real_ip(
    settings: &HttpSettings,
    connection: &ClientConnectionInfo,
    headers: &HeaderList,
) -> Option<Rc<ClientConnectionInfo>> {
    let settings = settings.client_address.as_ref()?;
    let peer = connection.peer.ip().to_canonical();
    if !settings.trusted_ips.trusts(peer) {
        return None;
    }
    let client =
        settings.headers.iter().find_map(|name| find_in_header(settings, headers, name))?;
    // Allocates: for each request that comes by a trusted proxy.
    Some(Rc::new(connection.with_client_ip(client)))
}

/// Finds the client address in all values of a header.
fn find_in_header(
    settings: &ClientIpSettings,
    headers: &HeaderList,
    name: &HeaderName,
) -> Option<IpAddr> {
    let mut entries = headers.list_elements(name).map(parse_ignoring_port);
    match settings.selection {
        ClientIpSelection::Strict => {
            entries.flatten().rfind(|it| !settings.trusted_ips.trusts(*it))
        }
        ClientIpSelection::First => entries.flatten().next(),
        ClientIpSelection::Last => entries.next_back().flatten(),
        // Entries before an invalid one cannot be trusted.
        ClientIpSelection::Untrusted => entries.fold(None, |client, entry| match entry {
            Some(address) if settings.trusted_ips.trusts(address) => client.or(entry),
            _ => entry,
        }),
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use http::header::HeaderName;

    use super::*;
    use crate::entry_point_settings::TrustedIps;

    const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

    fn check(selection: ClientIpSelection, values: &[&'static str], expected: Option<&str>) {
        let networks = vec!["10.0.0.0/8".parse().expect("a network")];
        let settings = ClientIpSettings {
            trusted_ips: TrustedIps { insecure: false, networks },
            headers: vec![FORWARDED_FOR],
            selection,
        };
        let mut headers = HeaderList::new();
        for value in values {
            headers.append(FORWARDED_FOR, HeaderValue::from_str(value).expect("a value"));
        }
        let found = find_in_header(&settings, &headers, &FORWARDED_FOR).map(|it| it.to_string());
        assert_eq!(found.as_deref(), expected, "{selection:?} of {values:?}");
    }

    #[test]
    fn client_ip_is_rightmost_untrusted_forwarded_address() {
        let check = |values: &[&'static str], expected| {
            check(ClientIpSelection::Untrusted, values, expected);
        };
        check(&["1.1.1.1, 2.2.2.2, 10.0.0.1"], Some("2.2.2.2"));
        check(&["1.1.1.1", "2.2.2.2:80", "10.0.0.1, 10.0.0.2"], Some("2.2.2.2"));
        check(&["10.0.0.3, 10.0.0.1"], Some("10.0.0.3"));
        check(&["1.1.1.1, unknown, 10.0.0.1"], Some("10.0.0.1"));
        check(&["1.1.1.1, unknown"], None);
        check(&[], None);
    }

    #[test]
    fn strict_mode_never_picks_a_trusted_proxy_as_client() {
        let check = |values: &[&'static str], expected| {
            check(ClientIpSelection::Strict, values, expected);
        };
        check(&["1.1.1.1, 2.2.2.2, 10.0.0.1"], Some("2.2.2.2"));
        check(&["1.1.1.1, unknown", "10.0.0.1"], Some("1.1.1.1"));
        check(&["10.0.0.3, 10.0.0.1"], None);
    }

    #[test]
    fn first_and_last_modes_pick_client_ip_by_position() {
        check(ClientIpSelection::First, &["unknown, 1.1.1.1", "2.2.2.2"], Some("1.1.1.1"));
        check(ClientIpSelection::Last, &["1.1.1.1, [::1]:80"], Some("::1"));
        check(ClientIpSelection::Last, &["1.1.1.1, unknown"], None);
    }

    #[test]
    fn non_ascii_x_forwarded_for_cannot_hide_appended_ip() {
        let values = ["192.0.2.1", "é, 203.0.113.9"];
        check(ClientIpSelection::Strict, &values, Some("203.0.113.9"));
        check(ClientIpSelection::Last, &values, Some("203.0.113.9"));
        check(ClientIpSelection::Untrusted, &values, Some("203.0.113.9"));
    }
}
