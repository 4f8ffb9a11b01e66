//! Security headers and the `allowedHosts` check.

use aws_lc_rs::rand;
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use config::dynamic::Headers as Settings;
use exchange::Request;
use exchange::header_names::{parse_name, parse_names, parse_value};
use header_list::HeaderList;
use http::header::{
    CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY_REPORT_ONLY, HeaderName, HeaderValue,
    PUBLIC_KEY_PINS, REFERRER_POLICY, STRICT_TRANSPORT_SECURITY, X_CONTENT_TYPE_OPTIONS,
    X_FRAME_OPTIONS, X_XSS_PROTECTION,
};

const PERMISSIONS_POLICY: HeaderName = HeaderName::from_static("permissions-policy");
const NONCE_PLACEHOLDER: &str = "$NONCE";

pub(super) struct SecurityHeaders {
    allowed_hosts: Vec<String>,
    hosts_proxy_headers: Vec<HeaderName>,
    ssl_proxy_headers: Vec<(HeaderName, HeaderValue)>,
    /// Headers for all responses. The owning middleware adds them.
    pub(super) common_headers: HeaderList,
    tls_only_headers: HeaderList,
    /// Content security policies that contain a nonce placeholder.
    nonce_policies: Vec<(HeaderName, String)>,
}

impl SecurityHeaders {
    /// Returns `None` if no security option is set.
    pub(super) fn new(settings: &Settings) -> Result<Option<Self>, String> {
        if !has_any_option(settings) {
            return Ok(None);
        }
        let is_development = settings.is_development;
        let mut secure = Self {
            allowed_hosts: if is_development { Vec::new() } else { settings.allowed_hosts.clone() },
            hosts_proxy_headers: parse_names(&settings.hosts_proxy_headers),
            ssl_proxy_headers: Vec::new(),
            common_headers: HeaderList::new(),
            tls_only_headers: HeaderList::new(),
            nonce_policies: Vec::new(),
        };
        for (name, value) in &settings.ssl_proxy_headers {
            secure.ssl_proxy_headers.push((parse_name(name)?, parse_value(name, value)?));
        }
        if let Some(seconds) = settings.sts_seconds.filter(|seconds| *seconds != 0)
            && !is_development
        {
            let subdomains =
                if settings.sts_include_subdomains { "; includeSubDomains" } else { "" };
            let preload = if settings.sts_preload { "; preload" } else { "" };
            let text = format!("max-age={seconds}{subdomains}{preload}");
            let list = if settings.force_sts_header {
                &mut secure.common_headers
            } else {
                &mut secure.tls_only_headers
            };
            list.insert(STRICT_TRANSPORT_SECURITY, parse_value("stsSeconds", &text)?);
        }
        if !is_development {
            insert_unless_empty(
                &mut secure.tls_only_headers,
                PUBLIC_KEY_PINS,
                &settings.public_key,
            )?;
        }
        let either = |custom: &str, is_on: bool, usual: &str| match (custom, is_on) {
            ("", true) => usual.to_owned(),
            (custom, _) => custom.to_owned(),
        };
        let frame = either(&settings.custom_frame_options_value, settings.frame_deny, "DENY");
        let nosniff = either("", settings.content_type_nosniff, "nosniff");
        let xss = either(
            &settings.custom_browser_xss_value,
            settings.browser_xss_filter,
            "1; mode=block",
        );
        insert_unless_empty(&mut secure.common_headers, X_FRAME_OPTIONS, &frame)?;
        insert_unless_empty(&mut secure.common_headers, X_CONTENT_TYPE_OPTIONS, &nosniff)?;
        insert_unless_empty(&mut secure.common_headers, X_XSS_PROTECTION, &xss)?;
        insert_unless_empty(
            &mut secure.common_headers,
            REFERRER_POLICY,
            &settings.referrer_policy,
        )?;
        insert_unless_empty(
            &mut secure.common_headers,
            PERMISSIONS_POLICY,
            &settings.permissions_policy,
        )?;
        let policies = [
            (CONTENT_SECURITY_POLICY, &settings.content_security_policy),
            (CONTENT_SECURITY_POLICY_REPORT_ONLY, &settings.content_security_policy_report_only),
        ];
        for (name, policy) in policies {
            if policy.contains(NONCE_PLACEHOLDER) {
                parse_value(name.as_str(), policy)?;
                secure.nonce_policies.push((name, policy.clone()));
            } else {
                insert_unless_empty(&mut secure.common_headers, name, policy)?;
            }
        }
        Ok(Some(secure))
    }

