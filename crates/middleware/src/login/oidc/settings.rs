//! What the ways of writing a login come to.

use std::sync::Arc;

use config::dynamic::{LoginSession, StateCookie};
use exchange::{BuildContext, RedisHandle};
use logins::Needed;
use logins::claims::{Condition, Path};
use logins::cookies::{CookieSettings, SameSite};
use logins::openid::{ACCESS_TOKEN, ClaimsOf, ProviderSettings, is_for_all_tenants};

use super::address::Address;
use super::csrf::Csrf;
use super::fields::Fields;
use crate::login::forward::ForwardedClaims;
use crate::login::token_source::TokenSource;
use crate::login::{checked_url, question, texts};

/// A login, whatever section it was written in.
pub(crate) struct Plan {
    pub(super) provider: ProviderSettings,
    /// Further parameters for the provider's login page.
    pub(super) auth_params: Vec<(String, String)>,
    pub(super) callback: Address,
    pub(super) login: Option<Address>,
    /// Only who goes to `login` is sent to the provider.
    pub(super) begins_at_login_only: bool,
    pub(super) after_login: Option<Address>,
    pub(super) logout: Option<Address>,
    pub(super) after_logout: Option<Address>,
    /// The provider sends people to `callback` when they have logged out, and that on to `after_logout`.
    pub(super) logs_out_over_callback: bool,
    pub(super) backchannel: Option<Address>,
    pub(super) needs_provider_session: bool,
    pub(super) unauthenticated: Unauthenticated,
    pub(super) condition: Condition,
    /// The provider is asked whether the access token still counts.
    pub(super) asks_about_token: bool,
    pub(super) fields: Fields,
    /// Prefixes of paths that need no login.
    pub(super) public: Vec<String>,
    pub(super) state_cookie: CookieSettings,
    pub(super) csrf: Option<Csrf>,
    /// Where requests have a token that needs no session.
    pub(super) bearer: TokenSource,
    /// URLs that a request may ask to be sent to.
    pub(super) allowed_redirects: Vec<String>,
    /// Browsers speak HTTPS, whatever a request says.
    pub(super) is_https: bool,
}

/// What becomes of those who have no session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Unauthenticated {
    /// Pages are sent to the provider, programs are refused.
    #[default]
    Auto,
    Challenge,
    Unauthorized,
    Forward,
}

impl Unauthenticated {
    fn parse(word: &str) -> Result<Self, String> {
        match word.to_ascii_lowercase().as_str() {
            "" | "auto" => Ok(Self::Auto),
            "challenge" => Ok(Self::Challenge),
            "unauthorized" => Ok(Self::Unauthorized),
            "forward" => Ok(Self::Forward),
            _ => Err(format!(
                "unauthenticated {word:?} is none of auto, challenge, unauthorized and forward"
            )),
        }
    }
}

/// How long sessions last, and where they are.
pub(crate) struct SessionPlan {
    pub(super) cookie: CookieSettings,
    /// Empty: the one that all nodes share.
    pub(super) secret: String,
    /// Seconds.
    pub(super) life: u64,
    pub(super) is_sliding: bool,
    pub(super) refreshes: bool,
    /// The part of their time after which tokens are replaced.
    pub(super) refresh_at: f64,
    /// Without new tokens the session ends with the old ones.
    pub(super) ends_with_tokens: bool,
    pub(super) needed: Arc<Needed>,
    pub(super) store: Option<(RedisHandle, String)>,
}

