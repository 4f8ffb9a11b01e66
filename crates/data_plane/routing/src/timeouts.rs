//! The compiled timeouts of routers and transports. Zero and negative values mean no timeout.

use std::time::Duration;

use config::dynamic::{ForwardingTimeouts, Router, RouterRespondingTimeouts};

/// A router's timeouts. Both start when the router receives the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RouterTimeouts {
    /// Bounds the request body.
    pub read: TimeoutOverride,
    /// Bounds the whole exchange.
    pub write: TimeoutOverride,
}

impl RouterTimeouts {
    /// Returns `None` if the router keeps both of the entry point's timeouts.
    pub(crate) fn new(router: &Router) -> Result<Option<Self>, String> {
        let RouterRespondingTimeouts { read_timeout, write_timeout } =
            router.responding_timeouts.unwrap_or_default();
        match (read_timeout, write_timeout) {
            (None, None) => Ok(None),
            (Some(read), Some(write)) if nonzero_timeout(write).is_some() && read > write => {
                Err(format!("readTimeout ({read}) exceeds writeTimeout ({write})"))
            }
            (read, write) => Ok(Some(Self {
                read: TimeoutOverride::new(read),
                write: TimeoutOverride::new(write),
            })),
        }
    }
}

/// How a router changes one of the entry point's timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeoutOverride {
    Inherited,
    Unlimited,
    Limited(Duration),
}

impl TimeoutOverride {
    fn new(setting: Option<config::Duration>) -> Self {
        setting.map_or(Self::Inherited, |it| {
            nonzero_timeout(it).map_or(Self::Unlimited, Self::Limited)
        })
    }

    /// Returns the router's own limit, if it has one.
    pub fn limit(self) -> Option<Duration> {
        match self {
            Self::Limited(limit) => Some(limit),
            Self::Inherited | Self::Unlimited => None,
        }
    }
}

/// The timeouts of one attempt on an established upstream connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AttemptTimeouts {
    /// The longest pause in the response.
    pub read: Option<Duration>,
    /// The longest time for which the upstream may accept no request bytes.
    pub write: Option<Duration>,
    /// The time from the first request byte to the last response byte.
    pub total: Option<Duration>,
}

impl AttemptTimeouts {
    /// Returns `None` if none of them is set.
    pub(crate) fn new(settings: &ForwardingTimeouts) -> Option<Self> {
        let (read, write) =
            (nonzero_timeout(settings.read_timeout), nonzero_timeout(settings.write_timeout));
        let total = nonzero_timeout(settings.attempt_timeout);
        read.or(write).or(total).map(|_| Self { read, write, total })
    }
}

fn nonzero_timeout(setting: config::Duration) -> Option<Duration> {
    Some(setting.as_std()).filter(|limit| !limit.is_zero())
}

#[cfg(test)]
mod tests {
    use super::TimeoutOverride::{Inherited, Limited, Unlimited};
    use super::*;
    use crate::testing;

    fn compiled(read: Option<i64>, write: Option<i64>) -> Result<Option<RouterTimeouts>, String> {
        let [read_timeout, write_timeout] =
            [read, write].map(|it| it.map(config::Duration::from_secs));
        let responding_timeouts = Some(RouterRespondingTimeouts { read_timeout, write_timeout });
        RouterTimeouts::new(&Router { responding_timeouts, ..Router::default() })
    }

    #[test]
    fn unset_timeout_inherits_and_non_positive_disables() {
        let both = |read, write| Ok(Some(RouterTimeouts { read, write }));
        let second = Limited(Duration::from_secs(1));
        assert_eq!(compiled(None, None), Ok(None));
        assert_eq!(compiled(Some(0), None), both(Unlimited, Inherited));
        assert_eq!(compiled(Some(1), Some(-1)), both(second, Unlimited));
        assert_eq!(compiled(Some(1), Some(1)), both(second, second));
    }

    #[test]
    fn child_router_cannot_override_ancestor_timeouts() {
        let yaml = "
http:
  routers:
    root@x: {entryPoints: [web], rule: Path(`/`), respondingTimeouts: {writeTimeout: 9s}}
    middle@x: {parentRefs: [root], rule: Path(`/`)}
    plain@x: {parentRefs: [middle], rule: Path(`/`), service: s}
    timed@x: {parentRefs: [middle], rule: Path(`/`), service: s, respondingTimeouts: {readTimeout: 1s}}
  services:
    s@x: {loadBalancer: {servers: [{url: 'http://10.0.0.1'}]}}
";
        let output = testing::compile_config(&testing::parse_config(yaml), None);
        let invalid =
            output.runtime_status.routers.iter().filter(|(_, info)| !info.errors.is_empty());
        assert_eq!(invalid.map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["timed@x"]);
    }

    #[test]
    fn a_read_timeout_above_the_write_timeout_is_an_error() {
        let error = "readTimeout (2s) exceeds writeTimeout (1s)".to_owned();
        assert_eq!(compiled(Some(2), Some(1)), Err(error));
    }
}
