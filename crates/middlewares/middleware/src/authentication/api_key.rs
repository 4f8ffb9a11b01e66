//! `apiKey`: API key authentication against a list of key hashes.

use std::collections::{HashSet, VecDeque};
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, PoisonError};

use auth::passwords::{CredentialCache, CredentialMac, PasswordHash, encoded_sha1};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use exchange::{
    AsyncMiddleware, Exchange, LocalFuture, MiddlewareBuildContext, MiddlewareFlow,
    MiddlewarePhases, Preview, Response, StageState, ready,
};
use telemetry::AccessRecord;

use super::error_responses::unauthorized;
use super::secret_refs;
use super::token_source::TokenSource;
use crate::basic_auth::{BasicCredentials, overload_response};
use crate::shared::cpu_work_limit::{BlockingPool, CPU_POOL};
use crate::shared::fair_semaphore::Requester;

pub(crate) struct ApiKey {
    source: TokenSource,
    is_base64: bool,
    keys: Arc<KeyTable>,
    hash_pool: &'static BlockingPool,
}

/// The key hashes, and a cache of verified and rejected keys.
struct KeyTable {
    /// Unsalted, so one digest of a key finds any of them.
    sha1_digests: HashSet<String>,
    slow_hashes: Vec<PasswordHash>,
    cache: CredentialCache,
    /// For each undecided key, how many slow hashes it has failed. Requests with the same key share
    /// the work, and a client that has timed out continues where it left off.
    scans: Mutex<VecDeque<(CredentialMac, usize)>>,
}

/// Clients can invent any number of keys. A scan that is forgotten starts again.
const SCANS_MAX: usize = 1024;

impl ApiKey {
    pub(crate) fn new(
        settings: &config::dynamic::ApiKey,
        context: &mut dyn MiddlewareBuildContext,
    ) -> Result<Self, String> {
        let config::dynamic::ApiKey { key_source, secret_non_base64_encoded, secret_values } =
            secret_refs::resolve_all(settings, context)?;
        if secret_values.is_empty() {
            return Err("apiKey: missing secretValues (hashes of the keys)".to_owned());
        }
        let hashes = secret_values.iter().enumerate().map(|(at, text)| {
            // `htpasswd` prefixes the hash with a username, which is empty here.
            let hash = PasswordHash::new(text.trim().trim_start_matches(':'));
            let wrong =
                || format!("secretValues[{at}] is not a valid hash; generate one with: htpasswd -nbB \"\" KEY");
            if hash.is_usable() { Ok(hash) } else { Err(wrong()) }
        });
        let (mut sha1_digests, mut slow_hashes) = (HashSet::new(), Vec::new());
        for hash in hashes {
            match hash? {
                PasswordHash::Sha1(digest) => _ = sha1_digests.insert(digest),
                hash => slow_hashes.push(hash),
            }
        }
        let cache = CredentialCache::new(slow_hashes.len())?;
        Ok(Self {
            source: TokenSource::new("apiKey.keySource", &key_source)?,
            is_base64: !secret_non_base64_encoded,
            keys: Arc::new(KeyTable { sha1_digests, slow_hashes, cache, scans: Mutex::default() }),
            hash_pool: &CPU_POOL,
        })
    }

    fn extract_key(&self, exchange: &Exchange) -> Option<BasicCredentials> {
        let key = self.source.extract(exchange)?;
        let password = match self.is_base64 {
            true => STANDARD.decode(key).ok()?,
            false => key.into_bytes(),
        };
        (!password.is_empty()).then(|| BasicCredentials { user: String::new(), password })
    }

    fn unauthorized_response(&self) -> Response {
        unauthorized(self.source.challenge())
    }

    /// Tries each hash in a turn of its own, so that a long list does not delay other clients.
    async fn verify_on_pool(
        &self,
        requester: Requester,
        key: BasicCredentials,
    ) -> Result<(), Response> {
        let (mac, key) =
            (self.keys.cache.compute_mac(&key.user, &key.password), Arc::new(key.password));
        let mut index = 0;
        loop {
            let (keys, key) = (Arc::clone(&self.keys), Arc::clone(&key));
            let job = move || keys.try_slow_hash(index, &key, mac);
            let step = match index {
                0 => self.hash_pool.run(requester, job).await,
                _ => self.hash_pool.run_next(requester, job).await,
            };
            match step.ok_or_else(overload_response)? {
                ControlFlow::Break(true) => return Ok(()),
                ControlFlow::Break(false) => return Err(self.unauthorized_response()),
                ControlFlow::Continue(next) => index = next,
            }
        }
    }
}

