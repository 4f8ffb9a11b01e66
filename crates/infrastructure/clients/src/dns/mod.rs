//! A minimal DNS client that queries specific servers. Upstream hostnames normally use the system
//! resolver instead.

mod message;
mod resolv_conf;
mod reverse_lookup;
mod udp;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use io_timeout::timeout;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};

pub use self::message::{
    DnsRecordData, DnsRecordType, DnsResponse, SrvRecord, is_response_to, parse_response, put_name,
};
pub use self::resolv_conf::{ResolvConf, system_servers};
pub use self::reverse_lookup::forward_confirmed_name;

use self::message::encode_query;
use self::udp::{UdpResponse, exchange_udp};

/// Why a DNS query failed.
#[derive(Debug, thiserror::Error)]
pub enum DnsError {
    #[error("invalid DNS name {0:?}")]
    InvalidName(String),
    #[error("no DNS server is configured")]
    NoServer,
    #[error("DNS server {0} has no address")]
    NoAddress(String),
    #[error("DNS server {0}: {1}")]
    Io(String, io::Error),
    #[error("DNS server {0} did not respond")]
    Timeout(String),
    #[error("DNS server {0}: no response over TCP")]
    TcpTimeout(String),
    #[error("DNS server {0}: invalid response")]
    InvalidResponse(String),
    #[error("DNS server {0} returned error code {1}")]
    ResponseCode(String, u8),
}

/// Appends port 53 to a server address that has no port.
pub fn with_default_port(server: &str) -> String {
    match server.parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, 53).to_string(),
        Err(_) if server.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok()) => {
            server.to_owned()
        }
        Err(_) => format!("{server}:53"),
    }
}

/// Queries one server over UDP, and retries over TCP if the response may be incomplete.
///
/// # Errors
/// Fails if no valid response arrives.
pub async fn query_server(
    server: &str,
    name: &str,
    kind: DnsRecordType,
    is_recursive: bool,
    (patience, attempts): (Duration, u16),
) -> Result<DnsResponse, DnsError> {
    let question = encode_query(random_query_id(), name, kind, is_recursive);
    let question = question.ok_or_else(|| DnsError::InvalidName(name.to_owned()))?;
    let failed = |error| DnsError::Io(server.to_owned(), error);
    let address = lookup_host(server).await.map_err(failed)?.next();
    let address = address.ok_or_else(|| DnsError::NoAddress(server.to_owned()))?;
    for _ in 0..attempts.max(1) {
        let exchange = exchange_udp(address, &question, patience / 2);
        let Ok(received) = timeout(patience, exchange).await else { continue };
        let UdpResponse { response, may_be_trimmed } = received.map_err(failed)?;
        if response.is_truncated {
            return query_tcp(server, address, &question, patience).await;
        }
        if may_be_trimmed {
            match query_tcp(server, address, &question, patience / 2).await {
                Ok(whole) if whole.records.len() > response.records.len() => return Ok(whole),
                // A firewall may allow only UDP.
                _ => {}
            }
        }
        return Ok(response);
    }
    Err(DnsError::Timeout(server.to_owned()))
}

async fn query_tcp(
    server: &str,
    address: SocketAddr,
    query: &[u8],
    limit: Duration,
) -> Result<DnsResponse, DnsError> {
    let message = timeout(limit, exchange_tcp(address, query)).await;
    let message = message.map_err(|_| DnsError::TcpTimeout(server.to_owned()))?;
    let message = message.map_err(|error| DnsError::Io(server.to_owned(), error))?;
    parse_response(&message, query)
        .filter(|response| !response.is_truncated)
        .ok_or_else(|| DnsError::InvalidResponse(server.to_owned()))
}

/// Sends a message over TCP and returns the response.
///
/// # Errors
/// Fails if the connection fails.
pub async fn exchange_tcp(address: SocketAddr, message: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(address).await?;
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), message].concat()).await?;
    let length = stream.read_u16().await?;
    let mut answer = vec![0; usize::from(length)];
    stream.read_exact(&mut answer).await?;
    Ok(answer)
}

