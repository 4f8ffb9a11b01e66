//! `oidc`: OpenID Connect login with the authorization code flow and cookie-based sessions.
//!
//! `settings.rs` validates the options, `login.rs` and `callback.rs` implement the flow, and
//! `logout.rs` ends sessions. `renewal.rs` refreshes them, and `confirmation.rs` limits those that
//! it cannot.

mod callback;
mod confirmation;
mod csrf;
mod endpoint_urls;
mod identity_headers;
mod login;
mod logout;
mod redis_store;
mod renewal;
mod sessions;
mod settings;
mod switch_account;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use auth::openid::{OidcClient, OidcClientSettings, TokenRequestError};
use auth::{ControlPlaneSpawner, TokenHash, UserSession, hash_parts, jwt};
use exchange::{
    AsyncMiddleware, Exchange, LocalFuture, MiddlewareBuildContext, MiddlewareFlow,
    MiddlewarePhases, Preview, Response, StageState, interstitial, ready,
};
use http::Method;
use http::header::{HeaderValue, SET_COOKIE};
use telemetry::AccessRecord;
use util::hex;
use util::path_readings;

use self::confirmation::Confirmation;
use self::endpoint_urls::RequestOrigin;
use self::renewal::Renewal;
use self::sessions::{SessionManager, SharedRequirements};
pub(crate) use self::settings::check_secret;
use self::settings::{OidcSettings, UnauthenticatedAction};
use super::error_responses::{service_unavailable, unauthorized};
use super::issuer_registry::SharedIssuer;
use super::missing_claim_log::MissingClaimsLogger;
use crate::shared::log_throttle::LogThrottle;

pub(crate) struct Oidc {
    name: Arc<str>,
    settings: OidcSettings,
    provider: Arc<SharedIssuer<OidcClient>>,
    sessions: SessionManager,
    error_log_throttle: LogThrottle,
    denial_log_throttle: LogThrottle,
    missing_claims_log: MissingClaimsLogger,
}

/// Cookies to set on the response.
struct Cookies(Vec<HeaderValue>);

const CHALLENGE: &str = "Bearer";

impl Oidc {
    pub(crate) fn new(
        name: &Arc<str>,
        settings: &config::dynamic::Oidc,
        context: &mut dyn MiddlewareBuildContext,
    ) -> Result<Self, String> {
        let (mut plan, mut sessions) = OidcSettings::new(settings, context)?;
        let identity = plan.provider.fingerprint();
        let needs = SharedRequirements::register(&identity, &sessions.required_data, context)?;
        plan.provider.session_requirements = Arc::clone(&needs.0);
        // Add a per-provider suffix, because sessions of several identity providers may be
        // configured with the same cookie name.
        let provider_mark = short_hash(&identity);
        // A session created without these parameters may lack what they require, such as a second
        // factor.
        let params = plan.auth_params.iter().flat_map(|(name, value)| [&**name, value]);
        let params: Vec<&[u8]> = params.map(str::as_bytes).collect();
        let own_mark = match params.is_empty() {
            true => String::new(),
            false => format!("-{}", short_hash(&hash_parts(&params))),
        };
        for (cookie, given) in [
            (&mut plan.state_cookie, &settings.state_cookie.name),
            (&mut sessions.cookie, &settings.session.name),
        ] {
            let own_mark = if given.is_empty() { &*own_mark } else { "" };
            cookie.name = format!("{}{own_mark}-{provider_mark}", cookie.name);
        }
        let OidcClientSettings { issuer, client_secret, .. } = &plan.provider;
        let sharing_key = (identity, client_secret, settings.user_info, &settings.client_config);
        let make = || OidcClient::new(plan.provider.clone(), ControlPlaneSpawner::current());
        let provider = SharedIssuer::get_or_create(issuer, &sharing_key, context, make)?;
        let sessions = SessionManager::new(sessions, needs, &plan.provider);
        Ok(Self {
            name: Arc::clone(name),
            settings: plan,
            provider,
            sessions,
            error_log_throttle: LogThrottle::new(),
            denial_log_throttle: LogThrottle::new(),
            missing_claims_log: MissingClaimsLogger::new(name),
        })
    }

