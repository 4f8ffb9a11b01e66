//! Asks DNS servers, recursive ones and those of a zone.

use std::cell::RefCell;
use std::collections::HashMap;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use client::dns::{self, Answer, Data, Kind, with_port};

/// The recursive servers that are asked.
pub(crate) struct Lookup {
    servers: Vec<String>,
    /// Zones that were found, by the names in them.
    zones: RefCell<HashMap<String, String>>,
}

impl Lookup {
    /// Asks these servers, `host` or `host:port`; without any, those of the system.
    pub(super) fn new(servers: &[String]) -> Self {
        let listed = servers.iter().map(|server| server.trim()).filter(|it| !it.is_empty());
        let servers: Vec<String> = listed.map(with_port).collect();
        if servers.is_empty() {
            return Self::of_file(Path::new("/etc/resolv.conf"));
        }
        Self { servers, zones: RefCell::default() }
    }

    /// Asks the servers that a file names, as the system does.
    pub(crate) fn of_file(path: &Path) -> Self {
        let file = fs::read_to_string(path).unwrap_or_default();
        let server = |line: &str| {
            Some(with_port(line.trim().strip_prefix("nameserver")?.split_whitespace().next()?))
        };
        let mut servers: Vec<String> = file.lines().filter_map(server).collect();
        if servers.is_empty() {
            servers.push("127.0.0.1:53".to_owned());
        }
        Self { servers, zones: RefCell::default() }
    }

    /// The addresses of a name; there may be none.
    pub(crate) async fn addresses(&self, name: &str) -> Result<Vec<IpAddr>, String> {
        let mut addresses = Vec::new();
        for kind in [Kind::A, Kind::Aaaa] {
            let found = self.ask(name, kind).await?;
            addresses.extend(found.records.into_iter().filter_map(|(_, data)| match data {
                Data::Address(ip) => Some(ip),
                _ => None,
            }));
        }
        Ok(addresses)
    }

    /// Finds the zone that a name is in.
    pub(super) async fn zone(&self, name: &str) -> Result<String, String> {
        if let Some(zone) = self.zones.borrow().get(name) {
            return Ok(zone.clone());
        }
        let mut parent = name.trim_end_matches('.');
        let mut problem = "no zone has it".to_owned();
        // At home and in companies there are zones of one label, such as `lan`.
        while !parent.is_empty() {
            match self.ask(parent, Kind::Soa).await {
                Ok(found) => {
                    let mut records = found.records.into_iter();
                    let own = records.find(|(owner, data)| *data == Data::Soa && owner == parent);
                    if own.is_some() {
                        let zone = parent.to_owned();
                        self.zones.borrow_mut().insert(name.to_owned(), zone.clone());
                        return Ok(zone);
                    }
                }
                Err(error) => problem = error,
            }
            let Some((_, rest)) = parent.split_once('.') else { break };
            parent = rest;
        }
        Err(format!("the zone of {name} is not found: {problem}"))
    }

    /// Follows `CNAME` records: names may be delegated to a zone that is made for challenges.
    pub(super) async fn target(&self, name: &str) -> String {
        let mut name = name.to_owned();
        for _ in 0..CNAMES_MAX {
            let Ok(found) = self.ask(&name, Kind::Cname).await else { return name };
            let next = found.records.into_iter().find_map(|(owner, data)| match data {
                Data::Name(target) if owner == name.to_ascii_lowercase() => Some(target),
                _ => None,
            });
            let Some(next) = next else { return name };
            name = next;
        }
        name
    }

    /// Tells whether every server that counts has a text.
    pub(super) async fn has_text(&self, name: &str, value: &str, wanted: Servers) -> bool {
        let has = |found: Result<Answer, String>| {
            let text = Data::Text(value.to_owned());
            found.is_ok_and(|found| found.records.iter().any(|(_, data)| *data == text))
        };
        if wanted.recursive {
            for server in &self.servers {
                if !has(ask(server, name, Kind::Txt, true).await) {
                    return false;
                }
            }
        }
        // A recursive server that nobody has to ask may say for an hour that there is no such name: it was asked for
        // the zone a moment ago (RFC 2308, 5).
        if !wanted.authoritative {
            return true;
        }
        let servers = self.servers_of(name).await;
        for server in &servers {
            if !has(ask(server, name, Kind::Txt, false).await) {
                return false;
            }
        }
        !servers.is_empty()
    }

    /// The servers of the zone that a name is in.
    async fn servers_of(&self, name: &str) -> Vec<String> {
        let Ok(zone) = self.zone(name).await else { return Vec::new() };
        let Ok(found) = self.ask(&zone, Kind::Ns).await else { return Vec::new() };
        let mut servers = Vec::new();
        for (_, data) in found.records {
            let Data::Name(server) = data else { continue };
            for kind in [Kind::A, Kind::Aaaa] {
                let Ok(found) = self.ask(&server, kind).await else { continue };
                let address = found.records.into_iter().find_map(|(_, data)| match data {
                    Data::Address(ip) => Some(ip),
                    _ => None,
                });
                if let Some(ip) = address.filter(|ip| can_reach(*ip)) {
                    servers.push(SocketAddr::new(ip, 53).to_string());
                    break;
                }
            }
        }
        servers
    }

    /// Asks the recursive servers in turn until one answers.
    async fn ask(&self, name: &str, kind: Kind) -> Result<Answer, String> {
        let mut problem = String::new();
        for server in &self.servers {
            match ask(server, name, kind, true).await {
                // Refusals and failures of one server say nothing of the name.
                Ok(found) if matches!(found.code, 0 | 3) => return Ok(found),
                Ok(found) => problem = format!("{server} answers with code {}", found.code),
                Err(error) => problem = error,
            }
        }
        Err(problem)
    }
}

/// Which servers must have a record.
#[derive(Clone, Copy, Debug)]
pub(super) struct Servers {
    /// Each of the recursive ones.
    pub(super) recursive: bool,
    /// Each of the zone's own.
    pub(super) authoritative: bool,
}

/// Machines without IPv6 cannot ask over it.
fn can_reach(ip: IpAddr) -> bool {
    let any = if ip.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    std::net::UdpSocket::bind(any).and_then(|socket| socket.connect((ip, 53))).is_ok()
}

const TRIES: u16 = 3;
const TIMEOUT: Duration = Duration::from_secs(5);
const CNAMES_MAX: usize = 10;

async fn ask(server: &str, name: &str, kind: Kind, is_recursive: bool) -> Result<Answer, String> {
    dns::ask(server, name, kind, is_recursive, (TIMEOUT, TRIES)).await
}