impl KeyTable {
    /// Verifies a key without blocking. Returns `None` if slow hashes must be computed.
    fn verify_fast(&self, key: &BasicCredentials) -> Option<bool> {
        // The timing of the lookup reveals nothing, because the set has a random seed.
        if !self.sha1_digests.is_empty() && self.sha1_digests.contains(&encoded_sha1(&key.password))
        {
            return Some(true);
        }
        if self.slow_hashes.is_empty() {
            return Some(false);
        }
        self.cache.get(self.cache.compute_mac(&key.user, &key.password))
    }

    /// Computes the next slow hash of a key that has failed those before `index`. Returns the
    /// verdict, or the index to continue at.
    fn try_slow_hash(
        &self,
        index: usize,
        key: &[u8],
        mac: CredentialMac,
    ) -> ControlFlow<bool, usize> {
        // Another request may have verified the same key while this one was queued.
        if let Some(is_valid) = self.cache.get(mac) {
            return ControlFlow::Break(is_valid);
        }
        let index = self.advance_scan(mac, index);
        let is_valid = self.slow_hashes[index].matches(key);
        if is_valid || index + 1 == self.slow_hashes.len() {
            self.cache.insert(mac, is_valid);
            return ControlFlow::Break(is_valid);
        }
        ControlFlow::Continue(self.advance_scan(mac, index + 1))
    }

    /// Records that a key has failed the hashes before `index`, and returns the first untried one.
    fn advance_scan(&self, mac: CredentialMac, index: usize) -> usize {
        let mut scans = self.scans.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, untried)) = scans.iter_mut().find(|(scanned, _)| *scanned == mac) {
            *untried = index.max(*untried);
            return *untried;
        }
        if scans.len() == SCANS_MAX {
            scans.pop_front();
        }
        scans.push_back((mac, index));
        index
    }
}

impl AsyncMiddleware for ApiKey {
    fn redact_log(&self, record: &mut AccessRecord) {
        self.source.redact_log(record);
    }

