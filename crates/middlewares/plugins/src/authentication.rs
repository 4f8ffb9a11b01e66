//! Translates the sections of authentication plugins into settings of the built-in middlewares.

mod jwt;
mod ldap;
mod oidc;
mod traefikoidc;

use config::dynamic::Middleware;
use serde_json::Value;

pub(crate) use self::jwt::{parse_jwt_middleware, parse_traefik_jwt_plugin};
pub(crate) use self::ldap::parse_ldap_auth;
pub(crate) use self::oidc::parse_traefik_oidc_auth;
pub(crate) use self::traefikoidc::parse_traefikoidc;

use crate::config_section::PluginSection;
use exchange::MiddlewareDiagnostic;

/// Parses an `oidc` plugin section, in which an empty `csrf: {}` enables CSRF protection.
pub(crate) fn parse_oidc_section(
    section: &mut PluginSection,
) -> Result<Middleware, MiddlewareDiagnostic> {
    section.restore_empty_alternative(&["csrf"]);
    Ok(Middleware { oidc: section.decode()?, ..Middleware::default() })
}

/// Quotes a string as an argument of a claims function.
fn quote_argument(text: &str) -> String {
    Value::from(text).to_string()
}

/// Formats a claims function call.
fn format_claim_call(name: &str, claim: &str, values: &[String]) -> String {
    let values: String =
        values.iter().map(|value| format!(", {}", quote_argument(value))).collect();
    format!("{name}({}{values})", quote_argument(claim))
}

/// Escapes the dots in a claim name for use in a claim path.
fn escape_claim_name(name: &str) -> String {
    name.replace('\\', "\\\\").replace('.', "\\.")
}

/// Converts the plugins' `${NAME}` and `${file:/path}` to `env:` and `file:` references.
fn convert_secret_ref(raw: &str) -> String {
    match raw.trim().strip_prefix("${").and_then(|rest| rest.strip_suffix('}')) {
        Some(file) if file.starts_with("file:") => file.to_owned(),
        Some(name) => format!("env:{name}"),
        None => raw.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(
        reader: fn(&mut PluginSection) -> Result<Middleware, MiddlewareDiagnostic>,
        section: &Value,
    ) -> Result<Middleware, MiddlewareDiagnostic> {
        reader(&mut PluginSection::new(section, "plugin.it".to_owned()))
    }

    #[test]
    fn traefik_oidc_auth_plugin_maps_to_oidc() {
        let section = json!({
            "Secret": "${SECRET}",
            "Provider": {"Url": "https://a.test", "ClientId": "shop", "ClientSecret": "${file:/run/x}"},
            "Authorization": {"AssertClaims": [{"Name": "groups", "AnyOf": ["a", "b"], "AllOf": ["c"]}, {"Name": "x"}]},
            "Headers": [{"Name": "X-User", "Value": "{{ .claims.email }}"}],
        });
        let read = read(parse_traefik_oidc_auth, &section).expect("a section").oidc.expect("oidc");
        assert_eq!((&*read.issuer, &*read.redirect_url), ("https://a.test", "/oidc/callback"));
        assert_eq!((&*read.session.secret, &*read.client_secret), ("env:SECRET", "file:/run/x"));
        let claims = r#"OneOf("groups", "a", "b") && OneOf("groups", "c") && Exists("x")"#;
        assert_eq!(read.claims, claims);
        assert_eq!(read.scopes, ["openid", "profile", "email"]);
    }

    #[test]
    fn traefikoidc_plugin_maps_to_oidc() {
        let section = json!({
            "providerURL": "https://a.test", "clientID": "shop", "callbackURL": "/cb",
            "allowedUsers": ["ann@a.test"], "allowedUserDomains": ["b.test"], "scopes": ["groups"],
        });
        let read = read(parse_traefikoidc, &section).expect("a section").oidc.expect("oidc");
        let claims = r#"(OneOf("email", "ann@a.test") || Suffix("email", "@b.test"))"#;
        assert_eq!(read.claims, claims);
        assert_eq!(read.scopes, ["openid", "profile", "email", "groups"]);
        assert_eq!(read.logout_url, "/cb/logout");
    }

    #[test]
    fn ldap_and_jwt_plugins_map_to_built_in_middlewares() {
        let section = json!({"url": "ldap://a", "port": 390, "baseDN": "dc=a", "attribute": "uid",
            "searchFilter": "(&(objectClass=person)({{.Attribute}}={{.Username}}))"});
        let ldap = read(parse_ldap_auth, &section).expect("a section").ldap.expect("ldap");
        assert_eq!(
            (&*ldap.url, &*ldap.search_filter),
            ("ldap://a:390", "(&(objectClass=person)(uid=%s))")
        );
        let section = json!({"Keys": ["https://a.test/keys"], "PayloadFields": ["exp"], "Aud": "shop",
            "JwtHeaders": {"X-User": "sub"}});
        let jwt = read(parse_traefik_jwt_plugin, &section).expect("a section").jwt.expect("jwt");
        assert_eq!(jwt.jwks_url, "https://a.test/keys");
        assert_eq!(jwt.claims, r#"OneOf("aud", "shop") && Exists("exp")"#);
        let none = read(parse_traefik_jwt_plugin, &json!({"PayloadFields": ["exp"]}));
        assert!(none.is_err(), "no signature would be checked");
        let section =
            json!({"issuers": ["https://a.test"], "require": {"aud": ["a", "b"], "x.y": "1"}});
        let jwt = read(parse_jwt_middleware, &section).expect("a section").jwt.expect("jwt");
        assert_eq!(jwt.claims, r#"OneOf("aud", "a", "b") && OneOf("x\\.y", "1")"#);
    }
}
