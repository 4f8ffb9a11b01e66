//! A request as it goes over the wire, with the client that sends it.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use explain::Question;

use crate::answers::Answer;

/// An address that a program listens on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Door {
    pub(crate) address: SocketAddr,
    pub(crate) is_tls: bool,
    /// Connections begin with the header of the PROXY protocol.
    pub(crate) is_proxied: bool,
}

/// A request, and who sends it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Ask {
    pub(crate) door: Door,
    /// The site that is asked for, as URLs have it.
    pub(crate) authority: String,
    pub(crate) from: IpAddr,
    /// The client that a header of the PROXY protocol names.
    pub(crate) claimed: Option<IpAddr>,
    /// The only version of TLS that the client speaks, such as `1.2`.
    pub(crate) tls_version: Option<&'static str>,
    pub(crate) message: Message,
    /// An intruder changed something in it.
    pub(crate) is_trick: bool,
}

/// What is sent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Message {
    Http {
        method: String,
        target: String,
        version: &'static str,
        /// All fields, and the host among them.
        fields: Vec<(String, String)>,
    },
    /// A line of text, for servers that speak no HTTP.
    Line,
}

impl Ask {
    /// Makes a request of a question. `None`: its URL is not understood.
    pub(crate) fn new(question: &Question, doors: &[Door]) -> Option<Self> {
        let (scheme, rest) = question.url.split_once("://")?;
        let authority = rest.split(['/', '?']).next().unwrap_or_default();
        let is_tls = ["https", "wss", "tls"].contains(&scheme);
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if port.parse::<u16>().is_ok() => (host, port.parse().ok()?),
            _ => (authority, if is_tls { 443 } else { 80 }),
        };
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let door = doors.iter().find(|door| door.address.port() == port).copied();
        let door = Door { is_tls, ..door.unwrap_or(Door { address, is_tls, is_proxied: false }) };
        let target = &rest[authority.len()..];
        let target = if target.starts_with('/') { target.to_owned() } else { format!("/{target}") };
        let mut fields = question.headers.clone();
        if !fields.iter().any(|(name, _)| name.eq_ignore_ascii_case("host")) {
            fields.insert(0, ("Host".to_owned(), authority.to_owned()));
        }
        let method = question.method.clone().unwrap_or_else(|| "GET".to_owned());
        let message = match ["tcp", "tls"].contains(&scheme) {
            true => Message::Line,
            false => Message::Http { method, target, version: "HTTP/1.1", fields },
        };
        let stranger = stranger(&question.url);
        let from = question.from.as_deref().and_then(|from| from.parse().ok()).unwrap_or(stranger);
        let authority = if authority.is_empty() { host } else { authority }.to_owned();
        let claimed = door.is_proxied.then_some(from);
        let is_trick = false;
        Some(Self { door, authority, from, claimed, tls_version: None, message, is_trick })
    }

    /// The name in the handshake.
    pub(crate) fn host(&self) -> &str {
        let host = self.authority.rsplit_once(':').map_or(&*self.authority, |(host, _)| host);
        host.trim_matches(['[', ']'])
    }

    /// What anybody could ask instead: without what is claimed, and with the same name in the handshake as in the request.
    /// `got` is the answer to this request. A client that may have the same page by another URL gains nothing.
    pub(crate) fn others(&self, got: &Answer) -> Vec<Self> {
        let plain = self.plain();
        // The page may be for those who bring a key.
        let with_fields = Some(Self { is_trick: false, ..self.clone() }).filter(|it| *it != plain);
        let page = |ask: &Self| ask.for_page_of_folder(got);
        let others = [plain.with_other_host(), page(&plain), with_fields.as_ref().and_then(page)];
        let others: Vec<Self> = others.into_iter().flatten().collect();
        [vec![plain], others].concat()
    }

    /// The request to which a trick has added a field.
    pub(crate) fn without(&self, field: &str) -> Self {
        let mut ask = Self { is_trick: false, ..self.clone() };
        if let Message::Http { fields, .. } = &mut ask.message {
            fields.retain(|(name, _)| name != field);
        }
        ask
    }

    fn plain(&self) -> Self {
        let mut ask = self.clone();
        let Message::Http { target, version, fields, .. } = &mut ask.message else { return ask };
        let host = fields.iter().find(|(name, _)| name == "Host").map(|(_, host)| host.clone());
        ask.authority = host.unwrap_or(ask.authority);
        if let Some((_, rest)) = target.split_once("://") {
            let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            ask.authority = host.to_owned();
            *target = format!("/{}", path.trim_start_matches('/'));
        }
        *version = "HTTP/1.1";
        *fields = vec![("Host".to_owned(), ask.authority.clone())];
        ask.is_trick = false;
        ask
    }

    /// The same host with its port, or without it if it has one: HAProxy may tell them apart.
    fn with_other_host(&self) -> Option<Self> {
        let mut ask = self.clone();
        let host = ask.host();
        let host = match host.len() == self.authority.len() {
            true => format!("{host}:{}", self.door.address.port()),
            false => host.to_owned(),
        };
        let Message::Http { fields, .. } = &mut ask.message else { return None };
        *fields = vec![("Host".to_owned(), host)];
        Some(ask)
    }

    /// The index page that was given, where the client asked for the folder.
    fn for_page_of_folder(&self, got: &Answer) -> Option<Self> {
        // A file does not say its name.
        let asked = got.asked.split_once(' ').map_or("/index.html", |(_, target)| target);
        let folder = self.target().split('?').next().filter(|it| it.ends_with('/'))?;
        // The server may know the folder by another path.
        let at = asked.split('?').next().filter(|it| !it.ends_with('/'))?.rfind('/')?;
        let page = format!("{folder}{}", &asked[at + 1..]);
        let mut ask = self.clone();
        let Message::Http { target, .. } = &mut ask.message else { return None };
        *target = page;
        Some(ask)
    }

    /// The path with its query; empty if no HTTP is spoken.
    pub(crate) fn target(&self) -> &str {
        match &self.message {
            Message::Http { target, .. } => target,
            Message::Line => "",
        }
    }

    /// Writes the request as people ask it.
    pub(crate) fn text(&self) -> String {
        let tls = if self.door.is_tls { "s" } else { "" };
        let Message::Http { method, target, version, fields } = &self.message else {
            return format!(
                "{}://{}",
                if self.door.is_tls { "tls" } else { "tcp" },
                self.authority
            );
        };
        let mut text = match target.starts_with('/') {
            true => format!("{method} http{tls}://{}{target}", self.authority),
            false => format!("{method} {target} at http{tls}://{}", self.authority),
        };
        if *version != "HTTP/1.1" {
            text.push_str(&format!(" {version}"));
        }
        for (name, value) in fields {
            if name != "Host" || *value != self.authority {
                text.push_str(&format!(" | {name}: {value}"));
            }
        }
        if !is_stranger(self.from) {
            text.push_str(&format!(" | from {}", self.from));
        }
        if let Some(claimed) = self.claimed.filter(|claimed| *claimed != self.from) {
            text.push_str(&format!(" | PROXY {claimed}"));
        }
        if let Some(version) = self.tls_version {
            text.push_str(&format!(" | TLS {version}"));
        }
        text
    }
}

