//! `grpcWeb`: translates between gRPC-Web, used by browsers, and gRPC.
//!
//! The body is unchanged, or base64-encoded for `application/grpc-web-text`. gRPC trailers become
//! the last frame of the body (gRPC's PROTOCOL-WEB.md).

mod bodies;

use exchange::header_names::canonical_case;
use exchange::{
    Body, Exchange, Middleware, MiddlewareFlow, Preview, Response, ResponsePhase, StageState,
};
use header_list::HeaderList;
use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
    ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, CONTENT_LENGTH, CONTENT_TYPE,
    HeaderName, HeaderValue, ORIGIN, TE, TRAILER, VARY,
};
use http::{Method, StatusCode};

use self::bodies::{Base64Body, DecodedBody, TrailerFramedBody};

pub(crate) struct GrpcWeb {
    allow_origins: Vec<String>,
}

/// State of a translated request, for the response phase.
struct TranslationState {
    is_text: bool,
    /// The origin, if it is allowed.
    origin: Option<HeaderValue>,
}

const GRPC: &str = "application/grpc";
const GRPC_WEB: &str = "application/grpc-web";
const GRPC_WEB_TEXT: &str = "application/grpc-web-text";
const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
/// How long browsers may cache a preflight result, in seconds.
const PREFLIGHT_MAX_AGE: HeaderValue = HeaderValue::from_static("600");
const TRUE: HeaderValue = HeaderValue::from_static("true");

impl GrpcWeb {
    pub(crate) fn new(settings: &config::dynamic::GrpcWeb) -> Self {
        Self { allow_origins: settings.allow_origins.clone() }
    }

    /// Returns the request's origin if it is allowed.
    fn allowed_origin(&self, headers: &HeaderList) -> Option<HeaderValue> {
        let origin = headers.get(ORIGIN).filter(|origin| !origin.is_empty())?;
        let is_allowed = self
            .allow_origins
            .iter()
            .any(|allowed| allowed == "*" || allowed.as_bytes() == origin.as_bytes());
        is_allowed.then(|| origin.clone())
    }

    /// Responds to a preflight request. If it is not allowed, the CORS headers are omitted.
    fn preflight_response(&self, headers: &HeaderList, method: &HeaderValue) -> Response {
        let mut response = Response::new(StatusCode::OK);
        for name in ["Origin", "Access-Control-Request-Method", "Access-Control-Request-Headers"] {
            response.headers.append(VARY, HeaderValue::from_static(name));
        }
        let method = method.as_bytes().to_ascii_uppercase();
        let is_allowed = matches!(method.as_slice(), b"GET" | b"POST" | b"HEAD" | b"OPTIONS");
        let (Some(origin), true) = (self.allowed_origin(headers), is_allowed) else {
            return response;
        };
        response.headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        let requested =
            headers.get(ACCESS_CONTROL_REQUEST_HEADERS).map_or(&b""[..], |value| value.as_bytes());
        let names: Vec<String> = requested
            .split(|byte| matches!(byte, b',' | b' '))
            .filter_map(|name| HeaderName::from_bytes(name).ok())
            .map(|name| canonical_case(&name))
            .collect();
        let lists = [
            (ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_bytes(&method)),
            (ACCESS_CONTROL_ALLOW_HEADERS, HeaderValue::from_bytes(names.join(", ").as_bytes())),
        ];
        for (name, value) in lists {
            if let Ok(value) = value {
                response.headers.insert(name, value);
            }
        }
        response.headers.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, TRUE);
        response.headers.insert(ACCESS_CONTROL_MAX_AGE, PREFLIGHT_MAX_AGE);
        response
    }
}

impl Middleware for GrpcWeb {
    fn on_request(&self, exchange: &mut Exchange, state: &mut StageState) -> MiddlewareFlow {
        let request = &mut exchange.request;
        let content_type = request.headers.get(CONTENT_TYPE).map_or(&b""[..], |v| v.as_bytes());
        let is_web =
            request.method == Method::POST && content_type.starts_with(GRPC_WEB.as_bytes());
        let is_cors = request.method == Method::OPTIONS && is_grpc_web_preflight(&request.headers);
        if !is_web && !is_cors {
            return MiddlewareFlow::Continue;
        }
        if is_cors
            && let Some(method) = request.headers.get(ACCESS_CONTROL_REQUEST_METHOD)
            && !method.is_empty()
        {
            return MiddlewareFlow::respond(self.preflight_response(&request.headers, method));
        }
        let is_text = content_type.starts_with(GRPC_WEB_TEXT.as_bytes());
        let incoming = if is_text { GRPC_WEB_TEXT } else { GRPC_WEB };
        let translated = replace_content_type(content_type, incoming, GRPC);
        let origin = self.allowed_origin(&request.headers);
        request.headers.insert(CONTENT_TYPE, translated);
        // The length is HTTP/1.1 framing and may refer to the base64 form.
        request.headers.remove(CONTENT_LENGTH);
        // gRPC servers require `TE: trailers`, which browsers cannot send.
        request.headers.insert(TE, HeaderValue::from_static("trailers"));
        if is_web {
            request.body = DecodedBody::wrap(request.body.take(), is_text);
            if is_text {
                request.mark_body_edited();
            }
        }
        *state = Some(Box::new(TranslationState { is_text, origin }));
        MiddlewareFlow::Continue
    }

