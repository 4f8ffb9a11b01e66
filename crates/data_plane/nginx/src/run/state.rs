//! The state of one request in the interpreter.

use std::net::IpAddr;
use std::time::SystemTime;

use bytes::{Bytes, BytesMut};
use exchange::{Body, Exchange};
use header_list::HeaderList;
use http::{HeaderValue, Method, StatusCode};

use super::client_inputs::InputTracker;
use crate::pattern::Groups;
use crate::settings::Settings;
use crate::tree::{Block, BlockId, PatternId, Server};

/// A request together with its server.
pub(super) struct Run<'a> {
    pub(super) server: &'a Server,
    pub(super) state: &'a mut State,
    pub(super) exchange: &'a mut Exchange,
}

/// What a request shares with its subrequests.
pub(super) struct State {
    pub(super) current: RequestState,
    pub(super) request_uri: Bytes,
    /// `request_uri` is spelled differently from the exchange's target.
    pub(super) has_raw_target: bool,
    pub(super) method: Method,
    pub(super) client_ip: IpAddr,
    pub(super) body: BodyState,
    /// The values of defined variables. Empty until one is set.
    pub(super) variables: Vec<Option<Bytes>>,
    /// Computed values are split off this buffer, so that most need no allocation.
    pub(super) buffer: BytesMut,
    pub(super) clock: fn() -> SystemTime,
    pub(super) trusts_peer: bool,
    pub(super) has_valid_referer: Option<bool>,
    pub(super) limits_applied: [bool; 2],
    /// Blocks of a snippet whose `allow` and `deny` still apply after the request has left them.
    pub(super) access_blocks: Vec<BlockId>,
    pub(super) subrequest_count: u8,
    pub(super) variable_depth: u8,
    /// A limit was exceeded, so values may be wrong. Nothing is forwarded, and the client gets 500.
    pub(super) has_failed: bool,
    pub(super) inputs: Option<Box<InputTracker>>,
}

/// What each subrequest has for itself.
#[derive(Default)]
pub(super) struct RequestState {
    pub(super) block: BlockId,
    /// Decoded and normalized.
    pub(super) uri: Bytes,
    pub(super) args: Bytes,
    pub(super) captures: Option<Captures>,
    /// The last result of `fastcgi_split_path_info`.
    pub(super) path_info_captures: Option<Captures>,
    /// The number of subrequests around this one.
    pub(super) subrequest_depth: u8,
    pub(super) redirect_count: u8,
    pub(super) is_internal: bool,
    /// The client's spelling of the target no longer applies.
    pub(super) is_rewritten: bool,
    /// The client's path has an escape or a plus sign.
    pub(super) has_escapes: bool,
    /// `rewrite … break` has changed the URI, so the location may not match it.
    pub(super) has_left_location: bool,
    /// `try_files` has found the URI below the alias of a regex location.
    pub(super) appends_uri_to_alias: bool,
    /// The body was rejected, so an error page must not reject it again.
    pub(super) is_body_too_large: bool,
    /// A block before the current `if` has an upstream, so files must not be served in its place.
    pub(super) expects_upstream: bool,
    pub(super) has_used_error_page: bool,
    /// Overrides the status of an error page.
    pub(super) error_status: Option<StatusCode>,
    /// Response headers that outlast internal redirects.
    pub(super) preserved_headers: HeaderList,
    /// The block that has passed the request, and the index of its upstream.
    pub(super) upstream: Option<(BlockId, usize)>,
    pub(super) upstream_status: Option<StatusCode>,
    pub(super) upstream_headers: HeaderList,
    pub(super) cache_status: Option<HeaderValue>,
    pub(super) real_root: Option<String>,
}

/// The last regex that matched. Its groups are located on first use.
pub(super) struct Captures {
    pub(super) pattern: PatternId,
    pub(super) subject: Bytes,
    pub(super) groups: Option<Groups>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BodyState {
    Absent,
    Length(u64),
    Chunked,
    /// It was streamed to an upstream, and cannot be sent again. Has the length, unless chunked.
    Consumed(Option<u64>),
}

impl BodyState {
    /// Returns the length that the client announced.
    pub(super) fn length(self) -> Option<u64> {
        match self {
            Self::Length(length) => Some(length),
            Self::Consumed(length) => length,
            Self::Absent | Self::Chunked => None,
        }
    }

