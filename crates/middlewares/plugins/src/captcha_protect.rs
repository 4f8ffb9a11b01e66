//! Maps the `captcha-protect` plugin to the `browserCheck` bot challenge.

use std::sync::Arc;

use config::Duration;
use config::dynamic::{BrowserCheck, BusyNetworkThreshold, IpStrategy, Middleware};
use serde::Deserialize;

use crate::config_section::PluginSection;
use exchange::MiddlewareDiagnostic;

/// The supported options.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct CaptchaProtect {
    mode: String,
    protect_routes: Vec<String>,
    exclude_routes: Vec<String>,
    good_bots: Vec<String>,
    exempt_ips: Vec<String>,
    rate_limit: i64,
    window: i64,
    ip_forwarded_header: String,
    ip_depth: i64,
    challenge_status_code: i64,
}

impl Default for CaptchaProtect {
    fn default() -> Self {
        Self {
            mode: "prefix".to_owned(),
            protect_routes: Vec::new(),
            exclude_routes: Vec::new(),
            good_bots: Vec::new(),
            exempt_ips: Vec::new(),
            rate_limit: 20,
            window: 86_400,
            ip_forwarded_header: String::new(),
            ip_depth: 0,
            challenge_status_code: 200,
        }
    }
}

/// Ignored options about CAPTCHAs, their providers and the plugin's state. Clients in
/// `exemptUserAgents` pass anyway unless they claim to be browsers.
const IGNORED_OPTIONS: [&str; 18] = [
    "captchaProvider",
    "siteKey",
    "secretKey",
    "periodSeconds",
    "failureThreshold",
    "ipv4subnetMask",
    "ipv6subnetMask",
    "enableGooglebotIPCheck",
    "protectFileExtensions",
    "protectHttpMethods",
    "protectParameters",
    "exemptUserAgents",
    "challengeURL",
    "challengeTmpl",
    "enableStatsPage",
    "logLevel",
    "persistentStateFile",
    "enableStateReconciliation",
];
/// Ranges that the plugin never challenges.
const PRIVATE_RANGES: [&str; 5] =
    ["127.0.0.0/8", "10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "fc00::/8"];

pub(crate) fn parse_captcha_protect(
    section: &mut PluginSection,
) -> Result<Middleware, MiddlewareDiagnostic> {
    IGNORED_OPTIONS.iter().for_each(|option| section.remove_option(option));
    let options = section.decode::<CaptchaProtect>()?.unwrap_or_default();
    let CaptchaProtect { mode, protect_routes, exclude_routes, good_bots, exempt_ips, .. } =
        &*options;
    let pattern: fn(&String) -> String = match mode.as_str() {
        "prefix" => |route| format!("{route}*"),
        "suffix" => |route| format!("*{route}"),
        _ => {
            return Err(section
                .unsupported_option_error("mode", "use prefix or suffix, and adapt the routes"));
        }
    };
    if protect_routes.is_empty() {
        return Err(section
            .unsupported_option_error("a section without protectRoutes", "set protectRoutes: /"));
    }
    let header = &options.ip_forwarded_header;
    if !header.is_empty() && !header.eq_ignore_ascii_case("X-Forwarded-For") {
        let hint = "set clientAddress on the entry point, which applies to all middlewares";
        return Err(section.unsupported_option_error("ipForwardedHeader", hint));
    }
    let from: Vec<String> =
        PRIVATE_RANGES.into_iter().map(str::to_owned).chain(exempt_ips.iter().cloned()).collect();
    let ip_strategy = (!header.is_empty()).then(|| match options.ip_depth {
        0 => IpStrategy { excluded_ips: from.clone(), ..IpStrategy::default() },
        depth => IpStrategy { depth: depth + 1, ..IpStrategy::default() },
    });
    let is_all = protect_routes.iter().any(|route| route == "/" && mode == "prefix");
    let check = BrowserCheck {
        when: if options.rate_limit == 0 { "always" } else { "busy" }.to_owned(),
        busy: BusyNetworkThreshold {
            requests: options.rate_limit,
            period: Duration::from_secs(options.window),
            ..BusyNetworkThreshold::default()
        },
        load: 0.0,
        lasts: format!("{}s", options.window),
        only: if is_all { Vec::new() } else { protect_routes.iter().map(pattern).collect() },
        // Excluded routes are prefixes in both modes.
        without: exclude_routes.iter().map(|route| format!("{route}*")).collect(),
        allow: good_bots.clone(),
        from,
        ip_strategy,
        status: options.challenge_status_code,
        ..BrowserCheck::default()
    };
    Ok(Middleware { browser_check: Some(Arc::new(check)), ..Middleware::default() })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn read(section: Value) -> Result<Arc<BrowserCheck>, String> {
        let mut section = PluginSection::new(&section, "plugin.it".to_owned());
        let read = parse_captcha_protect(&mut section).map_err(|error| error.field)?;
        assert!(section.into_findings().is_empty());
        Ok(read.browser_check.expect("a check"))
    }

    #[test]
    fn options_map_to_browser_check_settings() {
        let read = read(json!({
            "protectRoutes": "/,/search",
            "excludeRoutes": "/ajax",
            "goodBots": "google.com,archive.org",
            "exemptIps": ["192.0.2.0/24"],
            "captchaProvider": "turnstile",
            "siteKey": "x",
            "secretKey": "y",
            "window": "3600",
            "challengeStatusCode": 429,
        }));
        let read = read.expect("a good section");
        assert_eq!((&*read.when, read.busy.requests, &*read.lasts), ("busy", 20, "3600s"));
        assert_eq!((read.only.len(), &read.without[..]), (0, &["/ajax*".to_owned()][..]));
        assert_eq!(read.allow, ["google.com", "archive.org"]);
        assert!(read.from.contains(&"192.0.2.0/24".to_owned()) && read.from.len() == 6);
        assert_eq!(read.status, 429);
    }

    #[test]
    fn protect_routes_map_to_path_patterns_or_are_rejected() {
        let only = |section| read(section).map(|read| read.only.clone());
        let routes = |routes: &[&str]| Ok(routes.iter().map(|it| (*it).to_owned()).collect());
        assert_eq!(only(json!({"protectRoutes": ["/a", "/b"]})), routes(&["/a*", "/b*"]));
        assert_eq!(only(json!({"protectRoutes": "/x", "mode": "suffix"})), routes(&["*/x"]));
        let refused = |option: &str| Err(format!("plugin.it.{option}"));
        assert_eq!(only(json!({"protectRoutes": "/x", "mode": "regex"})), refused("mode"));
        assert_eq!(only(json!({"siteKey": "x"})), refused("a section without protectRoutes"));
        let header = json!({"protectRoutes": "/", "ipForwardedHeader": "X-Client"});
        assert_eq!(only(header), refused("ipForwardedHeader"));
    }
}
