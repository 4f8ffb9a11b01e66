//! The purpose that a middleware has for a site.

use serde::Serialize;

use super::{Headers, Middleware};

/// A switch of the site form. Its name is the suffix of the middleware that the form creates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum SiteFeature {
    Hsts,
    Disabled,
    /// The page for denied requests.
    Denied,
    /// The denylist of addresses.
    Blocked,
    /// The allowlist of addresses.
    From,
    Maintenance,
    /// The page for outages.
    Outage,
    Bandwidth,
    /// A username and password.
    Login,
    Sso,
    Challenge,
    Waf,
    Headers,
    Cache,
}

impl SiteFeature {
    pub fn of(middleware: &Middleware) -> Option<Self> {
        let kind = middleware.plugin_name().unwrap_or_else(|| middleware.kind());
        Some(match kind.to_ascii_lowercase().as_str() {
            "headers" => Self::of_headers(middleware.headers.as_ref()?)?,
            "respond" => match middleware.respond.as_ref()?.status {
                403 => Self::Disabled,
                503 => Self::Maintenance,
                _ => return None,
            },
            "errors" => match middleware.errors.as_ref()?.status.join(",").as_str() {
                "403" => Self::Denied,
                "502-504" => Self::Outage,
                _ => return None,
            },
            "denyip" => Self::Blocked,
            "ipallowlist" | "ipwhitelist" => Self::From,
            "bandwidthlimit" => Self::Bandwidth,
            "basicauth" | "digestauth" | "ldap" => Self::Login,
            "oidc" | "forwardauth" => Self::Sso,
            "browsercheck" => Self::Challenge,
            "waf" => Self::Waf,
            "httpcache" => Self::Cache,
            _ => return None,
        })
    }

    /// A switch must not turn off options that it does not show.
    fn of_headers(headers: &Headers) -> Option<Self> {
        let hsts = Headers {
            sts_seconds: headers.sts_seconds,
            sts_include_subdomains: headers.sts_include_subdomains,
            ..Headers::default()
        };
        let custom = Headers {
            custom_request_headers: headers.custom_request_headers.clone(),
            custom_response_headers: headers.custom_response_headers.clone(),
            ..Headers::default()
        };
        match (*headers == hsts, *headers == custom) {
            (true, false) => Some(Self::Hsts),
            (false, true) => Some(Self::Headers),
            _ => None,
        }
    }
}
