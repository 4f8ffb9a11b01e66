use std::time::Duration;

use super::*;
use crate::key::ForwardedKeyParts;
use crate::testing::headers;
use crate::{FreshnessRules, UrlRole};

fn url(target: &str) -> EntryUrl {
    EntryUrl::new(UrlRole::Page, "a.org", "", target)
}

fn terms(key: &CacheKey<'_>) -> EntryTerms {
    let freshness =
        FreshnessRules { lifetime: Duration::from_secs(60), ..FreshnessRules::default() };
    let targets = [key.target, key.public_path].into_iter().filter(|it| !it.is_empty());
    let urls = targets.map(|it| url(&String::from_utf8_lossy(it))).collect();
    EntryTerms { freshness, inputs: Vec::new(), urls }
}

fn key(target: &str) -> CacheKey<'_> {
    CacheKey { host: b"a.org", target: target.as_bytes(), ..CacheKey::default() }
}

fn put_for(
    store: &CacheStore,
    key: CacheKey<'_>,
    fields: &HeaderList,
    request: &HeaderList,
    body: &str,
) {
    let draft =
        store.prepare_entry(&key, StatusCode::OK, (fields, request), terms(&key), Instant::now());
    let body = store.allocate_chunk(body.as_bytes()).expect("room");
    store.insert(draft, Arc::new(CachedBody::from_bytes(body)), store.generation()).expect("room");
}

fn put(store: &CacheStore, target: &str, body: &str) {
    put_for(store, key(target), &HeaderList::new(), &HeaderList::new(), body);
}

fn body(store: &CacheStore, key: CacheKey<'_>, request: &HeaderList) -> Option<String> {
    let found = store.find(&key, request)?;
    Some(String::from_utf8_lossy(found.body.as_contiguous()?).into_owned())
}

fn has(store: &CacheStore, target: &str) -> bool {
    body(store, key(target), &HeaderList::new()).is_some()
}

#[test]
fn newer_response_replaces_cached_one() {
    let store = CacheStore::new(1 << 20);
    put(&store, "/a", "one");
    put(&store, "/b", "two");
    put(&store, "/a", "three");
    assert_eq!(body(&store, key("/a"), &HeaderList::new()).as_deref(), Some("three"));
    assert!(has(&store, "/b") && !has(&store, "/c"));
    assert_eq!(store.stats().response_count, 2);
}

#[test]
fn entries_are_keyed_by_router_scheme_and_vary() {
    let store = CacheStore::new(1 << 20);
    let vary = headers(&[("vary", "accept")]);
    let accept = |text| headers(&[("accept", text)]);
    let of = |owner, scheme| CacheKey {
        forwarded: ForwardedKeyParts { owner_id: owner, scheme, ..ForwardedKeyParts::default() },
        ..key("/")
    };
    put_for(&store, of(1, b"http"), &vary, &accept("a"), "1a");
    put_for(&store, of(1, b"http"), &vary, &accept("b"), "1b");
    put_for(&store, of(2, b"http"), &vary, &accept("a"), "2a");
    let check = |key, accepted, expected: Option<&str>| {
        assert_eq!(body(&store, key, &accept(accepted)).as_deref(), expected);
    };
    check(of(1, b"http"), "a", Some("1a"));
    check(of(1, b"http"), "b", Some("1b"));
    check(of(2, b"http"), "a", Some("2a"));
    check(of(2, b"http"), "b", None);
    check(of(1, b"https"), "a", None);
    // The questions differ as the responses do.
    let question = |owner, accepted| store.coalescing_key(&of(owner, b"http"), &accept(accepted));
    assert_eq!(question(1, "a"), question(1, "a"));
    assert_ne!(question(1, "a"), question(1, "b"));
    assert_ne!(question(1, "a"), question(2, "a"));
    assert_eq!(store.invalidate(&url("/")), 3);
}

#[test]
fn variants_per_url_are_limited() {
    let store = CacheStore::new(1 << 24);
    let vary = headers(&[("vary", "accept")]);
    for number in 0..2 * VARIANTS_MAX {
        put_for(&store, key("/"), &vary, &headers(&[("accept", &number.to_string())]), "x");
    }
    assert_eq!(store.stats().response_count, VARIANTS_MAX);
    assert!(store.find(&key("/"), &headers(&[("accept", "0")])).is_none());
}

#[test]
fn eviction_enforces_memory_limit_and_keeps_popular_entries() {
    let store = CacheStore::new(1 << 20);
    let text = "x".repeat(4000);
    for number in 0..100 {
        put(&store, &format!("/wanted/{number}"), &text);
    }
    let ask = || (0..100).filter(|number| has(&store, &format!("/wanted/{number}"))).count();
    assert_eq!((ask(), ask()), (100, 100));
    for number in 0..5000 {
        put(&store, &format!("/once/{number}"), &text);
        assert!(store.stats().bytes <= 1 << 20);
    }
    // One or the other goes so that nobody waits for a long search.
    assert!(ask() >= 98);
    assert!(store.stats().response_count > 150);
}

