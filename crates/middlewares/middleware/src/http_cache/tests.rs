mod user_isolation;

use std::cell::Cell;
use std::rc::Rc;

use config::dynamic::HttpCache as Settings;
use exchange::{ProxyError, StageState};
use http::header::ORIGIN;
use telemetry::ReasonCode;

use super::*;
use crate::fixture::{self, ScriptedBody, ScriptedBodyStep};
use crate::shared::implicit_vary;

/// A cache before a scripted server.
struct Site {
    cache: Rc<HttpCache>,
    asked: Rc<Cell<usize>>,
}

/// What a client gets: the status, `X-Cache-Status` and the body.
type Told = (u16, String, String);

impl Site {
    fn new(settings: Settings) -> Self {
        let shared = SharedCache::new(&settings).expect("good settings");
        Self { cache: Rc::new(HttpCache::new(Arc::new(shared), 1)), asked: Rc::default() }
    }

    /// Sends a request, so many seconds from now, for which the server has a response.
    async fn send(&self, after: u64, mut exchange: Exchange, response: Response) -> Told {
        exchange.started_at += Duration::from_secs(after);
        let mut state: StageState = None;
        let answer = match self.cache.on_request(&mut exchange, &mut state).await {
            MiddlewareFlow::Respond(response) => *response,
            MiddlewareFlow::RespondAhead(ahead) => {
                let ResponseWithBackgroundRequest { response: answer, request, mut state } = *ahead;
                exchange.request = request;
                self.ask(&mut exchange, &mut state, response).await;
                read(std::mem::take(&mut exchange.response).body).await;
                answer
            }
            _ => {
                self.ask(&mut exchange, &mut state, response).await;
                std::mem::take(&mut exchange.response)
            }
        };
        let outcome = answer.headers.get(X_CACHE_STATUS).and_then(|it| it.to_str().ok());
        let outcome = outcome.unwrap_or_default().to_owned();
        (answer.status.as_u16(), outcome, read(answer.body).await)
    }

    async fn ask(&self, exchange: &mut Exchange, state: &mut StageState, response: Response) {
        self.asked.set(self.asked.get() + 1);
        // Others have time to come.
        tokio::task::yield_now().await;
        if response.drops_connection {
            exchange.failure = Some(ProxyError::before_sending(ReasonCode::ConnectRefused));
            exchange.response = Response::with_status_text(StatusCode::BAD_GATEWAY);
        } else {
            exchange.response = response;
        }
        if let MiddlewareFlow::Respond(response) = self.cache.on_response(exchange, state).await {
            exchange.response = *response;
        }
    }

