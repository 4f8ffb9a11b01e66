//! CrowdSec's local API: the list of decisions, answers about single addresses, and reports of what was refused.
//!
//! All middlewares with the same address and key share one. The list is the control plane's: it fetches all of it, and
//! then what has changed. See [`Whole`].

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use arc_swap::{ArcSwap, ArcSwapOption};
use balance::table::{Retention, Table};
use client::{Client, Error};
use exchange::{Kept, Live, ServiceStatus, Work};
use http::{HeaderValue, Request, StatusCode};
use serde_json::json;
use tokio::sync::{Notify, watch};

use super::central_api::CentralApi;
use super::decisions::{Decisions, Verdict};
use super::stream::{Changes, Decision, until};
use super::wants::Wants;
use super::whole::Whole;
use crate::source::is_private;

/// What all middlewares share that ask the same CrowdSec.
pub(super) struct LocalApi {
    pub(super) status: ServiceStatus,
    /// Says that a proxy is banned, as it seems, in the place of clients.
    banned_proxy: ServiceStatus,
    /// Its address.
    proxy: ArcSwapOption<IpAddr>,
    /// Such as `CrowdSec at crowdsec:8080`.
    pub(super) name: String,
    source: Api,
    pub(super) wants: Wants,
    list: ArcSwap<Decisions>,
    /// The first list has come, or did not.
    is_settled: AtomicBool,
    /// Since when updates fail, as the list's clock has it. 0: they do not.
    failing: AtomicU32,
    /// Somebody has asked about a single address, which moves the time since which CrowdSec tells what is new.
    was_asked: AtomicBool,
    settled: Notify,
    /// What was said of single addresses, and when that ends. See [`Self::remember`].
    answers: Table<IpAddr, LeastLasting>,
    /// Until when captchas count that were solved.
    solved: Table<IpAddr, LeastLasting>,
    began: Instant,
    refused: AtomicU64,
    processed: AtomicU64,
}

/// Where decisions come from.
pub(super) enum Api {
    Local(Client),
    Central(CentralApi),
}

/// The key of a bouncer. `None`: a certificate stands in its place.
pub(super) type Key = Option<Live<HeaderValue>>;

/// How old a list may be for a middleware.
#[derive(Clone, Copy, Debug)]
pub(super) struct Patience {
    /// Time between two updates, as this middleware wants it.
    pub(super) interval: Duration,
    /// Updates that may fail. `None`: any number.
    pub(super) failures_max: Option<u32>,
}

/// Of answers that do not fit any more, those go first that end first.
pub(super) struct LeastLasting;

impl Retention<IpAddr> for LeastLasting {
    fn worth(&self, _address: &IpAddr, number: u64) -> Option<u64> {
        Some(number)
    }
}

/// What lets a proxy's clients be told apart.
const PROXY: &str = "name the proxy in forwardedHeaders.trustedIPs of the entry point and in \
                     forwardedHeadersTrustedIPs here, so that each client counts for itself";
/// What mends a key that is refused.
pub(super) const NEW_KEY: &str =
    "cscli bouncers add ferrovia prints a new one, for crowdsecLapiKey";
/// Addresses whose answers are kept.
const ANSWERS_MAX: usize = 100_000;
/// The longest pause while CrowdSec is away.
const RETRY_MAX: Duration = Duration::from_secs(10);

impl LocalApi {
    pub(super) fn new(name: String, source: Api) -> Self {
        Self {
            status: ServiceStatus::default(),
            banned_proxy: ServiceStatus::default(),
            proxy: ArcSwapOption::empty(),
            name,
            source,
            wants: Wants::default(),
            list: ArcSwap::default(),
            is_settled: AtomicBool::new(false),
            failing: AtomicU32::new(0),
            was_asked: AtomicBool::new(false),
            settled: Notify::new(),
            answers: Table::new(ANSWERS_MAX, LeastLasting),
            solved: Table::new(ANSWERS_MAX, LeastLasting),
            began: Instant::now(),
            refused: AtomicU64::new(0),
            processed: AtomicU64::new(0),
        }
    }

    /// The time of the list's clock, in seconds. It begins with one.
    pub(super) fn seconds(&self, now: Instant) -> u32 {
        u32::try_from(now.saturating_duration_since(self.began).as_secs()).unwrap_or(u32::MAX) + 1
    }

    /// What the list says of an address; `None`: nothing, it is too old.
    pub(super) fn listed(&self, address: IpAddr, now: u32, patience: &Patience) -> Option<Verdict> {
        let verdict = self.list.load().verdict(address, now);
        (verdict != Verdict::Pass || !self.is_too_old(now, patience)).then_some(verdict)
    }