    async fn authenticate(&self, exchange: &mut Exchange) -> Result<Vec<HeaderValue>, Response> {
        self.settings.identity_headers.strip(&mut exchange.request);

        let origin = self.request_origin(exchange);
        let path = exchange.request.path().to_owned();
        // The provider sends the browser to a public URL, which an earlier middleware may rewrite.
        let client_target = exchange.request.client.target().clone();
        let is_at = |address: Option<&endpoint_urls::EndpointUrl>| {
            let paths = [&*path, client_target.path()];
            address.is_some_and(|address| paths.iter().any(|path| address.matches(&origin, path)))
        };
        if is_at(Some(&self.settings.callback_url)) {
            if exchange.request.method == Method::POST
                && let Some(response) = self.handle_account_switch(exchange, &origin).await
            {
                return Err(response);
            }
            return Err(self.handle_callback(exchange, &origin).await);
        }
        if is_at(self.settings.backchannel_logout_url.as_ref()) {
            return Err(self.handle_backchannel_logout(exchange).await);
        }
        let mut session = self.sessions.load(exchange, &origin).await?;
        if is_at(self.settings.logout_url.as_ref()) {
            return Err(self.log_out(exchange, &origin, session.as_deref()).await);
        }
        if is_at(self.settings.login_url.as_ref()) {
            return Err(self.handle_login(exchange, &origin).await);
        }
        let is_optional = self.is_public_path(&path)
            || self.settings.unauthenticated_action == UnauthenticatedAction::Forward;
        if let Some(found) = &session
            && !self.check_confirmation(exchange, &origin, found, is_optional).await?
        {
            session = None;
        }
        let mut cookies = Vec::new();
        if let Some(found) = &mut session {
            match self.renew_session(found).await {
                Renewal::Same => {}
                Renewal::New => {
                    // If writing fails, the browser keeps its current session.
                    let found = Arc::make_mut(found);
                    let written = self.sessions.save(exchange, &origin, found).await;
                    cookies = written.unwrap_or_default();
                }
                Renewal::Over => session = None,
            }
        }
        if session.is_none() {
            session = self.authenticate_bearer(exchange, is_optional).await.map(Arc::new);
        }
        if self.settings.introspects_token
            && let Some(found) = &session
        {
            match self.provider.check_token_active(&found.access_token).await {
                Ok(true) => {}
                // The identity provider has revoked the token.
                Ok(false) => session = None,
                Err(_) if is_optional => session = None,
                Err(error) => {
                    self.log_token_error(&error.into());
                    return Err(service_unavailable("The identity provider"));
                }
            }
        }
        let Some(session) = session else {
            if is_optional {
                self.settings.identity_headers.strip_authorization(&mut exchange.request);
                self.sessions.strip_cookies(exchange, &self.settings.state_cookie);
                return Ok(Vec::new());
            }
            return Err(self.handle_unauthenticated(exchange, &origin).await);
        };
        match self.authorize(exchange, &origin, &session, self.is_public_path(&path)) {
            Ok(more) => {
                cookies.extend(more);
                Ok(cookies)
            }
            Err(mut response) => {
                self.log_denial(exchange, &session);
                // Set the refreshed session even on denial, because the old refresh token may no
                // longer be valid.
                let cookies = cookies.into_iter().map(|cookie| (SET_COOKIE, cookie));
                response.headers.extend(cookies);
                Err(response)
            }
        }
    }

    fn request_origin(&self, exchange: &Exchange) -> RequestOrigin {
        let origin = RequestOrigin::from_exchange(exchange);
        RequestOrigin { is_https: origin.is_https || self.settings.assumes_https, ..origin }
    }

