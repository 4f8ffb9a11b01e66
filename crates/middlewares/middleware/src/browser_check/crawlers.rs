//! Verification of allowed crawlers by forward-confirmed reverse DNS, because `User-Agent` can be
//! spoofed.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use auth::{ControlPlaneSpawner, TokenCache, TokenHash, hash_parts, unix_now};
use clients::dns;
use exchange::SharedMiddlewareState;
use tokio::sync::Semaphore;

use super::client_binding::ClientNetwork;
use super::signed_crawlers;

/// The crawlers that one middleware allows.
pub(super) struct CrawlerAllowlist {
    crawlers: Vec<Crawler>,
    dns_cache: Arc<ReverseDnsCache>,
}

#[derive(Clone, Debug)]
struct Crawler {
    /// Lowercase `User-Agent` substrings that identify the crawler.
    agent_substrings: Words,
    /// Domains in which its reverse DNS names must be.
    domains: Vec<String>,
}

/// Results of forward-confirmed reverse DNS, shared by all bot challenges. An address is looked up
/// once a day.
pub(super) struct ReverseDnsCache {
    /// DNS servers to query; `None` uses the system resolvers.
    servers: Option<Vec<String>>,
    verifications: TokenCache<Verification>,
    /// Networks with a failed verification. Their other addresses do not pass while a lookup is
    /// pending.
    network_backoffs: TokenCache<NetworkBackoff>,
    lookup_permits: Arc<Semaphore>,
    spawner: ControlPlaneSpawner,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verification {
    /// The lookup is in progress, and the client passes meanwhile.
    Pending,
    Verified,
    Unverified,
}

impl auth::HeapSize for Verification {}

/// Times are Unix time in seconds.
#[derive(Clone, Copy)]
struct NetworkBackoff {
    next_lookup_at: u64,
    expires_at: u64,
}

impl auth::HeapSize for NetworkBackoff {}

type Words = &'static [&'static str];

/// Named crawler groups, with the `User-Agent` substrings and domains that their operators publish.
const CRAWLER_GROUPS: &[(&str, &[(Words, Words)])] = &[
    (
        "search-engines",
        &[
            (
                &["googlebot", "google-inspectiontool", "storebot-google", "adsbot-google"],
                &["googlebot.com", "google.com"],
            ),
            (&["bingbot", "bingpreview", "adidxbot"], &["search.msn.com"]),
            (&["applebot"], &["applebot.apple.com"]),
            (&["duckduckbot"], &["duckduckgo.com"]),
            (&["qwantbot"], &["qwant.com"]),
            (&["kagibot"], &["kagibot.org"]),
            (&["marginalia"], &["marginalia.nu", "marginalia-search.com"]),
            (&["mojeekbot"], &["mojeek.com"]),
            (&["yandex"], &["yandex.ru", "yandex.net", "yandex.com"]),
        ],
    ),
    (
        "archives",
        &[
            (&["archive.org", "ia_archiver"], &["archive.org"]),
            (&["ccbot"], &["crawl.commoncrawl.org"]),
            (&["arquivo"], &["arquivo.pt"]),
        ],
    ),
    (
        "previews",
        &[
            // Google Translate appends this to the browser's `User-Agent`.
            (&["gzip(gfe)"], &["google.com"]),
            (&["linkedinbot"], &["linkedin.com"]),
            (&["pinterest"], &["pinterest.com", "pinterestcrawler.com"]),
        ],
    ),
];
/// Generic `User-Agent` substrings, for crawlers that are configured by domain.
const GENERIC_AGENT_SUBSTRINGS: Words = &["bot", "crawl", "spider", "archive", "http"];
/// TTLs in seconds: for a lookup result, and for a lookup that got no response.
const RESULT_TTL_SECONDS: u64 = 86_400;
const NO_RESPONSE_TTL_SECONDS: u64 = 600;
/// Seconds between a failed lookup and the next one for the same network.
const BACKOFF_SECONDS: u64 = 60;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum concurrent lookups. While it is reached, new addresses count as unverified.
const LOOKUPS_MAX: usize = 32;

