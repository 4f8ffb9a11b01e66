//! Tests for the translation of nginx's cache.

use import::LineOutcome;

use crate::Translation;

fn translated(location: &str) -> Translation {
    let text = format!(
        "events {{}}\nhttp {{ proxy_cache_path /c keys_zone=pages:10m inactive=1h;\nserver {{ server_name a.org; location / {{ proxy_pass http://a; proxy_cache pages;\n{location}\n}} }} }}\n"
    );
    Translation::of("/n.conf", &[("/n.conf", &text)]).expect("a translation")
}

#[test]
fn proxy_cache_valid_becomes_a_ttl_per_status() {
    translated("proxy_cache_valid 200 302 10m; proxy_cache_valid 404 1m; proxy_cache_use_stale error updating;")
        .line(3, LineOutcome::Close)
        .line(4, LineOutcome::Same)
        .has(&[
            "httpCache:",
            "maxTtl: 31536000",
            "disableCacheStatusHeader: true",
            "\"200\": 10m",
            "\"302\": 10m",
            "\"404\": 1m",
            "staleWhileRevalidate: 1h",
            "staleIfError: 1h",
        ]);
    // Without a word of it, nothing is guessed.
    translated("").has(&["\"100-599\": 0s"]);
}

#[test]
fn proxy_cache_bypass_gets_an_uncached_service() {
    let past = "proxy_cache_bypass $cookie_session; proxy_no_cache $cookie_session;";
    translated(past).line(4, LineOutcome::Same).has(&[
        "proxy_no_cache $cookie_session;",
        "service: a\n",
        "proxy_cache pages",
        "service: a-cached",
    ]);
}

#[test]
fn per_user_proxy_cache_key_is_preserved() {
    // The key of a router's cache has neither.
    for line in ["proxy_cache_key $uri$cookie_user;", "proxy_cache_key $uri$http_x_user;"] {
        translated(line).has(&["nginx:", line]);
    }
    translated("proxy_cache_key $scheme$host$request_uri;").has(&["httpCache"]);
}

#[test]
fn basic_auth_runs_before_the_cache() {
    translated("auth_basic x; auth_basic_user_file /u;")
        .has(&["middlewares: [password, pages-cache"]);
}

#[test]
fn upstream_cache_status_enables_the_cache_status_header() {
    translated("add_header X-Cache-Status $upstream_cache_status;")
        .lacks("disableCacheStatusHeader");
}
