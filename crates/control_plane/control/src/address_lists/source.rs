//! The sources of address lists, and how each is read.

use std::collections::BTreeMap;
use std::time::Duration;

use clients::{HttpClientOptions, OutboundHttpClient, Scheme, Url};
use config::static_config::{AddressListConfig, DnsResolverConfig, StaticConfiguration};
use exchange::{SortedRanges, WatchedPath};
use http::StatusCode;
use http::header::LOCATION;
use serde::{Deserialize, Serialize};
use util::IpRange;
use util::url::UrlParts;

use super::text_format;
use crate::dns_discovery::query_both_families;

/// The sources of each list.
pub(super) type Definitions = BTreeMap<String, Vec<Source>>;

/// A source, in the form that data nodes receive.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) enum Source {
    File {
        path: String,
        json_path: Option<String>,
    },
    /// The state of a control node's file.
    FileCopy {
        path: String,
        entries: Option<Vec<String>>,
        error: Option<String>,
    },
    /// The valid lines of a control node's file, while that file is invalid.
    PartialCopy {
        path: String,
        entries: Vec<String>,
    },
    Url {
        url: String,
        #[serde(default, rename = "jsonPath", skip_serializing_if = "Option::is_none")]
        json_path: Option<String>,
        schedule: Schedule,
    },
    Hostname {
        name: String,
        resolver: Option<DnsResolverConfig>,
        schedule: Schedule,
    },
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Schedule {
    pub(super) interval: Duration,
    pub(super) max_stale: Duration,
}

pub(super) fn definitions(configuration: &StaticConfiguration) -> Definitions {
    let sources = |list: &AddressListConfig| {
        let schedule = |default| Schedule {
            interval: list.refresh_interval.map_or(default, config::Duration::as_std),
            max_stale: list.max_stale.as_std(),
        };
        let json_path = || Some(list.json_path.clone()).filter(|it| !it.is_empty());
        let files = list.files.iter().cloned();
        let files = files.map(|path| Source::File { path, json_path: json_path() });
        let urls = list.urls.iter().cloned();
        let urls = urls.map(|url| Source::Url {
            url,
            json_path: json_path(),
            schedule: schedule(URL_INTERVAL),
        });
        let hostnames = list.hostnames.iter().cloned().map(|name| Source::Hostname {
            name,
            resolver: configuration.resolvers.get(&list.resolver).cloned(),
            schedule: schedule(HOSTNAME_INTERVAL),
        });
        Vec::from_iter(files.chain(urls).chain(hostnames))
    };
    configuration.address_lists.iter().map(|(name, list)| (name.clone(), sources(list))).collect()
}

impl Source {
    /// Returns `None` for a file.
    pub(super) fn schedule(&self) -> Option<Schedule> {
        match self {
            Self::File { .. } | Self::FileCopy { .. } | Self::PartialCopy { .. } => None,
            Self::Url { schedule, .. } | Self::Hostname { schedule, .. } => Some(*schedule),
        }
    }

    /// Returns what must stay the same for earlier entries to apply. It may contain a secret.
    pub(super) fn identity(&self) -> String {
        match self {
            Self::File { path: place, json_path: Some(json_path) }
            | Self::Url { url: place, json_path: Some(json_path), .. } => {
                format!("json {place}\n{json_path}")
            }
            Self::File { path, .. } | Self::FileCopy { path, .. } => format!("file {path}"),
            Self::PartialCopy { path, .. } => format!("part of {path}"),
            Self::Url { url, .. } => format!("url {url}"),
            Self::Hostname { name, resolver, .. } => {
                let servers = resolver.as_ref().map(|it| it.nameservers.join(" "));
                format!("hostname {name} {}", servers.unwrap_or_default())
            }
        }
    }

    pub(super) fn describe(&self) -> String {
        match self {
            Self::File { path, .. } => path.clone(),
            Self::FileCopy { path, .. } | Self::PartialCopy { path, .. } => {
                format!("{path} on the control node")
            }
            Self::Url { url, .. } => hide_paths(url),
            Self::Hostname { name, .. } => name.clone(),
        }
    }

    /// Reads the current entries. A file may have none, and so has a hostname that does not exist.
    pub(super) async fn fetch(&self) -> Fetched {
        Fetched::Whole(match self.clone() {
            Self::File { path, json_path } => {
                run_blocking(move || read_file(&path, json_path.as_deref())).await
            }
            Self::FileCopy { .. } | Self::PartialCopy { .. } => std::future::pending().await,
            Self::Url { url, json_path, .. } => fetch_url(&url, json_path).await,
            Self::Hostname { name, resolver, .. } => return resolve(resolver, &name).await,
        })
    }
}

