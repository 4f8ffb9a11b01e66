//! Finds the rules that a denied request would hit next, so that one exclusion round is enough.
//!
//! A denial ends its transaction. The second one only detects, and has no persistent collections.
//! It adds findings, and changes neither the response nor the access log.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use exchange::{BufferOutcome, Exchange, Request};
use http::header::EXPECT;

use super::Waf;
use super::request::exceeds_reject_limit;
use super::rule_set::RuleSet;
use crate::shared::cpu_work_limit::CPU_POOL;
use crate::shared::fair_semaphore::Requester;

/// Limits second passes, so that denying a flood stays cheap.
#[derive(Default)]
pub(super) struct SecondPassQuota(Mutex<Option<(Instant, u32)>>);

impl Waf {
    /// Inspects a request again after the request phases have denied it.
    pub(super) async fn run_second_pass(&self, exchange: &mut Exchange) {
        let is_incomplete = exchange.record.waf_record.as_ref().is_some_and(|it| {
            it.request_id.is_some() && it.findings.iter().all(|(id, _)| *id != CRS_BLOCKING_RULE_ID)
        });
        if !is_incomplete || !self.second_pass_quota.try_acquire(exchange.started_at) {
            return;
        }
        let rules = match &**self.rules.load() {
            RuleSet::Loaded(rules) => Arc::clone(rules),
            RuleSet::AllowAll | RuleSet::DenyAll => return,
        };
        let mut transaction = self.start_transaction(&rules, exchange, None);
        if transaction.stored_bytes() as u64 > BYTES_MAX {
            return;
        }
        transaction.set_detection_only();
        self.set_body_limit(&exchange.request, &mut transaction);
        let is_too_large =
            exceeds_reject_limit(&exchange.request, transaction.request_body_limit());
        let body = read_small_body(&mut exchange.request).await.unwrap_or_default();
        let inspection = CPU_POOL.run(Requester::of(exchange), move || {
            transaction.on_request_head();
            match transaction.wants_request_body() {
                true if is_too_large => transaction.on_oversized_request_body(),
                true => transaction.on_request_body(&body),
                false => transaction.on_request_body(b""),
            };
            transaction.finish()
        });
        if let Some(report) = inspection.await {
            self.reporter.record_second_pass(exchange, &rules, &report);
        }
    }
}

impl SecondPassQuota {
    fn try_acquire(&self, now: Instant) -> bool {
        let mut window = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        window.take_if(|(start, _)| now.saturating_duration_since(*start).as_secs() > 0);
        let (_, taken) = window.get_or_insert((now, 0));
        *taken = taken.saturating_add(1);
        *taken <= PASSES_PER_SECOND_MAX
    }
}

/// Returns the body if it is small and already on its way.
async fn read_small_body(request: &mut Request) -> Option<Bytes> {
    // Reading a body that the client holds back would ask for it with `100 Continue`.
    let is_held_back = request.headers.contains_key(EXPECT) && request.body.try_clone().is_none();
    request.body.length().filter(|length| *length <= BYTES_MAX && !is_held_back)?;
    match tokio::time::timeout(BODY_TIMEOUT, request.body.take().buffer(BYTES_MAX)).await {
        Ok(Ok(BufferOutcome::Whole(bytes))) => Some(bytes),
        _ => None,
    }
}

/// The Core Rule Set's denial after all its request rules have run.
const CRS_BLOCKING_RULE_ID: u32 = 949_110;
const PASSES_PER_SECOND_MAX: u32 = 10;
/// The limit for the head, and for the body.
const BYTES_MAX: u64 = 64 << 10;
/// The longest that a slow body delays the block page.
const BODY_TIMEOUT: Duration = Duration::from_millis(500);
