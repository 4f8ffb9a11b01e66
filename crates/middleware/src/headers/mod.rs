//! `headers`: custom headers, CORS and security headers.
//!
//! Traefik nests two handlers: CORS and custom headers outside, security inside. So an answer of
//! the security checks still gets the custom response headers, a preflight answer gets none, and
//! a custom header overrules a security header.

mod cors;
mod secure;
mod templates;

use std::time::SystemTime;

use config::dynamic::Headers as Settings;
use exchange::header_names::{X_FORWARDED_FOR, read_name, read_value};
use exchange::{
    Exchange, Flow, Middleware, Outcome, Phases, Preview, Request, Response, StageState,
};
use header_list::HeaderList;
use http::header::{EXPECT, HeaderName, HeaderValue, ORIGIN};

use self::cors::Cors;
use self::secure::Secure;
use self::templates::Templates;
use crate::shared::fixed_fields::FixedFields;
use crate::shared::missing_vary;
use crate::shared::variables::as_it_came;

pub(crate) struct Headers {
    cors: Option<Cors>,
    request: Edits,
    /// For answers that are made here.
    response: Edits,
    secure: Option<Secure>,
    /// What all other responses get: the custom headers, and security headers that they leave as they
    /// are.
    all_set: FixedFields,
    /// In a box: most have none.
    templates: Option<Box<Templates>>,
}

/// What custom headers change in one direction.
struct Edits {
    set: FixedFields,
    removed: Vec<HeaderName>,
    /// Host and port the service sees.
    host: Option<HeaderValue>,
}

/// What Traefik takes off a request again before it is sent: it speaks of one connection.
const OF_CONNECTIONS: [&str; 5] =
    ["http2-settings", "keep-alive", "proxy-connection", "trailer", "upgrade"];

/// What the response phase must know: the client used TLS, said by a header.
struct ForwardedAsTls;

/// The same, and the request as it came, for variables of response headers.
struct Seen {
    request: Request,
    is_told_tls: bool,
}

impl Headers {
    pub(crate) fn new(settings: &Settings) -> Result<Self, String> {
        let cors = Cors::new(settings)?;
        let secure = Secure::new(settings)?;
        let has_custom = !settings.custom_request_headers.is_empty()
            || !settings.custom_response_headers.is_empty();
        let templates = Templates::new(settings)?;
        if cors.is_none() && secure.is_none() && templates.is_none() && !has_custom {
            return Err("headers configuration not valid".to_owned());
        }
        let (mut set, mut removed, mut host) = (HeaderList::new(), Vec::new(), None);
        for (name, value) in &settings.custom_request_headers {
            match value.as_str() {
                // The data plane leaves the header out where it stands empty, instead of adding
                // the peer's address.
                "" if name == "X-Forwarded-For" => {
                    set.insert(X_FORWARDED_FOR, HeaderValue::from_static(""));
                }
                "" => removed.push(read_name(name)?),
                value if name.eq_ignore_ascii_case("host") => host = Some(read_value(name, value)?),
                value => {
                    let (name, value) = (read_name(name)?, read_value(name, value)?);
                    if !OF_CONNECTIONS.contains(&name.as_str()) {
                        set.insert(name, value);
                    }
                }
            }
        }
        let request = Edits { set: FixedFields::new(set), removed, host };
        let (mut set, mut removed) = (HeaderList::new(), Vec::new());
        let mut all_set = secure.as_ref().map_or_else(HeaderList::new, |it| it.always.clone());
        for (name, value) in &settings.custom_response_headers {
            if value.is_empty() {
                removed.push(read_name(name)?);
            } else {
                let (name, value) = (read_name(name)?, read_value(name, value)?);
                all_set.insert(&name, value.clone());
                set.insert(name, value);
            }
        }
        let response = Edits { set: FixedFields::new(set), removed, host: None };
        let (all_set, templates) = (FixedFields::new(all_set), templates.map(Box::new));
        Ok(Self { cors, request, response, secure, all_set, templates })
    }

