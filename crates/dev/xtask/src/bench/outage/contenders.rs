//! The columns of the table: each proxy with each of its settings.

use super::rows::{Failure, Protocol, Row};
use crate::compared_proxies::{InstalledProxy, ProxyKind};

#[derive(Clone, Copy)]
pub(super) struct Contender<'a> {
    pub(super) proxy: &'a InstalledProxy,
    pub(super) settings: Settings,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Settings {
    /// At most a health check.
    Plain,
    /// The same with `balance random(2)`, HAProxy's default since 3.3.
    Random,
    /// Also the proxy's options for failover.
    Tuned,
}

impl Settings {
    pub(super) const ALL: [Self; 3] = [Self::Plain, Self::Random, Self::Tuned];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Random => "random",
            Self::Tuned => "tuned",
        }
    }
}

impl<'a> Contender<'a> {
    /// Returns `None` if the proxy is not configured with such settings here.
    pub(super) fn new(proxy: &'a InstalledProxy, settings: Settings) -> Option<Self> {
        let kind = proxy.proxy_kind;
        let exists = match settings {
            Settings::Plain => true,
            Settings::Random => kind == ProxyKind::Haproxy,
            Settings::Tuned => kind == ProxyKind::Haproxy || kind.reads_traefik_files(),
        };
        exists.then_some(Self { proxy, settings })
    }

    pub(super) fn title(self) -> String {
        let name = self.proxy.proxy_kind.name();
        match self.settings {
            Settings::Plain => name.to_owned(),
            settings => format!("{name} {}", settings.name()),
        }
    }

    pub(super) fn takes_part_in(self, row: Row) -> bool {
        let is_plain_http = row.protocol == Protocol::Http && row.failure != Failure::LossyLink;
        match (self.settings, self.proxy.proxy_kind) {
            (Settings::Plain, ProxyKind::Nginx | ProxyKind::Caddy) => is_plain_http,
            (Settings::Plain, _) => true,
            (Settings::Random, _) => is_plain_http,
            (Settings::Tuned, _) => is_plain_http && row.has_check,
        }
    }
}
