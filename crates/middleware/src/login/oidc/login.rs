//! The way to the provider and back.

use exchange::{Exchange, Response};
use http::header::{COOKIE, HeaderValue, LOCATION, SET_COOKIE};
use http::{Method, StatusCode};
use logins::cookies::CookieSettings;
use logins::openid::{LoginFault, challenge};
use logins::{Attempt, Browser, Purpose, form, now, parameter};

use super::address::{Site, local};
use super::{Oidc, is_page};
use crate::login::answers::{away, uncached};

/// Ways back without a cookie after which somebody is not sent once more.
const TRIES_MAX: u64 = 1;

impl Oidc {
    /// Where somebody shall be after the login.
    pub(super) fn wanted(&self, exchange: &Exchange, site: &Site) -> String {
        let target = local(exchange.request.asked().as_str());
        match self.plan.callback.is_of(site) {
            true => target,
            // The way back ends at another host.
            false => site.url(&target),
        }
    }

    pub(super) async fn begin_at_login(&self, exchange: &mut Exchange, site: &Site) -> Response {
        let after = self.plan.after_login.as_ref();
        let wanted = self
            .asked_for(exchange)
            .unwrap_or_else(|| after.map_or_else(|| "/".to_owned(), |address| address.url(site)));
        self.begin(exchange, site, wanted, 0).await
    }

    /// Where a request asks to be sent: a path of this host, or one of the URLs that are allowed.
    pub(super) fn asked_for(&self, exchange: &Exchange) -> Option<String> {
        let asked = parameter(exchange.request.query()?, "redirect_uri")?;
        let is_allowed = asked == local(&asked) || self.plan.allowed_redirects.contains(&asked);
        is_allowed.then_some(asked)
    }

    /// Sends somebody to the provider.
    pub(super) async fn begin(
        &self,
        exchange: &Exchange,
        site: &Site,
        wanted: String,
        tries: u64,
    ) -> Response {
        self.begin_asking(exchange, site, wanted, tries, None).await
    }

    /// The same, where the provider shall ask for something although it knows who that is (`prompt`).
    pub(super) async fn begin_asking(
        &self,
        exchange: &Exchange,
        site: &Site,
        wanted: String,
        tries: u64,
        prompt: Option<&str>,
    ) -> Response {
        // Whoever is sent to a provider that is away sees an error of the browser.
        let description = match self.provider.present().await {
            Ok(description) => description,
            Err(fault) => {
                self.tell_fault(&fault.into());
                return away("The login provider");
            }
        };
        let (seals, place, now) = (&self.sessions.seals, self.place(site), now());
        let browser = self.browser(exchange, site).or_else(|| Browser::new(now));
        let begun = browser.and_then(|browser| {
            let (attempt, long) = Attempt::new(seals, place, &browser, wanted, tries, now)?;
            let state = attempt.seal(seals, place)?;
            let verifier = attempt.verifier(seals, place, &browser)?;
            let nonce = attempt.nonce(seals, place, &browser)?;
            let sealed = seals.seal(self.browser_purpose(site), browser.pack())?;
            let mut cookies =
                site.cookie(&self.plan.state_cookie).write(&sealed, 0, site.is_https)?;
            if let Some(long) = long {
                let cookie = self.address_cookie(site, &attempt);
                cookies.extend(cookie.write(&long, 0, site.is_https).unwrap_or_default());
            }
            Some((state, challenge(&verifier), nonce, cookies))
        });
        let Some((state, challenge, nonce, cookies)) = begun else {
            return Response::error(StatusCode::INTERNAL_SERVER_ERROR, "The login cannot begin.");
        };
        let redirect_uri = self.plan.callback.url(site);
        // Others go on with the session, and need what they would have asked for.
        let scopes = self.plan.provider.needs.all().scopes.join(" ");
        let own = [
            ("response_type", "code"),
            ("client_id", &self.plan.provider.client_id),
            ("redirect_uri", &redirect_uri),
            ("scope", &scopes),
            ("state", &state),
            ("nonce", &nonce),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
        ];
        let more = self.plan.auth_params.iter().map(|(name, value)| (&**name, &**value));
        let more = more.filter(|(name, _)| prompt.is_none() || *name != "prompt");
        let parameters = own.into_iter().chain(more).chain(prompt.map(|it| ("prompt", it)));
        let location = with_query(&description.authorization_endpoint, &form(parameters));
        redirect(&location, cookies)
    }