    fn is_too_old(&self, now: u32, patience: &Patience) -> bool {
        let since = self.failing.load(Ordering::Relaxed);
        let Some(max) = patience.failures_max.filter(|_| since > 0) else { return false };
        let failures =
            1 + u64::from(now.saturating_sub(since)) / patience.interval.as_secs().max(1);
        failures > u64::from(max)
    }

    /// Takes note of a question about a single address.
    pub(super) fn asks_for_one(&self) {
        self.was_asked.store(true, Ordering::Relaxed);
    }

    /// Tells whether the first list has come, or will not come soon.
    pub(super) fn is_settled(&self) -> bool {
        self.is_settled.load(Ordering::Acquire)
    }

    /// Waits until that is so.
    pub(super) async fn settled(&self) {
        let settled = self.settled.notified();
        if !self.is_settled() {
            settled.await;
        }
    }

    /// What was said of an address not long ago.
    pub(super) fn remembered(&self, address: IpAddr, now: u32) -> Option<Verdict> {
        let number = self.answers.number(&address);
        (number >> 2 > u64::from(now)).then_some(match number & 3 {
            0 => Verdict::Pass,
            1 => Verdict::Captcha,
            _ => Verdict::Ban,
        })
    }

    /// Remembers what was said of an address.
    pub(super) fn remember(&self, address: IpAddr, verdict: Verdict, until: u32) {
        let kind = match verdict {
            Verdict::Pass => 0,
            Verdict::Captcha => 1,
            Verdict::Ban => 2,
        };
        self.answers.update(&address, |_| Some(u64::from(until) << 2 | kind));
    }

    pub(super) fn has_solved(&self, address: IpAddr, now: u32) -> bool {
        self.solved.number(&address) > u64::from(now)
    }

    pub(super) fn solves(&self, address: IpAddr, until: u32) {
        self.solved.update(&address, |_| Some(u64::from(until)));
    }

