//! `basicAuth`: HTTP Basic authentication.
//!
//! Slow password hashes are computed off the workers so that they do not delay other requests. Both
//! valid and invalid credentials are cached. When too many hashes are queued, the site that holds
//! most of the queue gets 503 with `Retry-After`, while cached credentials are unaffected.

use std::collections::HashMap;
use std::sync::Arc;

use auth::passwords::{CredentialCache, PasswordHash};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use exchange::header_names::{parse_name, parse_value};
use exchange::{
    AsyncMiddleware, AuthType, Exchange, LocalFuture, MiddlewareBuildContext, MiddlewareFlow,
    MiddlewarePhases, Preview, Reloadable, Request, Response, StageState, ready,
};
use http::StatusCode;
use http::header::{
    AUTHORIZATION, CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE,
};

use crate::shared::cpu_work_limit::{BlockingPool, CPU_POOL};
use crate::shared::fair_semaphore::Requester;
use crate::shared::htpasswd::{self, UserSources, UsersFileFormat};

pub(crate) struct BasicAuth {
    users: Reloadable<UserTable>,
    hash_pool: &'static BlockingPool,
    challenge: HeaderValue,
    username_header: Option<HeaderName>,
    removes_authorization: bool,
}

/// The user list and its credential cache.
struct UserTable {
    users: HashMap<String, PasswordHash>,
    /// Dummy hash that is verified for unknown users, to prevent user enumeration by timing.
    dummy_hash: PasswordHash,
    cache: CredentialCache,
}

/// Result of verifying credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Right,
    Wrong,
    /// Not verified because of overload.
    Unknown,
}

impl Verdict {
    fn from_match(is_right: bool) -> Self {
        if is_right { Self::Right } else { Self::Wrong }
    }
}

impl BasicAuth {
    pub(crate) fn new(
        settings: &config::dynamic::BasicAuth,
        context: &mut dyn MiddlewareBuildContext,
    ) -> Result<Self, String> {
        let realm = if settings.realm.is_empty() { "traefik" } else { &settings.realm };
        Ok(Self {
            users: load_users(settings, context)?,
            hash_pool: &CPU_POOL,
            challenge: parse_value("WWW-Authenticate", &format!("Basic realm=\"{realm}\""))?,
            username_header: match settings.header_field.as_str() {
                "" => None,
                name => Some(parse_name(name)?),
            },
            removes_authorization: settings.remove_header,
        })
    }

    async fn verify_on_pool(
        &self,
        requester: Requester,
        table: Arc<UserTable>,
        credentials: BasicCredentials,
    ) -> Verdict {
        let job = move || table.verify_slow(&credentials);
        self.hash_pool.run(requester, job).await.unwrap_or(Verdict::Unknown)
    }

    fn apply_verdict(
        &self,
        exchange: &mut Exchange,
        user: Option<String>,
        verdict: Verdict,
    ) -> MiddlewareFlow {
        let request = &mut exchange.request;
        if verdict != Verdict::Right {
            // Traefik: the access log records the username of a rejected request too, and an empty
            // one if there was none.
            exchange.record.user = Some(user.unwrap_or_default());
            return MiddlewareFlow::respond(match verdict {
                Verdict::Unknown => overload_response(),
                _ => self.unauthorized_response(),
            });
        }
        if let Some(name) = &self.username_header {
            request.reserve_header(name);
            let value = user.as_deref().map(|user| HeaderValue::from_bytes(user.as_bytes()));
            if let Some(Ok(value)) = value {
                request.headers.insert(name.clone(), value);
            }
        }
        if self.removes_authorization {
            request.hide_header(&AUTHORIZATION);
        }
        request.set_user(user.as_deref().unwrap_or_default(), AuthType::Basic);
        exchange.record.user = user;
        MiddlewareFlow::Continue
    }

    fn unauthorized_response(&self) -> Response {
        let mut response = Response::with_body(StatusCode::UNAUTHORIZED, "401 Unauthorized\n");
        response.headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        response.headers.insert(WWW_AUTHENTICATE, self.challenge.clone());
        response
    }
}

impl UserTable {
    fn new(users: Vec<(String, PasswordHash)>) -> Result<Self, String> {
        let users: HashMap<_, _> = users.into_iter().collect();
        let dummy_hash = users.values().next().cloned().unwrap_or_else(|| PasswordHash::new("!"));
        Ok(Self { cache: CredentialCache::new(users.len())?, users, dummy_hash })
    }

    /// Verifies credentials without blocking. Returns `None` if a slow hash must be computed.
    fn verify_fast(&self, credentials: &BasicCredentials) -> Option<Verdict> {
        let is_right = match self.users.get(&credentials.user).unwrap_or(&self.dummy_hash).is_slow()
        {
            true => {
                self.cache.get(self.cache.compute_mac(&credentials.user, &credentials.password))?
            }
            false => self.matches_hash(credentials),
        };
        Some(Verdict::from_match(is_right))
    }