    /// Takes somebody back from the provider.
    pub(super) async fn come_back(&self, exchange: &mut Exchange, site: &Site) -> Response {
        let query = exchange.request.query().unwrap_or_default().to_owned();
        hide_query(exchange);
        if exchange.request.method != Method::GET {
            return page(StatusCode::METHOD_NOT_ALLOWED, "Logins come back with GET.");
        }
        let value = |name: &str| parameter(&query, name).unwrap_or_default();
        let (seals, place) = (&self.sessions.seals, self.place(site));
        let state = value("state");
        if let Some(response) = self.after_logout(site, &state) {
            return response;
        }
        let Some(attempt) = Attempt::open(seals, place, &state) else {
            return page(StatusCode::BAD_REQUEST, "This login is not known here.");
        };
        let life = self.plan.state_cookie.max_age.unwrap_or(600);
        let is_current = attempt.began.saturating_add(life) >= now();
        let browser = self.browser(exchange, site).filter(|_| is_current);
        let (wanted, done) = self.address(exchange, site, &attempt, browser.as_ref());
        let Some(browser) = browser.filter(|it| attempt.is_of(seals, place, it)) else {
            return self.come_back_unknown(exchange, site, attempt.tries, wanted, done).await;
        };
        if let Some(error) = parameter(&query, "error") {
            if self.sessions.read(exchange, site).await.is_ok_and(|session| session.is_some()) {
                return redirect(&wanted, done);
            }
            // The provider lets everybody begin again who has logged in in another window, or waited for long.
            if error == "temporarily_unavailable" && attempt.tries < TRIES_MAX {
                return self.begin(exchange, site, wanted, attempt.tries + 1).await;
            }
            let is_plain = error.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
            let error = if is_plain { error } else { "an error".to_owned() };
            let text = format!("The login provider says {error}.");
            let offer = self.offer(exchange, site, "", &text, &wanted);
            return offer.unwrap_or_else(|| page(StatusCode::FORBIDDEN, &text));
        }
        let secrets =
            attempt.verifier(seals, place, &browser).zip(attempt.nonce(seals, place, &browser));
        let Some((verifier, nonce)) = secrets else {
            return page(StatusCode::INTERNAL_SERVER_ERROR, "The login cannot go on.");
        };
        // RFC 9207: the answer of one provider is not for another.
        let (named, code) = (value("iss"), value("code"));
        let is_other = self.provider.known_description().is_some_and(|known| match &*named {
            "" => known.names_itself,
            named => known.issuer != named && !self.plan.provider.is_issuer(&known, named),
        });
        if code.is_empty() || is_other {
            return page(StatusCode::BAD_REQUEST, "This login is not known here.");
        }
        let redirect_uri = self.plan.callback.url(site);
        let exchanged = self.provider.exchange(&code, &redirect_uri, &verifier, &nonce).await;
        let tokens = match exchanged {
            Ok(tokens) => tokens,
            Err(fault) => {
                // Somebody may have gone back in the browser's history.
                if self.sessions.read(exchange, site).await.is_ok_and(|session| session.is_some()) {
                    return redirect(&wanted, done);
                }
                self.tell_fault(&fault);
                return match fault {
                    LoginFault::Away(_) => away("The login provider"),
                    LoginFault::Refused(_) | LoginFault::Token(_) => {
                        page(StatusCode::UNAUTHORIZED, "The login failed. Please begin again.")
                    }
                };
            }
        };
        let Some(mut session) = self.sessions.begin(&tokens) else {
            return page(StatusCode::INTERNAL_SERVER_ERROR, "The login cannot go on.");
        };
        let mut cookies = match self.sessions.write(exchange, site, &mut session).await {
            Ok(cookies) => cookies,
            // Without a session, the page would send people here again, and so on.
            Err(response) => return response,
        };
        cookies.extend(site.cookie(&self.plan.state_cookie).remove(1, site.is_https));
        cookies.extend(done);
        match self.sessions.is_strict() {
            true => forward(&wanted, cookies),
            false => redirect(&wanted, cookies),
        }
    }