    /// Returns `true` if the request's host, or the host in a proxy header, is allowed. The port is
    /// compared too.
    pub(super) fn allows_host(&self, request: &Request) -> bool {
        if self.allowed_hosts.is_empty() {
            return true;
        }
        let mut forwarded =
            self.hosts_proxy_headers.iter().filter_map(|name| request.headers.get(name));
        let host = forwarded.find(|value| !value.is_empty()).unwrap_or(request.authority.raw());
        self.allowed_hosts
            .iter()
            .any(|allowed| allowed.as_bytes().eq_ignore_ascii_case(host.as_bytes()))
    }

    /// Returns `true` if a proxy header indicates that the client used TLS.
    pub(super) fn is_forwarded_tls(&self, request: &HeaderList) -> bool {
        self.ssl_proxy_headers.iter().any(|(name, value)| match request.get(name) {
            Some(forwarded) => forwarded == value,
            // Traefik: treats a missing header as empty.
            None => value.is_empty(),
        })
    }

    /// Adds the security headers that vary per response: TLS-only headers and policies with a
    /// nonce.
    pub(super) fn add_dynamic_headers(&self, headers: &mut HeaderList, is_tls: bool) {
        if is_tls {
            for (name, value) in &self.tls_only_headers {
                headers.insert(name, value.clone());
            }
        }
        if self.nonce_policies.is_empty() {
            return;
        }
        let mut bytes = [0; 16];
        if rand::fill(&mut bytes).is_err() {
            // If the RNG fails, omit the policy: a guessable nonce would be worse.
            return;
        }
        let nonce = format!("'nonce-{}'", STANDARD_NO_PAD.encode(bytes));
        for (name, policy) in &self.nonce_policies {
            if let Ok(value) =
                HeaderValue::from_bytes(policy.replace(NONCE_PLACEHOLDER, &nonce).as_bytes())
            {
                headers.insert(name.clone(), value);
            }
        }
    }
}

fn insert_unless_empty(list: &mut HeaderList, name: HeaderName, value: &str) -> Result<(), String> {
    if !value.is_empty() {
        let value = parse_value(name.as_str(), value)?;
        list.insert(name, value);
    }
    Ok(())
}

/// Returns `true` if any security option is set, including obsolete ones that have no effect.
fn has_any_option(settings: &Settings) -> bool {
    !settings.allowed_hosts.is_empty()
        || !settings.hosts_proxy_headers.is_empty()
        || settings.ssl_redirect == Some(true)
        || settings.ssl_temporary_redirect == Some(true)
        || settings.ssl_force_host == Some(true)
        || settings.ssl_host.as_ref().is_some_and(|host| !host.is_empty())
        || !settings.ssl_proxy_headers.is_empty()
        || settings.sts_seconds.is_some()
        || settings.sts_include_subdomains
        || settings.sts_preload
        || settings.force_sts_header
        || settings.frame_deny
        || !settings.custom_frame_options_value.is_empty()
        || settings.content_type_nosniff
        || settings.browser_xss_filter
        || !settings.custom_browser_xss_value.is_empty()
        || !settings.content_security_policy.is_empty()
        || !settings.content_security_policy_report_only.is_empty()
        || !settings.public_key.is_empty()
        || !settings.referrer_policy.is_empty()
        || settings.feature_policy.as_ref().is_some_and(|policy| !policy.is_empty())
        || !settings.permissions_policy.is_empty()
        || settings.is_development
}
