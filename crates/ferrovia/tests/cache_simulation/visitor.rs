//! The visitors, and what they get.

use std::io::Read as _;

use testkit::client::{RawClientConnection, RawResponse, status_code};
use testkit::http1_reader::MessageHead;

use crate::application::PADDING;
use crate::deployment::{Deployment, Twin};
use crate::logins::{Login, answer_digest};
use crate::site::{Entry, Site};

/// Ann and Bob are users, with credentials and certificates.
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq)]
pub(crate) enum Visitor {
    Ann,
    Bob,
    Eve,
    Joe,
}

/// A request without the visitor's credentials and address.
#[derive(Clone)]
pub(crate) struct Visit {
    pub(crate) visitor: Visitor,
    pub(crate) method: &'static str,
    pub(crate) target: String,
    pub(crate) headers: Vec<String>,
    pub(crate) needs_credentials: bool,
}

#[derive(Clone, Default)]
pub(crate) struct Received {
    /// Zero without a response.
    pub(crate) status: u16,
    pub(crate) head: MessageHead,
    /// Decompressed.
    pub(crate) body: String,
    pub(crate) is_complete: bool,
}

impl Visitor {
    pub(crate) const ALL: [Self; 4] = [Self::Ann, Self::Bob, Self::Eve, Self::Joe];

    pub(crate) fn name(self) -> &'static str {
        ["ann", "bob", "eve", "joe"][self as usize]
    }

    pub(crate) fn is_user(self) -> bool {
        matches!(self, Self::Ann | Self::Bob)
    }

    /// Returns the headers of the visitor's browser.
    pub(crate) fn headers(self) -> &'static [&'static str] {
        match self {
            Self::Ann => &["Cookie: user=ann", "Origin: https://ann.test", "Accept-Encoding: gzip"],
            Self::Bob => &["Cookie: user=bob", "Origin: https://ann.test", "Accept-Encoding: gzip"],
            Self::Eve => &["Accept-Language: de", "Accept-Encoding: gzip"],
            Self::Joe => &["Origin: https://bob.test"],
        }
    }
}

impl Visit {
    /// Sends the request on a new connection, and logs in if that is needed.
    pub(crate) fn send(&self, deployment: &Deployment, twin: &Twin, site: &Site) -> Received {
        let (name, is_user) = (self.visitor.name(), self.visitor.is_user());
        let mut connection = deployment.connect(twin, site.entry, self.visitor);
        let mut headers = vec![format!("X-Visitor: {name}")];
        if site.entry != Entry::Direct {
            headers.push(format!("X-Forwarded-For: 192.0.2.{}", self.visitor as u8 + 1));
        }
        if is_user && site.login == Login::Windows {
            let login =
                [headers.clone(), vec![format!("Authorization: Negotiate {name}")]].concat();
            exchange(&mut connection, "GET", "/session", &login);
        }
        headers.extend_from_slice(&self.headers);
        if is_user && self.needs_credentials {
            headers.extend(site.login.credentials(name, &deployment.logins));
        }
        let first = exchange(&mut connection, self.method, &self.target, &headers);
        let challenge = first.head.header("www-authenticate").filter(|_| is_user);
        let Some(answer) =
            challenge.and_then(|it| answer_digest(it, name, self.method, &self.target))
        else {
            return first;
        };
        headers.push(answer);
        exchange(&mut connection, self.method, &self.target, &headers)
    }
}

impl Received {
    /// Returns all values of a header.
    pub(crate) fn header(&self, name: &str) -> String {
        let found = self.head.headers.iter().filter(|(other, _)| other.eq_ignore_ascii_case(name));
        found.map(|(_, value)| &**value).collect::<Vec<_>>().join(", ")
    }

    /// Returns the body without its version, and that version.
    pub(crate) fn content(&self) -> (&str, Option<u32>) {
        let split = self.body.rsplit_once("version=");
        split.map_or((&self.body, None), |(content, version)| (content, version.parse().ok()))
    }

    pub(crate) fn describe(&self) -> String {
        let (cut, body) =
            (if self.is_complete { "" } else { " (cut)" }, self.body.replace(PADDING, ""));
        format!("{} {}{cut} {body:?}", self.status, self.header("x-cache-status"))
    }
}

fn exchange(
    connection: &mut RawClientConnection,
    method: &str,
    target: &str,
    headers: &[String],
) -> Received {
    let lines: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
    connection
        .send(format!("{method} {target} HTTP/1.1\r\nHost: site.test\r\n{lines}\r\n").as_bytes());
    let RawResponse { head: Some(head), body, .. } = connection.read_raw_response(method, b"", b"")
    else {
        return Received::default();
    };
    let (mut bytes, mut is_complete) = (body.bytes, body.is_complete);
    if head.has_token("content-encoding", "gzip") && !bytes.is_empty() {
        let packed = std::mem::take(&mut bytes);
        is_complete &= flate2::read::GzDecoder::new(&packed[..]).read_to_end(&mut bytes).is_ok();
    }
    let status = status_code(&head).parse().expect("a status");
    Received { status, head, body: String::from_utf8_lossy(&bytes).into_owned(), is_complete }
}
