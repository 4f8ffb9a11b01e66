//! A router's latest requests, classified by whether their URLs have worked before.

use std::collections::{BTreeSet, VecDeque};

use balance::ResponseClass;
use telemetry::visits::VisitRequest;

use crate::silence::Silence;

/// A request that no policy has denied.
#[derive(Clone, Copy, Debug)]
pub struct SampledRequest {
    pub request: VisitRequest,
    pub outcome: Outcome,
    /// The ID of the last server that it was sent to.
    pub server: Option<u64>,
    pub started_ms: u64,
    /// When the wait for the response head ended, or else the current time.
    pub ended_ms: u64,
    /// It was selected for its success, so it does not count towards a share.
    pub is_counterexample: bool,
}

impl SampledRequest {
    /// Returns `true` if its client has waited for the response, and then left.
    pub(crate) fn is_given_up(&self) -> bool {
        self.outcome == Outcome::Abandoned && self.has_waited(ABANDONED_MS)
    }

    fn has_waited(&self, wait_ms: u64) -> bool {
        !self.request.may_wait && self.ended_ms >= self.started_ms + wait_ms
    }

    fn to_sample(self, class: Class) -> Sample {
        Sample {
            request: self.request,
            class,
            server: self.server,
            was_delivered: self.outcome != Outcome::Undelivered,
            started_ms: self.started_ms,
            ended_ms: self.ended_ms,
            is_counterexample: self.is_counterexample,
            needs_silence: self.outcome == Outcome::Abandoned,
        }
    }

    pub(crate) fn is_interactive(&self) -> bool {
        self.request.is_navigation || self.request.is_home
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The application's response.
    Status(u16),
    /// A middleware, such as a cache, has served it.
    Cached,
    /// The application closed the connection.
    Cut,
    /// The request did not reach the application.
    Undelivered,
    TimedOut,
    Abandoned,
    /// A page of unknown length began, and had not ended when its client or a timeout gave up.
    Stalled,
    Waiting,
}

#[derive(Clone, Copy, Debug)]
pub struct Sample {
    pub(crate) request: VisitRequest,
    pub(crate) class: Class,
    pub(crate) server: Option<u64>,
    pub(crate) was_delivered: bool,
    pub(crate) started_ms: u64,
    pub(crate) ended_ms: u64,
    pub(crate) is_counterexample: bool,
    /// It may have been a long poll or a report, so it counts only until its server responds.
    needs_silence: bool,
}

/// What a request shows, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Class {
    /// A page has worked.
    Success,
    /// An asset, a cached response or a 4xx, which a dead application may still get right.
    Weak,
    /// A 404 or a repeated wait, which is normal for single URLs. It is a failure if several have it.
    Suspect,
    /// A failure of a URL that has never worked, on a site where others have.
    BadUrl,
    /// A failure that may concern only its URL.
    Failure,
    /// A failure of a URL that used to work, or that no URL can cause.
    Regression,
}

/// How the URLs of a pattern have responded so far.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum UrlHistory {
    Unknown,
    /// They have responded only once or twice, or have lately been slow, like a long poll or a report.
    MayBeSlow,
    Prompt,
    /// They have been prompt more often in a row than a long poll is by chance.
    Reliable,
}

#[derive(Default)]
pub struct VisitorLog {
    samples: VecDeque<Sample>,
    /// The pages that have worked, least recently used first.
    pages: Vec<KnownPage>,
    /// Up to [`ASSETS_MIN`] URLs of assets that have worked since a navigation last failed.
    assets: Vec<u32>,
    silence: Silence,
}

#[derive(Clone, Copy)]
struct KnownPage {
    pattern: u32,
    shape: u32,
    is_home: bool,
    /// Its timely responses in a row.
    prompt_count: u8,
    has_been_slow: bool,
}

