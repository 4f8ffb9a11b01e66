//! The part of a request that the `hash` strategy maps to a server. hot path

use config::keyword_enums::HashSource;
use exchange::Request;
use header_list::cookie;
use http::HeaderName;
use http::header::{COOKIE, HOST};

/// A compiled `loadBalancer.hash`.
pub enum HashKey {
    Header(HeaderName),
    Cookie(Box<str>),
    Query(Box<str>),
    Path,
    Uri,
}

impl HashKey {
    /// Compiles the settings. An error has the key at fault and a message.
    pub(crate) fn new(settings: &config::dynamic::HashKey) -> Result<Self, (&'static str, String)> {
        let (by, name) = (&settings.by, settings.name.as_str());
        let source = by
            .known()
            .ok_or_else(|| ("by", format!("{by:?} is not one of {}", HashSource::list())))?;
        let invalid_name = || ("name", format!("{name:?} is not a {by} name"));
        let token = HeaderName::try_from(name).map_err(|_| invalid_name());
        match source {
            HashSource::Header => token.map(Self::Header),
            HashSource::Cookie => token.map(|_| Self::Cookie(name.into())),
            HashSource::Query if name.is_empty() => Err(invalid_name()),
            HashSource::Query => Ok(Self::Query(name.into())),
            _ if !name.is_empty() => Err(("name", format!("hashing by {by} takes no name"))),
            HashSource::Path => Ok(Self::Path),
            HashSource::Uri => Ok(Self::Uri),
        }
    }

    /// Returns the request's key, which is empty if it has none. The first of several values counts.
    pub fn extract<'a>(&self, request: &'a Request) -> &'a [u8] {
        let value =
            |pair: &'a [u8], name: &str| pair.strip_prefix(name.as_bytes())?.strip_prefix(b"=");
        let key = match self {
            Self::Header(name) if name == HOST => Some(request.authority.name_bytes()),
            Self::Header(name) => request.headers.get(name).map(|value| value.as_bytes()),
            Self::Cookie(name) => {
                cookie::pairs(request.headers.get_all(COOKIE)).find_map(|pair| value(pair, name))
            }
            Self::Query(name) => {
                let mut pairs = request.query().unwrap_or_default().split('&');
                pairs.find_map(|pair| value(pair.as_bytes(), name))
            }
            Self::Path => Some(request.path().as_bytes()),
            Self::Uri => Some(request.target.as_str().as_bytes()),
        };
        key.unwrap_or_default()
    }
}