/// The result of a refresh.
pub(super) enum Fetched {
    Whole(Result<SortedRanges, String>),
    /// The addresses of one family of a hostname, and why the other family's query failed.
    OneFamily {
        is_ipv4: bool,
        ranges: Vec<IpRange>,
        error: String,
    },
}

async fn fetch_url(url: &str, json_path: Option<String>) -> Result<SortedRanges, String> {
    let content = download(url).await.map_err(|error| hide_paths(&error.to_string()))?;
    let ranges = run_blocking(move || text_format::parse(&content, json_path.as_deref())).await?;
    if ranges.as_slice().is_empty() { Err(NO_ADDRESSES.to_owned()) } else { Ok(ranges) }
}

async fn resolve(resolver: Option<DnsResolverConfig>, name: &str) -> Fetched {
    let results = query_both_families(resolver, name).await;
    let one_family = |is_ipv4, ranges, error| Fetched::OneFamily { is_ipv4, ranges, error };
    match results.map(|it| it.map(|found| Vec::from_iter(found.into_iter().map(IpRange::from)))) {
        [Ok(ipv4), Ok(ipv6)] => Fetched::Whole(Ok(SortedRanges::new([ipv4, ipv6].concat()))),
        [Ok(ipv4), Err(error)] => one_family(true, ipv4, format!("AAAA query: {error}")),
        [Err(error), Ok(ipv6)] => one_family(false, ipv6, format!("A query: {error}")),
        [Err(_), Err(error)] => Fetched::Whole(Err(error)),
    }
}

/// Shortens the URLs in a text to their host. Paid lists have their token in the path or query.
fn hide_paths(text: &str) -> String {
    let shorten = |word: &str| match word.contains("://") {
        true => {
            let url = word.trim_start_matches(|it: char| !it.is_ascii_alphabetic());
            format!("{}/…", UrlParts::split(url).host_port())
        }
        false => word.to_owned(),
    };
    Vec::from_iter(config::redacted_url(text).split(' ').map(shorten)).join(" ")
}

pub(super) fn read_file(path: &str, json_path: Option<&str>) -> Result<SortedRanges, String> {
    text_format::parse(&read_content(path)?, json_path)
}

pub(super) fn read_valid_lines(path: &str, json_path: Option<&str>) -> Vec<IpRange> {
    text_format::parse_valid_entries(&read_content(path).unwrap_or_default(), json_path)
}

pub(super) fn read_content(path: &str) -> Result<bytes::Bytes, String> {
    // Reading a device or a pipe may never finish.
    if std::fs::metadata(path).is_ok_and(|it| !it.is_file()) {
        return Err("it is not a regular file".to_owned());
    }
    WatchedPath::File(path.into()).read_content().map_err(|error| error.to_string())
}

async fn run_blocking(
    parse: impl FnOnce() -> Result<SortedRanges, String> + Send + 'static,
) -> Result<SortedRanges, String> {
    tasks::spawn_blocking(parse).await.map_err(|error| error.to_string())?
}

/// Follows redirects itself, because every hop must use HTTPS.
async fn download(url: &str) -> anyhow::Result<bytes::Bytes> {
    let mut url: Url = url.parse()?;
    for _ in 0..=REDIRECTS_MAX {
        anyhow::ensure!(url.scheme == Scheme::Https, "it redirects to a URL without HTTPS");
        let options = HttpClientOptions {
            proxies: Some(clients::proxies_from_env()),
            response_bytes_max: text_format::BYTES_MAX,
            ..HttpClientOptions::default()
        };
        let response = OutboundHttpClient::new(url.clone(), options).get("/").await?;
        match response.headers.get(LOCATION) {
            _ if response.status == StatusCode::OK => return Ok(response.body),
            Some(next) if response.status.is_redirection() => url = url.join(next.to_str()?)?,
            _ => anyhow::bail!("the server returned {}", response.status),
        }
    }
    anyhow::bail!("it redirects more than {REDIRECTS_MAX} times")
}

pub(super) const NO_ADDRESSES: &str = "it has no addresses";
const URL_INTERVAL: Duration = Duration::from_secs(60 * 60);
const HOSTNAME_INTERVAL: Duration = Duration::from_secs(60);
const REDIRECTS_MAX: usize = 5;
