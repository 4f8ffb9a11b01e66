//! Inspects a request: phases 1 and 2.

use std::sync::Arc;
use std::time::SystemTime;

use exchange::{Body, Exchange, MiddlewareFlow, Request, StageState};
use http::Version;
use http::header::CONTENT_TYPE;
use spool::{SpoolError, SpooledBody, read_body_prefix};
use waf::{
    BodyLimit, BodyLimitAction, CompiledRules, Environment, SharedCollections, Transaction,
    TransactionLimits,
};

use super::detection::{self, FirstPhase};
use super::inspection::{Inspection, Stop};
use super::report::handle_uninspected;
use super::rule_set::RuleSet;
use super::{AwaitedResponse, Progress, Waf, WafMode, raw_request};

/// Why a request is not forwarded.
enum RequestStop {
    Rules(Stop),
    /// Its body could not be read.
    Body(Box<Inspection>, SpoolError),
}

impl Waf {
    pub(super) fn start_transaction(
        &self,
        rules: &Arc<CompiledRules>,
        exchange: &Exchange,
        collections: Option<&Arc<dyn SharedCollections>>,
    ) -> Transaction {
        let is_blocking = super::is_initially_blocking(self.mode, rules);
        let client = exchange.connection.peer.ip();
        let id = format!("{:016x}", fastrand::u64(..));
        let mut transaction = Transaction::new(
            Arc::clone(rules),
            TransactionLimits::default(),
            is_blocking,
            client,
            &id,
        );
        if self.mode == Some(WafMode::Detect) {
            transaction.set_detection_only();
        }
        transaction.set_environment(Environment {
            client_port: exchange.connection.peer.port(),
            server: exchange.connection.local,
            now: SystemTime::now(),
            collections,
        });
        raw_request::feed_head(exchange, &mut transaction);
        transaction
    }

    pub(super) async fn inspect_request(
        &self,
        exchange: &mut Exchange,
        state: &mut StageState,
    ) -> MiddlewareFlow {
        let rules = match &**self.rules.load() {
            RuleSet::Loaded(rules)
                if rules.engine != Some(waf::EngineMode::Off) || self.mode.is_some() =>
            {
                Arc::clone(rules)
            }
            RuleSet::Loaded(_) | RuleSet::AllowAll => return MiddlewareFlow::Continue,
            RuleSet::DenyAll => return handle_uninspected(exchange, true),
        };
        let transaction = self.start_transaction(&rules, exchange, Some(&self.collections));
        let inspection = Inspection::new(transaction, exchange);
        self.reporter.count_request();
        let may_block = inspection.transaction.may_block();
        match self.run_request_phases(exchange, inspection).await {
            Ok(progress) => {
                *state = Some(Box::new(AwaitedResponse(Some(progress))));
                MiddlewareFlow::Continue
            }
            Err(RequestStop::Rules(stop)) => self.handle_stop(exchange, stop, may_block),
            Err(RequestStop::Body(mut inspection, error)) => {
                if matches!(error, SpoolError::NoRoom | SpoolError::Disk(_)) {
                    inspection.transaction.record_not_inspected();
                }
                self.reporter.finish_transaction(exchange, inspection.transaction);
                MiddlewareFlow::respond(crate::buffering::spool_error_response(&error))
            }
        }
    }

    async fn run_request_phases(
        &self,
        exchange: &mut Exchange,
        mut inspection: Box<Inspection>,
    ) -> Result<Progress, RequestStop> {
        let transaction = &inspection.transaction;
        if !transaction.may_block() && !inspection.is_inline(transaction.stored_bytes()) {
            self.set_body_limit(&exchange.request, &mut inspection.transaction);
            return Ok(detection::start_for_request(
                &self.reporter,
                exchange,
                inspection,
                FirstPhase::Head,
            ));
        }
        let mut inspection = inspection.inspect_request_head().await?;
        let request = &mut exchange.request;
        if is_empty_or_grpc(request) || !inspection.transaction.wants_request_body() {
            return Ok(Progress::Inspected(inspection.inspect_without_body().await?));
        }
        self.set_body_limit(request, &mut inspection.transaction);
        let is_small =
            matches!(&request.body, Body::Full(bytes) if inspection.is_inline(bytes.len()));
        if !inspection.transaction.may_block() && !is_small {
            return Ok(detection::start_for_request(
                &self.reporter,
                exchange,
                inspection,
                FirstPhase::Body,
            ));
        }
        Box::pin(inspect_body(request, inspection)).await.map(Progress::Inspected)
    }