    fn get(&self, after: u64, headers: &[(&'static str, &str)], response: Response) -> Told {
        run(self.send(after, request("GET", headers), response))
    }
}

fn run<T>(future: impl Future<Output = T>) -> T {
    fixture::block_on(tokio::task::LocalSet::new().run_until(future))
}

async fn read(mut body: exchange::Body) -> String {
    let mut read = Vec::new();
    while let Some(frame) = body.next_frame().await {
        match frame {
            Ok(exchange::BodyFrame::Data(data)) => read.extend_from_slice(&data),
            Ok(_) => {}
            Err(error) => return format!("{}<{error}>", String::from_utf8_lossy(&read)),
        }
    }
    String::from_utf8_lossy(&read).into_owned()
}

fn request(method: &str, headers: &[(&'static str, &str)]) -> Exchange {
    let mut exchange = fixture::exchange(method, "http://a.org/a?b");
    exchange.request.headers = fixture::headers(headers);
    exchange
}

fn good(body: &str) -> Response {
    fixture::response(200, &[("cache-control", "max-age=60"), ("etag", "\"a\"")], body)
}

fn told(status: u16, outcome: &str, body: &str) -> Told {
    (status, outcome.to_owned(), body.to_owned())
}

#[test]
fn response_is_a_cache_hit_until_max_age() {
    let site = Site::new(Settings::default());
    assert_eq!(site.get(0, &[], good("one")), told(200, "MISS", "one"));
    assert_eq!(site.get(59, &[], good("two")), told(200, "HIT", "one"));
    assert_eq!(run(site.send(9, request("HEAD", &[]), good(""))), told(200, "HIT", "one"));
    assert_eq!(site.get(61, &[], good("two")), told(200, "MISS", "two"));
    assert_eq!(site.asked.get(), 2);
}

#[test]
fn oversized_accept_encoding_bypasses_the_cache() {
    let (site, half) = (Site::new(Settings::default()), "a".repeat(512));
    let mut headers = vec![("accept-encoding", &*half); 2];
    assert_eq!(site.get(0, &headers, good("one")), told(200, "MISS", "one"));
    assert_eq!(site.get(0, &headers, good("two")), told(200, "HIT", "one"));
    headers.push(("accept-encoding", "a"));
    assert_eq!(site.get(0, &headers, good("two")), told(200, "BYPASS", "two"));
}

#[test]
fn standard_status_header_replaces_x_cache_status_with_cache_status() {
    let site = Site::new(Settings { standard_status_header: true, ..Settings::default() });
    site.get(0, &[], good("one"));
    let mut exchange = request("GET", &[]);
    let answer = fixture::run_async_request_phase(&*site.cache, &mut exchange, &mut None);
    let answer = answer.expect("an answer from memory");
    assert_eq!(answer.headers["cache-status"], "Ferrovia; hit");
    assert!(!answer.headers.contains_key(X_CACHE_STATUS));
}

#[test]
fn concurrent_misses_are_coalesced() {
    let site = Site::new(Settings::default());
    let body = || {
        ScriptedBody::build(
            None,
            vec![
                ScriptedBodyStep::Data("on"),
                ScriptedBodyStep::Pending,
                ScriptedBodyStep::Data("e"),
            ],
        )
    };
    let response = || Response { body: body(), ..good("") };
    let answers = run(async {
        let all = (0..50).map(|_| site.send(0, request("GET", &[]), response()));
        let local: Vec<_> = all.collect();
        let mut answers = Vec::new();
        let mut set = Vec::new();
        for future in local {
            set.push(Box::pin(future));
        }
        for answer in join_all(set).await {
            answers.push(answer.2);
        }
        answers
    });
    assert_eq!(site.asked.get(), 1);
    assert_eq!(answers, vec!["one"; 50]);
}

/// Runs futures beside each other.
async fn join_all<F: Future + Unpin>(mut futures: Vec<F>) -> Vec<F::Output> {
    let mut done: Vec<Option<F::Output>> = futures.iter().map(|_| None).collect();
    std::future::poll_fn(|context| {
        for (future, done) in futures.iter_mut().zip(&mut done) {
            if done.is_none()
                && let std::task::Poll::Ready(output) = std::pin::Pin::new(future).poll(context)
            {
                *done = Some(output);
            }
        }
        match done.iter().all(Option::is_some) {
            true => std::task::Poll::Ready(()),
            false => std::task::Poll::Pending,
        }
    })
    .await;
    done.into_iter().flatten().collect()
}

#[test]
fn coalesced_clients_get_only_encodings_they_accept() {
    let site = Site::new(Settings::default());
    let ask = |is_browser: bool| {
        let (accepted, fields, body): (_, &[_], _) = match is_browser {
            true => (
                "gzip, br",
                &[("cache-control", "max-age=60"), ("content-encoding", "gzip")],
                "packed",
            ),
            false => ("identity", &[("cache-control", "max-age=60")], "plain"),
        };
        let exchange = request("GET", &[("accept-encoding", accepted)]);
        Box::pin(site.send(0, exchange, fixture::response(200, fields, body)))
    };
    // The second waits for the answer to the first, and can do nothing with it.
    let both = run(join_all(vec![ask(true), ask(false)]));
    assert_eq!(both, [told(200, "MISS", "packed"), told(200, "MISS", "plain")]);
    let both = run(join_all(vec![ask(true), ask(false)]));
    assert_eq!(both, [told(200, "HIT", "packed"), told(200, "HIT", "plain")]);
}

#[test]
fn private_responses_bypass_coalescing() {
    let site = Site::new(Settings::default());
    let own = || fixture::response(200, &[("cache-control", "private")], "own");
    let answers = run(async {
        let all = (0..5).map(|_| Box::pin(site.send(0, request("GET", &[]), own())));
        join_all(all.collect()).await
    });
    assert_eq!(answers, vec![told(200, "BYPASS", "own"); 5]);
    assert_eq!(site.asked.get(), 5);
}

#[test]
fn stale_response_is_revalidated_with_304() {
    let site = Site::new(Settings::default());
    site.get(0, &[], good("one"));
    let confirmed =
        || fixture::response(304, &[("cache-control", "max-age=90"), ("x-new", "1")], "");
    assert_eq!(site.get(61, &[], confirmed()), told(200, "HIT", "one"));
    assert_eq!(site.get(140, &[], good("two")), told(200, "HIT", "one"));
    let same = [("if-none-match", "\"a\"")];
    assert_eq!(site.get(141, &same, good("two")), told(304, "HIT", ""));
    assert_eq!(site.asked.get(), 2);
}

#[test]
fn conditional_and_range_requests_are_served_from_cache() {
    let site = Site::new(Settings::default());
    let same = [("if-none-match", "\"a\"")];
    assert_eq!(site.get(0, &same, good("one")), told(304, "MISS", ""));
    assert_eq!(site.get(1, &[], good("two")), told(200, "HIT", "one"));
    assert_eq!(site.get(1, &[("range", "bytes=1-")], good("")), told(206, "HIT", "ne"));
    assert_eq!(site.get(1, &[("range", "bytes=9-")], good("")).0, 416);
    let other = [("range", "bytes=1-"), ("if-range", "\"b\"")];
    assert_eq!(site.get(1, &other, good("")), told(200, "HIT", "one"));
}

#[test]
fn stale_while_revalidate_serves_stale_and_refreshes() {
    let settings =
        Settings { stale_while_revalidate: config::Duration::from_secs(30), ..Settings::default() };
    let site = Site::new(settings);
    site.get(0, &[], good("one"));
    assert_eq!(site.get(80, &[], good("two")), told(200, "HIT", "one"));
    assert_eq!(site.get(81, &[], good("three")), told(200, "HIT", "two"));
    assert_eq!(site.asked.get(), 2);
}

#[test]
fn stale_if_error_serves_stale_on_upstream_failure() {
    let settings =
        Settings { stale_if_error: config::Duration::from_secs(600), ..Settings::default() };
    let site = Site::new(settings);
    site.get(0, &[], good("one"));
    assert_eq!(site.get(70, &[], Response::drop_connection()), told(200, "HIT", "one"));
    let busy = fixture::response(503, &[], "busy");
    assert_eq!(site.get(80, &[], busy), told(200, "HIT", "one"));
    let gone = fixture::response(404, &[], "gone");
    assert_eq!(site.get(90, &[], gone), told(404, "MISS", "gone"));
    assert_eq!(site.get(95, &[], Response::drop_connection()).0, 502);
}

#[test]
fn successful_post_invalidates_cached_url() {
    let site = Site::new(Settings::default());
    site.get(0, &[], good("one"));
    let post = |status| site.send(1, request("POST", &[]), fixture::response(status, &[], ""));
    assert_eq!(run(post(500)).1, "BYPASS");
    assert_eq!(site.get(1, &[], good("two")).2, "one");
    run(post(303));
    assert_eq!(site.get(1, &[], good("two")).2, "two");
}

#[test]
fn user_specific_responses_bypass_cache() {
    let check = |headers: &[(&'static str, &str)], has_user: bool| {
        let site = Site::new(Settings::default());
        let mut exchange = request("GET", headers);
        exchange.request.is_user_specific = has_user;
        let answer = run(site.send(0, exchange, good("mine")));
        assert_eq!(answer, told(200, "BYPASS", "mine"), "{headers:?}");
        assert_eq!(site.get(0, &[], good("yours")).2, "yours", "{headers:?}");
    };
    check(&[("authorization", "Basic eDp5")], false);
    for name in ["x-forwarded-user", "cookie", "x-api-key", "x_api_key", "apikey", "private-token"]
    {
        check(&[(name, "me")], false);
    }
    check(&[], true);
    let site = Site::new(Settings::default());
    let exchange = request("GET", &[]);
    assert!(exchange.connection.pinned_upstreams.set(Rc::new(())).is_ok(), "a server logged it in");
    assert_eq!(run(site.send(0, exchange, good("mine"))), told(200, "BYPASS", "mine"));
    let site = Site::new(Settings::default());
    let mut response = good("mine");
    response.headers.append("set-cookie", HeaderValue::from_static("id=1"));
    assert_eq!(site.get(0, &[], response), told(200, "BYPASS", "mine"));
    assert_eq!(site.get(0, &[], good("yours")).2, "yours");
}

#[test]
fn user_gets_no_page_that_was_stored_for_an_anonymous_client() {
    for name in ["cookie", "authorization", "x-api-key"] {
        let site = Site::new(Settings::default());
        site.get(0, &[], good("log in"));
        assert_eq!(site.get(0, &[(name, "me")], good("mine")), told(200, "BYPASS", "mine"));
        assert_eq!(site.get(0, &[], good("other")), told(200, "HIT", "log in"));
    }
}

#[test]
fn script_that_a_key_fetched_goes_only_to_requests_with_that_key() {
    let site = Site::new(Settings::default());
    let lines = [("cache-control", "max-age=60"), ("content-type", "text/javascript")];
    let get = |headers: &[(&'static str, &str)], body: &str| {
        site.get(0, headers, fixture::response(200, &lines, body)).2
    };
    get(&[("x-api-key", "a")], "first");
    assert_eq!(get(&[("x-api-key", "a")], "second"), "first");
    assert_eq!(get(&[], "anonymous"), "anonymous");
}

#[test]
fn requests_with_different_keys_share_only_public_responses() {
    let check = |name: &'static str, line: (&'static str, &str), expected: &str| {
        let site = Site::new(Settings::default());
        let page =
            |body: &str| fixture::response(200, &[("cache-control", "max-age=60"), line], body);
        site.get(0, &[(name, "a")], page("first"));
        assert_eq!(site.get(0, &[(name, "b")], page("second")).2, expected, "{name} {line:?}");
    };
    let name = "x-origin-secret";
    check(name, ("content-type", "text/css"), "second");
    check(name, ("cache-control", "public"), "first");
    check(name, ("content-type", "image/png"), "second");
    check(name, ("cache-control", "must-revalidate"), "second");
    check(name, ("vary", "Cookie"), "second");
    check("remote-user", ("content-type", "text/css"), "second");
    check("sec-fetch-user", ("content-type", "text/html"), "first");
}

#[test]
fn each_user_or_tenant_that_a_header_names_has_its_own_responses() {
    for name in
        ["cf-access-authenticated-user-email", "tailscale-user-login", "x_user_id", "tenant"]
    {
        let site = Site::new(Settings::default());
        site.get(0, &[(name, "a")], good("first"));
        assert_eq!(site.get(0, &[(name, "b")], good("second")).2, "second", "{name}");
        assert_eq!(site.get(0, &[], good("third")).2, "third", "{name}");
        assert_eq!(site.get(0, &[(name, "a")], good("fourth")).2, "first", "{name}");
    }
}

#[test]
fn pass_of_the_browser_check_identifies_no_user() {
    let check = |cookies: &str, outcome: &str| {
        let site = Site::new(Settings::default());
        assert_eq!(site.get(0, &[("cookie", cookies)], good("page")).1, outcome, "{cookies}");
    };
    check("ferrovia_check=1-4-x", "MISS");
    check("ferrovia_check=1-4-x; session=y", "BYPASS");
    check("session=y; ferrovia_check=1-4-x", "BYPASS");
    check("ferrovia_checks=1", "BYPASS");
    check("nameless", "BYPASS");
}

#[test]
fn default_ttl_shares_the_anonymous_page_with_clients_that_have_cookies() {
    let default_ttl = config::Duration::from_secs(60);
    let site = Site::new(Settings { default_ttl, ..Settings::default() });
    let get = |headers: &[(&'static str, &str)], body: &str| {
        site.get(0, headers, fixture::response(200, &[], body)).2
    };
    assert_eq!(get(&[("cookie", "id=ann")], "ann"), "ann");
    assert_eq!(get(&[], "anonymous"), "anonymous");
    assert_eq!(get(&[("cookie", "id=bob")], "bob"), "anonymous");
}

#[test]
fn spoofed_headers_cannot_poison_cache() {
    let site = Site::new(Settings::default());
    let names = ["x-forwarded-host", "x-host", "x-original-url", "forwarded"];
    let odd = ["x_forwarded_host", "x_host", "x-original_url", "if_none_match", "accept_language"];
    let by_language = || {
        let mut response = good("see evil.org");
        response.headers.append("vary", HeaderValue::from_static("Accept-Language"));
        response
    };
    for name in names.into_iter().chain(odd) {
        site.get(0, &[(name, "evil.org")], by_language());
    }
    assert_eq!(site.get(0, &[], good("fine")).2, "fine");
}

#[test]
fn revalidation_ignores_client_validators() {
    let site = Site::new(Settings::default());
    let dated = |body: &str| {
        let modified = ("last-modified", "Sun, 06 Nov 1994 08:49:37 GMT");
        fixture::response(200, &[("cache-control", "max-age=60"), modified], body)
    };
    site.get(0, &[], dated("old"));
    let request_directives = [("cache-control", "no-cache"), ("if-none-match", "*")];
    let mut exchange = request("GET", &request_directives);
    let mut state = None;
    assert!(fixture::run_async_request_phase(&*site.cache, &mut exchange, &mut state).is_none());
    let asked = fixture::header_lines(&exchange.request.headers);
    let expected = ["cache-control: no-cache", "if-modified-since: Sun, 06 Nov 1994 08:49:37 GMT"];
    assert_eq!(asked, expected);
}

#[test]
fn concurrent_max_age_0_requests_are_coalesced() {
    let site = Site::new(Settings::default());
    site.get(0, &[], good("old"));
    let reload = [("cache-control", "max-age=0")];
    let answers = run(async {
        let all = (0..9).map(|_| Box::pin(site.send(0, request("GET", &reload), good("new"))));
        join_all(all.collect()).await
    });
    assert!(answers.iter().all(|(status, _, body)| (*status, &**body) == (200, "new")));
    assert_eq!(site.asked.get(), 2);
}

#[test]
fn request_cache_control_is_honored_unless_ignored() {
    let reload = [("cache-control", "no-cache")];
    let site = Site::new(Settings::default());
    site.get(0, &[], good("one"));
    assert_eq!(site.get(1, &reload, good("two")), told(200, "MISS", "two"));
    assert_eq!(site.get(1, &[], good("three")).2, "two");
    let only = [("cache-control", "only-if-cached, max-age=0")];
    assert_eq!(site.get(1, &only, good("three")).0, 504);
    let site = Site::new(Settings { ignore_request_directives: true, ..Settings::default() });
    site.get(0, &[], good("one"));
    assert_eq!(site.get(1, &reload, good("two")).2, "one");
}

#[test]
fn oversized_body_is_served_complete_but_not_cached() {
    let limit = "64Ki".to_owned();
    let memory = Some(config::dynamic::HttpCacheMemory { limit });
    let store = Some(config::dynamic::HttpCacheStore { memory });
    let site = Site::new(Settings { store, ..Settings::default() });
    let piece: &'static str = Box::leak("x".repeat(3000).into_boxed_str());
    let large = |length| {
        let steps = (0..5)
            .flat_map(|_| [ScriptedBodyStep::Data(piece), ScriptedBodyStep::Pending])
            .collect();
        Response { body: ScriptedBody::build(length, steps), ..good("") }
    };
    for length in [None, Some(15_000), None] {
        let (status, outcome, body) = site.get(0, &[], large(length));
        assert_eq!((status, outcome.as_str(), body.len()), (200, "MISS", 15_000));
    }
}

#[test]
fn truncated_body_is_not_cached() {
    let site = Site::new(Settings::default());
    for length in [None, Some(9)] {
        let steps =
            vec![ScriptedBodyStep::Data("ab"), ScriptedBodyStep::Broken(exchange::BodyError::Cut)];
        let broken = Response { body: ScriptedBody::build(length, steps), ..good("") };
        let (_, _, body) = site.get(0, &[], broken);
        assert!(body.starts_with("ab<"), "{body}");
    }
    assert_eq!(site.get(0, &[], good("whole")).2, "whole");
}

#[test]
fn responses_are_cached_per_origin_header_if_a_middleware_depends_on_it() {
    let site = Site::new(Settings::default());
    let response = |body| {
        let mut response = good(body);
        implicit_vary::record(&mut response, ORIGIN);
        response
    };
    let one = [("origin", "https://one.test")];
    assert_eq!(site.get(0, &one, response("one")), told(200, "MISS", "one"));
    assert_eq!(site.get(0, &[], response("none")), told(200, "MISS", "none"));
    assert_eq!(site.get(0, &one, response("two")), told(200, "HIT", "one"));
}

#[test]
fn purge_is_limited_to_allowed_ips() {
    let purge = |site: &Site, headers: &[(&'static str, &str)]| {
        run(site.send(0, request("PURGE", headers), fixture::response(405, &[], "no")))
    };
    let from = |range: &str| Settings { purge_from: vec![range.to_owned()], ..Settings::default() };
    let site = Site::new(from("192.0.2.0/24"));
    site.get(0, &[], good("one"));
    assert_eq!(purge(&site, &[]).2, "forgotten: 1\n");
    let mut tagged = good("two");
    tagged.headers.append("surrogate-key", HeaderValue::from_static("x y"));
    site.get(0, &[], tagged);
    assert_eq!(purge(&site, &[("surrogate-key", "z")]).2, "forgotten: 0\n");
    assert_eq!(purge(&site, &[("surrogate-key", "z, y")]).2, "forgotten: 1\n");
    assert_eq!(purge(&Site::new(from("10.0.0.0/8")), &[]).0, 403);
    let through = |addresses| purge(&site, &[("x-forwarded-for", addresses)]).0;
    assert_eq!(through("192.0.2.9, 192.0.2.10"), 200);
    assert_eq!(through("198.51.100.1"), 403);
    assert_eq!(through("192.0.2.9, 198.51.100.1, 192.0.2.10"), 403);
    assert_eq!(through("unknown"), 403);
    assert_eq!(purge(&Site::new(Settings::default()), &[]).0, 405);
}

#[test]
fn urls_that_differ_in_ignored_parameters_share_a_response() {
    let site = Site::new(Settings {
        ignore_query_parameters: vec!["utm_*".into()],
        ..Settings::default()
    });
    let send = |method: &str, query: &str| {
        let exchange = fixture::exchange(method, &format!("http://a.org/a?{query}"));
        run(site.send(0, exchange, good("page"))).1
    };
    assert_eq!(
        ["utm_a=1&b", "b", "b&utm_b=2", "c&utm_a=1"].map(|it| send("GET", it)),
        ["MISS", "HIT", "HIT", "MISS"]
    );
    send("POST", "b&utm_c=3");
    assert_eq!(send("GET", "b"), "MISS");
}

#[test]
fn a_redirect_keeps_each_clients_own_ignored_parameters() {
    let check = |location: &str, expected: [&str; 3]| {
        let site = Site::new(Settings {
            ignore_query_parameters: vec!["utm".into()],
            ..Settings::default()
        });
        let send = async |query: &str| {
            let mut exchange = fixture::exchange("GET", &format!("http://a.org/a?{query}"));
            let mut state = None;
            let flow = site.cache.on_request(&mut exchange, &mut state).await;
            if let MiddlewareFlow::Respond(response) = flow {
                return response.headers["location"].clone();
            }
            let headers = [("cache-control", "max-age=60"), ("location", location)];
            site.ask(&mut exchange, &mut state, fixture::response(301, &headers, "moved")).await;
            read(std::mem::take(&mut exchange.response.body)).await;
            exchange.response.headers["location"].clone()
        };
        assert_eq!(["utm=1&b", "b&utm=2", "b"].map(|it| run(send(it))), expected);
        assert_eq!(site.asked.get(), 1);
    };
    check("/new?b#top", ["/new?utm=1&b#top", "/new?b&utm=2#top", "/new?b#top"]);
    for location in ["/new?signature=1", "https://other.org/?b", "//other.org/?b"] {
        check(location, [location; 3]);
    }
}