    /// Counts a request for the next report.
    pub(super) fn count(&self, is_refused: bool) {
        self.processed.fetch_add(1, Ordering::Relaxed);
        if is_refused {
            self.refused.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Takes note of a client that is refused. One of a local network may be a proxy, which then stands for everybody.
    pub(super) fn refuses(&self, client: IpAddr) {
        if is_private(client) && self.banned_proxy.trouble().is_none() {
            let what = format!("{} has banned {client}, which may be a proxy", self.name);
            self.proxy.store(Some(Arc::new(client)));
            self.banned_proxy.note(SystemTime::now(), what, PROXY);
        }
    }

    /// Takes note of what is wrong: words that follow CrowdSec's name.
    pub(super) fn trouble(&self, what: &str, hint: &'static str) {
        self.status.note(SystemTime::now(), format!("{} {what}", self.name), hint);
    }

    /// Takes note of a status that is no answer.
    pub(super) fn refusal(&self, status: StatusCode) {
        match status {
            StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED => {
                self.trouble("refuses the key", NEW_KEY);
            }
            status => self.trouble(&format!("answers {}", status.as_u16()), ""),
        }
    }

    /// Keeps the list current.
    async fn follow(&self) {
        let mut changes = self.wants.changes();
        let mut whole = Whole::new(Instant::now());
        loop {
            if self.wants.shortest(|want| want.update_interval).is_none() {
                let _ = changes.changed().await;
                continue;
            }
            let asked = Instant::now();
            let was_asked = self.was_asked.swap(false, Ordering::Relaxed);
            let is_whole = match self.source {
                Api::Local(_) => whole.is_due(asked, was_asked),
                Api::Central(_) => !whole.has_come(),
            };
            let updating = self.update(is_whole).await;
            match &updating {
                Ok(()) => {
                    whole.came(asked, is_whole);
                    self.failing.store(0, Ordering::Relaxed);
                    self.status.is_well();
                }
                Err(error) => {
                    whole.failed();
                    self.tell(error);
                    let now = self.seconds(Instant::now());
                    let _ =
                        self.failing.compare_exchange(0, now, Ordering::Relaxed, Ordering::Relaxed);
                }
            }
            self.is_settled.store(true, Ordering::Release);
            self.settled.notify_waiters();
            self.pause(updating.is_err(), &mut changes).await;
        }
    }

    /// Waits for the next update. It comes earlier if another middleware wants that.
    async fn pause(&self, has_failed: bool, changes: &mut watch::Receiver<()>) {
        let since = tokio::time::Instant::now();
        while let Some(interval) = self.wants.shortest(|want| want.update_interval) {
            let interval = if has_failed { interval.min(RETRY_MAX) } else { interval };
            tokio::select! {
                () = tokio::time::sleep_until(since + interval) => return,
                _ = changes.changed() => {}
            }
        }
    }

    async fn update(&self, is_whole: bool) -> Result<(), Error> {
        let response = match &self.source {
            Api::Local(client) => {
                let path = format!("/v1/decisions/stream?startup={is_whole}");
                self.ask(client, || Request::get(&path), String::new()).await?
            }
            Api::Central(central) => central.stream(is_whole).await?,
        };
        let changes: Changes<'_> = serde_json::from_slice(&response.body)
            .map_err(|source| Error::Json { address: self.name.clone(), source })?;
        let now = self.seconds(Instant::now());
        let mut list =
            if is_whole { Decisions::default() } else { Decisions::clone(&self.list.load()) };
        changes.apply(&mut list, now);
        list.tidy(now);
        tracing::debug!(decisions = list.len(), "{}: the list is current", self.name);
        if self.proxy.load().as_ref().is_some_and(|it| list.verdict(**it, now) == Verdict::Pass) {
            self.proxy.store(None);
            self.banned_proxy.is_well();
        }
        self.list.store(Arc::new(list));
        Ok(())
    }

    /// Asks with each key that there is, until one is taken.
    async fn ask(
        &self,
        client: &Client,
        request: impl Fn() -> http::request::Builder,
        body: String,
    ) -> Result<client::Response, Error> {
        let send = |key: Option<HeaderValue>| {
            let request = key.into_iter().fold(request(), |it, key| it.header("x-api-key", key));
            let request = request.body(body.clone());
            async { client.send(request?).await }
        };
        let mut keys = self.wants.keys().into_iter();
        // Without one, a certificate stands in its place.
        let mut answer = send(keys.next()).await?;
        for key in keys {
            if !matches!(answer.status, StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED) {
                break;
            }
            answer = send(Some(key)).await?;
        }
        answer.success()
    }

    fn tell(&self, error: &Error) {
        match error {
            Error::Status { status, .. } => self.refusal(*status),
            Error::Timeout { .. } => self.trouble("does not answer in time", ""),
            Error::Json { .. } | Error::TooLong { .. } => {
                self.trouble("gives answers that are broken", "")
            }
            _ => self.trouble("cannot be reached", ""),
        }
        tracing::debug!(%error, "{}", self.name);
    }

    /// Reports how many requests were refused, if there were any requests.
    async fn report(&self) {
        let Api::Local(client) = &self.source else { return };
        let started = seconds_since_1970();
        let mut changes = self.wants.changes();
        loop {
            let Some(interval) = self.wants.shortest(|want| want.report_interval) else {
                let _ = changes.changed().await;
                continue;
            };
            tokio::time::sleep(interval).await;
            let (processed, refused) =
                (self.processed.load(Ordering::Relaxed), self.refused.load(Ordering::Relaxed));
            if processed == 0 {
                continue;
            }
            let body = report(refused, processed, started, interval);
            let request =
                || Request::post("/v1/usage-metrics").header("content-type", "application/json");
            // CrowdSec before 1.6 knows no reports. What is counted goes with the next one.
            match self.ask(client, request, body).await {
                Ok(_) => {
                    self.processed.fetch_sub(processed, Ordering::Relaxed);
                    self.refused.fetch_sub(refused, Ordering::Relaxed);
                }
                Err(error) => tracing::debug!(%error, "{}: no report", self.name),
            }
        }
    }
}

impl Kept for LocalApi {
    fn work(self: Arc<Self>) -> Option<Work> {
        Some(Box::pin(async move {
            futures_util::future::join(self.follow(), self.report()).await;
        }))
    }

    fn statuses(&self) -> Vec<&ServiceStatus> {
        vec![&self.status, &self.banned_proxy]
    }
}

/// What `GET /v1/decisions?ip=…` says: nothing, or a list. Gives the worst of it, and when it ends.
pub(super) fn answer(body: &[u8], now: u32) -> Option<(Verdict, u32)> {
    let decisions: Option<Vec<Decision<'_>>> = serde_json::from_slice(body).ok()?;
    let all = decisions.into_iter().flatten();
    let worst = all.map(|it| (it.verdict(), until(&it.duration, now)));
    Some(worst.max_by_key(|(it, _)| *it == Verdict::Ban).unwrap_or((Verdict::Pass, u32::MAX)))
}

/// A report as the local API takes it from 1.6 on.
fn report(refused: u64, processed: u64, started: u64, interval: Duration) -> String {
    let item = |name: &str, value: u64| json!({"name": name, "value": value, "unit": "request"});
    json!({"remediation_components": [{
        "type": "ferrovia",
        "name": "ferrovia",
        "version": env!("CARGO_PKG_VERSION"),
        "os": {"name": std::env::consts::OS, "version": ""},
        "feature_flags": [],
        "utc_startup_timestamp": started,
        "metrics": [{
            "items": [item("dropped", refused), item("processed", processed)],
            "meta": {
                "window_size_seconds": interval.as_secs(),
                "utc_now_timestamp": seconds_since_1970(),
            },
        }],
    }]})
    .to_string()
}

fn seconds_since_1970() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}