    /// What the outer handler does to every response but a preflight's.
    fn finish(&self, set: &FixedFields, headers: &mut HeaderList, request: &HeaderList) {
        set.set(headers);
        for name in &self.response.removed {
            headers.remove(name);
        }
        if let Some(cors) = &self.cors {
            cors.finish(headers, request);
        }
    }
}

impl Middleware for Headers {
    fn on_request(&self, exchange: &mut Exchange, state: &mut StageState) -> Flow {
        if let Some(cors) = &self.cors
            && let Some(answer) = cors.preflight(&exchange.request)
        {
            return Flow::respond(answer);
        }
        if self.templates.as_ref().is_some_and(|templates| templates.need_request()) {
            let request = exchange.request.clone_head();
            *state = Some(Box::new(Seen { request, is_told_tls: false }));
        }
        let request = &mut exchange.request;
        self.request.set.set(&mut request.headers);
        for name in &self.request.removed {
            request.headers.remove(name);
            // A server that is not asked does not say that it wants the body.
            request.expects_continue &= name != EXPECT;
        }
        if let Some(host) = &self.request.host {
            request.authority = exchange::Authority::new(host.clone());
        }
        if let Some(templates) = &self.templates {
            templates.on_request(exchange);
        }
        let request = &mut exchange.request;
        let Some(secure) = &self.secure else { return Flow::Continue };
        if !secure.allows_host(request) {
            let mut answer = Response::error(http::StatusCode::INTERNAL_SERVER_ERROR, "Bad Host");
            self.finish(&self.response.set, &mut answer.headers, &request.headers);
            return Flow::respond(answer);
        }
        if !exchange.connection.is_tls() && secure.is_told_tls(&request.headers) {
            match state.as_mut().and_then(|state| state.downcast_mut::<Seen>()) {
                Some(seen) => seen.is_told_tls = true,
                // A box of nothing: no allocation.
                None => *state = Some(Box::new(ForwardedAsTls)),
            }
        }
        Flow::Continue
    }

    fn on_response(&self, exchange: &mut Exchange, state: &mut StageState) -> Flow {
        let headers = &mut exchange.response.headers;
        let has_state = state.is_some();
        let seen = state.as_mut().and_then(|state| state.downcast_mut::<Seen>());
        if let Some(secure) = &self.secure {
            let is_told_tls = seen.as_ref().map_or(has_state, |seen| seen.is_told_tls);
            let is_tls = exchange.connection.is_tls() || is_told_tls;
            secure.finish(headers, is_tls);
        }
        self.finish(&self.all_set, headers, &exchange.request.headers);
        if self.cors.as_ref().is_some_and(Cors::varies_in_silence) {
            missing_vary::note(&mut exchange.response, ORIGIN);
        }
        if let Some(templates) = &self.templates {
            as_it_came(exchange, seen.map(|seen| &mut seen.request), |exchange| {
                templates.on_response(exchange, SystemTime::now);
            });
        }
        Flow::Continue
    }

    fn phases(&self) -> Phases {
        let changes = |edits: &Edits| {
            !edits.set.is_empty() || !edits.removed.is_empty() || edits.host.is_some()
        };
        let always = self.cors.is_some() || self.secure.is_some();
        let templates = self.templates.as_ref();
        let on_request = always
            || changes(&self.request)
            || templates.is_some_and(|it| it.changes_requests() || it.need_request());
        let on_response =
            always || changes(&self.response) || templates.is_some_and(|it| it.changes_responses());
        match (on_request, on_response) {
            (true, false) => Phases::Request,
            (false, true) => Phases::Response,
            _ => Phases::Both,
        }
    }

    fn preview(&self, scratch: &mut Exchange) -> Preview {
        let preview = Preview::of(self, scratch);
        if let Outcome::Answers(response) = &preview.outcome {
            let is_refused = response.status.is_server_error();
            return preview.saying(match is_refused {
                true => "the host is not among allowedHosts",
                false => "a browser asks what CORS allows",
            });
        }
        match self.phases() {
            Phases::Request => preview,
            Phases::Response | Phases::Both => preview.saying("changes headers of the response"),
        }
    }
}

#[cfg(test)]
mod tests;