#[test]
fn in_flight_responses_count_toward_memory_limit() {
    let store = CacheStore::new(100_000);
    let text = "x".repeat(10_000);
    let under_way: Vec<Bytes> =
        (0..).map_while(|_| store.allocate_chunk(text.as_bytes())).take(20).collect();
    assert_eq!(under_way.len(), 10);
    assert!(store.allocate_chunk(b"x").is_none());
    drop(under_way);
    assert!(store.allocate_chunk(b"x").is_some());
}

#[test]
fn response_fetched_before_invalidation_is_not_stored() {
    let store = CacheStore::new(1 << 20);
    let (asked, nothing) = (store.generation(), HeaderList::new());
    store.invalidate(&url("/a"));
    let put = |target, asked| {
        let terms = terms(&key(target));
        let fields = (&nothing, &nothing);
        let draft =
            store.prepare_entry(&key(target), StatusCode::OK, fields, terms, Instant::now());
        store.insert(draft, Arc::new(CachedBody::from_bytes(Bytes::new())), asked).is_some()
    };
    assert!(!put("/a", asked));
    assert!(put("/b", asked) && put("/a", store.generation()));
}

#[test]
fn responses_are_purged_by_url_prefix_and_tag() {
    let store = CacheStore::new(1 << 20);
    let nothing = HeaderList::new();
    let tagged = |tags| headers(&[("surrogate-key", tags)]);
    put_for(&store, key("/a?b"), &tagged("one two"), &nothing, "");
    put_for(&store, key("/a/c"), &tagged("twofold, three"), &nothing, "");
    put_for(&store, CacheKey { public_path: b"/app/d", ..key("/d") }, &nothing, &nothing, "");
    let check = |wanted: PurgeSelector, expected| {
        let other = CacheStore::new(1 << 20);
        assert_eq!(other.purge(std::slice::from_ref(&wanted)), 0);
        assert_eq!(store.purge(std::slice::from_ref(&wanted)), expected, "{wanted:?}");
    };
    let url = |text| PurgeSelector::parse_url(text).expect("a URL");
    check(url("https://a.org/a"), 0);
    check(url("https://b.org/a?b"), 0);
    check(PurgeSelector::Tag("on".to_owned()), 0);
    check(PurgeSelector::Tag("two".to_owned()), 1);
    check(url("http://a.org/app/d"), 1);
    put(&store, "/x", "");
    check(url("http://a.org/a*"), 1);
    check(PurgeSelector::All, 1);
    assert_eq!(store.stats(), CacheStats { response_count: 0, bytes: 0, bytes_max: 1 << 20 });
}

#[test]
fn hit_and_miss_counters_sum_across_threads() {
    let store = CacheStore::new(1 << 20);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| (0..9).for_each(|_| store.record_outcome(CacheOutcome::Hit)));
        }
    });
    store.record_outcome(CacheOutcome::Miss);
    let counted = [CacheOutcome::Hit, CacheOutcome::Miss, CacheOutcome::Bypass]
        .map(|it| store.request_count(it));
    assert_eq!(counted, [36, 1, 0]);
}

#[test]
fn shrinking_keeps_the_popular_responses() {
    let store = CacheStore::new(100 << 20);
    let text = "x".repeat(100_000);
    (0..100).for_each(|number| put(&store, &format!("/{number}"), &text));
    assert!(has(&store, "/0") && has(&store, "/0") && has(&store, "/0"));
    assert_eq!([store.shrink(), store.shrink(), store.shrink()], [true, true, false]);
    assert!((3 << 20..=4 << 20).contains(&store.stats().bytes));
    assert!(has(&store, "/0") && !has(&store, "/1"));
}

/// A client with one input, which counts how often it is derived.
struct CountingClient {
    headers: HeaderList,
    input: u8,
    derivations: std::cell::Cell<usize>,
}

impl CacheClient for CountingClient {
    fn headers(&self) -> &HeaderList {
        &self.headers
    }

    fn privacy_flags(&self) -> crate::RequestPrivacyFlags {
        crate::RequestPrivacyFlags::default()
    }

    fn has_header_aliases(&self) -> bool {
        false
    }

    fn input_value(&self, _input: &exchange::ClientInput) -> Vec<u8> {
        self.derivations.update(|count| count + 1);
        vec![self.input]
    }
}

#[test]
fn lookup_derives_a_value_once_for_all_variants() {
    let (store, key) = (CacheStore::new(1 << 20), key("/a"));
    let client =
        |input| CountingClient { headers: HeaderList::new(), input, derivations: 0.into() };
    for input in 0..20 {
        let terms =
            EntryTerms { inputs: vec![exchange::ClientInput::Cookie("a".into())], ..terms(&key) };
        let origin = (&HeaderList::new(), &client(input));
        let entry = store.prepare_entry(&key, StatusCode::OK, origin, terms, Instant::now());
        let body = Arc::new(CachedBody::from_bytes(vec![input].into()));
        store.insert(entry, body, store.generation()).expect("room");
    }
    let oldest = client(0);
    let found = store.find(&key, &oldest).expect("a hit");
    assert_eq!(found.body.as_contiguous().map(|body| body.to_vec()), Some(vec![0]));
    assert_eq!(oldest.derivations.get(), 1);
}

#[test]
fn misses_allocate_no_sets() {
    let store = CacheStore::new(100 << 20);
    assert!((0..1000).all(|number| !has(&store, &format!("/{number}"))));
    assert_eq!(store.sets.iter().count(), 0);
}