    fn on_request<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        _state: &'a mut StageState,
    ) -> LocalFuture<'a, MiddlewareFlow> {
        let key = self.extract_key(exchange);
        let presented = self.source.extract(exchange);

        let Some(key) = key else {
            return ready(MiddlewareFlow::respond(self.unauthorized_response()));
        };
        // The upstream may use the key to identify the client.
        presented.iter().for_each(|presented| self.source.retain_only(exchange, presented));
        // Only requests with a valid key are forwarded, so the response is private.
        exchange.request.is_user_specific = true;
        match self.keys.verify_fast(&key) {
            Some(true) => ready(MiddlewareFlow::Continue),
            Some(false) => ready(MiddlewareFlow::respond(self.unauthorized_response())),
            None => Box::pin(async move {
                MiddlewareFlow::from(self.verify_on_pool(Requester::of(exchange), key).await)
            }),
        }
    }

    fn phases(&self) -> MiddlewarePhases {
        MiddlewarePhases::Request
    }

    fn preview(&self, scratch: &mut Exchange) -> Preview {
        match self.extract_key(scratch) {
            None => Preview::respond(self.unauthorized_response(), "the request has no API key"),
            // A preview must not be usable as a key oracle.
            Some(_) => Preview::may_pass("verifies the API key, which is not simulated"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{self, FakeBuildContext};

    /// `foo` as bcrypt, `bar` as SHA-1.
    const HASHES: [&str; 2] = [
        "$2y$05$KEyBaEDKB93bbGpwAOMwsezKrslmtdr5.rNfNLGcoOEaAgSUk9jxm",
        "{SHA}Ys23Ag/5IOWqZCw9QGaVDdHwH00=",
    ];

    fn middleware(is_plain: bool) -> ApiKey {
        let settings = config::dynamic::ApiKey {
            key_source: config::dynamic::TokenSource {
                header: "X-Key".to_owned(),
                ..Default::default()
            },
            secret_non_base64_encoded: is_plain,
            secret_values: HASHES.map(Into::into).to_vec(),
        };
        ApiKey::new(&settings, &mut FakeBuildContext::default()).expect("settings")
    }

    fn check(middleware: &ApiKey, key: &str, status: Option<u16>) {
        let mut exchange = fixture::exchange("GET", "http://a/");
        exchange.request.headers = fixture::headers(&[("X-Key", key)]);
        // What was found out by the first counts for the second.
        for _ in 0..2 {
            let answer = fixture::run_async_request_phase(middleware, &mut exchange, &mut None);
            assert_eq!(answer.map(|answer| answer.status.as_u16()), status, "{key}");
        }
    }

    #[test]
    fn key_must_match_a_configured_hash() {
        let plain = middleware(true);
        check(&plain, "foo", None);
        check(&plain, "bar", None);
        check(&plain, "baz", Some(401));
        check(&plain, "", Some(401));
        let encoded = middleware(false);
        check(&encoded, "Zm9v", None);
        check(&encoded, "foo", Some(401));
        check(&encoded, "%%%", Some(401));
    }

    #[test]
    fn other_site_gets_a_turn_between_two_hashes() {
        let hashes = ["a", "b", "c"].map(|key| bcrypt::hash(key, 4).expect("a hash"));
        let keys = KeyTable {
            sha1_digests: HashSet::new(),
            slow_hashes: hashes.iter().map(|hash| PasswordHash::new(hash)).collect(),
            cache: CredentialCache::new(hashes.len()).expect("randomness"),
            scans: Mutex::default(),
        };
        let hash_pool: &BlockingPool = Box::leak(Box::new(BlockingPool::new(1, 8)));
        let middleware = ApiKey { keys: Arc::new(keys), hash_pool, ..middleware(true) };
        let [site, other_site] = [1, 2].map(|router_id| {
            let mut exchange = fixture::exchange("GET", "http://a/");
            exchange.record.router_id = router_id;
            Requester::of(&exchange)
        });
        let last_key = || BasicCredentials { user: String::new(), password: b"c".to_vec() };
        fixture::block_on(async {
            // The pool stays busy until both sites wait, or the hashes could finish before that.
            let earlier_turn = hash_pool.wait_for_turn(other_site).await;
            let (verdict, verdict_in_other_turn, ()) = tokio::join!(
                biased;
                middleware.verify_on_pool(site, last_key()),
                async {
                    let _turn = hash_pool.wait_for_turn(other_site).await;
                    middleware.keys.verify_fast(&last_key())
                },
                async { drop(earlier_turn) },
            );
            assert_eq!(verdict_in_other_turn, None);
            assert!(verdict.is_ok());
        });
        assert_eq!(middleware.keys.verify_fast(&last_key()), Some(true));
        check(&middleware, "b", None);
        check(&middleware, "d", Some(401));
    }

    #[test]
    fn requests_with_one_key_share_its_scan() {
        let hashes = ["a", "b", "c"].map(|key| bcrypt::hash(key, 4).expect("a hash"));
        let keys = KeyTable {
            sha1_digests: HashSet::new(),
            slow_hashes: hashes.iter().map(|hash| PasswordHash::new(hash)).collect(),
            cache: CredentialCache::new(hashes.len()).expect("randomness"),
            scans: Mutex::default(),
        };
        let first_turn = |key: &[u8]| keys.try_slow_hash(0, key, keys.cache.compute_mac("", key));
        let expected =
            [ControlFlow::Continue(1), ControlFlow::Continue(2), ControlFlow::Break(true)];
        assert_eq!([(); 3].map(|()| first_turn(b"c")), expected);
        assert_eq!(first_turn(b"a"), ControlFlow::Break(true));
    }

    #[test]
    fn duplicate_api_key_header_forwards_only_the_verified_key() {
        let mut exchange = fixture::exchange("GET", "http://a/");
        exchange.request.headers = fixture::headers(&[("X-Key", "bar"), ("x-key", "other")]);
        let answer = fixture::run_async_request_phase(&middleware(true), &mut exchange, &mut None);
        assert!(answer.is_none());
        assert_eq!(fixture::header_lines(&exchange.request.headers), ["x-key: bar"]);
    }

    #[test]
    fn unhashed_keys_in_config_are_rejected() {
        let settings = config::dynamic::ApiKey {
            key_source: config::dynamic::TokenSource {
                query: "k".to_owned(),
                ..Default::default()
            },
            secret_values: vec!["secret".into()],
            ..Default::default()
        };
        let error =
            ApiKey::new(&settings, &mut FakeBuildContext::default()).err().expect("no hash");
        assert!(
            error.starts_with("secretValues[0] is not a valid hash") && !error.contains("secret\"")
        );
    }
}
