//! `wiltonsr/ldapAuth`.

use std::path::Path;
use std::sync::Arc;

use config::dynamic::{Chain, Ldap, Middleware};
use serde::Deserialize;

use super::convert_secret_ref;
use crate::config_section::PluginSection;
use exchange::MiddlewareDiagnostic;
use util::url::split_scheme;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct LdapAuth {
    enabled: Option<bool>,
    #[allow(dead_code, reason = "the log level is global")]
    log_level: String,
    server_list: Vec<Server>,
    url: String,
    port: Option<i64>,
    #[serde(rename = "useTLS")]
    use_tls: bool,
    #[serde(rename = "startTLS")]
    start_tls: bool,
    insecure_skip_verify: bool,
    certificate_authority: String,
    cache_timeout: Option<i64>,
    #[allow(dead_code, reason = "valid credentials are cached in memory, without a cookie")]
    cache_cookie_name: String,
    #[allow(dead_code, reason = "valid credentials are cached in memory, without a cookie")]
    cache_key: String,
    #[serde(rename = "baseDN")]
    base_dn: String,
    attribute: String,
    search_filter: String,
    #[serde(rename = "bindDN")]
    bind_dn: String,
    bind_password: String,
    forward_username: Option<bool>,
    forward_username_header: String,
    forward_authorization: bool,
    #[serde(rename = "forwardExtraLDAPHeaders")]
    forward_extra_ldap_headers: bool,
    #[serde(rename = "wwwAuthenticateHeader")]
    www_authenticate_header: Option<bool>,
    #[serde(rename = "wwwAuthenticateHeaderRealm")]
    www_authenticate_header_realm: String,
    allowed_groups: Vec<String>,
    allowed_users: Vec<String>,
    custom_group_filter: String,
    #[serde(alias = "enableNestedGroupFilter")]
    enable_nested_groups_filter: bool,
}

#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Server {
    url: String,
    port: Option<i64>,
    weight: i64,
    #[serde(rename = "useTLS")]
    use_tls: bool,
    #[serde(rename = "startTLS")]
    start_tls: bool,
    insecure_skip_verify: bool,
    certificate_authority: String,
}

pub(crate) fn parse_ldap_auth(
    section: &mut PluginSection,
) -> Result<Middleware, MiddlewareDiagnostic> {
    let Some(options) = section.decode::<LdapAuth>()? else { return Ok(Middleware::default()) };
    let options = &*options;
    if options.enabled == Some(false) {
        return Ok(Middleware { chain: Some(Chain::default()), ..Middleware::default() });
    }
    if !options.custom_group_filter.is_empty() {
        let hint = "remove it: membership is checked through member, uniqueMember and memberUid";
        return Err(section.unsupported_option_error("customGroupFilter", hint));
    }
    let mut servers = options.server_list.clone();
    if servers.is_empty() {
        servers.push(Server {
            url: options.url.clone(),
            port: options.port,
            weight: 0,
            use_tls: options.use_tls,
            start_tls: options.start_tls,
            insecure_skip_verify: options.insecure_skip_verify,
            certificate_authority: options.certificate_authority.clone(),
        });
    }
    servers.sort_by_key(|server| std::cmp::Reverse(server.weight));
    let first = servers.first().cloned().unwrap_or_default();
    let urls: Vec<String> = servers.iter().map(server_url).collect();
    let has_own_tls = |url: &String| url.to_ascii_lowercase().starts_with("ldaps://");
    // If one server requests StartTLS, use it for all, so that no password is unexpectedly sent in
    // plaintext.
    let start_tls =
        servers.iter().zip(&urls).any(|(server, url)| server.start_tls && !has_own_tls(url));
    if start_tls && urls.iter().any(has_own_tls) {
        let hint = "use ldap:// with startTLS for all servers, or ldaps:// for all";
        return Err(
            section.unsupported_option_error("startTLS combined with an ldaps:// server", hint)
        );
    }
    let attribute = if options.attribute.is_empty() { "cn" } else { &options.attribute };
    let ldap = Ldap {
        url: urls.join(","),
        start_tls,
        certificate_authority: convert_secret_ref(&first.certificate_authority).into(),
        insecure_skip_verify: first.insecure_skip_verify,
        base_dn: convert_secret_ref(&options.base_dn),
        attribute: attribute.to_owned(),
        bind_dn: convert_secret_ref(&options.bind_dn),
        bind_password: match options.bind_password.as_str() {
            "" if !options.bind_dn.is_empty() => {
                fallback_password_ref(|name| std::env::var(name).ok()).into()
            }
            password => convert_secret_ref(password).into(),
        },
        search_filter: convert_filter(&options.search_filter, attribute, &options.base_dn),
        forward_username: options.forward_username.unwrap_or(true),
        forward_username_header: match options.forward_username_header.as_str() {
            "" => "Username".to_owned(),
            name => name.to_owned(),
        },
        forward_entry: options.forward_extra_ldap_headers,
        forward_authorization: options.forward_authorization,
        www_authenticate_header: options.www_authenticate_header.unwrap_or(true),
        www_authenticate_header_realm: options.www_authenticate_header_realm.clone(),
        allowed_groups: options.allowed_groups.clone(),
        nested_groups: options.enable_nested_groups_filter,
        allowed_users: options.allowed_users.clone(),
        cache_seconds: options.cache_timeout.unwrap_or(300).max(0),
        ..Ldap::default()
    };
    Ok(Middleware { ldap: Some(Arc::new(ldap)), ..Middleware::default() })
}

