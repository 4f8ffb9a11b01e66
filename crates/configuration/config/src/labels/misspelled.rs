//! Finds labels that are not understood, and may have been meant to restrict access.

use super::PROVIDER_KEYS;
use crate::decode::scalar::parse_bool;
use crate::dynamic::middleware_kind;
use crate::suggest::nearest;

/// Returns `true` if a label may be a misspelled list of middlewares, choice of TLS options or
/// `enable=false`. An unknown option of one router or middleware is left to that object's decoder.
pub fn may_be_misspelled_restriction(name: &str, value: &str) -> bool {
    // In a Compose list, `name: value` and stray quotes become a part of the name.
    let (bare, value) = name.split_once(':').filter(|_| value.is_empty()).unwrap_or((name, value));
    let [bare, value] = [bare, value].map(|text| text.trim_matches([' ', '"', '\'']));
    let is_garbled = bare != name;
    let name = bare.to_ascii_lowercase();
    let keys = name.split('.').map(|key| key.split_once('[').map_or(key, |(key, _)| key));
    let mut keys: Vec<&str> = keys.collect();
    keys.pop_if(|last| last.parse::<usize>().is_ok());
    let [root, path @ ..] = &keys[..] else { return false };
    // `traefik2` and `x-traefik` are for another proxy, or are turned off on purpose.
    let has_misspelled_root = match root.strip_prefix("traefik") {
        Some(rest) => ["k", "http", "tcp"].contains(&rest),
        None => !root.ends_with("traefik") && resembles(root, "traefik"),
    };
    let is_stray = has_misspelled_root || *root == "traefik" && (is_garbled || !is_decoded(path));
    is_stray && !value.is_empty() && (attaches_guards(path) || disables(path, value))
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
        [_, .., "tls", "options"] => true,
        [.., last] => resembles(last, "middlewares") || last.ends_with("middlewares"),
        [] => false,
    }
}

fn disables(path: &[&str], value: &str) -> bool {
    let key = match *path {
        [key] => key,
        [section, key] if nearest(section, PROVIDER_KEYS.into_iter().chain(["http"])).is_some() => {
            key
        }
        _ => return false,
    };
    // Other words, such as `stable`, are custom labels.
    match nearest(key, ["enable", "disable"]).filter(|word| key.starts_with(&word[..1])) {
        Some("enable") => parse_bool(value) != Some(true),
        Some(_) => parse_bool(value) != Some(false),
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
        check("traefik.enabled=no", true);
        check("traefik.enable:false=", true);
        check("traefik.http.routers.a.middlewares: login=", true);
        check("traefik.http.routers.a-middlewares=login", true);
        check("'traefik.http.routers.a.middlewares=login'", true);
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
        check("traefik.stable=false", false);
        check("traefik.tls.enabled=false", false);
        check("traefik.tls.options=default", false);
        check("traefik.http.middlewares.authelia=authelia", false);
        check("traefik2.http.routers.a.middlewares=login", false);
        check("watchtower.enable=false", false);
    }
}
