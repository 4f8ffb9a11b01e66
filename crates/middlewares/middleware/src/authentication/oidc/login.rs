//! The first half of the authorization code flow: the redirect to the identity provider.
//! `callback.rs` has the second half.

use auth::cookies::CookieSettings;
use auth::openid::pkce_challenge;
use auth::{
    BrowserBinding, KeyDerivationContext, LoginAttempt, encode_form, find_parameter, unix_now,
};
use exchange::{Exchange, Response};
use http::StatusCode;
use http::header::{HeaderValue, LOCATION, SET_COOKIE};

use super::Oidc;
use super::endpoint_urls::{RequestOrigin, same_origin_path};
use crate::authentication::error_responses::{mark_uncacheable, service_unavailable};

/// The `prompt` parameter of a login. It replaces that of `authParams`.
pub(super) enum Prompt {
    /// Forces interaction even for a logged-in user.
    SelectAccount,
    /// Forbids interaction. Holds the mark of the session to confirm.
    Silent(String),
}

/// The parts of an authorization request that differ for each login attempt.
struct PreparedLogin {
    /// The encrypted attempt, which the identity provider returns to the callback.
    state: String,
    nonce: String,
    code_challenge: String,
    /// The `Set-Cookie` values that the callback needs.
    cookies: Vec<HeaderValue>,
}

impl Oidc {
    /// Returns the URL to return to after login.
    pub(super) fn return_url(&self, exchange: &Exchange, origin: &RequestOrigin) -> String {
        let target = same_origin_path(exchange.request.client.target().as_str());
        match self.settings.callback_url.is_same_host(origin) {
            true => target,
            // The callback is on another host, so the URL must be absolute.
            false => origin.resolve_url(&target),
        }
    }

    pub(super) async fn handle_login(
        &self,
        exchange: &mut Exchange,
        origin: &RequestOrigin,
    ) -> Response {
        let post_login_url = self.settings.post_login_url.as_ref();
        let return_url = self.requested_redirect(exchange).unwrap_or_else(|| {
            post_login_url.map_or_else(|| "/".to_owned(), |address| address.resolve(origin))
        });
        self.start_login(exchange, origin, return_url, 0).await
    }

    /// Returns the `redirect_uri` parameter if it is a local path or an allowlisted URL.
    pub(super) fn requested_redirect(&self, exchange: &Exchange) -> Option<String> {
        let redirect_uri = find_parameter(exchange.request.query()?, "redirect_uri")?;
        let is_allowed = redirect_uri == same_origin_path(&redirect_uri)
            || self.settings.allowed_redirects.contains(&redirect_uri);
        is_allowed.then_some(redirect_uri)
    }

    /// Redirects the user to the identity provider.
    pub(super) async fn start_login(
        &self,
        exchange: &Exchange,
        origin: &RequestOrigin,
        return_url: String,
        restart_count: u64,
    ) -> Response {
        self.start_login_with_prompt(exchange, origin, return_url, restart_count, None).await
    }

    /// Like `start_login`, with a `prompt` parameter.
    pub(super) async fn start_login_with_prompt(
        &self,
        exchange: &Exchange,
        origin: &RequestOrigin,
        return_url: String,
        restart_count: u64,
        prompt: Option<Prompt>,
    ) -> Response {
        let (prompt, silent_for) = match prompt {
            None => (None, None),
            Some(Prompt::SelectAccount) => (Some("select_account"), None),
            Some(Prompt::Silent(session)) => (Some("none"), Some(session)),
        };
        // Check availability first, or the user would see a browser error page.
        let metadata = match self.provider.revalidated_metadata().await {
            Ok(metadata) => metadata,
            Err(error) => {
                self.log_token_error(&error.into());
                return service_unavailable("The identity provider");
            }
        };
        let Some(login) =
            self.prepare_login(exchange, origin, return_url, restart_count, silent_for)
        else {
            return Response::error(
                StatusCode::INTERNAL_SERVER_ERROR,
                "The login could not be started.",
            );
        };
        let query = self.authorization_query(origin, &login, prompt);
        redirect(&with_query(&metadata.authorization_endpoint, &query), login.cookies)
    }

    /// Creates a login attempt that only this browser can complete. Returns `None` if random
    /// numbers or encryption fail.
    fn prepare_login(
        &self,
        exchange: &Exchange,
        origin: &RequestOrigin,
        return_url: String,
        restart_count: u64,
        silent_for: Option<String>,
    ) -> Option<PreparedLogin> {
        let cipher = &self.sessions.cipher;
        let scope = self.state_cookie_scope(origin);
        let now = unix_now();

        // A new binding would invalidate the logins that the browser's other tabs have started.
        let browser =
            self.read_browser_binding(exchange, origin).or_else(|| BrowserBinding::new(now))?;
        let (mut attempt, sealed_return_url) =
            LoginAttempt::new(cipher, scope, &browser, return_url, restart_count, now)?;
        attempt.silent_for = silent_for;

        let mut cookies = self.browser_binding_headers(origin, &browser)?;
        if let Some(sealed_return_url) = sealed_return_url {
            // If the URL does not fit in its cookie either, the login proceeds and returns to `/`.
            let cookie = self.return_url_cookie(origin, &attempt);
            let headers = cookie.set_cookie_headers(&sealed_return_url, 0, origin.is_https);
            cookies.extend(headers.unwrap_or_default());
        }

        Some(PreparedLogin {
            state: attempt.seal(cipher, scope)?,
            nonce: attempt.nonce(cipher, scope, &browser)?,
            code_challenge: pkce_challenge(&attempt.pkce_verifier(cipher, scope, &browser)?),
            cookies,
        })
    }