    pub(super) fn is_chunked(self) -> bool {
        matches!(self, Self::Chunked | Self::Consumed(None))
    }
}

/// Why the phases of a location end.
#[derive(Clone, Copy)]
pub(super) enum Jump {
    /// The exchange has its response.
    Done,
    /// A status that `error_page` may handle.
    Status(StatusCode),
    /// A status that nothing may change.
    Abort(StatusCode),
    /// An internal redirect to the current URI.
    Restart,
    Named(BlockId),
}

pub(super) type Flow<T = ()> = Result<T, Jump>;

pub(super) const FATAL_ERROR: Jump = Jump::Abort(StatusCode::INTERNAL_SERVER_ERROR);
pub(super) const SERVER_ERROR: Jump = Jump::Status(StatusCode::INTERNAL_SERVER_ERROR);
pub(super) const NOT_FOUND: Jump = Jump::Status(StatusCode::NOT_FOUND);

impl State {
    pub(super) fn new(server: &Server, exchange: &Exchange, clock: fn() -> SystemTime) -> Self {
        let request = &exchange.request;
        Self {
            current: RequestState { block: server.root_block, ..RequestState::default() },
            request_uri: request.target.clone().into_text().into_bytes(),
            has_raw_target: false,
            method: request.method.clone(),
            client_ip: exchange.connection.peer.ip().to_canonical(),
            body: match &request.body {
                Body::Empty => BodyState::Absent,
                body => body.length().map_or(BodyState::Chunked, BodyState::Length),
            },
            variables: Vec::new(),
            buffer: BytesMut::new(),
            clock,
            trusts_peer: true,
            has_valid_referer: None,
            limits_applied: [false; 2],
            access_blocks: Vec::new(),
            subrequest_count: 0,
            variable_depth: 0,
            has_failed: false,
            inputs: InputTracker::if_needed(exchange),
        }
    }
}

impl Captures {
    pub(super) fn group(&mut self, server: &Server, number: usize) -> Option<&[u8]> {
        let locate = || server.patterns[self.pattern].groups(&self.subject).unwrap_or_default();
        let (start, end) = *self.groups.get_or_insert_with(locate).get(number)?;
        self.subject.get(start..end)
    }
}

impl<'a> Run<'a> {
    pub(super) fn block(&self) -> &'a Block {
        &self.server.blocks[self.state.current.block]
    }

    pub(super) fn settings(&self) -> &'a Settings {
        &self.block().settings
    }

    pub(super) fn is_subrequest(&self) -> bool {
        self.state.current.subrequest_depth > 0
    }

    pub(super) fn method(&self) -> Method {
        if self.is_subrequest() { Method::GET } else { self.state.method.clone() }
    }

    pub(super) fn abort_if_failed(&self) -> Flow {
        if self.state.has_failed { Err(FATAL_ERROR) } else { Ok(()) }
    }

    pub(super) fn set_variable(&mut self, variable: usize, value: Bytes) {
        self.state.variables.resize(self.server.variables.len(), None);
        self.state.variables[variable] = Some(value);
        if let Some(tracker) = &mut self.state.inputs {
            tracker.on_set(variable);
        }
    }

    /// Tests a regex without setting captures.
    pub(super) fn test_regex(&mut self, pattern: PatternId, subject: &[u8]) -> bool {
        !self.state.has_failed
            && self.server.patterns[pattern].is_match(subject).unwrap_or_else(|_| {
                self.state.has_failed = true;
                false
            })
    }

    /// Tests a regex, and sets the captures if it matches.
    pub(super) fn match_and_capture(&mut self, pattern: PatternId, subject: &Bytes) -> bool {
        if !self.test_regex(pattern, subject) {
            return false;
        }
        if let Some(tracker) = &mut self.state.inputs {
            tracker.on_match();
        }
        let mut captures = Captures { pattern, subject: subject.clone(), groups: None };
        for &(group, variable) in &self.server.patterns[pattern].group_variables {
            let value = captures.group(self.server, group).unwrap_or_default();
            self.set_variable(variable, subject.slice_ref(value));
        }
        self.state.current.captures = Some(captures);
        true
    }

    /// Returns the bytes that `write` produces.
    pub(super) fn build_bytes(&mut self, write: impl FnOnce(&mut Self, &mut BytesMut)) -> Bytes {
        let mut buffer = std::mem::take(&mut self.state.buffer);
        if buffer.capacity() < 64 {
            buffer = BytesMut::with_capacity(512);
        }
        write(self, &mut buffer);
        let value = buffer.split().freeze();
        self.state.buffer = buffer;
        value
    }
}