impl VisitorLog {
    /// Adds a finished request. Returns `true` if it may be a failure.
    pub fn record(&mut self, visit: &SampledRequest) -> bool {
        let Some(mut sample) = self.classify(visit) else { return false };
        if sample.needs_silence {
            let class = self.silence.record_abandoned(visit, self.history(&visit.request));
            // A request that has counted while it waited still does when its client gives up.
            let class = self.is_hanging(visit).then_some(Class::Regression).or(class);
            let Some(class) = class else { return false };
            sample.class = class;
        }
        if matches!(visit.outcome, Outcome::Status(..400)) && !visit.request.is_auxiliary {
            self.silence.record_response(visit);
            self.samples.retain(|it| !it.needs_silence || self.silence.lasts_at(it.server));
            self.remember_page(visit);
        }
        if visit.request.is_navigation && sample.class >= Class::Suspect {
            self.assets.clear();
        } else if matches!(visit.outcome, Outcome::Status(..400))
            && !self.shows_content()
            && !self.assets.contains(&visit.request.url)
        {
            self.assets.push(visit.request.url);
        }
        self.samples.push_back(sample);
        self.evict(visit.ended_ms);
        sample.class >= Class::Suspect
    }

    /// Frees old samples. A few stay, because a quiet site has no others.
    pub fn evict(&mut self, now_ms: u64) {
        while self.samples.len() > SAMPLES_MAX
            || self.samples.len() > SAMPLES_MIN && self.samples[0].ended_ms + RETENTION_MS < now_ms
        {
            self.samples.pop_front();
        }
        if self.samples.capacity() > 4 * self.samples.len() {
            self.samples.shrink_to_fit();
        }
    }

    /// Returns `true` if a page has ever worked.
    pub fn has_served(&self) -> bool {
        !self.pages.is_empty()
    }

    /// Like [`Self::has_served`], but also for a site without pages, such as an image host.
    pub fn shows_content(&self) -> bool {
        self.has_served() || self.assets.len() == ASSETS_MIN
    }

    /// Returns the samples of one host or all. Once one of the `waiting` requests hangs, they include
    /// all that are overdue at its server.
    pub fn samples(&self, waiting: &[SampledRequest], host: Option<u32>) -> Vec<Sample> {
        let hanging = waiting.iter().filter(|visit| self.is_hanging(visit));
        let hung_servers = BTreeSet::from_iter(hanging.map(|visit| visit.server));
        let overdue =
            waiting.iter().filter(|it| hung_servers.contains(&it.server) && self.is_overdue(it));
        let failures = overdue.map(|visit| visit.to_sample(Class::Regression));
        let is_wanted = |sample: &Sample| host.is_none_or(|host| sample.request.host == host);
        self.samples.iter().copied().chain(failures).filter(is_wanted).collect()
    }

    /// Returns `true` if a request to a prompt URL has waited longer than long polls usually do, and
    /// its server has responded to no page in that time. Its client may never give up.
    pub fn is_hanging(&self, visit: &SampledRequest) -> bool {
        let is_disproof = |sample: &Sample| {
            let response = (&sample.request, sample.server);
            sample.class == Class::Success
                && sample.ended_ms + HANG_MS > visit.ended_ms
                && disproves_hang(response, visit.server, visit.request.is_home)
        };
        visit.has_waited(HANG_MS) && self.is_overdue(visit) && !self.samples.iter().any(is_disproof)
    }

    fn is_overdue(&self, visit: &SampledRequest) -> bool {
        visit.has_waited(SLOW_MS) && self.history(&visit.request) >= UrlHistory::Prompt
    }

    /// Returns `None` if the request shows nothing. A late response is a success.
    fn classify(&self, visit: &SampledRequest) -> Option<Sample> {
        let SampledRequest { request, outcome, is_counterexample, .. } = *visit;
        let is_known = self.history(&request) != UrlHistory::Unknown;
        let failure = match (is_known, self.has_served()) {
            (true, _) => Class::Regression,
            (false, true) => Class::BadUrl,
            (false, false) => Class::Failure,
        };
        let class = match outcome {
            Outcome::Undelivered => Class::Regression,
            Outcome::Cut | Outcome::TimedOut => failure,
            Outcome::Abandoned if visit.is_given_up() && self.expects_response(visit) => {
                Class::Regression
            }
            // A page that has never ended may be an endless stream.
            Outcome::Stalled if is_known => Class::Regression,
            Outcome::Abandoned | Outcome::Stalled | Outcome::Waiting => return None,
            Outcome::Cached => Class::Weak,
            // Plain HTTP on a TLS port, or a hostname that the application does not know.
            Outcome::Status(400 | 421) if request.is_navigation && !self.has_served() => failure,
            Outcome::Status(status) => match ResponseClass::new(status, || is_known) {
                ResponseClass::Success if request.is_auxiliary => Class::Weak,
                ResponseClass::Success => Class::Success,
                ResponseClass::Rejection => Class::Weak,
                ResponseClass::LostPage if !request.is_home => Class::Suspect,
                ResponseClass::LostPage | ResponseClass::Failure => failure,
            },
        };
        (!is_counterexample || class == Class::Success).then(|| visit.to_sample(class))
    }

