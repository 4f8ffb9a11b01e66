//! Tells a cache which properties of the client a block has used, and for what.
//!
//! Evaluating a variable notes its inputs. Each directive that keeps a value away from the response
//! then takes those notes. All others count as inputs of the response.

use exchange::{ClientInput, Exchange, InputEffect};
use http::HeaderName;
use http::header::{AUTHORIZATION, CONTENT_TYPE, REFERER};

use super::state::Run;
use crate::template::Variable;
use crate::tree::{Block, Step};

/// The inputs that a request's directives have read.
#[derive(Default)]
pub(super) struct InputTracker {
    /// Those that no directive has taken yet.
    pending: Vec<ClientInput>,
    /// Those of the defined variables, by index.
    by_variable: Vec<(usize, ClientInput)>,
    /// Those of the numbered captures.
    of_captures: Vec<ClientInput>,
    /// Whether an upstream gets a value that derives from the client's certificate.
    pub(super) passes_certificate: bool,
}

impl InputTracker {
    /// Returns a tracker if a cache before the block needs it, or if one behind the block may need
    /// to know of a certificate.
    #[inline]
    pub(super) fn if_needed(exchange: &Exchange) -> Option<Box<Self>> {
        let tls = exchange.connection.tls.as_ref();
        let has_certificate = tls.is_some_and(|tls| tls.client_subject.is_some());
        // A block gets the target as the client spelled it.
        (exchange.cache_notes.fetch_log.is_some() || has_certificate).then(|| {
            Box::new(Self { pending: vec![ClientInput::TargetSpelling], ..Self::default() })
        })
    }

    #[cold]
    pub(super) fn on_read(&mut self, variable: &Variable) {
        let Variable::Defined(index) = variable else {
            return self.add_pending(input_of(variable));
        };
        let known = self.by_variable.iter().filter(|(other, _)| other == index);
        let inputs: Vec<_> = known.map(|(_, input)| input.clone()).collect();
        self.add_pending(inputs);
    }

    /// Makes the pending inputs those of a defined variable.
    #[cold]
    pub(super) fn on_set(&mut self, index: usize) {
        for entry in self.pending.iter().map(|input| (index, input.clone())) {
            if !self.by_variable.contains(&entry) {
                self.by_variable.push(entry);
            }
        }
    }

    /// Makes the pending inputs those of the numbered captures.
    #[cold]
    pub(super) fn on_match(&mut self) {
        self.of_captures.clone_from(&self.pending);
    }

    #[cold]
    pub(super) fn on_capture_read(&mut self) {
        self.add_pending(self.of_captures.clone());
    }

    fn add_pending(&mut self, inputs: impl IntoIterator<Item = ClientInput>) {
        for input in inputs {
            if !self.pending.contains(&input) {
                self.pending.push(input);
            }
        }
    }
}

impl Run<'_> {
    /// Reports the pending inputs as those of the response.
    #[inline]
    pub(super) fn settle_inputs(&mut self) {
        self.report_inputs(|| InputEffect::Response);
    }

    /// Reports the pending inputs.
    #[inline]
    pub(super) fn report_inputs(&mut self, effect: impl FnOnce() -> InputEffect) {
        let Some(tracker) = &mut self.state.inputs else { return };
        let effect = effect();
        for input in tracker.pending.drain(..) {
            tracker.passes_certificate |=
                input == ClientInput::Certificate && effect != InputEffect::Response;
            self.exchange.record_dependency(input, effect.clone());
        }
    }

    /// Returns a mark for [`Self::narrow_inputs`].
    #[inline]
    pub(super) fn pending_input_count(&self) -> usize {
        self.state.inputs.as_ref().map_or(0, |tracker| tracker.pending.len())
    }

    /// Replaces the inputs that were read since a mark with the test that was their only use.
    #[inline]
    pub(super) fn narrow_inputs(
        &mut self,
        mark: usize,
        test: impl FnOnce(&Self) -> Option<ClientInput>,
    ) {
        if self.state.inputs.is_some()
            && let Some(test) = test(self)
            && let Some(tracker) = &mut self.state.inputs
        {
            tracker.pending.truncate(mark);
            tracker.add_pending([test]);
        }
    }

    /// Drops the pending inputs, whose value has no effect by itself.
    #[inline]
    pub(super) fn discard_inputs(&mut self) {
        if let Some(tracker) = &mut self.state.inputs {
            tracker.pending.clear();
        }
    }

    /// Takes the inputs of a condition, if its block only sets variables. They then depend on the
    /// condition, whether or not it holds.
    #[inline]
    pub(super) fn take_condition_inputs(&mut self, block: &Block) {
        let Some(tracker) = &mut self.state.inputs else { return };
        let steps = || block.rewrite_steps.iter().map(|(_, step)| step);
        if steps().next().is_none() || !steps().all(|step| matches!(step, Step::Set(..))) {
            return self.settle_inputs();
        }
        for step in steps() {
            if let Step::Set(index, _) = step {
                tracker.on_set(*index);
            }
        }
        // The block may also add headers, and the few outcomes of a test cost few hits.
        tracker.pending.retain(|input| matches!(input, ClientInput::Test(_)));
        self.settle_inputs();
    }
}

/// Returns `None` for a variable that the cache key covers, or that does not depend on the client.
pub(super) fn input_of(variable: &Variable) -> Option<ClientInput> {
    use Variable as V;
    Some(match variable {
        V::Header(name) => ClientInput::Header(HeaderName::from_bytes(name.as_bytes()).ok()?),
        V::Cookie(name) => ClientInput::Cookie(name.clone()),
        V::ContentType => ClientInput::Header(CONTENT_TYPE),
        V::RemoteUser => ClientInput::Header(AUTHORIZATION),
        V::InvalidReferer => ClientInput::Header(REFERER),
        V::RemoteAddress | V::RemotePort | V::PeerAddress | V::ForwardedFor => ClientInput::Address,
        V::RequestLine | V::Protocol | V::Http2 | V::Http3 | V::TlsProtocol => {
            ClientInput::Protocol
        }
        V::Scheme | V::Https | V::ServerPort => ClientInput::Listener,
        V::TlsClientSubject => ClientInput::Certificate,
        // The URL.
        V::Argument(_) | V::Uri | V::Args | V::IsArgs | V::RequestUri | V::Method => return None,
        V::Host | V::HttpHost | V::RequestPort | V::IsRequestPort | V::TlsServerName => {
            return None;
        }
        V::Filename | V::ScriptName | V::PathInfo => return None,
        // A cache passes on only requests without a body or an upgrade.
        V::Upgrade | V::Connection | V::ContentLength | V::TransferEncoding => return None,
        // The configuration and the response.
        V::Defined(_) | V::Constant(_) | V::ServerAddress | V::ServerName => return None,
        V::DocumentRoot | V::RealRoot | V::ProxyHost | V::ProxyPort => return None,
        V::SentHeader(_) | V::UpstreamHeader(_) | V::UpstreamCookie(_) => return None,
        V::Status | V::UpstreamStatus | V::CacheStatus => return None,
        // Any client could get the same value.
        V::RequestId | V::Milliseconds => return None,
    })
}
