//! Decides whether a response is stored, for how long and for which clients.
//!
//! The response's own headers are not enough. The steps behind the cache may have identified the
//! user, read other properties of the client, or replaced the upstream's response.

use std::rc::Rc;
use std::time::SystemTime;

use cache::{Cacheability, EntryTerms, FreshnessRules, RequestPrivacyFlags, UncacheableReason};
use exchange::{ClientInput, Dependency, OriginResponse, Request, Response};
use header_list::HeaderList;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, EXPIRES, HOST, TRAILER};
use http::{HeaderName, HeaderValue, StatusCode};

use super::request_cacheability::RequestInfo;
use super::{SharedCache, client_inputs};

/// What the steps behind the cache have reported about one fetch.
#[derive(Clone, Copy)]
pub(super) struct LaterSteps<'a> {
    pub(super) is_guarded: bool,
    pub(super) dependencies: &'a [Dependency],
    pub(super) responses: &'a [Rc<OriginResponse>],
}

impl<'a> LaterSteps<'a> {
    /// Returns `response` as its origin sent it, unless a step has made it.
    pub(super) fn origin_of(self, response: &Response) -> Option<&'a OriginResponse> {
        self.responses.iter().map(|it| &**it).rfind(|it| it.is_source_of(response))
    }

    fn has_read(self, input: &ClientInput) -> bool {
        self.dependencies.iter().any(|it| it.input == *input)
    }
}

impl SharedCache {
    /// # Errors
    /// If the response must not be stored.
    pub(super) fn storage_terms(
        &self,
        info: &RequestInfo<'_>,
        later: LaterSteps<'_>,
        response: &Response,
    ) -> Result<EntryTerms, UncacheableReason> {
        if later.is_guarded {
            return Err(UncacheableReason::Guarded);
        }
        let reads_certificate = later.has_read(&ClientInput::Certificate);
        let mut privacy = info.privacy_flags;
        if reads_certificate && info.has_certificate()
            || later.has_read(&ClientInput::ConnectionLogin)
        {
            (privacy.is_identified, privacy.is_user_specific) = (true, true);
        }
        let mut freshness = self.evaluate(response.status, &response.headers, privacy)?;
        let mut hidden = self.apply_replaced_responses(later, response, privacy, &mut freshness)?;
        let mut varied = cache::vary_names(&response.headers).ok_or(UncacheableReason::Vary)?;
        // A later step may have overwritten the upstream's `Vary`.
        let origin = later.origin_of(response).filter(|it| !it.is_vary_ignored.get());
        if let Some(origin) = origin {
            hidden.extend(cache::vary_names(&origin.headers).ok_or(UncacheableReason::Vary)?);
        }
        hidden.retain(|name| !varied.contains(name));
        varied.extend_from_slice(&hidden);
        // A step that removes a header does so for all clients, or reports what it depends on.
        hidden.retain(|name| {
            !info.request.headers.contains_key(name)
                || later.responses.iter().any(|it| it.request_headers.contains_key(name))
        });
        if varied.iter().any(|name| is_ambiguous(info.request, name)) {
            return Err(UncacheableReason::Vary);
        }
        let mut inputs = client_inputs::select(later.dependencies, varied)?;
        inputs.extend(hidden.into_iter().map(ClientInput::Header));
        // Only this tells a later client with a certificate that the page is for those without one.
        if reads_certificate && !freshness.is_public {
            inputs.push(ClientInput::Certificate);
        }
        Ok(EntryTerms { freshness, inputs, urls: self.entry_urls(info, later.responses) })
    }

    fn evaluate(
        &self,
        status: StatusCode,
        headers: &HeaderList,
        privacy: RequestPrivacyFlags,
    ) -> Result<FreshnessRules, UncacheableReason> {
        if self.excluded_statuses.contains(status) || is_uncacheable_stream(headers) {
            return Err(UncacheableReason::Status);
        }
        Cacheability::evaluate(
            status,
            headers,
            privacy,
            &self.policy_for(status),
            SystemTime::now(),
        )
    }

    /// Restricts `freshness` by the responses that an error page, a fallback or an internal
    /// redirect has replaced, because another client might not have got them. Returns the headers
    /// in their `Vary`.
    fn apply_replaced_responses(
        &self,
        later: LaterSteps<'_>,
        response: &Response,
        privacy: RequestPrivacyFlags,
        freshness: &mut FreshnessRules,
    ) -> Result<Vec<HeaderName>, UncacheableReason> {
        let has_origin = later.origin_of(response).is_some();
        let has_lifetime =
            [CACHE_CONTROL, EXPIRES].iter().any(|it| response.headers.contains_key(it));
        let mut varied = Vec::new();
        for replaced in later.responses.iter().filter(|it| !it.is_source_of(response)) {
            let OriginResponse { status, headers, .. } = &**replaced;
            // An error page that turns 404 into a success is a single-page application's fallback.
            let is_served =
                !is_error(response.status) && (has_origin || *status == StatusCode::NOT_FOUND);
            freshness.has_foreign_validators |= is_error(*status) && !has_origin;
            // An outage is the same for all clients, and a retry or a fallback has covered it.
            if is_served && status.is_server_error() {
                freshness.has_foreign_validators = true;
                continue;
            }
            // The lifetime of an error page, or the date of a file, says nothing about this URL.
            let sets_lifetime = if is_error(*status) { !is_served } else { !has_lifetime };
            match self.evaluate(*status, headers, privacy) {
                Ok(rules) if sets_lifetime => freshness.restrict_to(&rules),
                Err(reason) if sets_lifetime || reason == UncacheableReason::Forbidden => {
                    return Err(UncacheableReason::Replaced);
                }
                _ => {}
            }
            if !replaced.is_vary_ignored.get() {
                varied.extend(cache::vary_names(headers).ok_or(UncacheableReason::Replaced)?);
            }
        }
        Ok(varied)
    }
}

fn is_error(status: StatusCode) -> bool {
    status.is_client_error() || status.is_server_error()
}

/// Returns `true` if the upstream may get another value of a header than the one in the request:
/// from an alias, or from a CGI variable that an earlier `nginx` service has set.
fn is_ambiguous(request: &Request, name: &HeaderName) -> bool {
    let is_variable = |variable: &str| {
        let header = variable.strip_prefix("HTTP_").unwrap_or_default().to_ascii_lowercase();
        cache::hyphenated(&header).eq(cache::hyphenated(name.as_str()))
    };
    let mut params =
        request.script().into_iter().flat_map(|it| it.explicit_params.iter().flatten());
    cache::has_alias(&request.headers, name)
        || name != HOST
            && params.any(|(variable, value)| !value.is_empty() && is_variable(variable))
}

/// Returns `true` if the body is an open-ended stream or reports its outcome in trailers.
fn is_uncacheable_stream(headers: &HeaderList) -> bool {
    let content_type = headers.get(CONTENT_TYPE).map_or(&b""[..], HeaderValue::as_bytes);
    let is_it = |kind: &[u8]| {
        content_type.get(..kind.len()).is_some_and(|start| start.eq_ignore_ascii_case(kind))
    };
    is_it(b"text/event-stream") || is_it(b"application/grpc") || headers.contains_key(TRAILER)
}