impl CrawlerAllowlist {
    pub(super) fn new(names: &[String], dns_cache: Arc<ReverseDnsCache>) -> Result<Self, String> {
        let mut crawlers = Vec::new();
        for name in names.iter().filter(|name| !signed_crawlers::is_url(name.trim())) {
            let name = name.trim().to_ascii_lowercase();
            if let Some((_, group)) = CRAWLER_GROUPS.iter().find(|(group, _)| *group == name) {
                crawlers.extend(group.iter().map(|(agent_substrings, domains)| Crawler {
                    agent_substrings,
                    domains: domains.iter().map(|domain| (*domain).to_owned()).collect(),
                }));
                continue;
            }
            let is_part = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
            let domain = name.trim_matches('.');
            if !domain.contains('.') || !domain.bytes().all(is_part) {
                let groups: Vec<&str> = CRAWLER_GROUPS.iter().map(|(name, _)| *name).collect();
                return Err(format!(
                    "allow: invalid entry {name:?}: expected a domain or one of {}",
                    groups.join(", ")
                ));
            }
            crawlers.push(Crawler {
                agent_substrings: GENERIC_AGENT_SUBSTRINGS,
                domains: vec![domain.to_owned()],
            });
        }
        Ok(Self { crawlers, dns_cache })
    }

    /// Returns `true` if the client is an allowed crawler as far as is known, and starts a lookup
    /// if needed. `agent` is the lowercase `User-Agent`.
    pub(super) fn verify(&self, agent: &str, address: IpAddr, now: u64) -> bool {
        self.matching_crawlers(agent)
            .any(|crawler| self.dns_cache.check_or_start_lookup(crawler, address, now))
    }

    /// Returns `true` if the client claims to be one of the crawlers.
    pub(super) fn matches_user_agent(&self, agent: &str) -> bool {
        self.matching_crawlers(agent).next().is_some()
    }

    /// Like `verify`, but uses cached results only. Returns `None` if the client claims to be none
    /// of the crawlers.
    pub(super) fn cached_verdict(&self, agent: &str, address: IpAddr, now: u64) -> Option<bool> {
        let mut claimed = self.matching_crawlers(agent).peekable();
        claimed.peek()?;
        let has = |crawler: &Crawler| {
            let known = self.dns_cache.verifications.get(&crawler.address_key(address), now);
            known.is_some_and(|proof| *proof == Verification::Verified)
        };
        Some(claimed.any(has))
    }

    fn matching_crawlers(&self, agent: &str) -> impl Iterator<Item = &Crawler> {
        self.crawlers
            .iter()
            .filter(|it| it.agent_substrings.iter().any(|word| agent.contains(word)))
    }
}

impl Crawler {
    fn matches_hostname(&self, name: &str) -> bool {
        let is_in = |domain: &String| {
            name.strip_suffix(&**domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
        };
        self.domains.iter().any(is_in)
    }

    fn address_key(&self, address: IpAddr) -> TokenHash {
        match address.to_canonical() {
            IpAddr::V4(address) => self.cache_key(&address.octets()),
            IpAddr::V6(address) => self.cache_key(&address.octets()),
        }
    }

    fn network_key(&self, address: IpAddr) -> TokenHash {
        self.cache_key(ClientNetwork::from_ip(address).as_bytes())
    }

    fn cache_key(&self, client: &[u8]) -> TokenHash {
        let parts: Vec<&[u8]> = self.domains.iter().map(String::as_bytes).chain([client]).collect();
        hash_parts(&parts)
    }
}

impl ReverseDnsCache {
    pub(super) fn new(servers: Option<Vec<String>>) -> Self {
        Self {
            servers,
            verifications: TokenCache::default(),
            network_backoffs: TokenCache::default(),
            lookup_permits: Arc::new(Semaphore::new(LOOKUPS_MAX)),
            spawner: ControlPlaneSpawner::current(),
        }
    }