impl Plan {
    /// Reads the section `oidc`.
    pub(crate) fn new(
        settings: &config::dynamic::Oidc,
        context: &mut dyn BuildContext,
    ) -> Result<(Self, SessionPlan), String> {
        // Destructured in full, so that no option is forgotten.
        let config::dynamic::Oidc {
            issuer,
            client_id,
            client_secret,
            redirect_url,
            scopes,
            pkce: _,
            claims,
            username_claim,
            forward_headers,
            login_url,
            logout_url,
            post_login_redirect_url,
            post_logout_redirect_url,
            disable_login,
            backchannel_logout_url,
            backchannel_logout_sessions_required,
            session,
            state_cookie,
            csrf,
            trusted_issuer,
            disable_issuer_check,
            discovery_params,
            auth_params,
            client_config,
            headers,
            unauthenticated,
            public_paths,
            audience,
            disable_audience_check,
            claims_of_access_token,
            introspection,
            user_info,
            logout_over_redirect_url,
            login_anywhere,
            allowed_redirect_urls,
            token_source,
            is_https,
        } = texts::resolved(settings, context)?;
        if client_id.is_empty() {
            return Err("oidc needs clientId, which the provider knows".to_owned());
        }
        if !scopes.iter().any(|scope| scope == "openid") {
            return Err("scopes must have openid".to_owned());
        }
        let mut condition =
            Condition::parse(&claims).map_err(|error| format!("claims: {error}"))?;
        let forwarded = ForwardedClaims::new(&forward_headers, &username_claim)?;
        let mut fields = Fields::new(forwarded, &headers)?;
        let judges_tenants = is_for_all_tenants(&issuer) && condition.demands(&["tid"]);
        let paths = condition.paths().into_iter().chain(fields.paths());
        let claims = wanted_claims(paths);
        let login = Address::parse_any("loginUrl", &login_url)?;
        let needed = Needed {
            scopes,
            claims,
            access_token: introspection || fields.use_access_token(),
            id_token: !logout_url.is_empty() || fields.use_id_token(),
            life: 0,
        };
        let sessions = SessionPlan::new(session, needed, context)?;
        let params = |all: config::dynamic::Named<String>| all.into_iter().collect();
        let plan = Self {
            provider: ProviderSettings {
                issuer: checked_url("issuer", &issuer)?,
                client_id,
                client_secret: client_secret.into(),
                discovery_params: params(discovery_params),
                trusted_issuer,
                checks_issuer: !disable_issuer_check,
                judges_tenants,
                audience,
                checks_audience: !disable_audience_check,
                claims_of: match claims_of_access_token {
                    true => ClaimsOf::AccessToken,
                    false => ClaimsOf::IdToken,
                },
                needs: Arc::default(),
                asks_for_user_info: user_info,
                question: question(&client_config)?,
            },
            auth_params: login_params(auth_params),
            callback: Address::parse("redirectUrl", &redirect_url)?,
            begins_at_login_only: login.is_some() && !login_anywhere,
            login,
            after_login: Address::parse_any("postLoginRedirectUrl", &post_login_redirect_url)?,
            logout: Address::parse_any("logoutUrl", &logout_url)?,
            after_logout: Address::parse_any("postLogoutRedirectUrl", &post_logout_redirect_url)?,
            logs_out_over_callback: logout_over_redirect_url,
            backchannel: Address::parse_any("backchannelLogoutUrl", &backchannel_logout_url)?,
            needs_provider_session: backchannel_logout_sessions_required,
            unauthenticated: match disable_login {
                true => Unauthenticated::Unauthorized,
                false => Unauthenticated::parse(&unauthenticated)?,
            },
            condition,
            asks_about_token: introspection,
            fields,
            public: public_paths,
            state_cookie: state_cookie_settings(state_cookie)?,
            csrf: csrf.map(|csrf| Csrf::new(&csrf)).transpose()?,
            bearer: TokenSource::or_bearer("oidc.tokenSource", &token_source)?,
            allowed_redirects: allowed_redirect_urls,
            is_https,
        };
        Ok((plan, sessions))
    }
}

impl SessionPlan {
    fn new(
        settings: LoginSession,
        needed: Needed,
        context: &mut dyn BuildContext,
    ) -> Result<Self, String> {
        let LoginSession {
            name: cookie,
            path,
            domain,
            expiry,
            sliding,
            refresh,
            same_site,
            http_only,
            secure,
            ends_with_tokens,
            secret,
            store,
        } = settings;
        let life = u64::try_from(expiry).ok().filter(|expiry| *expiry > 0);
        check_secret("session.secret", &secret)?;
        Ok(Self {
            cookie: CookieSettings {
                name: cookie_name(&cookie, "login-session")?,
                path: checked_path(path)?,
                domain: checked_domain(&domain)?,
                max_age: life,
                same_site: SameSite::parse(&same_site)
                    .map_err(|error| format!("session.{error}"))?,
                is_http_only: http_only,
                is_secure: secure,
            },
            secret: secret.into(),
            life: life.ok_or("session.expiry must be above 0")?,
            is_sliding: sliding,
            refreshes: refresh,
            refresh_at: 0.75,
            ends_with_tokens,
            needed: Arc::new(Needed { life: life.unwrap_or_default(), ..needed }),
            store: store.map(|store| redis(store, context)).transpose()?,
        })
    }
}