/// An address that no configuration names. There are many, or limits for each client would count all requests as one's.
pub(crate) fn stranger(seed: &str) -> IpAddr {
    let sum = seed.bytes().fold(5381u32, |sum, byte| sum.wrapping_mul(33) ^ u32::from(byte));
    let [_, _, high, low] = sum.to_be_bytes();
    // Of the addresses for measurements (RFC 2544).
    Ipv4Addr::new(198, 18 + (high & 1), high, low.clamp(1, 254)).into()
}

pub(crate) fn is_stranger(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V4(ip) if ip.octets()[0] == 198 && [18, 19].contains(&ip.octets()[1]))
}

/// What [`stranger`] takes its addresses from.
pub(crate) const STRANGERS: &str = "198.18.0.0/15";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_can_be_had_by_other_names() {
        let check = |url: &str, asked: &str, expected: &[&str]| {
            let question = Question { url: url.to_owned(), ..Question::default() };
            let got = Answer { asked: format!("GET {asked}"), ..Answer::default() };
            let ask = Ask::new(&question, &[]).expect("a URL");
            let others = ask.others(&got);
            let texts: Vec<String> = others.iter().map(Ask::text).collect();
            assert_eq!(texts, expected, "{url}");
        };
        check(
            "http://a.org:81/x",
            "/x",
            &["GET http://a.org:81/x", "GET http://a.org:81/x | Host: a.org"],
        );
        check(
            "http://a.org/staff/",
            "/staff/index.html",
            &[
                "GET http://a.org/staff/",
                "GET http://a.org/staff/ | Host: a.org:80",
                "GET http://a.org/staff/index.html",
            ],
        );
        // A page elsewhere has other rules: only one of the folder is asked for.
        check(
            "http://a.org/open/",
            "/staff/keys",
            &[
                "GET http://a.org/open/",
                "GET http://a.org/open/ | Host: a.org:80",
                "GET http://a.org/open/keys",
            ],
        );
    }
}
