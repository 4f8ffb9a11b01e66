//! Address lookups with `getaddrinfo`. The standard library reports its error codes only as text.

use std::io;
use std::net::IpAddr;

use dns_lookup::{AddrFamily, AddrInfoHints, LookupError, LookupErrorKind};

/// Returns the addresses of `hostname` in the system's order, or none if it does not exist.
///
/// # Errors
/// Fails if the resolver cannot tell, as during a DNS outage.
pub async fn resolve_hostname(hostname: &str) -> io::Result<Vec<IpAddr>> {
    let hostname = hostname.to_owned();
    let lookup = move || dns_lookup::lookup_host(&hostname).map(Vec::from_iter);
    match tasks::spawn_blocking(lookup).await? {
        Ok(addresses) => Ok(addresses),
        Err(error) if is_unknown_hostname(&error) => Ok(Vec::new()),
        Err(error) => Err(error.into()),
    }
}

/// Like [`resolve_hostname`], for one family. A lookup of both hides the failure of one.
pub(crate) async fn resolve_family(hostname: &str, is_ipv4: bool) -> io::Result<Vec<IpAddr>> {
    let hostname = hostname.to_owned();
    let family = if is_ipv4 { AddrFamily::Inet } else { AddrFamily::Inet6 };
    let hints = AddrInfoHints { address: family.into(), ..AddrInfoHints::default() };
    let lookup = move || match dns_lookup::getaddrinfo(Some(&hostname), None, Some(hints)) {
        Ok(found) => found.map(|info| Ok(info?.sockaddr.ip())).collect(),
        Err(error) if is_unknown_hostname(&error) => Ok(Vec::new()),
        Err(error) => Err(error.into()),
    };
    tasks::spawn_blocking(lookup).await?
}

fn is_unknown_hostname(error: &LookupError) -> bool {
    matches!(error.kind(), LookupErrorKind::NoName | LookupErrorKind::NoData)
}
