//! Address lookups with `getaddrinfo`. The standard library reports its error codes only as text.

use std::io;
use std::net::IpAddr;

use dns_lookup::{LookupError, LookupErrorKind};

/// Returns the addresses of `hostname` in the system's order, or none if it does not exist.
///
/// # Errors
/// Fails if the resolver cannot tell, as during a DNS outage.
pub async fn resolve_hostname(hostname: &str) -> io::Result<Vec<IpAddr>> {
    let hostname = hostname.to_owned();
    let lookup = move || dns_lookup::lookup_host(&hostname).map(Vec::from_iter);
    match tokio::task::spawn_blocking(lookup).await? {
        Ok(addresses) => Ok(addresses),
        Err(error) if is_unknown_hostname(&error) => Ok(Vec::new()),
        Err(error) => Err(error.into()),
    }
}

fn is_unknown_hostname(error: &LookupError) -> bool {
    matches!(error.kind(), LookupErrorKind::NoName | LookupErrorKind::NoData)
}
