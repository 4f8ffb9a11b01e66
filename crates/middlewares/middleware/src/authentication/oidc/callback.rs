//! The second half of the authorization code flow: the browser returns from the identity provider,
//! and its code becomes a session. `login.rs` has the first half.

use auth::openid::{TokenRequestError, TokenSet};
use auth::{BrowserBinding, LoginAttempt, find_parameter, unix_now};
use exchange::{Exchange, Response};
use http::header::{HeaderValue, LOCATION};
use http::{Method, StatusCode};
use util::html;

use super::confirmation::Confirmation;
use super::endpoint_urls::RequestOrigin;
use super::login::{error_page, redact_query, redirect};
use super::{Oidc, is_page_navigation};
use crate::authentication::error_responses::service_unavailable;

impl Oidc {
    /// Handles the callback from the identity provider.
    pub(super) async fn handle_callback(
        &self,
        exchange: &mut Exchange,
        origin: &RequestOrigin,
    ) -> Response {
        let query = exchange.request.query().unwrap_or_default().to_owned();
        redact_query(exchange);
        if exchange.request.method != Method::GET {
            return error_page(
                StatusCode::METHOD_NOT_ALLOWED,
                "The login callback only accepts GET.",
            );
        }
        let parameter = |name: &str| find_parameter(&query, name).unwrap_or_default();
        let state = parameter("state");
        if let Some(response) = self.handle_post_logout(origin, &state) {
            return response;
        }

        let (cipher, scope) = (&self.sessions.cipher, self.state_cookie_scope(origin));
        let Some(attempt) = LoginAttempt::open(cipher, scope, &state) else {
            return invalid_login_page();
        };
        let browser = self.bound_browser(exchange, origin, &attempt);
        let (return_url, removal_cookies) = self.take_return_url(exchange, origin, &attempt);
        let error = find_parameter(&query, "error");

        // The user did not ask for a silent login, so one without a result shows no error page.
        if let Some(session) = &attempt.silent_for
            && (browser.is_none() || self.is_inconclusive(error.as_deref()))
        {
            let cookies = [removal_cookies, self.postpone_confirmation(origin, session)].concat();
            return self.return_with_session(&return_url, cookies);
        }
        let restart_count = attempt.restart_count;
        let Some(browser) = browser else {
            return self
                .handle_unbound_callback(
                    exchange,
                    origin,
                    restart_count,
                    return_url,
                    removal_cookies,
                )
                .await;
        };
        if let Some(error) = error {
            // Another tab may have logged in meanwhile.
            if self.load_confirmation(exchange, origin).await == Confirmation::Current {
                return redirect(&return_url, removal_cookies);
            }
            return self
                .handle_provider_error(exchange, origin, &error, restart_count, return_url)
                .await;
        }

        let verifier = attempt.pkce_verifier(cipher, scope, &browser);
        let nonce = attempt.nonce(cipher, scope, &browser);
        let (Some(verifier), Some(nonce)) = (verifier, nonce) else {
            return incomplete_login_page();
        };
        let code = parameter("code");
        if code.is_empty() || self.is_other_issuer(&parameter("iss")) {
            return invalid_login_page();
        }
        let redirect_uri = self.settings.callback_url.resolve(origin);
        match self.provider.exchange_code(&code, &redirect_uri, &verifier, &nonce).await {
            Ok(tokens) => {
                self.start_session(exchange, origin, &tokens, &return_url, removal_cookies).await
            }
            Err(error) => {
                self.handle_token_error(exchange, origin, error, &return_url, removal_cookies).await
            }
        }
    }

    /// Returns the browser's binding if this browser started the attempt, and it has not expired.
    fn bound_browser(
        &self,
        exchange: &Exchange,
        origin: &RequestOrigin,
        attempt: &LoginAttempt,
    ) -> Option<BrowserBinding> {
        let ttl_seconds = self.settings.state_cookie.max_age.unwrap_or(DEFAULT_ATTEMPT_TTL_SECONDS);
        if attempt.started_at.saturating_add(ttl_seconds) < unix_now() {
            return None;
        }
        let browser = self.read_browser_binding(exchange, origin)?;
        let scope = self.state_cookie_scope(origin);
        attempt.is_bound_to(&self.sessions.cipher, scope, &browser).then_some(browser)
    }

    /// Returns `true` if the `iss` parameter shows that another identity provider issued the code.
    /// That is a mix-up attack (RFC 9207).
    fn is_other_issuer(&self, issuer: &str) -> bool {
        let Some(metadata) = self.provider.cached_metadata() else { return false };
        if issuer.is_empty() {
            // A provider that advertises the parameter always sends it.
            return metadata.supports_iss_parameter;
        }
        metadata.issuer != issuer && !self.settings.provider.accepts_issuer(&metadata, issuer)
    }

    /// Stores the tokens in a new session, and deletes the cookies of the login attempt.
    async fn start_session(
        &self,
        exchange: &mut Exchange,
        origin: &RequestOrigin,
        tokens: &TokenSet,
        return_url: &str,
        removal_cookies: Vec<HeaderValue>,
    ) -> Response {
        let Some(mut session) = self.sessions.create(tokens) else {
            return incomplete_login_page();
        };
        let mut cookies = match self.sessions.save(exchange, origin, &mut session).await {
            Ok(cookies) => cookies,
            // Redirecting without a session would cause a login loop.
            Err(response) => return response,
        };
        let state_cookie = origin.cookie_settings(&self.settings.state_cookie);
        cookies.extend(state_cookie.removal_headers(STATE_COOKIE_CHUNKS, origin.is_https));
        cookies.extend(removal_cookies);
        self.return_with_session(return_url, cookies)
    }