    /// Returns the query of the authorization request (OpenID Connect Core, 3.1.2.1).
    fn authorization_query(
        &self,
        origin: &RequestOrigin,
        login: &PreparedLogin,
        prompt: Option<&str>,
    ) -> String {
        let redirect_uri = self.settings.callback_url.resolve(origin);
        // Request the scopes of all middlewares that share the session.
        let scopes =
            self.settings.provider.session_requirements.merged_requirements().scopes.join(" ");
        let mut parameters: Vec<(&str, &str)> = vec![
            ("response_type", "code"),
            ("client_id", &self.settings.provider.client_id),
            ("redirect_uri", &redirect_uri),
            ("scope", &scopes),
            ("state", &login.state),
            ("nonce", &login.nonce),
            ("code_challenge", &login.code_challenge),
            ("code_challenge_method", "S256"),
        ];
        for (name, value) in &self.settings.auth_params {
            let is_replaced = name == "prompt" && prompt.is_some();
            if !is_replaced {
                parameters.push((name, value));
            }
        }
        parameters.extend(prompt.map(|prompt| ("prompt", prompt)));
        encode_form(parameters)
    }

    /// Returns the cookie for a long return URL. Each attempt has its own, scoped to the callback
    /// path.
    pub(super) fn return_url_cookie(
        &self,
        origin: &RequestOrigin,
        attempt: &LoginAttempt,
    ) -> CookieSettings {
        let cookie = origin.cookie_settings(&self.settings.state_cookie).into_owned();
        let name = format!("{}-{}", cookie.name, attempt.short_id());
        CookieSettings { name, path: self.settings.callback_url.path().to_owned(), ..cookie }
    }

    /// Returns the `Set-Cookie` values that store the binding in the state cookie.
    fn browser_binding_headers(
        &self,
        origin: &RequestOrigin,
        browser: &BrowserBinding,
    ) -> Option<Vec<HeaderValue>> {
        let key_context = self.binding_key_context(origin);
        let sealed = self.sessions.cipher.seal(key_context, browser.encode())?;
        let cookie = origin.cookie_settings(&self.settings.state_cookie);
        cookie.set_cookie_headers(&sealed, 0, origin.is_https)
    }

    /// Reads the browser's state cookie.
    pub(super) fn read_browser_binding(
        &self,
        exchange: &Exchange,
        origin: &RequestOrigin,
    ) -> Option<BrowserBinding> {
        let cookies: Vec<&HeaderValue> = exchange.request.login_cookies().collect();
        let cookie = origin.cookie_settings(&self.settings.state_cookie);
        let sealed = cookie.read_values(cookies.into_iter(), origin.is_https);
        let key_context = self.binding_key_context(origin);
        let mut opened =
            sealed.iter().filter_map(|value| self.sessions.cipher.open(key_context, value));
        opened.find_map(|encoded| BrowserBinding::decode(&encoded))
    }

    fn binding_key_context<'a>(&'a self, origin: &'a RequestOrigin) -> KeyDerivationContext<'a> {
        let name = &self.settings.state_cookie.name;
        KeyDerivationContext {
            kind: "login browser",
            name,
            domain: self.state_cookie_scope(origin),
        }
    }

    /// Returns the host or domain of the state cookie.
    pub(super) fn state_cookie_scope<'a>(&'a self, origin: &'a RequestOrigin) -> &'a str {
        origin.cookie_scope(&self.settings.state_cookie.domain)
    }
}

/// Strips the query, so that `code` and `state` appear in neither the access log nor traces.
pub(super) fn redact_query(exchange: &mut Exchange) {
    let record = &mut exchange.record.request;
    if record.target.len() > record.path_length {
        record.target.truncate(record.path_length);
    }
    exchange.request.remove_query_pairs(|_| true);
}

pub(super) fn with_query(url: &str, query: &str) -> String {
    let separator = if url.contains('?') { '&' } else { '?' };
    format!("{url}{separator}{query}")
}

pub(super) fn redirect(location: &str, cookies: Vec<HeaderValue>) -> Response {
    let mut response = Response::new(StatusCode::FOUND);
    let location = util::header_value(location);
    let location = location.unwrap_or_else(|_| HeaderValue::from_static("/"));
    response.headers.insert(LOCATION, location);
    for cookie in cookies {
        response.headers.append(SET_COOKIE, cookie);
    }
    mark_uncacheable(response)
}

pub(super) fn error_page(status: StatusCode, text: &str) -> Response {
    mark_uncacheable(Response::error(status, text))
}