    fn history(&self, request: &VisitRequest) -> UrlHistory {
        let page = self.pages.iter().find(|page| page.pattern == request.pattern);
        match page.map(|page| (page.prompt_count, page.has_been_slow)) {
            None => UrlHistory::Unknown,
            Some((..PROMPT_RESPONSES_AFTER_SLOW, true)) => UrlHistory::MayBeSlow,
            Some((RELIABLE_RESPONSES_MIN.., _)) => UrlHistory::Reliable,
            Some((PROMPT_RESPONSES_MIN.., _)) => UrlHistory::Prompt,
            Some(_) => UrlHistory::MayBeSlow,
        }
    }

    /// Returns `true` if a user waits for it, or if URLs of its shape have responded. Names in a
    /// path, as in `/users/ann`, make each pattern a new one.
    fn expects_response(&self, visit: &SampledRequest) -> bool {
        let is_similar = |page: &KnownPage| page.shape == visit.request.shape && !page.is_home;
        visit.is_interactive() || !visit.request.is_auxiliary && self.pages.iter().any(is_similar)
    }

    fn remember_page(&mut self, visit: &SampledRequest) {
        let VisitRequest { pattern, shape, is_home, .. } = visit.request;
        let earlier = self.pages.extract_if(.., |page| page.pattern == pattern).next();
        let (prompt_count, has_been_slow) = match earlier {
            _ if visit.has_waited(SLOW_MS) => (0, true),
            Some(page) => (page.prompt_count.saturating_add(1), page.has_been_slow),
            None => (1, false),
        };
        if self.pages.len() == PAGES_MAX {
            self.pages.remove(0);
        }
        self.pages.push(KnownPage { pattern, shape, is_home, prompt_count, has_been_slow });
    }
}

/// Returns `true` if the response of a page shows that `hung_server` works. Any server's does for a
/// request that has reached none.
pub(crate) fn disproves_hang(
    (request, server): (&VisitRequest, Option<u64>),
    hung_server: Option<u64>,
    does_home_hang: bool,
) -> bool {
    // A static home page outlives the API behind it.
    (hung_server.is_none() || hung_server == server) && (does_home_hang || !request.is_home)
}

/// Returns `true` if the samples have at least three different URL patterns.
pub(crate) fn is_widespread<'a>(samples: impl Iterator<Item = &'a Sample>) -> bool {
    let mut patterns = samples.map(|sample| Some(sample.request.pattern));
    let first = patterns.next().flatten();
    let second = patterns.find(|pattern| *pattern != first).flatten();
    patterns.any(|pattern| pattern != first && pattern != second)
}

/// More than a favicon and `robots.txt`.
const ASSETS_MIN: usize = 3;
/// A client that leaves sooner has only moved on.
const ABANDONED_MS: u64 = 900;
const SLOW_MS: u64 = 10_000;
/// Most long polls end within a minute, because many proxies time out then.
const HANG_MS: u64 = 65_000;
/// The first responses of a long poll may be quick by chance.
const PROMPT_RESPONSES_MIN: u8 = 3;
const RELIABLE_RESPONSES_MIN: u8 = 16;
/// A busy long poll rarely has so many, and an API soon has them again after an outage.
const PROMPT_RESPONSES_AFTER_SLOW: u8 = 50;
const RETENTION_MS: u64 = 90_000;
const SAMPLES_MIN: usize = 12;
const SAMPLES_MAX: usize = 400;
const PAGES_MAX: usize = 128;