    /// Somebody has no cookie for this login: another browser began it, another window ended it, or cookies are off.
    async fn come_back_unknown(
        &self,
        exchange: &Exchange,
        site: &Site,
        tries: u64,
        wanted: String,
        done: Vec<HeaderValue>,
    ) -> Response {
        if self.sessions.read(exchange, site).await.is_ok_and(|session| session.is_some()) {
            return redirect(&wanted, done);
        }
        if tries < TRIES_MAX && is_page(exchange) && !self.plan.begins_at_login_only {
            return self.begin(exchange, site, wanted, tries + 1).await;
        }
        let text = "This login began in another browser, or too long ago, or your browser keeps no cookies. \
                    Please begin again.";
        page(StatusCode::BAD_REQUEST, text)
    }

    /// Where somebody wanted to go, and the fields that remove the cookie with that address.
    fn address(
        &self,
        exchange: &Exchange,
        site: &Site,
        attempt: &Attempt,
        browser: Option<&Browser>,
    ) -> (String, Vec<HeaderValue>) {
        let cookies: Vec<&HeaderValue> = exchange.request.headers.get_all(COOKIE).collect();
        let cookie = self.address_cookie(site, attempt);
        let known = cookie.count(cookies.iter().copied(), site.is_https);
        let sealed = cookie.read(cookies.into_iter(), site.is_https);
        let wanted = attempt.wanted(&self.sessions.seals, self.place(site), browser, &sealed);
        (wanted, cookie.remove(known, site.is_https))
    }

    /// Each window has a cookie of its own for a long address. Only the way back needs it.
    fn address_cookie(&self, site: &Site, attempt: &Attempt) -> CookieSettings {
        let cookie = site.cookie(&self.plan.state_cookie).into_owned();
        let name = format!("{}-{}", cookie.name, attempt.mark());
        CookieSettings { name, path: self.plan.callback.path().to_owned(), ..cookie }
    }

    /// What the browser keeps for its logins.
    fn browser(&self, exchange: &Exchange, site: &Site) -> Option<Browser> {
        let cookies: Vec<&HeaderValue> = exchange.request.headers.get_all(COOKIE).collect();
        let cookie = site.cookie(&self.plan.state_cookie);
        let sealed = cookie.read(cookies.into_iter(), site.is_https);
        let purpose = self.browser_purpose(site);
        let mut opened = sealed.iter().filter_map(|it| self.sessions.seals.open(purpose, it));
        opened.find_map(|packed| Browser::unpack(&packed))
    }

    fn browser_purpose<'a>(&'a self, site: &'a Site) -> Purpose<'a> {
        let name = &self.plan.state_cookie.name;
        Purpose { kind: "login browser", name, place: self.place(site) }
    }

    /// The host or domain that has the cookie.
    pub(super) fn place<'a>(&'a self, site: &'a Site) -> &'a str {
        site.place(&self.plan.state_cookie.domain)
    }
}

/// Codes and states are for nobody else: neither the access log nor traces have them.
pub(super) fn hide_query(exchange: &mut Exchange) {
    let record = &mut exchange.record.request;
    if record.target.len() > record.path_length {
        record.target.truncate(record.path_length);
    }
    let path = exchange.request.path().to_owned();
    if let Ok(target) = path.parse() {
        exchange.request.replace_target(target);
    }
}

pub(super) fn with_query(url: &str, query: &str) -> String {
    let joint = if url.contains('?') { '&' } else { '?' };
    format!("{url}{joint}{query}")
}

pub(super) fn redirect(location: &str, cookies: Vec<HeaderValue>) -> Response {
    let mut response = Response::new(StatusCode::FOUND);
    let location = HeaderValue::from_str(location);
    let location = location.unwrap_or_else(|_| HeaderValue::from_static("/"));
    response.headers.insert(LOCATION, location);
    for cookie in cookies {
        response.headers.append(SET_COOKIE, cookie);
    }
    uncached(response)
}

/// Lets the page itself go on. After a redirection that began at another site, strict cookies stay at home.
fn forward(location: &str, cookies: Vec<HeaderValue>) -> Response {
    let mut response = redirect(location, cookies);
    response.headers.remove(LOCATION);
    response.status = StatusCode::OK;
    let location = location.replace('&', "&amp;").replace('"', "&quot;").replace('<', "&lt;");
    let text = format!(
        "<!doctype html><meta http-equiv=\"refresh\" content=\"0;url={location}\"><a href=\"{location}\">Go on</a>"
    );
    let html = HeaderValue::from_static("text/html; charset=utf-8");
    response.headers.insert(http::header::CONTENT_TYPE, html);
    response.body = exchange::Body::Full(text.into());
    response
}

pub(super) fn page(status: StatusCode, text: &str) -> Response {
    uncached(Response::error(status, text))
}
