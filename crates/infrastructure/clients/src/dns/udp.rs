//! DNS over UDP, with EDNS and a fallback for servers that lack it.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::time::timeout;

use super::message::{DnsResponse, EDNS_PAYLOAD_BYTES, parse_response, with_edns};

pub(super) struct UdpResponse {
    pub(super) response: DnsResponse,
    /// Records may be missing although TC is unset. Consul drops those that do not fit, and all but
    /// three without EDNS.
    pub(super) may_be_trimmed: bool,
}

/// Sends `query` with EDNS. Also sends it as it is after an error, an invalid response, or
/// `fallback_delay` of silence (RFC 6891, 6.2.2). The caller limits the total time.
pub(super) async fn exchange_udp(
    address: SocketAddr,
    query: &[u8],
    fallback_delay: Duration,
) -> io::Result<UdpResponse> {
    let any = if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let socket = UdpSocket::bind(any).await?;
    socket.connect(address).await?;
    let edns_query = with_edns(query);
    socket.send(&edns_query).await?;
    let mut packet = [0; 4096];
    if let Ok(length) = timeout(fallback_delay, socket.recv(&mut packet)).await
        && let Some(response) = parse_edns_response(&packet[..length?], &edns_query)
    {
        return Ok(response);
    }
    socket.send(query).await?;
    loop {
        let length = socket.recv(&mut packet).await?;
        if let Some(response) = parse_edns_response(&packet[..length], &edns_query) {
            return Ok(response);
        }
        if let Some(response) = parse_response(&packet[..length], query) {
            return Ok(UdpResponse { may_be_trimmed: !response.records.is_empty(), response });
        }
    }
}

/// Returns `None` unless the response code is NOERROR or NXDOMAIN.
fn parse_edns_response(packet: &[u8], query: &[u8]) -> Option<UdpResponse> {
    let response = parse_response(packet, query).filter(|parsed| matches!(parsed.rcode, 0 | 3))?;
    // Some servers measure a response before they compress its names.
    let name_bytes: usize = response.records.iter().map(|(owner, _)| owner.len()).sum();
    // Up to half of the limit, another record would have fit.
    let may_be_trimmed = packet.len() + name_bytes > usize::from(EDNS_PAYLOAD_BYTES / 2);
    Some(UdpResponse { response, may_be_trimmed })
}