    /// Authorizes an authenticated user and sets the identity headers for the upstream.
    fn authorize(
        &self,
        exchange: &mut Exchange,
        origin: &RequestOrigin,
        session: &UserSession,
        is_public: bool,
    ) -> Result<Option<HeaderValue>, Response> {
        let plan = &self.settings;
        let is_fulfilled =
            self.missing_claims_log.evaluate_and_log(&plan.condition, &session.claims).is_ok();
        if !is_fulfilled && !is_public {
            let refusal = self.deny(exchange, origin, session);
            plan.identity_headers.apply(exchange, session);
            return Err(refusal);
        }
        // CSRF applies only to sessions, because browsers attach cookies to cross-site requests.
        let cookie = match plan.csrf.as_ref().filter(|_| !session.id.is_empty()) {
            Some(csrf) => csrf.check(exchange, origin, &self.sessions.cipher, session)?,
            None => None,
        };
        self.sessions.strip_cookies(exchange, &plan.state_cookie);
        if session.id.is_empty() {
            plan.bearer_source.retain_only(exchange, &session.access_token);
        }
        match is_fulfilled {
            true => plan.identity_headers.apply(exchange, session),
            false => plan.identity_headers.strip_authorization(&mut exchange.request),
        }
        Ok(cookie)
    }

    /// A path such as `/public/..%2Fadmin` is not public, because an upstream may resolve it.
    fn is_public_path(&self, path: &str) -> bool {
        let prefixes = &self.settings.public_prefixes;
        path_readings::stays_exempt(path, |path| prefixes.iter().any(|it| path.starts_with(it)))
    }

    /// Authenticates a bearer token from the identity provider, without a session. `is_optional`
    /// means that the request is also allowed without one.
    async fn authenticate_bearer(
        &self,
        exchange: &Exchange,
        is_optional: bool,
    ) -> Option<UserSession> {
        let token = self.settings.bearer_source.extract(exchange)?;
        if is_optional {
            // Do not delay such a request on the identity provider for another issuer's token.
            let (known, claims) =
                self.provider.cached_metadata().zip(jwt::decode_unverified(&token))?;
            if !self.settings.provider.accepts_issuer(&known, claims.get_str("iss")) {
                return None;
            }
        }
        let claims = self.provider.verify_bearer_token(&token).await.ok()?;
        self.sessions.bearer_session(token, &claims)
    }

    /// Returns `true` if an unauthenticated request is redirected to the identity provider.
    fn should_redirect(&self, exchange: &Exchange) -> bool {
        let is_sent = match self.settings.unauthenticated_action {
            UnauthenticatedAction::Auto => is_page_navigation(exchange),
            UnauthenticatedAction::Challenge => true,
            UnauthenticatedAction::Unauthorized | UnauthenticatedAction::Forward => false,
        };
        is_sent && !self.settings.requires_explicit_login
    }

    async fn handle_unauthenticated(
        &self,
        exchange: &Exchange,
        origin: &RequestOrigin,
    ) -> Response {
        if !self.should_redirect(exchange) {
            return unauthorized(CHALLENGE);
        }
        let return_url = self.return_url(exchange, origin);
        self.start_login(exchange, origin, return_url, 0).await
    }

    /// Records the denied user in the access log, and logs the unmet condition.
    fn log_denial(&self, exchange: &mut Exchange, session: &UserSession) {
        let names =
            ["email", "preferred_username", "sub"].map(|claim| session.claims.get_str(claim));
        let user = names.into_iter().find(|name| !name.is_empty()).unwrap_or(&session.subject);
        exchange.record.user.get_or_insert_with(|| user.to_owned());
        if let Err(unmet) = self.settings.condition.evaluate(&session.claims)
            && let Some(requests) = self.denial_log_throttle.record_event()
        {
            let middleware = &*self.name;
            tracing::warn!(middleware, user, requests, "user does not satisfy {unmet}");
        }
    }

    /// Logs a failed token request, with rate limiting.
    fn log_token_error(&self, error: &TokenRequestError) {
        if matches!(error, TokenRequestError::Away(_)) {
            self.provider.record_failure();
        }
        if let Some(requests) = self.error_log_throttle.record_event() {
            let middleware = &*self.name;
            tracing::warn!(middleware, fault = %error, requests, "OIDC login or token refresh failed");
        }
    }
}