    pub(super) fn set_body_limit(&self, request: &Request, transaction: &mut Transaction) {
        let default = transaction.request_body_limit();
        let (limit, is_sized) = self.body_limits.for_path(raw_request::path(request), default);
        transaction.set_request_body_limit(limit);
        if is_sized {
            transaction.lift_no_files_limit();
        }
    }
}

/// Reads a body up to its limit, and runs phase 2.
async fn inspect_body(
    request: &mut Request,
    mut inspection: Box<Inspection>,
) -> Result<Box<Inspection>, RequestStop> {
    let limit = inspection.transaction.request_body_limit();
    if !exceeds_reject_limit(request, limit) {
        let part = match request.body.take() {
            Body::Full(bytes) => {
                request.body = Body::Full(bytes.clone());
                SpooledBody::from_bytes(bytes, None)
            }
            body => match read_body_prefix(body, limit.bytes as u64 + 1).await {
                Ok((part, whole)) => {
                    request.body = whole;
                    part
                }
                Err(error) => return Err(RequestStop::Body(inspection, error)),
            },
        };
        let prefix = (part.length() > limit.bytes as u64).then_some(limit.bytes);
        if prefix.is_none() || limit.action == BodyLimitAction::ProcessPartial {
            return Ok(inspection.inspect_request_body(part, prefix).await?);
        }
    }
    let refusal = inspection.transaction.on_oversized_request_body();
    Ok(inspection.into_outcome(refusal)?)
}

/// Returns `true` if the announced length of a body is above a limit that rejects.
pub(super) fn exceeds_reject_limit(request: &Request, limit: BodyLimit) -> bool {
    limit.action == BodyLimitAction::Reject
        && request.body.length().is_some_and(|length| length > limit.bytes as u64)
}

impl From<Stop> for RequestStop {
    fn from(stop: Stop) -> Self {
        Self::Rules(stop)
    }
}

/// Returns `true` if there is no body to wait for: it is empty or a gRPC stream. An upgrade request
/// may still have a body.
pub(super) fn is_empty_or_grpc(request: &Request) -> bool {
    request.body.is_empty() || is_grpc(request)
}

/// Returns `true` for real gRPC, which requires HTTP/2 or later and `TE: trailers`. A request that
/// only claims the content type, or that has a second one, still has its body inspected.
fn is_grpc(request: &Request) -> bool {
    let kind = request.headers.get(CONTENT_TYPE).map_or(&b""[..], |kind| kind.as_bytes());
    let rest = kind.strip_prefix(b"application/grpc");
    rest.is_some_and(|rest| matches!(rest.first(), None | Some(b'+' | b';')))
        && request.accepts_trailers()
        && request.version > Version::HTTP_11
        && request.headers.get_all(CONTENT_TYPE).all(|other| other.as_bytes() == kind)
        && waf::is_unambiguous_content_type(kind)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;

    #[test]
    fn request_with_a_second_content_type_is_not_grpc() {
        let check = |types: &[&str], expected: bool| {
            let fields: Vec<_> = types.iter().map(|kind| ("Content-Type", *kind)).collect();
            let mut request = fixture::exchange("POST", "http://a/").request;
            request.headers = fixture::headers(&fields);
            request.version = Version::HTTP_2;
            request.headers.insert(http::header::TE, http::HeaderValue::from_static("trailers"));
            assert_eq!(is_grpc(&request), expected, "{types:?}");
        };
        check(&["application/grpc"], true);
        check(&["application/grpc+proto; charset=utf-8"], true);
        check(&["application/grpc+json"], true);
        check(&["application/grpc", "application/json"], false);
        check(&["application/grpc;, application/x-www-form-urlencoded"], false);
    }
}