    fn check_or_start_lookup(
        self: &Arc<Self>,
        crawler: &Crawler,
        address: IpAddr,
        now: u64,
    ) -> bool {
        let tag = crawler.address_key(address);
        if let Some(verification) = self.verifications.get(&tag, now) {
            return *verification != Verification::Unverified;
        }
        let network = crawler.network_key(address);
        let suspicion = self.network_backoffs.get(&network, now).map(|suspicion| *suspicion);
        if suspicion.is_some_and(|suspicion| now < suspicion.next_lookup_at) {
            return false;
        }
        let Ok(place) = Arc::clone(&self.lookup_permits).try_acquire_owned() else { return false };
        // Outlasts the lookup timeout, so that only one lookup runs at a time.
        let until = now + LOOKUP_TIMEOUT.as_secs() + 2;
        match suspicion {
            Some(suspicion) => self.set_backoff(
                network,
                NetworkBackoff { next_lookup_at: until, ..suspicion },
                now,
            ),
            None => self.verifications.insert(tag, until, Arc::new(Verification::Pending), now),
        }
        let (proofs, crawler) = (Arc::clone(self), crawler.clone());
        self.spawner.spawn(async move {
            let _place = place;
            proofs.verify_and_cache(&crawler, address).await;
        });
        suspicion.is_none()
    }

    async fn verify_and_cache(&self, crawler: &Crawler, address: IpAddr) {
        let servers = self.servers.clone().unwrap_or_else(dns::system_servers);
        let name =
            dns::forward_confirmed_name(&servers, address, |name| crawler.matches_hostname(name));
        let (verification, ttl) = match tokio::time::timeout(LOOKUP_TIMEOUT, name).await {
            Ok(Ok(Some(name))) => {
                tracing::debug!(%address, name, "crawler verified by reverse DNS");
                (Verification::Verified, RESULT_TTL_SECONDS)
            }
            Ok(Ok(None)) => {
                tracing::debug!(%address, "reverse DNS does not confirm the claimed crawler");
                (Verification::Unverified, RESULT_TTL_SECONDS)
            }
            Ok(Err(_)) | Err(_) => (Verification::Unverified, NO_RESPONSE_TTL_SECONDS),
        };
        let (now, network) = (unix_now(), crawler.network_key(address));
        self.verifications.insert(
            crawler.address_key(address),
            now + ttl,
            Arc::new(verification),
            now,
        );
        if verification == Verification::Unverified {
            self.set_backoff(
                network,
                NetworkBackoff { next_lookup_at: now + BACKOFF_SECONDS, expires_at: now + ttl },
                now,
            );
        } else if let Some(suspicion) = self.network_backoffs.get(&network, now) {
            self.set_backoff(network, NetworkBackoff { next_lookup_at: now, ..*suspicion }, now);
        }
    }

    fn set_backoff(&self, network: TokenHash, backoff: NetworkBackoff, now: u64) {
        self.network_backoffs.insert(network, backoff.expires_at, Arc::new(backoff), now);
    }
}

impl SharedMiddlewareState for ReverseDnsCache {}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::net::UdpSocket;
    use std::thread;

    use super::*;

    /// Answers questions of DNS on loopback: `7.2.0.192.in-addr.arpa` with a name, and names with an address. Others it
    /// does not know.
    fn resolver(names: &'static [(&'static str, &'static str)]) -> String {
        let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
        let address = socket.local_addr().expect("an address").to_string();
        let known: HashMap<_, _> = names.iter().copied().collect();
        thread::spawn(move || {
            let mut packet = [0; 512];
            while let Ok((length, peer)) = socket.recv_from(&mut packet) {
                let mut message = packet[..length].to_vec();
                let (mut name, mut at) = (Vec::new(), 12);
                while message[at] > 0 {
                    let end = at + 1 + usize::from(message[at]);
                    name.push(String::from_utf8_lossy(&message[at + 1..end]).into_owned());
                    at = end;
                }
                message[2] |= 0x80;
                match known.get(&*name.join(".")) {
                    None => message[3] |= 3,
                    Some(value) => {
                        let (kind, data) = match value.parse::<std::net::Ipv4Addr>() {
                            Ok(address) => (1, address.octets().to_vec()),
                            Err(_) => {
                                let mut data = Vec::new();
                                dns::put_name(&mut data, value).expect("a name");
                                (12, data)
                            }
                        };
                        message[7] = 1;
                        message.extend([0xc0, 12, 0, kind, 0, 1, 0, 0, 0, 9, 0, data.len() as u8]);
                        message.extend(data);
                    }
                }
                let _ = socket.send_to(&message, peer);
            }
        });
        address
    }

