//! Account switching for users who are authenticated but not authorized.
//!
//! The switch is never automatic: the user presses a button on a page of this site. Other sites
//! cannot forge it, because the button's encrypted token is bound to the session. The token also
//! holds the return URL.

use auth::{KeyDerivationContext, UserSession, find_parameter};
use exchange::{Body, Exchange, Response};
use http::StatusCode;
use http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderValue, LOCATION};
use util::html;

use super::endpoint_urls::RequestOrigin;
use super::login::{Prompt, error_page, redact_query, redirect};
use super::{Oidc, is_page_navigation};
use crate::authentication::error_responses::{forbidden, mark_uncacheable};

/// Query parameter with the button's token.
const TOKEN_PARAMETER: &str = "another";

impl Oidc {
    /// Denies an authenticated user. Browsers get a page that offers to switch accounts.
    pub(super) fn deny(
        &self,
        exchange: &Exchange,
        origin: &RequestOrigin,
        session: &UserSession,
    ) -> Response {
        if session.id.is_empty() {
            return forbidden();
        }
        let names =
            ["email", "preferred_username", "name"].map(|claim| session.claims.get_str(claim));
        let name = names.into_iter().find(|name| !name.is_empty()).unwrap_or(&session.subject);
        let text = format!("You are logged in as {name}, but you do not have access to this page.");
        let return_url = self.return_url(exchange, origin);
        self.switch_account_page(exchange, origin, &session.id, &text, &return_url)
            .unwrap_or_else(forbidden)
    }

    /// Builds a 403 page with a button to switch accounts. `id` is the session ID, or empty.
    /// Returns `None` if the request is not a browser navigation.
    pub(super) fn switch_account_page(
        &self,
        exchange: &Exchange,
        origin: &RequestOrigin,
        id: &str,
        text: &str,
        return_url: &str,
    ) -> Option<Response> {
        if !is_page_navigation(exchange) {
            return None;
        }
        let sealed = format!("{id} {return_url}").into_bytes();
        let sealed = self.sessions.cipher.seal(self.switch_key_context(origin), sealed)?;
        let action =
            format!("{}?{TOKEN_PARAMETER}={sealed}", self.settings.callback_url.resolve(origin));
        let (text, action) = (html::escape(text), html::escape(&action));
        let page = format!(
            "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\">\
             <meta name=\"viewport\" content=\"width=device-width\"><title>403 Forbidden</title><style>{STYLE}</style>\
             <h1>403 Forbidden</h1><p>{text}</p><form method=\"post\" action=\"{action}\">\
             <button>Log in with another account</button></form></html>\n"
        );
        let mut response = Response::new(StatusCode::FORBIDDEN);
        let headers = &mut response.headers;
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
        headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(PAGE_CSP));
        response.body = Body::Full(page.into());
        Some(mark_uncacheable(response))
    }

    /// Handles the switch-account button. Returns `None` if the request lacks its parameter.
    pub(super) async fn handle_account_switch(
        &self,
        exchange: &mut Exchange,
        origin: &RequestOrigin,
    ) -> Option<Response> {
        let sealed = find_parameter(exchange.request.query()?, TOKEN_PARAMETER)?;
        redact_query(exchange);
        let opened = self.sessions.cipher.open(self.switch_key_context(origin), &sealed);
        let opened = opened.and_then(|opened| String::from_utf8(opened).ok());
        let Some((id, return_url)) = opened.as_deref().and_then(|opened| opened.split_once(' '))
        else {
            return Some(error_page(StatusCode::BAD_REQUEST, "Invalid login request."));
        };
        let session = match self.sessions.load(exchange, origin).await {
            Ok(session) => session,
            Err(response) => return Some(response),
        };
        // The session changed in another tab, or this is a cross-site request with another
        // session's token.
        if session.as_ref().map_or("", |session| &session.id) != id {
            return Some(into_see_other(redirect(return_url, Vec::new())));
        }
        // Log out first, or the identity provider would return the same user.
        let response = match self
            .log_out_for_account_switch(exchange, origin, session.as_deref(), return_url)
            .await
        {
            Some(response) => response,
            None => {
                let prompt = Some(Prompt::SelectAccount);
                self.start_login_with_prompt(exchange, origin, return_url.to_owned(), 0, prompt)
                    .await
            }
        };
        Some(into_see_other(response))
    }

    fn switch_key_context<'a>(&'a self, origin: &'a RequestOrigin) -> KeyDerivationContext<'a> {
        KeyDerivationContext {
            kind: "another login",
            name: "",
            domain: self.state_cookie_scope(origin),
        }
    }
}

/// Changes a redirect to 303, so that the browser follows it with GET.
fn into_see_other(mut response: Response) -> Response {
    if response.headers.contains_key(LOCATION) {
        response.status = StatusCode::SEE_OTHER;
    }
    response
}

const STYLE: &str = "body{font:1.1em/1.5 system-ui,sans-serif;max-width:34em;margin:15vh auto;padding:0 1em}\
                     h1{font-size:1.4em}button{font:inherit;padding:.5em 1em}:root{color-scheme:light dark}";
/// Content security policy that forbids external resources and framing.
const PAGE_CSP: &str =
    "default-src 'none'; style-src 'unsafe-inline'; base-uri 'none'; frame-ancestors 'none'";
