//! What the steps around a cache tell it about an exchange.
//!
//! A cache sees a request at one point of its path. Earlier steps may have rewritten the URL, so
//! [`RequestArrival`] keeps the client's. Later steps do not run on a hit, so they report in a
//! [`FetchLog`] what they have read from the client, and which responses they have received.

use std::cell::Cell;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

use config::dynamic::FilterInput;
use header_list::HeaderList;
use http::{HeaderName, StatusCode};

use crate::{Authority, ClientConnectionInfo, Exchange, Request, RequestTarget, Response, Stage};

/// See [`Exchange::cache_notes`]. It stays empty on a route without a cache.
#[derive(Default)]
pub struct CacheNotes {
    /// Set if a step may precede a cache.
    pub arrival: Option<RequestArrival>,
    /// Set once a cache has passed the request on.
    pub fetch_log: Option<Box<FetchLog>>,
}

/// The way on which a request has reached a cache.
#[derive(Clone)]
pub struct RequestArrival {
    /// The URL before all middlewares.
    pub public_url: RequestUrl,
    /// Combines the [`CacheTraits::header_edits`] of the routers and services so far.
    pub header_edits: u64,
}

/// A request's URL at one step.
#[derive(Clone)]
pub struct RequestUrl {
    pub authority: Authority,
    pub target: RequestTarget,
    /// The path that a script gets in `REQUEST_URI`, if `target` only names that script.
    pub replaced_path: Option<Box<str>>,
}

/// The properties of a stage that matter to the caches around it. Zero means none.
#[derive(Clone, Copy, Debug, Default)]
pub struct CacheTraits {
    /// A hash of the settings with which it changes requests or responses.
    pub message_edits: u64,
    /// A hash of the settings with which it sets request headers.
    pub header_edits: u64,
    /// Whether it may derive request headers from the client without reporting a [`Dependency`].
    pub is_opaque: bool,
    /// Set if it is a filter.
    pub filter_input: Option<FilterInput>,
    /// A hash of the settings with which it denies URLs.
    pub url_filter: u64,
    /// Whether a filter that follows it may run before it.
    pub commutes_with_filters: bool,
}

/// The reports of the steps behind a cache, oldest first.
#[derive(Default)]
pub struct FetchLog {
    pub dependencies: Vec<Dependency>,
    pub responses: Vec<Rc<OriginResponse>>,
    /// The request headers before the opaque stage that ran last.
    earlier_headers: Option<HeaderList>,
}

/// A position in a [`FetchLog`]. Each cache reads only what follows its own.
#[derive(Clone, Copy, Default)]
pub struct FetchLogPosition {
    dependency_count: usize,
    response_count: usize,
}

/// A property of the client that a step has used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dependency {
    pub input: ClientInput,
    pub effect: InputEffect,
}

/// A property in which two clients can differ although their requests have the same cache key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientInput {
    Header(HeaderName),
    Cookie(Box<str>),
    /// The target before normalization.
    TargetSpelling,
    /// The versions of HTTP and TLS, and the cipher.
    Protocol,
    /// The port that the client connected to, and whether it uses TLS.
    Listener,
    Certificate,
    Address,
    /// An upstream's authentication of the client's connection.
    ConnectionLogin,
    /// Anything, such as a rate limit's counter.
    Unknown,
    Test(InputTest),
}

/// A condition on an input. Clients with different cookies may well take the same branch.
#[derive(Clone)]
pub struct InputTest {
    pub source: Box<ClientInput>,
    /// The address of the condition, which `outcome` keeps alive.
    pub id: usize,
    pub outcome: Arc<TestFunction>,
}

/// Returns bytes that are equal for clients with the same outcome.
type TestFunction = dyn Fn(&Request, &ClientConnectionInfo) -> Vec<u8> + Send + Sync;

/// The part of an exchange that a step has derived from a [`ClientInput`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InputEffect {
    /// The response, or the choice of the resource.
    Response,
    RequestHeader(HeaderName),
    /// Something else that the upstream gets, such as a CGI variable.
    Upstream,
}

/// The head of a response before any step has changed or replaced it.
pub struct OriginResponse {
    pub status: StatusCode,
    pub headers: HeaderList,
    /// The URL that was requested.
    pub url: RequestUrl,
    pub request_headers: HeaderList,
    /// Set if the operator has told caches to ignore its `Vary`.
    pub is_vary_ignored: Cell<bool>,
}

