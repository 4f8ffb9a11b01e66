//! Finds labels that are not understood, and may have been meant to restrict access.

use super::{DYNAMIC_KEYS, PROVIDER_KEYS};
use crate::decode::scalar::parse_bool;
use crate::dynamic::middleware_kind;
use crate::suggest::nearest;

/// Returns `true` if a label may be a misspelled list of middlewares, choice of TLS options or
/// `enable=false`. An unknown option of one router or middleware is left to that object's decoder.
pub fn may_be_misspelled_restriction(name: &str, value: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let keys = name.split('.').map(|key| key.split_once('[').map_or(key, |(key, _)| key));
    let mut keys: Vec<&str> = keys.collect();
    keys.pop_if(|last| last.parse::<usize>().is_ok());
    let [root, path @ ..] = &keys[..] else { return false };
    // `traefik2` and `x-traefik` are for another proxy, or are turned off on purpose.
    let has_misspelled_root = !root.contains("traefik") && resembles(root, "traefik");
    let is_stray = has_misspelled_root || *root == "traefik" && !is_decoded(path);
    is_stray && (attaches_guards(path) && !value.is_empty() || disables(path, value))
}

fn is_decoded(path: &[&str]) -> bool {
    match *path {
        ["enable"] => true,
        [_, _, "", ..] => false,
        ["http" | "tcp", "routers", _, _] | ["http" | "tcp", "routers", _, "tls", _] => true,
        ["http", "services", _, "middlewares"] => true,
        ["http", "middlewares", _, kind, _, ..] => middleware_kind(kind).is_some(),
        _ => false,
    }
}

fn attaches_guards(path: &[&str]) -> bool {
    match *path {
        [.., "tls", "options"] | ["http" | "tcp", "middlewares", _] => true,
        [.., last] => resembles(last, "middlewares"),
        [] => false,
    }
}

fn disables(path: &[&str], value: &str) -> bool {
    let key = match *path {
        [key] => key,
        [section, key]
            if nearest(section, PROVIDER_KEYS.into_iter().chain(DYNAMIC_KEYS)).is_some() =>
        {
            key
        }
        _ => return false,
    };
    match nearest(key, ["enable", "disable"]) {
        Some("enable") => parse_bool(value) == Some(false),
        Some(_) => parse_bool(value) == Some(true),
        None => false,
    }
}

fn resembles(key: &str, word: &str) -> bool {
    nearest(key, [word]).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(label: &str, expected: bool) {
        let (name, value) = label.split_once('=').expect("a value");
        assert_eq!(may_be_misspelled_restriction(name, value), expected, "{label}");
    }

    #[test]
    fn stray_middleware_lists_and_enable_false_are_restrictions() {
        check("traefik.http.router.a.middlewares=login", true);
        check("Traefik.HTTPS.routers.a.Middleware[0]=login", true);
        check("traefik.tcp.a.middlewares=lan", true);
        check("traefik.http.routers.middlewares=login", true);
        check("traefik.http.routers..middlewares=login", true);
        check("traefik.http.routers.a.example.middlewares=login", true);
        check("traefik.http.router.a.tls.options=staff@file", true);
        check("treafik.http.routers.a.middlewares=login", true);
        check("traefik.enabled=false", true);
        check("traefik.docker.enable=0", true);
        check("traefik.disable=true", true);
    }

    #[test]
    fn valid_and_unrelated_labels_are_no_restrictions() {
        check("traefik.http.routers.a.middlewares=login", false);
        check("traefik.http.routers.middlewares.rule=Host(`a`)", false);
        check("traefik.http.middlewares.a.chain.middlewares[1]=login", false);
        check("traefik.http.middlewares.a.headers.customrequestheaders.x-middleware=1", false);
        check("traefik.http.router.a.priority=5", false);
        check("traefik.enabled=true", false);
        check("traefik.backup.enable=false", false);
        check("traefik.stable=blue", false);
        check("traefik2.http.routers.a.middlewares=login", false);
        check("watchtower.enable=false", false);
    }
}