    /// Computes a slow hash and caches the result.
    fn verify_slow(&self, credentials: &BasicCredentials) -> Verdict {
        let mac = self.cache.compute_mac(&credentials.user, &credentials.password);
        // Another request may have verified the same credentials while this one was queued.
        Verdict::from_match(self.cache.get(mac).unwrap_or_else(|| {
            let is_right = self.matches_hash(credentials);
            self.cache.insert(mac, is_right);
            is_right
        }))
    }

    fn matches_hash(&self, credentials: &BasicCredentials) -> bool {
        let user = self.users.get(&credentials.user);
        // For an unknown user, only the timing matters, not the result.
        user.unwrap_or(&self.dummy_hash).matches(&credentials.password) && user.is_some()
    }
}

impl AsyncMiddleware for BasicAuth {
    fn on_request<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        _state: &'a mut StageState,
    ) -> LocalFuture<'a, MiddlewareFlow> {
        let Some(credentials) = BasicCredentials::from_request(&exchange.request) else {
            return ready(self.apply_verdict(exchange, None, Verdict::Wrong));
        };
        let user = Some(credentials.user.clone());
        let table = self.users.load();
        match table.verify_fast(&credentials) {
            Some(verdict) => ready(self.apply_verdict(exchange, user, verdict)),
            None => Box::pin(async move {
                let requester = Requester::of(exchange);
                let verdict = self.verify_on_pool(requester, Arc::clone(&table), credentials).await;
                self.apply_verdict(exchange, user, verdict)
            }),
        }
    }

    fn phases(&self) -> MiddlewarePhases {
        MiddlewarePhases::Request
    }

    fn preview(&self, scratch: &mut Exchange) -> Preview {
        let Some(BasicCredentials { user, .. }) = BasicCredentials::from_request(&scratch.request)
        else {
            return Preview::respond(
                self.unauthorized_response(),
                "the request has no Basic credentials",
            );
        };
        // A preview must not be usable as a password oracle.
        self.apply_verdict(scratch, Some(user), Verdict::Right);
        Preview::may_pass("verifies the password, which is not simulated")
    }
}

/// Loads the users. An initially empty list is an error; a list that becomes empty later denies all
/// requests.
fn load_users(
    settings: &config::dynamic::BasicAuth,
    context: &mut dyn MiddlewareBuildContext,
) -> Result<Reloadable<UserTable>, String> {
    let (file, users) = (&*settings.users_file, &*settings.users);
    let lists = UserSources {
        file_option_name: "basicAuth.usersFile",
        file,
        users,
        format: UsersFileFormat::Htpasswd,
    };
    let users = lists.load(context, parse_user, UserTable::new)?;
    match users.load().users.is_empty() {
        true => Err(format!("{NO_USERS_MESSAGE} in {file}")),
        false => Ok(users),
    }
}

fn parse_user(line: &str) -> Result<(String, PasswordHash), String> {
    htpasswd::split_user_hash(line).map(|(user, hash)| (user.to_owned(), PasswordHash::new(hash)))
}

/// Returns the username and a hint if the line's password hash is unusable.
pub(crate) fn invalid_hash_hint(line: &str) -> Option<(&str, &'static str)> {
    let (user, hash) = htpasswd::split_user_hash(htpasswd::strip_comment(line)).ok()?;
    if PasswordHash::new(hash).is_usable() {
        return None;
    }
    let remedy = match hash.starts_with("$$") {
        true => "use a single $: dollar signs are doubled only in Compose files",
        false => "use a bcrypt, MD5 or SHA-1 hash, for example from htpasswd -B",
    };
    Some((user, remedy))
}

const NO_USERS_MESSAGE: &str = "no users found";

/// Returns the 503 response for when too many password checks are queued.
pub(crate) fn overload_response() -> Response {
    let mut response = Response::with_status_text(StatusCode::SERVICE_UNAVAILABLE);
    response.headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
    response
}

/// Username and password from the `Authorization` header.
pub(crate) struct BasicCredentials {
    pub(crate) user: String,
    pub(crate) password: Vec<u8>,
}

impl BasicCredentials {
    /// Parses Basic credentials (RFC 7617). The scheme is case-insensitive.
    pub(crate) fn from_request(request: &Request) -> Option<Self> {
        let value = request.login_header(&AUTHORIZATION)?.as_bytes();
        let (scheme, encoded) = value.split_at_checked(b"Basic ".len())?;
        if !scheme.eq_ignore_ascii_case(b"Basic ") {
            return None;
        }
        let mut decoded = STANDARD.decode(encoded).ok()?;
        let colon = decoded.iter().position(|byte| *byte == b':')?;
        let password = decoded.split_off(colon + 1);
        decoded.pop();
        // A non-UTF-8 name matches no user, but is still verified to keep the timing uniform.
        let user = String::from_utf8_lossy(&decoded).into_owned();
        Some(Self { user, password })
    }
}

#[cfg(test)]
mod tests;