/// Returns a random query ID that an off-path attacker cannot guess.
fn random_query_id() -> u16 {
    let mut bytes = [0; 2];
    // If the RNG fails, only the random source port protects against spoofed responses.
    let _ = aws_lc_rs::rand::fill(&mut bytes);
    u16::from_be_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use testkit::ports::ReservedPort;
    use tokio::net::{TcpListener, UdpSocket};

    use super::*;

    const OPT_BYTES: usize = 11;

    #[test]
    fn nameserver_port_defaults_to_53() {
        for (server, expected) in [
            ("1.1.1.1", "1.1.1.1:53"),
            ("1.1.1.1:5353", "1.1.1.1:5353"),
            ("2606:4700::1", "[2606:4700::1]:53"),
            ("[::1]:54", "[::1]:54"),
            ("dns.example", "dns.example:53"),
        ] {
            assert_eq!(with_default_port(server), expected);
        }
    }

    /// A response to `query` with these records in the answer section, and those in the additional section.
    fn response(query: &[u8], answers: &[Vec<u8>], additional: &[Vec<u8>]) -> Vec<u8> {
        let mut message = [query, &answers.concat(), &additional.concat()].concat();
        message[2] |= 0x80;
        (message[7], message[11]) = (answers.len() as u8, additional.len() as u8);
        message
    }

    fn record(owner: &str, kind: DnsRecordType, class: u8, data: &[u8]) -> Vec<u8> {
        let mut record = Vec::new();
        put_name(&mut record, owner).expect("a name");
        record.extend([0, kind as u8, 0, class, 0, 0, 0, 9, 0, data.len() as u8]);
        record.extend(data);
        record
    }

    fn address(owner: &str, last: u8) -> Vec<u8> {
        record(owner, DnsRecordType::A, 1, &[192, 0, 2, last])
    }

    fn alias(owner: &str, target: &str) -> Vec<u8> {
        let mut name = Vec::new();
        put_name(&mut name, target).expect("a name");
        record(owner, DnsRecordType::Cname, 1, &name)
    }

    /// Queries `a.test` at a server that sends these datagrams. Returns the last byte of each address.
    async fn resolve(datagrams: impl FnOnce(&[u8]) -> Vec<Vec<u8>>) -> Vec<u8> {
        let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a free port");
        let server = socket.local_addr().expect("a bound socket").to_string();
        let serve = async {
            let mut query = [0; 512];
            let (length, client) = socket.recv_from(&mut query).await.expect("a query");
            for datagram in datagrams(&query[..length - OPT_BYTES]) {
                socket.send_to(&datagram, client).await.expect("a client");
            }
        };
        let query =
            query_server(&server, "a.Test.", DnsRecordType::A, true, (Duration::from_secs(30), 1));
        let (answer, ()) = tokio::join!(query, serve);
        let last_byte = |(_, data)| match data {
            DnsRecordData::Address(IpAddr::V4(address)) => Some(address.octets()[3]),
            _ => None,
        };
        answer.expect("a response").records.into_iter().filter_map(last_byte).collect()
    }

    #[tokio::test]
    async fn responses_to_other_queries_do_not_end_the_wait() {
        let found = resolve(|query| {
            let changed = |at: usize, bits: u8, last: u8| {
                let mut message = response(query, &[address("a.test", last)], &[]);
                message[at] ^= bits;
                message
            };
            let mut without_question = response(&query[..12], &[address("a.test", 6)], &[]);
            without_question[5] = 0;
            let (id, opcode, name, kind, class) = (1, 2, 13, query.len() - 3, query.len() - 1);
            vec![
                changed(id, 1, 1),
                changed(opcode, 5 << 3, 2),
                changed(name, 2, 3),
                changed(kind, 2, 4),
                changed(class, 2, 5),
                without_question,
                vec![0; 3],
                // Names are case-insensitive.
                changed(name, 0x20, 7),
            ]
        });
        assert_eq!(found.await, [7]);
    }

    #[tokio::test]
    async fn only_records_of_queried_name_or_its_cnames_are_returned() {
        let found = resolve(|query| {
            let answers = [
                address("other.test", 1),
                address("c.test", 2),
                alias("b.test", "C.test"),
                alias("a.test", "b.test"),
                alias("unrelated.test", "other.test"),
                record("c.test", DnsRecordType::A, 3, &[192, 0, 2, 3]),
            ];
            vec![response(query, &answers, &[address("c.test", 4), address("a.test", 5)])]
        });
        assert_eq!(found.await, [2]);
    }

    #[tokio::test]
    async fn cname_loop_yields_no_addresses() {
        let answers = [alias("a.test", "b.test"), alias("b.test", "a.test"), address("c.test", 1)];
        assert!(resolve(|query| vec![response(query, &answers, &[])]).await.is_empty());
    }

    /// A server's reaction to a query with EDNS.
    type EdnsHandler = fn(&[u8]) -> Option<Vec<u8>>;

    fn with_addresses(query: &[u8], count: u8) -> Vec<u8> {
        let records: Vec<_> = (0..count).map(|last| address("a.test", last)).collect();
        response(query, &records, &[])
    }

    /// Returns the number of addresses found at a server that never sets TC. It returns three
    /// without EDNS. Without a `tcp_count`, it closes connections.
    async fn count_addresses(on_edns: EdnsHandler, tcp_count: Option<u8>) -> usize {
        let port = ReservedPort::reserve().expect("a free port");
        let socket = UdpSocket::bind(port.address()).await.expect("a UDP port");
        let listener = TcpListener::bind(port.address()).await.expect("a TCP port");
        tasks::spawn(async move {
            let mut packet = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut packet).await {
                let query = &packet[..length];
                let reply =
                    if query[11] == 1 { on_edns(query) } else { Some(with_addresses(query, 3)) };
                if let Some(reply) = reply {
                    socket.send_to(&reply, client).await.expect("a client");
                }
            }
        });
        tasks::spawn(async move {
            let (mut stream, _) = listener.accept().await.ok()?;
            let mut query = vec![0; stream.read_u16().await.ok()?.into()];
            stream.read_exact(&mut query).await.ok()?;
            let reply = with_addresses(&query, tcp_count?);
            stream.write_u16(reply.len() as u16).await.ok()?;
            stream.write_all(&reply).await.ok()
        });
        let server = port.address().to_string();
        let limits = (Duration::from_secs(6), 3);
        let response = query_server(&server, "a.test", DnsRecordType::A, true, limits).await;
        response.expect("a response").records.len()
    }

    #[tokio::test]
    async fn dns_query_is_retried_over_tcp_only_if_the_udp_response_is_large() {
        let small: EdnsHandler = |query| Some(with_addresses(&query[..query.len() - OPT_BYTES], 8));
        let full: EdnsHandler = |query| Some(with_addresses(&query[..query.len() - OPT_BYTES], 54));
        assert_eq!(count_addresses(small, Some(200)).await, 8);
        assert_eq!(count_addresses(full, Some(200)).await, 200);
        assert_eq!(count_addresses(full, None).await, 54);
    }

    #[tokio::test]
    async fn a_server_without_edns_gets_a_plain_query() {
        let format_error: EdnsHandler = |query| Some([&query[..2], &[0x80, 1], &[0; 8]].concat());
        assert_eq!(count_addresses(format_error, Some(200)).await, 200);
        assert_eq!(count_addresses(|query| Some(with_addresses(query, 1)), None).await, 3);
        assert_eq!(count_addresses(|_| None, None).await, 3);
    }
}