fn redis(
    store: config::dynamic::SessionStore,
    context: &mut dyn BuildContext,
) -> Result<(RedisHandle, String), String> {
    let config::dynamic::SessionStore { redis, key_prefix } = store;
    let redis = redis.ok_or("session.store needs redis")?;
    let config::dynamic::RedisSessions {
        endpoints,
        username,
        password,
        database,
        tls,
        sentinel,
        cluster: _,
    } = redis;
    if sentinel.is_some() {
        return Err("session.store.redis.sentinel is not served yet".to_owned());
    }
    let settings = config::dynamic::Redis {
        endpoints,
        username,
        password,
        db: database,
        tls,
        ..config::dynamic::Redis::default()
    };
    Ok((context.redis(&settings)?, key_prefix))
}

/// The claims at the top that are used. Those of the access token stand below one of its name.
pub(super) fn wanted_claims<'a>(paths: impl Iterator<Item = &'a mut Path>) -> Vec<String> {
    let mut wanted: Vec<String> = paths
        .map(|path| {
            path.leave_out("id_token");
            path.root().to_owned()
        })
        .collect();
    wanted.sort();
    wanted.dedup();
    debug_assert!(!wanted.contains(&String::new()) || wanted.iter().any(|it| it != ACCESS_TOKEN));
    wanted
}

/// The parameters that have an effect, in the order of their names.
fn login_params(given: config::dynamic::Named<String>) -> Vec<(String, String)> {
    let mut params: Vec<(String, String)> = given.into_iter().collect();
    params.retain(|(name, value)| !OWN_PARAMETERS.contains(&name.as_str()) && !value.is_empty());
    params.sort();
    params
}

fn state_cookie_settings(settings: StateCookie) -> Result<CookieSettings, String> {
    let StateCookie { name: cookie, path, domain, max_age, same_site, http_only, secure } =
        settings;
    let same_site = SameSite::parse(&same_site).map_err(|error| format!("stateCookie.{error}"))?;
    Ok(CookieSettings {
        name: cookie_name(&cookie, "login-state")?,
        path: checked_path(path)?,
        domain: checked_domain(&domain)?,
        max_age: Some(u64::try_from(max_age).ok().filter(|age| *age > 0).unwrap_or(600)),
        // The way back from the provider begins at another site: a strict cookie would not come along.
        same_site: if same_site == SameSite::Strict { SameSite::Lax } else { same_site },
        is_http_only: http_only,
        is_secure: secure,
    })
}

/// A cookie's name, or the usual one. That is the same for all middlewares: one of them may take people back from the
/// provider who want to go to another.
fn cookie_name(given: &str, usual: &str) -> Result<String, String> {
    let is_part =
        |letter: char| letter.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(letter);
    match given.chars().all(is_part) {
        true if given.is_empty() => Ok(usual.to_owned()),
        true => Ok(given.to_owned()),
        false => Err(format!("no cookie can be called {given:?}")),
    }
}

/// Sessions are as safe as their secret.
pub(crate) fn check_secret(option: &str, secret: &str) -> Result<(), String> {
    if !secret.is_empty() && secret.len() < SECRET_BYTES_MIN {
        return Err(format!(
            "{option} has fewer than {SECRET_BYTES_MIN} characters; make one by: openssl rand -hex 32"
        ));
    }
    match PUBLIC_SECRETS.contains(&secret) {
        true => Err(format!(
            "{option} stands in public documentation, and anybody could make sessions with it; make one by: \
             openssl rand -hex 16"
        )),
        false => Ok(()),
    }
}

pub(super) fn checked_domain(domain: &str) -> Result<String, String> {
    let domain = domain.trim().trim_start_matches('.').to_ascii_lowercase();
    let is_part = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
    match domain.bytes().all(is_part) {
        true => Ok(domain),
        false => Err(format!("{domain:?} is no domain for a cookie")),
    }
}

pub(super) fn checked_path(path: String) -> Result<String, String> {
    let path = if path.is_empty() { "/".to_owned() } else { path };
    match path.starts_with('/') && path.bytes().all(|it| it.is_ascii_graphic() && it != b';') {
        true => Ok(path),
        false => Err(format!("{path:?} is no path for a cookie")),
    }
}

/// Parameters that a configuration cannot change.
const OWN_PARAMETERS: [&str; 9] = [
    "response_type",
    "client_id",
    "redirect_uri",
    "scope",
    "state",
    "nonce",
    "code_challenge",
    "code_challenge_method",
    "response_mode",
];
const SECRET_BYTES_MIN: usize = 16;
/// Defaults of plug-ins, and what their documentation has.
const PUBLIC_SECRETS: &[&str] = &[
    "MLFs4TT99kOOq8h3UAVRtYoCTDYXiRcZ",
    "super-secret-key",
    "your-32-byte-encryption-key-here",
    "potato-secret-is-at-least-32-bytes-long",
];