    async fn settled(welcome: &CrawlerAllowlist) {
        let places = welcome.dns_cache.lookup_permits.acquire_many(LOOKUPS_MAX as u32).await;
        drop(places.expect("nobody closes it"));
    }

    /// Names of 192.0.2.7, 198.51.100.7 and 203.0.113.7: one is right, one leads elsewhere, and one is another domain's.
    const NAMES: &[(&str, &str)] = &[
        ("7.2.0.192.in-addr.arpa", "crawl-7.googlebot.com"),
        ("crawl-7.googlebot.com", "192.0.2.7"),
        ("7.100.51.198.in-addr.arpa", "crawl-7.googlebot.com"),
        ("7.113.0.203.in-addr.arpa", "notgooglebot.com"),
        ("notgooglebot.com", "203.0.113.7"),
    ];
    const GOOGLEBOT: &str =
        "mozilla/5.0 (compatible; googlebot/2.1; +http://www.google.com/bot.html)";

    #[tokio::test]
    async fn crawler_needs_matching_user_agent_and_reverse_dns() {
        let proofs = Arc::new(ReverseDnsCache::new(Some(vec![resolver(NAMES)])));
        let names = ["search-engines".to_owned()];
        let welcome = CrawlerAllowlist::new(&names, proofs).expect("a group");
        let address = |text: &str| text.parse::<IpAddr>().expect("an address");
        for (client, is_one) in
            [("192.0.2.7", true), ("198.51.100.7", false), ("203.0.113.7", false)]
        {
            let has = || welcome.verify(GOOGLEBOT, address(client), unix_now());
            assert!(has(), "it passes while the first look-up runs");
            settled(&welcome).await;
            assert_eq!(has(), is_one, "{client}");
        }
        // It does not vouch for its neighbours, and they do not harm it.
        assert_eq!(
            welcome.cached_verdict(GOOGLEBOT, address("192.0.2.8"), unix_now()),
            Some(false)
        );
        assert!(welcome.verify(GOOGLEBOT, address("192.0.2.8"), unix_now()));
        settled(&welcome).await;
        for (client, is_one) in [("192.0.2.8", false), ("192.0.2.9", false), ("192.0.2.7", true)] {
            assert_eq!(welcome.verify(GOOGLEBOT, address(client), unix_now()), is_one, "{client}");
        }
        // It is no other crawler.
        assert!(welcome.verify("mozilla/5.0 bingbot", address("192.0.2.7"), unix_now()));
        settled(&welcome).await;
        assert!(!welcome.verify("mozilla/5.0 bingbot", address("192.0.2.7"), unix_now()));
        assert!(!welcome.verify("mozilla/5.0 firefox", address("192.0.2.7"), unix_now()));
    }

    #[tokio::test]
    async fn after_fake_crawler_real_one_in_same_subnet_is_denied_until_dns_verifies_it() {
        let proofs = Arc::new(ReverseDnsCache::new(Some(vec![resolver(NAMES)])));
        let welcome =
            CrawlerAllowlist::new(&["googlebot.com".to_owned()], proofs).expect("a domain");
        let address = |text: &str| text.parse::<IpAddr>().expect("an address");
        assert!(welcome.verify(GOOGLEBOT, address("192.0.2.66"), unix_now()));
        settled(&welcome).await;
        assert!(!welcome.verify(GOOGLEBOT, address("192.0.2.7"), unix_now()));
        assert!(
            !welcome.verify(GOOGLEBOT, address("192.0.2.7"), unix_now() + BACKOFF_SECONDS + 1),
            "nobody passes again unproven"
        );
        settled(&welcome).await;
        assert!(welcome.verify(GOOGLEBOT, address("192.0.2.7"), unix_now()));
    }

    #[test]
    fn unknown_group_error_lists_valid_groups() {
        let wrong = CrawlerAllowlist::new(
            &["searchengines".to_owned()],
            Arc::new(ReverseDnsCache::new(None)),
        );
        let wrong = wrong.err().expect("no group");
        assert!(wrong.ends_with("or one of search-engines, archives, previews"), "{wrong}");
    }
}
