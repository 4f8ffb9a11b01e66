//! Generates sites that select a host, a path and an upstream.
//!
//! Their lines are composed of a few hosts and paths that overlap in every way: as prefix, by case,
//! by wildcard. A wrong order or a slightly different match then changes some response.

pub(super) mod caddy;
pub(super) mod haproxy;
pub(super) mod nginx;

use serde_json::json;

use super::PORT_TEMPLATE;
use super::source_proxy::FIRST_SITE;
use crate::random::Random;

/// Returns an access log with the same requests for each site. `--prove` adds its own, which it
/// derives from the configurations, and which therefore lack most near misses.
pub(super) fn request_log(site_count: usize) -> String {
    let mut requests: Vec<(&str, String)> = Vec::new();
    for tail in ["/", "x", "/admin", "/admin/", "/admin/x", "/Admin", "/a%20b"] {
        let paths = ["", "/api", "/API", "/admin"].map(|head| format!("{head}{tail}"));
        requests.extend(paths.into_iter().filter(|it| it.starts_with('/')).map(|it| ("GET", it)));
    }
    let others = ["/api", "/api/x?q=1", "/admin?q=a+b", "/admin/x?q=12"];
    requests.extend(others.map(|target| ("GET", target.to_owned())));
    requests.extend(["/admin", "/api/admin"].map(|target| ("POST", target.to_owned())));
    // `--prove` reads only the start of a long log, so the sites take turns.
    let mut log = String::new();
    for (method, uri) in requests {
        for site in FIRST_SITE..FIRST_SITE + site_count {
            let host = format!("{HOST}:{PORT_TEMPLATE}").replace('§', &site.to_string());
            let entry = json!({"request": {"method": method, "host": host, "uri": uri}});
            log.push_str(&format!("{entry}\n"));
        }
    }
    log
}

/// Draws from `min` to `max` items.
fn several<T>(
    random: &mut Random,
    (min, max): (usize, usize),
    mut draw: impl FnMut(&mut Random) -> T,
) -> Vec<T> {
    let count = min + random.next_below(max - min + 1);
    (0..count).map(|_| draw(random)).collect()
}

/// Returns a path with or without a trailing slash.
fn random_path(random: &mut Random) -> String {
    format!("{}{}", random.pick(&PATHS), random.pick(&["", "/"]))
}

fn random_upstream(random: &mut Random) -> String {
    format!("127.9.§.{}:9000", 1 + random.next_below(9))
}

/// The host of the logged requests.
const HOST: &str = "any.test";
/// `--prove` requests a wildcard with the label `any`, so it meets the exact names too.
const HOSTS: [&str; 7] =
    [HOST, HOST, "*.test", "*.test", "*.any.test", "any.any.test", "other.test"];
const PATHS: [&str; 9] =
    ["/api", "/api", "/api", "/admin", "/admin", "/admin", "/api/admin", "/Admin", "/a%20b"];
const REDIRECT_STATUSES: [u16; 4] = [301, 302, 303, 307];
/// The document roots, which have the same pages.
pub(super) const ROOTS: [&str; 2] = ["/srv/one", "/srv/two"];
pub(super) const PAGES: [&str; 3] = ["x", "admin/x", "api/admin/x"];