/// Returns a reference to the plugin's fallback locations for the bind password.
fn fallback_password_ref(env_var: impl Fn(&str) -> Option<String>) -> String {
    const PASSWORD_ENV_VAR: &str = "LDAP_AUTH_BIND_PASSWORD";
    const PASSWORD_FILE: &str = "/run/secrets/ldap_auth_bind_password";
    let has = |name: &str| env_var(name).filter(|text| !text.is_empty());
    if has(PASSWORD_ENV_VAR).is_some() {
        return format!("env:{PASSWORD_ENV_VAR}");
    }
    match has("LDAP_AUTH_BIND_PASSWORD_FILE") {
        Some(file) => format!("file:{file}"),
        None if Path::new(PASSWORD_FILE).exists() => format!("file:{PASSWORD_FILE}"),
        None => String::new(),
    }
}

fn server_url(server: &Server) -> String {
    let url = server.url.trim_end_matches('/');
    let url = match (split_scheme(url), server.use_tls && !server.start_tls) {
        (Some(("ldap", rest)), true) => format!("ldaps://{rest}"),
        (None, true) => format!("ldaps://{url}"),
        (None, false) => format!("ldap://{url}"),
        _ => url.to_owned(),
    };
    match server.port {
        Some(port) => format!("{url}:{port}"),
        None => url,
    }
}

/// Converts the plugin's filter template: the username becomes `%s`, and other options are
/// substituted.
fn convert_filter(template: &str, attribute: &str, base: &str) -> String {
    let mut filter = String::new();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once("{{") {
        let Some((action, after)) = after.split_once("}}") else { break };
        filter.push_str(before);
        filter.push_str(match action.trim() {
            ".Username" => "%s",
            ".Attribute" => attribute,
            ".BaseDN" => base,
            // Makes the filter invalid, which the middleware reports.
            _ => "(",
        });
        rest = after;
    }
    filter + rest
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn read(section: &Value) -> Result<(String, bool), String> {
        let read = parse_ldap_auth(&mut PluginSection::new(section, "plugin.it".to_owned()));
        let ldap = read.map_err(|error| error.message)?.ldap.expect("ldap");
        Ok((ldap.url.clone(), ldap.start_tls))
    }

    #[test]
    fn bind_password_falls_back_to_env_var_or_file() {
        let check = |variables: &[(&str, &str)], expected: &str| {
            let find = |name: &str| {
                let found = variables.iter().find(|(known, _)| *known == name);
                found.map(|(_, text)| (*text).to_owned())
            };
            assert_eq!(fallback_password_ref(find), expected);
        };
        let file = ("LDAP_AUTH_BIND_PASSWORD_FILE", "/run/x");
        check(&[("LDAP_AUTH_BIND_PASSWORD", "look"), file], "env:LDAP_AUTH_BIND_PASSWORD");
        check(&[("LDAP_AUTH_BIND_PASSWORD", ""), file], "file:/run/x");
    }

    #[test]
    fn both_nested_group_option_names_are_accepted() {
        for name in ["enableNestedGroupsFilter", "enableNestedGroupFilter"] {
            let section = json!({"url": "ldap://a", name: true});
            let mut section = PluginSection::new(&section, "plugin.it".to_owned());
            let ldap = parse_ldap_auth(&mut section).expect("a good section").ldap.expect("ldap");
            assert!(ldap.nested_groups && section.into_findings().is_empty(), "{name}");
        }
    }

    #[test]
    fn start_tls_and_use_tls_map_to_url_and_flag() {
        let check = |section: Value, url: &str, start_tls: bool| {
            assert_eq!(read(&section), Ok((url.to_owned(), start_tls)), "{section}");
        };
        check(json!({"url": "ldap://a", "startTLS": true}), "ldap://a", true);
        let list =
            json!({"serverList": [{"url": "ldap://a"}, {"url": "ldap://b", "startTLS": true}]});
        check(list, "ldap://a,ldap://b", true);
        check(json!({"url": "ldaps://a", "startTLS": true}), "ldaps://a", false);
        check(json!({"url": "ldap://a", "useTLS": true}), "ldaps://a", false);
        check(json!({"url": "ldap://a"}), "ldap://a", false);
        let mixed =
            json!({"serverList": [{"url": "ldaps://a"}, {"url": "ldap://b", "startTLS": true}]});
        assert!(read(&mixed).is_err(), "one of the two could not be asked");
    }
}
