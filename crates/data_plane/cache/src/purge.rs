//! Cache purge requests.

use std::pin::Pin;

use http::HeaderName;
use util::url::{UrlParts, split_host_port};

use crate::response::CachedResponse;
use crate::url_index::{EntryUrl, UrlRole};

/// A selector for the responses to purge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PurgeSelector {
    All,
    /// All responses with this tag in `Surrogate-Key`, `Cache-Tag` or `xkey`.
    Tag(String),
    /// All responses for one URL, for any spelling, scheme, router and client.
    Address {
        host: String,
        port: String,
        target: String,
    },
    /// All responses for URLs of a host with this prefix.
    Beginning {
        host: String,
        port: String,
        target: String,
    },
}

/// Sends a purge to the other nodes. The future ends when it is durable.
pub type PurgeRelay = Box<
    dyn Fn(&[PurgeSelector]) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send>>
        + Send
        + Sync,
>;

/// Headers that carry a response's tags, separated by spaces or commas.
static TAG_HEADERS: [HeaderName; 3] = [
    HeaderName::from_static("surrogate-key"),
    HeaderName::from_static("cache-tag"),
    HeaderName::from_static("xkey"),
];

impl PurgeSelector {
    /// Parses an absolute URL; the host is required. A trailing `*` matches any suffix.
    pub fn parse_url(text: &str) -> Option<Self> {
        let UrlParts { scheme, authority, path_query_fragment: target } = UrlParts::split(text);
        if !matches!(scheme?, "http" | "https") {
            return None;
        }
        let target = if target.starts_with('/') { target.to_owned() } else { format!("/{target}") };
        let (host, port) = split_host_port(authority);
        let (host, port) = (host.to_ascii_lowercase(), port.unwrap_or_default());
        if host.is_empty() || !port.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let port = if matches!(port, "80" | "443") { "" } else { port }.to_owned();
        Some(match target.strip_suffix('*') {
            Some(target) => Self::Beginning { host, port, target: target.to_owned() },
            None => Self::Address { host, port, target },
        })
    }

    /// Returns a test for the responses that it selects.
    pub(crate) fn matcher(&self) -> impl Fn(&CachedResponse) -> bool {
        let wanted = match self {
            Self::All | Self::Tag(_) => Box::default(),
            Self::Address { host, port, target } | Self::Beginning { host, port, target } => {
                EntryUrl::new(UrlRole::Page, host, port, target).text
            }
        };
        move |response| {
            let mut urls = response.urls.iter().map(|(_, url)| &url.text);
            match self {
                Self::All => true,
                Self::Tag(tag) => has_tag(response, tag),
                Self::Address { .. } => urls.any(|url| *url == wanted),
                Self::Beginning { .. } => urls.any(|url| url.starts_with(&wanted)),
            }
        }
    }
}

fn has_tag(response: &CachedResponse, tag: &str) -> bool {
    let fields = response.headers().to_list();
    let values = TAG_HEADERS.iter().flat_map(|name| fields.get_all(name));
    let is_between = |byte: &u8| matches!(byte, b' ' | b',' | b'\t');
    let mut tags = values.flat_map(|value| value.as_bytes().split(is_between));
    tags.any(|found| found == tag.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn purge_url_parses_as_exact_or_prefix_selector() {
        let check = |text, expected: Option<(&str, &str, &str, bool)>| {
            let found = PurgeSelector::parse_url(text).map(|purge| match purge {
                PurgeSelector::Address { host, port, target } => (host, port, target, false),
                PurgeSelector::Beginning { host, port, target } => (host, port, target, true),
                other => panic!("{other:?} is no URL"),
            });
            let expected = expected.map(|(host, port, target, is_beginning)| {
                (host.to_owned(), port.to_owned(), target.to_owned(), is_beginning)
            });
            assert_eq!(found, expected, "{text}");
        };
        check("https://A.org/b?c=d", Some(("a.org", "", "/b?c=d", false)));
        check("http://a.org:8080/b/*", Some(("a.org", "8080", "/b/", true)));
        check("https://a.org:443", Some(("a.org", "", "/", false)));
        check("http://[::1]:81/", Some(("::1", "81", "/", false)));
        check("http://[::1]/", Some(("::1", "", "/", false)));
        for text in ["/a", "a.org/b", "ftp://a.org/", "http:///a", "http://a.org:b/"] {
            check(text, None);
        }
    }
}