    fn on_response(&self, mut phase: ResponsePhase<'_>, state: &mut StageState) -> MiddlewareFlow {
        let translated = state.as_ref().and_then(|state| state.downcast_ref::<TranslationState>());
        let unsent = phase.unsent_body();
        if translated.is_some_and(|it| it.is_text) && !unsent.is_empty() && !unsent.is_spent() {
            // No upstream consumed the body. Re-encode it, because a retry passes through here
            // again.
            *unsent = Base64Body::wrap(unsent.take());
        }
        // Locally generated responses are not gRPC.
        let is_own = phase.record().reason.is_some();
        let response = phase.response();
        let Some(translated) = translated.filter(|_| response.upgrade.is_none()) else {
            return MiddlewareFlow::Continue;
        };
        let headers = &mut response.headers;
        headers.remove(TRAILER);
        // The upstream's CORS headers take precedence.
        let says = |headers: &mut HeaderList, name: HeaderName, value: HeaderValue| {
            if !headers.contains_key(&name) {
                headers.insert(name, value);
            }
        };
        says(headers, VARY, HeaderValue::from_static("Origin"));
        if let Some(origin) = &translated.origin {
            says(headers, ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
            says(headers, ACCESS_CONTROL_ALLOW_CREDENTIALS, TRUE);
        }
        // HTTP/2 allows trailers after a body of known length.
        let awaits_status = matches!(response.body, Body::Stream(_))
            && has_grpc_content_type(headers)
            && !headers.contains_key(GRPC_STATUS);
        let outgoing = if translated.is_text { GRPC_WEB_TEXT } else { GRPC_WEB };
        if let Some(content_type) = headers.get(CONTENT_TYPE) {
            let content_type = replace_content_type(content_type.as_bytes(), GRPC, outgoing);
            headers.insert(CONTENT_TYPE, content_type);
        }
        let mut known: Vec<HeaderName> = Vec::new();
        for name in headers.keys() {
            if !known.contains(name) {
                known.push(name.clone());
            }
        }
        let mut exposed: Vec<String> = known.iter().map(canonical_case).collect();
        exposed.extend(["grpc-status", "grpc-message"].map(str::to_owned));
        if let Ok(exposed) = util::header_value(exposed.join(", ")) {
            headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
        }

        let is_complete = response.body.length().is_some() && !awaits_status;
        if is_own || response.body.is_empty() || is_complete && !translated.is_text {
            return MiddlewareFlow::Continue;
        }
        headers.remove(CONTENT_LENGTH);
        let body = response.body.take();
        response.body =
            Body::Stream(Box::new(TrailerFramedBody::new(body, translated.is_text, known)));
        MiddlewareFlow::Continue
    }

    fn preview(&self, scratch: &mut Exchange) -> Preview {
        Preview::from_request_phase(self, scratch)
    }
}

/// Returns `true` for gRPC, but not for gRPC-Web, which has its trailers in the body.
fn has_grpc_content_type(headers: &HeaderList) -> bool {
    let content_type = headers.get(CONTENT_TYPE).map_or(&b""[..], |value| value.as_bytes());
    content_type.starts_with(GRPC.as_bytes()) && !content_type.starts_with(GRPC_WEB.as_bytes())
}

/// Returns `true` if a preflight requests the `x-grpc-web` header.
fn is_grpc_web_preflight(headers: &HeaderList) -> bool {
    let requested = headers.get(ACCESS_CONTROL_REQUEST_HEADERS);
    requested.is_some_and(|value| {
        let value = value.as_bytes().to_ascii_lowercase();
        value.windows(b"x-grpc-web".len()).any(|part| part == b"x-grpc-web")
    })
}

/// Replaces the first occurrence of a part of a content type.
fn replace_content_type(content_type: &[u8], from: &str, to: &str) -> HeaderValue {
    let at = content_type.windows(from.len()).position(|part| part == from.as_bytes());
    let value = match at {
        None => content_type.to_vec(),
        Some(at) => {
            let (before, after) = (&content_type[..at], &content_type[at + from.len()..]);
            [before, to.as_bytes(), after].concat()
        }
    };
    HeaderValue::from_bytes(&value).unwrap_or(HeaderValue::from_static(""))
}

#[cfg(test)]
mod tests;