impl CacheNotes {
    /// Records the client's URL.
    #[inline(never)]
    pub fn record_arrival(&mut self, request: &Request) {
        self.arrival =
            Some(RequestArrival { public_url: RequestUrl::of(request), header_edits: 0 });
    }

    /// Records that the request enters a router or service with these stages.
    #[inline]
    pub fn record_hop(&mut self, stages: &[Stage]) {
        if let Some(arrival) = &mut self.arrival {
            arrival.add_header_edits(stages);
        }
    }

    /// Starts the log, unless an earlier cache has, and returns its end.
    pub fn begin_fetch(&mut self) -> FetchLogPosition {
        let log = self.fetch_log.get_or_insert_default();
        FetchLogPosition {
            dependency_count: log.dependencies.len(),
            response_count: log.responses.len(),
        }
    }

    /// Returns the dependencies and responses that follow a position.
    pub fn reports_since(&self, start: FetchLogPosition) -> (&[Dependency], &[Rc<OriginResponse>]) {
        let Some(log) = &self.fetch_log else { return (&[], &[]) };
        (
            log.dependencies.get(start.dependency_count..).unwrap_or_default(),
            log.responses.get(start.response_count..).unwrap_or_default(),
        )
    }
}

impl RequestArrival {
    #[inline(never)]
    fn add_header_edits(&mut self, stages: &[Stage]) {
        for edits in stages.iter().map(|stage| stage.cache_traits().header_edits) {
            if edits != 0 {
                // The rotation makes the order count.
                self.header_edits = self.header_edits.rotate_left(7).wrapping_add(edits);
            }
        }
    }
}

impl RequestUrl {
    pub fn of(request: &Request) -> Self {
        let replaced_path = request.extensions.as_ref().and_then(|it| it.replaced_path.as_ref());
        Self {
            authority: request.authority.clone(),
            target: request.target.clone(),
            replaced_path: replaced_path.filter(|_| request.path().ends_with(".php")).cloned(),
        }
    }
}

impl FetchLog {
    pub fn record(&mut self, input: ClientInput, effect: InputEffect) {
        self.dependencies.push(Dependency { input, effect });
    }

    /// Records the headers that the last stage has set, if it is opaque. `next` is the stage that
    /// now gets the request.
    #[cold]
    pub fn watch_headers(&mut self, headers: &HeaderList, next: Option<&Stage>) {
        if let Some(earlier) = self.earlier_headers.take() {
            for name in headers.keys().filter(|it| headers.get_all(*it).ne(earlier.get_all(*it))) {
                self.record(ClientInput::Unknown, InputEffect::RequestHeader(name.clone()));
            }
        }
        if next.is_some_and(|stage| stage.cache_traits().is_opaque) {
            self.earlier_headers = Some(headers.clone());
        }
    }

    /// Records a new response, and marks it so that [`OriginResponse::is_source_of`] finds it.
    #[cold]
    pub fn record_response(&mut self, request: &Request, response: &mut Response) {
        let origin = Rc::new(OriginResponse {
            status: response.status,
            headers: response.headers.clone(),
            url: RequestUrl::of(request),
            request_headers: request.headers.clone(),
            is_vary_ignored: Cell::new(false),
        });
        response.guards.push(Box::new(Rc::clone(&origin)));
        self.responses.push(origin);
    }
}

impl OriginResponse {
    /// Returns `false` if a step has replaced this response with `response`.
    pub fn is_source_of(&self, response: &Response) -> bool {
        let mut marks = response.guards.iter().filter_map(|it| it.downcast_ref::<Rc<Self>>());
        marks.any(|mark| std::ptr::eq(&**mark, self))
    }
}

impl PartialEq for InputTest {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

impl Eq for InputTest {}

impl fmt::Debug for InputTest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.source.fmt(formatter)
    }
}

impl Exchange {
    /// Tells the caches before the current step that it has used a property of the client.
    #[inline]
    pub fn record_dependency(&mut self, input: ClientInput, effect: InputEffect) {
        if let Some(log) = &mut self.cache_notes.fetch_log {
            log.record(input, effect);
        }
    }
}
