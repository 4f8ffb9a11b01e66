//! Session persistence (sticky sessions).

use config::Duration;
use config::dynamic::{Sticky, StickyCookie, StickySourceIp};
use serde::Deserialize;

use crate::names::short_hash;

/// Accepts the schema of Gateway API releases up to 1.6, and that of later ones.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct SessionPersistence {
    session_name: String,
    /// `Cookie`, which is the default, or `Header`.
    #[serde(rename = "type")]
    kind: String,
    absolute_timeout: Duration,
    cookie_config: Cookie,
    cookie: Option<Cookie>,
    header: Option<Header>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Cookie {
    name: String,
    path: String,
    /// `Session`, which is the default, or `Permanent`.
    lifetime_type: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
struct Header {}

impl SessionPersistence {
    /// Returns the sticky settings for servers. `rule` identifies the route rule, so that all its
    /// routers share sessions. `is_secure` is set if clients use TLS.
    pub(super) fn server_sticky(&self, rule: &str, is_secure: bool) -> Result<Sticky, String> {
        // Clients would have to echo a header, which browsers do not do. Stick by source address
        // instead.
        if self.kind == "Header" || self.header.is_some() {
            return Ok(Sticky { source: Some(StickySourceIp::default()), ..Sticky::default() });
        }
        let cookie = self.cookie.as_ref().unwrap_or(&self.cookie_config);
        let lifetime = self.absolute_timeout.as_std().as_secs();
        let is_permanent = cookie.lifetime_type == "Permanent";
        if is_permanent && lifetime == 0 {
            return Err("a permanent session needs an absoluteTimeout".to_owned());
        }
        let name = [&cookie.name, &self.session_name].into_iter().find(|name| !name.is_empty());
        let name = name.cloned().unwrap_or_else(|| format!("_{}", &short_hash(rule)[..8]));
        let path = if cookie.path.is_empty() { "/" } else { &cookie.path };
        let cookie = StickyCookie {
            name,
            secure: is_secure,
            http_only: true,
            // `Max-Age` would make a session cookie outlive the browser session.
            max_age: if is_permanent { i64::try_from(lifetime).unwrap_or(i64::MAX) } else { 0 },
            max_life: if is_permanent { Duration::default() } else { self.absolute_timeout },
            path: Some(path.to_owned()),
            ..StickyCookie::default()
        };
        Ok(Sticky { cookie: Some(cookie), ..Sticky::default() })
    }

    /// Returns the sticky settings for choosing among a router's services.
    pub(super) fn service_sticky(&self, server_sticky: &Sticky, router: &str) -> Option<Sticky> {
        // Service names differ between routers, so each router needs its own cookie.
        let cookie = server_sticky.cookie.as_ref()?;
        let name = format!("{}-{}", cookie.name, &short_hash(router)[..8]);
        Some(Sticky { cookie: Some(StickyCookie { name, ..cookie.clone() }), ..Sticky::default() })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[track_caller]
    fn check(written: Value, expected: Result<(&str, i64, &str), &str>) {
        let written: SessionPersistence = serde_json::from_value(written).expect("settings");
        let sticky = written.server_sticky("shop/web 0", true);
        let cookie = sticky.map(|sticky| sticky.cookie.expect("a cookie"));
        let told =
            cookie.as_ref().map(|it| (&*it.name, it.max_age, it.path.as_deref().unwrap_or("")));
        assert_eq!(told.map_err(String::as_str), expected);
    }

    #[test]
    fn session_persistence_maps_to_sticky_cookie() {
        check(json!({"sessionName": "s"}), Ok(("s", 0, "/")));
        let permanent = json!({"lifetimeType": "Permanent"});
        check(
            json!({"sessionName": "s", "absoluteTimeout": "1h", "cookieConfig": permanent}),
            Ok(("s", 3600, "/")),
        );
        let message = "a permanent session needs an absoluteTimeout";
        check(json!({"cookieConfig": permanent}), Err(message));
        check(json!({"cookie": {"name": "n", "path": "/x"}}), Ok(("n", 0, "/x")));
    }

    #[test]
    fn absolute_timeout_sets_sticky_cookie_max_life_but_not_max_age() {
        let absolute_timeout = Duration::from_secs(3600);
        let sessions = SessionPersistence { absolute_timeout, ..SessionPersistence::default() };
        let cookie = sessions.server_sticky("shop/web 0", true).expect("valid").cookie;
        assert_eq!(cookie.map(|it| (it.max_age, it.max_life)), Some((0, absolute_timeout)));
    }

    #[test]
    fn default_cookie_name_is_unique_per_rule() {
        let name = |rule| {
            let sticky =
                SessionPersistence::default().server_sticky(rule, false).expect("a cookie");
            sticky.cookie.expect("a cookie").name
        };
        assert_ne!(name("shop/web 0"), name("shop/web 1"));
    }
}
