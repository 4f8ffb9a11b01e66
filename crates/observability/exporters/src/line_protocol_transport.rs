//! Transport for line protocols: UDP datagrams, or a Unix datagram or stream socket.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use tokio::io::AsyncWriteExt;
use tokio::net::{UdpSocket, UnixDatagram, UnixStream, lookup_host};

use crate::Error;

/// The socket address that lines are sent to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StatsdAddress {
    Udp(String),
    /// A Unix socket, tried first as a datagram socket and then as a stream.
    Unix(String),
    UnixDatagrams(String),
    UnixStream(String),
}

impl StatsdAddress {
    /// Parses an address as Traefik does: `host:port`, `:port`, or a path after `unix://`,
    /// `unixgram://` or `unixstream://`. Defaults to `localhost:8125`.
    pub(crate) fn parse(address: &str) -> Self {
        if let Some(path) = address.strip_prefix("unixgram://") {
            return Self::UnixDatagrams(path.to_owned());
        }
        if let Some(path) = address.strip_prefix("unixstream://") {
            return Self::UnixStream(path.to_owned());
        }
        if let Some(path) = address.strip_prefix("unix://") {
            return Self::Unix(path.to_owned());
        }
        Self::Udp(match address {
            "" => "localhost:8125".to_owned(),
            address if address.starts_with(':') => format!("localhost{address}"),
            address => address.to_owned(),
        })
    }

    /// Sends lines, packing as many into each datagram as fit without fragmentation.
    pub(crate) async fn send(&self, lines: &[String]) -> Result<(), Error> {
        match self {
            Self::Udp(address) => {
                let connect = |source| Error::Connect { address: address.clone(), source };
                let mut addresses = lookup_host(address).await.map_err(connect)?;
                let Some(remote) = addresses.next() else {
                    let reason = "hostname resolves to no address".to_owned();
                    return Err(Error::Address { address: address.clone(), reason });
                };
                let local: SocketAddr = match remote {
                    SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
                    SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
                };
                let socket = UdpSocket::bind(local).await.map_err(connect)?;
                socket.connect(remote).await.map_err(connect)?;
                for datagram in pack_datagrams(lines, UDP_BYTES_MAX) {
                    socket.send(datagram.as_bytes()).await?;
                }
            }
            Self::UnixDatagrams(path) => self.send_datagrams(path, lines).await?,
            Self::UnixStream(path) => self.send_stream(path, lines).await?,
            Self::Unix(path) => match self.send_datagrams(path, lines).await {
                // It is a stream socket.
                Err(Error::Connect { source, .. })
                    if source.raw_os_error()
                        == Some(rustix::io::Errno::PROTOTYPE.raw_os_error()) =>
                {
                    self.send_stream(path, lines).await?;
                }
                sent => sent?,
            },
        }
        Ok(())
    }

    async fn send_datagrams(&self, path: &str, lines: &[String]) -> Result<(), Error> {
        let connect = |source| Error::Connect { address: path.to_owned(), source };
        let socket = UnixDatagram::unbound().map_err(connect)?;
        system::allow_large_datagrams(&socket);
        socket.connect(path).map_err(connect)?;
        for datagram in pack_datagrams(lines, UNIX_BYTES_MAX) {
            socket.send(datagram.as_bytes()).await?;
        }
        Ok(())
    }

    async fn send_stream(&self, path: &str, lines: &[String]) -> Result<(), Error> {
        let connect = |source| Error::Connect { address: path.to_owned(), source };
        let mut stream = UnixStream::connect(path).await.map_err(connect)?;
        for part in pack_datagrams(lines, UNIX_BYTES_MAX) {
            // Datadog prefixes each message with its length.
            stream.write_u32_le(u32::try_from(part.len()).unwrap_or(u32::MAX)).await?;
            stream.write_all(part.as_bytes()).await?;
        }
        stream.shutdown().await?;
        Ok(())
    }
}

/// Packs lines into datagrams of at most `bytes_max`. An oversized line gets its own datagram.
fn pack_datagrams(lines: &[String], bytes_max: usize) -> Vec<String> {
    let mut datagrams: Vec<String> = Vec::new();
    for line in lines {
        match datagrams.last_mut() {
            Some(last) if last.len() + line.len() < bytes_max => {
                last.push_str(line);
                last.push('\n');
            }
            _ => datagrams.push(format!("{line}\n")),
        }
    }
    datagrams
}

/// Fits in an Ethernet frame including headers, even through a tunnel.
const UDP_BYTES_MAX: usize = 1432;
/// Datadog's default.
const UNIX_BYTES_MAX: usize = 8192;

#[cfg(test)]
mod tests {
    use super::*;

    fn check(address: &str, expected: StatsdAddress) {
        assert_eq!(StatsdAddress::parse(address), expected);
    }

    #[test]
    fn statsd_address_parses_as_udp_or_unix_socket_and_defaults_to_localhost_8125() {
        check("", StatsdAddress::Udp("localhost:8125".to_owned()));
        check(":1", StatsdAddress::Udp("localhost:1".to_owned()));
        check("a:1", StatsdAddress::Udp("a:1".to_owned()));
        check("unix:///a", StatsdAddress::Unix("/a".to_owned()));
        check("unixgram:///a", StatsdAddress::UnixDatagrams("/a".to_owned()));
        check("unixstream:///a", StatsdAddress::UnixStream("/a".to_owned()));
    }

    #[test]
    fn lines_share_a_datagram_while_they_fit() {
        let lines = ["aaaa", "bbbb", "cc", "dddddddddddddd"].map(str::to_owned);
        assert_eq!(pack_datagrams(&lines, 10), ["aaaa\nbbbb\n", "cc\n", "dddddddddddddd\n"]);
    }
}