/// Returns a short hex prefix of a hash, for use in a cookie name.
fn short_hash(tag: &TokenHash) -> String {
    hex::encode(&tag[..4])
}

/// Returns `true` for a browser navigation. Other clients cannot log in interactively.
fn is_page_navigation(exchange: &Exchange) -> bool {
    let request = &exchange.request;
    request.method == Method::GET
        && request.upgrade().is_none()
        && interstitial::is_navigation(request)
}

impl AsyncMiddleware for Oidc {
    fn redact_log(&self, record: &mut AccessRecord) {
        self.settings.bearer_source.redact_log(record);
    }

    fn check_auth_service<'a>(&'a self, _: &'a Exchange) -> LocalFuture<'a, Result<(), String>> {
        Box::pin(async move {
            self.provider.revalidated_metadata().await.map(drop).map_err(|error| error.to_string())
        })
    }

    fn on_request<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        state: &'a mut StageState,
    ) -> LocalFuture<'a, MiddlewareFlow> {
        Box::pin(async move {
            match self.authenticate(exchange).await {
                Ok(cookies) if cookies.is_empty() => MiddlewareFlow::Continue,
                Ok(cookies) => {
                    *state = Some(Box::new(Cookies(cookies)));
                    MiddlewareFlow::Continue
                }
                Err(response) => MiddlewareFlow::respond(response),
            }
        })
    }

    fn on_response<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        state: &'a mut StageState,
    ) -> LocalFuture<'a, MiddlewareFlow> {
        if let Some(Cookies(cookies)) = state.as_ref().and_then(|state| state.downcast_ref()) {
            for cookie in cookies {
                exchange.response.headers.append(SET_COOKIE, cookie.clone());
            }
        }
        ready(MiddlewareFlow::Continue)
    }

    fn phases(&self) -> MiddlewarePhases {
        MiddlewarePhases::Both
    }

    fn preview(&self, scratch: &mut Exchange) -> Preview {
        self.settings.identity_headers.strip(&mut scratch.request);
        let origin = self.request_origin(scratch);
        let path = scratch.request.path();
        let paths = [path, scratch.request.client.target().path()];
        if paths.iter().any(|path| self.settings.callback_url.matches(&origin, path)) {
            return Preview::may_pass("handles the callback from the identity provider");
        }
        let is_public = self.is_public_path(path);
        if self.sessions.has_external_store() {
            return Preview::may_pass("looks up the session in Redis, which is not simulated");
        }
        let session = self.sessions.load_from_cookies(scratch, &origin);
        let Some(session) = session.filter(|it| self.confirmation(it) <= Confirmation::Due) else {
            let words = "the request has no session";
            let is_forwarded =
                self.settings.unauthenticated_action == UnauthenticatedAction::Forward;
            if self.settings.bearer_source.extract(scratch).is_some() {
                return Preview::may_pass(
                    "validates the token with the identity provider, which is not simulated",
                );
            }
            if is_public || is_forwarded {
                self.settings.identity_headers.strip_authorization(&mut scratch.request);
                return Preview::pass(format!("{words}, and none is required"));
            }
            return match self.should_redirect(scratch) {
                true => Preview::may_pass(format!(
                    "{words}, and is redirected to the identity provider"
                )),
                false => Preview::respond(unauthorized(CHALLENGE), words),
            };
        };
        let unmet = self.settings.condition.evaluate(&session.claims).err();
        match (self.authorize(scratch, &origin, &session, is_public), unmet) {
            (Err(response), Some(unmet)) => {
                Preview::respond(response, format!("the user does not satisfy {unmet}"))
            }
            (Err(response), None) => {
                Preview::respond(response, "the request lacks the CSRF header")
            }
            (Ok(_), _) => Preview::pass("the user is authenticated"),
        }
    }
}
