//! Translation of `auth-url` and its related annotations.

use config::dynamic::{Middleware, NginxAnnotationAction, NginxExternalAuth};
use util::url::{locate_authority, split_scheme};

use super::MiddlewareBuilder;

impl MiddlewareBuilder<'_> {
    pub(super) fn build_external_auth(&self, is_tls: bool) -> Result<Option<Middleware>, String> {
        let is_global = self.ingress.nginx_flag("enable-global-auth") != Some(false);
        let global =
            Some(&*self.settings.global_auth_url).filter(|url| is_global && !url.is_empty());
        let Some(url) = self.ingress.nginx_annotation("auth-url").or(global) else {
            return Ok(None);
        };
        let auth = NginxExternalAuth {
            url: substitute_host(url, &self.host.name, is_tls)?,
            method: self.annotation_or_empty("auth-method"),
            signin: self.annotation_or_empty("auth-signin"),
            signin_parameter: self.annotation_or_empty("auth-signin-redirect-param"),
            redirect: self.annotation_or_empty("auth-request-redirect"),
            response_headers: self.ingress.nginx_list("auth-response-headers").unwrap_or_default(),
            snippet: self.auth_headers.clone() + &self.annotation_or_empty("auth-snippet"),
            server: self.host.server_snippet.clone(),
            always_sets_cookies: self.ingress.nginx_flag("auth-always-set-cookie") == Some(true),
        };
        Ok(Some(self.build_action(NginxAnnotationAction::Auth(auth))))
    }
}

/// Substitutes the Ingress's host for host variables in a URL such as `https://$host/oauth2/auth`.
/// The target is fixed in advance, so that no client can choose it. The error is a user-facing
/// message.
fn substitute_host(url: &str, host: &str, is_tls: bool) -> Result<String, String> {
    let url = match url.strip_prefix("$scheme://") {
        Some(rest) => format!("{}://{rest}", if is_tls { "https" } else { "http" }),
        None => url.to_owned(),
    };
    let Some((scheme, rest)) = split_scheme(&url) else {
        return Err(format!("auth-url {url:?} must begin with http:// or https://"));
    };
    let (authority, path) = rest.split_at(locate_authority(url.as_bytes()).len());
    if !authority.contains('$') {
        return Ok(url);
    }
    let mut fixed = authority.to_owned();
    for name in ["best_http_host", "http_host", "server_name", "host"] {
        fixed = fixed.replace(&format!("${{{name}}}"), host).replace(&format!("${name}"), host);
    }
    if fixed.contains(['$', '*']) || host.is_empty() {
        return Err(format!(
            "the host of auth-url {url:?} depends on the request; use a fixed hostname"
        ));
    }
    Ok(format!("{scheme}://{fixed}{path}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn auth_url_host_must_resolve_to_a_fixed_value() {
        let check = |url, host, expected: Option<&str>| {
            assert_eq!(substitute_host(url, host, true).ok().as_deref(), expected, "{url}");
        };
        check("https://$host/oauth2/auth", "a.test", Some("https://a.test/oauth2/auth"));
        check("$scheme://${http_host}/x?$args", "a.test", Some("https://a.test/x?$args"));
        check("http://auth:81/verify?to=$host", "*.test", Some("http://auth:81/verify?to=$host"));
        check("https://$host/", "*.test", None);
        check("https://$host/", "", None);
        check("https://$arg_to/", "a.test", None);
        check("/verify", "a.test", None);
    }
}
