//! Authorization of mutating API calls: token check and CSRF protection.

use std::fs;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA256, digest};
use config::static_config::Api;
use exchange::Request;
use header_list::HeaderList;
use http::header::{AUTHORIZATION, HeaderName, ORIGIN, WWW_AUTHENTICATE};
use http::{HeaderValue, StatusCode};
use util::url::split_scheme;

use crate::response::ApiResponse;

/// The parts of a request that authorization depends on.
#[derive(Debug)]
pub struct ApiCredentials {
    token: Option<Vec<u8>>,
    is_cross_site: bool,
    is_json: bool,
}

impl ApiCredentials {
    pub fn from_request(request: &Request) -> Self {
        let headers = &request.headers;
        Self {
            token: request_token(headers).map(<[u8]>::to_vec),
            is_cross_site: is_cross_site(headers, request.authority.raw()),
            is_json: is_json(headers),
        }
    }

    /// Checks the token, the origin and the content type. May read the token file.
    pub fn authorize(&self, api: Option<&Api>) -> Result<(), AuthorizationError> {
        self.authorize_without_body(api)?;
        if self.is_json { Ok(()) } else { Err(AuthorizationError::NotJson) }
    }

    /// Like `authorize`, but skips the content type. For bodyless methods that a cross-site form
    /// cannot send.
    pub fn authorize_without_body(&self, api: Option<&Api>) -> Result<(), AuthorizationError> {
        let expected =
            api.map_or(Ok(None), load_configured_token)?.ok_or(AuthorizationError::NoToken)?;
        if self.is_cross_site {
            return Err(AuthorizationError::CrossSite);
        }
        let token = self.token.as_ref().ok_or(AuthorizationError::Missing)?;
        if constant_time_eq(token, &expected) { Ok(()) } else { Err(AuthorizationError::Wrong) }
    }
}

/// Returns `true` if `token` is the API token. May read the token file.
pub fn verify_token(api: &Api, token: &[u8]) -> bool {
    matches!(load_configured_token(api), Ok(Some(expected)) if constant_time_eq(token, &expected))
}

/// Compares secrets in constant time. Comparing digests avoids leaking the secret's length.
pub fn constant_time_eq(provided: &[u8], expected: &[u8]) -> bool {
    let [provided, expected] = [provided, expected].map(|text| digest(&SHA256, text));
    verify_slices_are_equal(provided.as_ref(), expected.as_ref()).is_ok()
}

/// Reason why a mutating request is denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthorizationError {
    /// No token is configured.
    NoToken,
    /// The token file is unreadable or empty.
    UnusableFile,
    CrossSite,
    Missing,
    Wrong,
    NotJson,
}

impl AuthorizationError {
    fn status(self) -> StatusCode {
        match self {
            Self::NoToken | Self::UnusableFile | Self::CrossSite => StatusCode::FORBIDDEN,
            Self::Missing | Self::Wrong => StatusCode::UNAUTHORIZED,
            Self::NotJson => StatusCode::UNSUPPORTED_MEDIA_TYPE,
        }
    }

    fn message(self) -> &'static str {
        match self {
            Self::NoToken => "the API is read-only without a token: set api.token or api.tokenFile",
            Self::UnusableFile => "failed to read api.tokenFile; see the log",
            Self::CrossSite => "cross-site requests are not allowed",
            Self::Missing => "missing header Authorization: Bearer …",
            Self::Wrong => "invalid token",
            Self::NotJson => "the content type must be application/json",
        }
    }
}

impl From<AuthorizationError> for ApiResponse {
    fn from(refused: AuthorizationError) -> Self {
        let answer = Self::error(refused.status(), refused.message());
        match refused.status() {
            StatusCode::UNAUTHORIZED => answer.with_header(WWW_AUTHENTICATE, "Bearer"),
            _ => answer,
        }
    }
}

/// Returns the configured token, if any.
fn load_configured_token(api: &Api) -> Result<Option<Vec<u8>>, AuthorizationError> {
    if api.token_file.is_empty() {
        return Ok(Some(api.token.clone().into_bytes()).filter(|token| !token.is_empty()));
    }
    let unusable = |why: &str| {
        tracing::error!(file = api.token_file, why, "failed to read the API token file");
        AuthorizationError::UnusableFile
    };
    let text = fs::read(&api.token_file).map_err(|error| unusable(&error.to_string()))?;
    match text.trim_ascii() {
        [] => Err(unusable("the file is empty")),
        token => Ok(Some(token.to_vec())),
    }
}