    /// Handles a code that could not be exchanged for valid tokens.
    async fn handle_token_error(
        &self,
        exchange: &Exchange,
        origin: &RequestOrigin,
        error: TokenRequestError,
        return_url: &str,
        removal_cookies: Vec<HeaderValue>,
    ) -> Response {
        // A code works once, and the user may have navigated back in the browser history.
        let confirmation = self.load_confirmation(exchange, origin).await;
        if confirmation == Confirmation::Current {
            return redirect(return_url, removal_cookies);
        }
        self.log_token_error(&error);
        match error {
            // The unconfirmed session continues during the outage.
            TokenRequestError::Away(_) if confirmation < Confirmation::Expired => {
                redirect(return_url, removal_cookies)
            }
            TokenRequestError::Away(_) => service_unavailable("The identity provider"),
            TokenRequestError::Refused(_) | TokenRequestError::Token(_) => {
                error_page(StatusCode::UNAUTHORIZED, "The login failed. Please try again.")
            }
        }
    }

    /// Returns from the callback in such a way that the browser sends its session cookie.
    fn return_with_session(&self, return_url: &str, cookies: Vec<HeaderValue>) -> Response {
        match self.sessions.is_same_site_strict() {
            true => meta_refresh_redirect(return_url, cookies),
            false => redirect(return_url, cookies),
        }
    }

    /// Handles a callback with an `error` parameter.
    async fn handle_provider_error(
        &self,
        exchange: &Exchange,
        origin: &RequestOrigin,
        error: &str,
        restart_count: u64,
        return_url: String,
    ) -> Response {
        self.end_denied_session(exchange, origin, error).await;
        // Identity providers return this when the user logged in from another tab or waited too
        // long, so start again.
        if error == "temporarily_unavailable" && restart_count < RESTARTS_MAX {
            return self.start_login(exchange, origin, return_url, restart_count + 1).await;
        }
        // Any link can set this parameter, so the page repeats only what looks like an error code.
        let is_error_code = error.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let error = if is_error_code { error } else { "an error" };
        let text = format!("The identity provider returned {error}.");
        let offer = self.switch_account_page(exchange, origin, "", &text, &return_url);
        offer.unwrap_or_else(|| error_page(StatusCode::FORBIDDEN, &text))
    }

    /// Handles a callback without a matching state cookie: another browser started the login,
    /// another tab finished it, or cookies are disabled.
    async fn handle_unbound_callback(
        &self,
        exchange: &Exchange,
        origin: &RequestOrigin,
        restart_count: u64,
        return_url: String,
        removal_cookies: Vec<HeaderValue>,
    ) -> Response {
        if self.load_confirmation(exchange, origin).await == Confirmation::Current {
            return redirect(&return_url, removal_cookies);
        }
        if restart_count < RESTARTS_MAX
            && is_page_navigation(exchange)
            && !self.settings.requires_explicit_login
        {
            return self.start_login(exchange, origin, return_url, restart_count + 1).await;
        }
        let text = "This login has expired, was started in another browser, or your browser blocks \
                    cookies. Please try again.";
        error_page(StatusCode::BAD_REQUEST, text)
    }

    /// Returns the return URL, and the `Set-Cookie` values that delete its cookie.
    fn take_return_url(
        &self,
        exchange: &Exchange,
        origin: &RequestOrigin,
        attempt: &LoginAttempt,
    ) -> (String, Vec<HeaderValue>) {
        let cookies: Vec<&HeaderValue> = exchange.request.login_cookies().collect();
        let cookie = self.return_url_cookie(origin, attempt);
        let chunk_count = cookie.chunk_count(cookies.iter().copied(), origin.is_https);
        let sealed = cookie.read_values(cookies.into_iter(), origin.is_https);
        let return_url = attempt.resolve_return_url(
            &self.sessions.cipher,
            self.state_cookie_scope(origin),
            &sealed,
        );
        (return_url, cookie.removal_headers(chunk_count, origin.is_https))
    }
}

/// Redirects by meta refresh. Browsers do not send `SameSite=Strict` cookies in a redirect chain
/// that started on another site.
fn meta_refresh_redirect(location: &str, cookies: Vec<HeaderValue>) -> Response {
    let mut response = redirect(location, cookies);
    response.headers.remove(LOCATION);
    response.status = StatusCode::OK;
    let location = html::escape(location);
    let text = format!(
        "<!doctype html><meta http-equiv=\"refresh\" content=\"0;url={location}\"><a href=\"{location}\">Continue</a>"
    );
    let html = HeaderValue::from_static("text/html; charset=utf-8");
    response.headers.insert(http::header::CONTENT_TYPE, html);
    response.body = exchange::Body::Full(text.into());
    response
}

fn invalid_login_page() -> Response {
    error_page(StatusCode::BAD_REQUEST, "Invalid login request.")
}

fn incomplete_login_page() -> Response {
    error_page(StatusCode::INTERNAL_SERVER_ERROR, "The login could not be completed.")
}

/// How often a login is restarted after a callback without the state cookie.
const RESTARTS_MAX: u64 = 1;
/// How long a user has to log in, if the state cookie has no `maxAge`.
const DEFAULT_ATTEMPT_TTL_SECONDS: u64 = 600;
/// A browser binding is short, so its cookie is never split.
const STATE_COOKIE_CHUNKS: usize = 1;
