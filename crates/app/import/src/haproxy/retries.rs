//! Translates `retries` and `retry-on`, with their defaults.

use config::dynamic::Retry;

use crate::haproxy::Reader;
use crate::haproxy::parse::Line;
use crate::haproxy::proxy_section::ProxySection;
use crate::haproxy::server_line::BackendServer;
use crate::middleware_steps::MiddlewareStep;

impl Reader<'_> {
    /// Returns a backend's `connectRetries`.
    pub(super) fn translate_connect_retries(&mut self, proxy: &ProxySection<'_>) -> u32 {
        let count = self.retry_count(proxy);
        let causes = proxy.find_line(&["retry-on"]).map(|line| line.peek_rest(1));
        let is_enabled = causes.is_none_or(|causes| {
            causes.contains(&"conn-failure") || causes.contains(&"all-retryable-errors")
        });
        if is_enabled { count } else { 0 }
    }

    /// Returns the middleware for the statuses of `retry-on`.
    pub(super) fn translate_status_retries(
        &mut self,
        proxy: &ProxySection<'_>,
        servers: &[BackendServer<'_>],
    ) -> Option<MiddlewareStep> {
        let line = proxy.find_line(&["retry-on"])?;
        self.report.mark_equivalent(&line.span, &["http.middlewares.*.retry"]);
        let mut statuses = Vec::new();
        for cause in line.consume_rest(1) {
            if STATUSES.contains(&cause) {
                statuses.push(cause.to_owned());
            } else if !["none", "conn-failure"].contains(&cause) {
                let reason = format!(
                    "only connection failures and listed statuses are retried: {cause:?} is not supported"
                );
                self.report.mark_missing(&line.span, &reason, "see the retry middleware");
            }
        }
        let count = self.retry_count(proxy);
        if statuses.is_empty() || count == 0 {
            return None;
        }
        let retry_non_idempotent_method = self.retries_post(proxy, line)?;
        // Buffering would stall a gRPC stream.
        let may_stream = servers.iter().any(|server| {
            let protocols = ["proto", "alpn"].map(|option| server.consume_option(option));
            protocols.into_iter().flatten().any(|names| names.contains("h2"))
        });
        if may_stream {
            self.report.mark_approximate(&line.span, "requests with a body are not retried");
        }
        let retry = Retry {
            attempts: i64::from(count) + 1,
            status: statuses,
            disable_retry_on_network_error: true,
            retry_non_idempotent_method: retry_non_idempotent_method && !may_stream,
            max_request_body_bytes: Some(if may_stream { 0 } else { BUFFER_BYTES }),
            ..Retry::default()
        };
        Some(MiddlewareStep::new("retried", retry, &line.span))
    }

    /// Returns whether a POST may be retried, or `None` if no request may. Ferrovia must not repeat
    /// a write that HAProxy sends once.
    fn retries_post(&mut self, proxy: &ProxySection<'_>, retry_on: &Line) -> Option<bool> {
        let names_backend = |line: &Line| {
            line.peek(0).ends_with("_backend")
                && (line.peek(1) == proxy.name() || line.peek(1).contains('%'))
        };
        let callers =
            self.sections.iter().filter(|section| section.lines.iter().any(names_backend));
        let exemptions: Vec<_> = (callers.flat_map(|section| &section.lines))
            .chain(proxy.lines())
            .filter(|line| line.peek(1) == "disable-l7-retry")
            .map(|line| line.peek_rest(2))
            .collect();
        if exemptions.iter().any(|condition| *condition != ["if", "METH_POST"]) {
            let reason = "no status is retried: disable-l7-retry is supported only for METH_POST";
            self.report.mark_missing(&retry_on.span, reason, "see the retry middleware");
            return None;
        }
        let reason = if retry_on.peek_rest(1).iter().any(|cause| ["502", "504"].contains(cause)) {
            "Ferrovia's own 502 and 504 count too, so POST, PATCH and LOCK are not retried"
        } else if !exemptions.is_empty() {
            "PATCH and LOCK are not retried, like POST"
        } else {
            return Some(true);
        };
        self.report.mark_approximate(&retry_on.span, reason);
        Some(false)
    }

    fn retry_count(&mut self, proxy: &ProxySection<'_>) -> u32 {
        let Some(line) = proxy.find_line(&["retries"]) else { return DEFAULT_RETRIES };
        self.report.mark_equivalent(&line.span, &["services.*.loadBalancer.connectRetries"]);
        line.consume_word(1).parse().unwrap_or_else(|_| {
            let reason = format!("{DEFAULT_RETRIES} retries apply: the value is not a number");
            self.report.mark_approximate(&line.span, &reason);
            DEFAULT_RETRIES
        })
    }
}

const DEFAULT_RETRIES: u32 = 3;
/// The default `tune.bufsize`. HAProxy retries only requests that fit.
const BUFFER_BYTES: i64 = 16_384;
const STATUSES: [&str; 12] =
    ["401", "403", "404", "408", "421", "425", "429", "500", "501", "502", "503", "504"];