/// Extracts the token from a request. `X-Api-Token` is for clients whose `Authorization` header is
/// used by a middleware in front of the API.
fn request_token(headers: &HeaderList) -> Option<&[u8]> {
    if let Some(token) = headers.get(X_API_TOKEN) {
        return Some(token.as_bytes());
    }
    bearer_token(headers)
}

/// Returns the bearer token from `Authorization`.
pub fn bearer_token(headers: &HeaderList) -> Option<&[u8]> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim().as_bytes())
}

/// Returns `true` if a browser sent the request on behalf of another origin.
pub fn is_cross_site(headers: &HeaderList, host: &HeaderValue) -> bool {
    let is_elsewhere = |origin: &HeaderValue| {
        let authority = origin.to_str().ok().and_then(split_scheme);
        authority.is_none_or(|(_, authority)| {
            !authority.as_bytes().eq_ignore_ascii_case(host.as_bytes())
        })
    };
    let is_told = |site: &HeaderValue| ![&b"same-origin"[..], b"none"].contains(&site.as_bytes());
    headers.get_all(ORIGIN).any(is_elsewhere) || headers.get_all(SEC_FETCH_SITE).any(is_told)
}

/// Returns `true` if the content type is JSON. Cross-site requests cannot set it without a CORS
/// preflight.
pub fn is_json(headers: &HeaderList) -> bool {
    headers.has_media_type("application/json")
}

const X_API_TOKEN: HeaderName = HeaderName::from_static("x-api-token");
const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

#[cfg(test)]
mod tests {
    use exchange::Authority;
    use http::Method;

    use super::*;

    const JSON: (&str, &str) = ("content-type", "application/json; charset=utf-8");
    const GOOD: (&str, &str) = ("authorization", "bearer secret");

    /// Expects a request to the host `a.org:8080` to be allowed (200) or refused.
    fn check(token: &str, headers: &[(&'static str, &'static str)], expected: u16) {
        let authority = Authority::new(HeaderValue::from_static("a.org:8080"));
        let target = "/api".parse().expect("a target");
        let mut request = Request::new(Method::POST, target, authority);
        for (name, value) in headers {
            request.headers.append(HeaderName::from_static(name), HeaderValue::from_static(value));
        }
        let api = Api { token: token.to_owned(), ..Api::default() };
        let found = ApiCredentials::from_request(&request).authorize(Some(&api));
        let found = found.map_or_else(|refused| refused.status().as_u16(), |()| 200);
        assert_eq!(found, expected, "{headers:?}");
    }

    #[test]
    fn writes_require_a_valid_token_and_json_content_type() {
        check("secret", &[GOOD, JSON], 200);
        check("secret", &[("x-api-token", "secret"), JSON], 200);
        let basic = ("authorization", "Basic eDp5");
        check("secret", &[("x-api-token", "secret"), basic, JSON], 200);
        check("secret", &[basic, JSON], 401);
        check("secret", &[("authorization", "Bearer secre"), JSON], 401);
        check("secret", &[("authorization", "Bearer"), JSON], 401);
        check("secret", &[JSON], 401);
        check("secret", &[GOOD], 415);
        check("secret", &[GOOD, ("content-type", "text/plain")], 415);
    }

    #[test]
    fn writes_get_403_if_no_token_is_configured() {
        check("", &[GOOD, JSON], 403);
        check("", &[("authorization", "Bearer "), JSON], 403);
        check("", &[], 403);
    }

    #[test]
    fn cross_origin_writes_get_403() {
        check("secret", &[GOOD, JSON, ("origin", "http://A.org:8080")], 200);
        check("secret", &[GOOD, JSON, ("sec-fetch-site", "same-origin")], 200);
        check("secret", &[GOOD, JSON, ("origin", "http://b.org:8080")], 403);
        check("secret", &[GOOD, JSON, ("origin", "http://a.org")], 403);
        check("secret", &[GOOD, JSON, ("origin", "null")], 403);
        check("secret", &[GOOD, JSON, ("sec-fetch-site", "cross-site")], 403);
        check("secret", &[GOOD, JSON, ("sec-fetch-site", "same-site")], 403);
    }

    #[test]
    fn missing_or_empty_token_file_fails_closed() {
        for file in ["/no/such/file", "/dev/null"] {
            let api = Api { token_file: file.to_owned(), token: "x".to_owned(), ..Api::default() };
            let credentials =
                ApiCredentials { token: Some(b"x".to_vec()), is_cross_site: false, is_json: true };
            assert_eq!(
                credentials.authorize(Some(&api)),
                Err(AuthorizationError::UnusableFile),
                "{file}"
            );
        }
    }
}
