//! Troubleshooting hints for requests that are not routed as the user expects.

use std::sync::Arc;

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::Router;
use http::header::{CONTENT_TYPE, HeaderName};
use proxy::EntryPointSettings;
use routing::Route;
use routing::compile::{CompileError, ObjectStatus, RouterInfo, effective_priority};
use routing::rule::{RequestMatching, RequestView};
use rule_language::{Rule, RuleSyntax};
use telemetry::ReasonCode;

use crate::entry_point_checks::Admission;
use crate::request::ParsedRequest;
use crate::router_matching::is_for_hostname;
use crate::{ExplainableConfig, Explanation, RecentlyRemovedRouter, TroubleshootingHint};

/// The inputs for computing hints.
pub(crate) struct HintContext<'a> {
    pub(crate) config: &'a ExplainableConfig,
    pub(crate) request: &'a ParsedRequest<'a>,
    pub(crate) entry_point: &'a EntryPointSettings,
    /// The router that matched.
    pub(crate) matched_route: Option<&'a Arc<Route>>,
    pub(crate) explanation: &'a Explanation,
}

impl HintContext<'_> {
    /// Collects the hints, most important first.
    pub(crate) fn collect_hints(&self) -> Vec<TroubleshootingHint> {
        let mut hints = self.disabled_router_hints();
        hints.extend(self.removed_router_hints());
        if self.has_response_reason(ReasonCode::NoRouterMatched) {
            hints.extend(self.other_listener_hints());
            hints.extend(self.same_host_hints());
        }
        hints.extend(self.encoded_character_hint());
        hints.extend(self.misdirected_hint());
        hints.extend(self.trusted_list_hint());
        hints.extend(self.dropped_headers_hint());
        hints.extend(self.grpc_hint());
        hints.extend(self.shadowed_router_hints());
        hints
    }

    fn has_response_reason(&self, reason: ReasonCode) -> bool {
        let response = self.explanation.answer.as_ref();
        response.and_then(|response| response.reason.as_deref()) == Some(reason.as_str())
    }

    /// Reports disabled routers that would otherwise take precedence.
    fn disabled_router_hints(&self) -> Vec<TroubleshootingHint> {
        let arrival = Admission::new(self.config, self.request, self.entry_point);
        let Ok(request) = &arrival.request else { return Vec::new() };
        let view = RequestView::new(request, &arrival.connection);
        let best = self.explanation.routers.iter().find(|router| router.matches);
        let goes_first =
            |router: &Router| best.is_none_or(|best| effective_priority(router) > best.priority);
        let here = &self.entry_point.name;
        let routers = self.config.runtime.routers.iter();
        let disabled = routers.filter(|(_, info)| info.status == ObjectStatus::Disabled);
        let would_take = disabled.filter_map(|(name, info)| {
            let router = &*info.router;
            let names = &router.entry_points;
            let is_here = (names.is_empty() || names.iter().any(|name| **name == **here))
                && (router.tls.is_some() == self.request.is_tls || !router.parent_refs.is_empty());
            let verb = match Rule::parse(&router.rule, RuleSyntax::from_name(&router.rule_syntax)) {
                Ok(rule) if !rule.matches(&view) => return None,
                Ok(_) if best.is_some_and(|best| best.name == **name) => "matches",
                Ok(_) if !goes_first(router) => return None,
                Ok(_) if is_here => "would match",
                // Its rule or entry point is unknown, but it may be the intended router.
                _ if best.is_none() => "may be intended for",
                _ => return None,
            };
            Some(self.describe_disabled_router(name, info, verb))
        });
        would_take.take(HINTS_MAX).collect()
    }

    /// Reports removed routers that would otherwise take precedence, such as those of a stopped
    /// container.
    fn removed_router_hints(&self) -> Vec<TroubleshootingHint> {
        let arrival = Admission::new(self.config, self.request, self.entry_point);
        let Ok(request) = &arrival.request else { return Vec::new() };
        let view = RequestView::new(request, &arrival.connection);
        let best = self.explanation.routers.iter().find(|router| router.matches);
        let would_take = self.config.removed_routers.iter().filter(|removed| {
            let RouterInfo { router, entry_points, .. } = &removed.info;
            let is_here = entry_points.contains(&self.entry_point.name)
                && router.tls.is_some() == self.request.is_tls
                && router.parent_refs.is_empty();
            is_here
                && !self.config.runtime.routers.contains_key(&removed.name)
                && best.is_none_or(|best| effective_priority(router) > best.priority)
                && Rule::parse(&router.rule, RuleSyntax::from_name(&router.rule_syntax))
                    .is_ok_and(|rule| rule.matches(&view))
        });
        let hints = would_take.map(|RecentlyRemovedRouter { name, removed_at: time, .. }| {
            let time = util::unix_seconds(*time);
            let time = util::rfc3339::format(i64::try_from(time).unwrap_or_default());
            let mut text =
                format!("router {name:?} would match this request, but was removed at {time}");
            if config::static_config::is_docker_provider(routing::provider_of(name)) {
                text.push_str(" (check that its container is running and healthy)");
            }
            TroubleshootingHint { text, place: None }
        });
        hints.take(HINTS_MAX).collect()
    }

    fn describe_disabled_router(
        &self,
        name: &str,
        info: &RouterInfo,
        verb: &str,
    ) -> TroubleshootingHint {
        let written = self.config.object_locator.configured_name(name);
        let objects = [name, written].map(|name| Some((ConfigObjectKind::Router, name)));
        let mut diagnostics = self.config.diagnostics.iter();
        let found = diagnostics.find(|found| objects.contains(&found.dynamic_object()));
        let fate = if info.fails_closed { "disabled and fails closed" } else { "skipped" };
        let what = format!("router {name:?} {verb} this request, but is {fate}");
        match found {
            Some(found) => {
                let hint = found.hint.as_ref().map(|hint| format!(" ({hint})")).unwrap_or_default();
                TroubleshootingHint {
                    text: format!("{what}: {}{hint}", found.message),
                    place: found.place.as_ref().map(ToString::to_string),
                }
            }
            None => {
                let errors = info.errors.iter().map(CompileError::plain_message);
                let errors = errors.collect::<Vec<_>>().join("; ");
                self.router_hint(name, format!("{what}: {errors}"))
            }
        }
    }

    /// Reports routers that match the request with the other scheme, on another entry point, or both.
    fn other_listener_hints(&self) -> Vec<TroubleshootingHint> {
        let takes = |candidate: &ParsedRequest<'_>, settings: &EntryPointSettings| {
            let route =
                Admission::new(self.config, candidate, settings).match_route(self.config)?;
            (!route.name.ends_with("@internal")).then(|| route.name.to_string())
        };
        let other = self.request.with_tls_toggled();
        if let Some(name) = takes(&other, self.entry_point) {
            let text = match self.request.is_tls {
                true => {
                    format!(
                        "router {name:?} matches this request only without TLS: it has no tls option"
                    )
                }
                false => format!(
                    "router {name:?} matches this request only over TLS: it has the tls option"
                ),
            };
            return vec![self.router_hint(&name, text)];
        }
        let others =
            self.config.entry_points.iter().filter(|other| other.name != self.entry_point.name);
        let found = others.filter_map(|entry_point| {
            let other_scheme = if other.is_tls { " over TLS" } else { " without TLS" };
            let (name, scheme) = (takes(self.request, entry_point).zip(Some("")))
                .or_else(|| takes(&other, entry_point).zip(Some(other_scheme)))?;
            let text = format!(
                "router {name:?} matches this request{scheme} on entry point {:?} ({})",
                entry_point.name,
                entry_point.describe_address()
            );
            Some(self.router_hint(&name, text))
        });
        found.take(HINTS_MAX).collect()
    }

    /// Reports why the routers of the request's hostname do not match, as for a wrong path.
    fn same_host_hints(&self) -> Vec<TroubleshootingHint> {
        let arrival = Admission::new(self.config, self.request, self.entry_point);
        let routers = self.config.snapshot.routers(&arrival.connection);
        let (Ok(request), Some(routers)) = (&arrival.request, routers) else { return Vec::new() };
        let view = RequestView::new(request, &arrival.connection);
        let own = routers.entries().filter(|entry| is_for_hostname(&entry.rule, &view));
        let hints = own.filter_map(|entry| {
            let (name, why) = (&*entry.route.name, entry.rule.explain_mismatch(&view)?);
            Some(self.router_hint(name, format!("router {name:?} has this hostname, but {why}")))
        });
        hints.take(HINTS_MAX).collect()
    }

    /// Names the option that would allow a denied encoded character.
    fn encoded_character_hint(&self) -> Option<TroubleshootingHint> {
        let route =
            self.matched_route.filter(|_| self.has_response_reason(ReasonCode::DeniedCharacter))?;
        let path = &self.explanation.request.path;
        let is_in = |character: &u8| path.contains(&format!("%{character:02X}"));
        let character = route.denied_characters.0.iter().find(|character| is_in(character))?;
        let option = match character {
            b'/' => "Slash",
            b'\\' => "BackSlash",
            0 => "NullCharacter",
            b';' => "Semicolon",
            b'%' => "Percent",
            b'?' => "QuestionMark",
            _ => "Hash",
        };
        let text = format!(
            "entry point {:?} rejects %{character:02X} in paths unless \
             http.encodedCharacters.allowEncoded{option} is true",
            self.entry_point.name
        );
        Some(TroubleshootingHint { text, place: None })
    }

    /// Explains why the connection cannot serve the requested host (421).
    fn misdirected_hint(&self) -> Option<TroubleshootingHint> {
        if !self.has_response_reason(ReasonCode::MisdirectedRequest) {
            return None;
        }
        let Some(route) = self.matched_route else {
            let text = format!(
                "the connection was opened for {}; a connection for {} goes to a TCP router or uses \
                 different TLS options",
                self.request.host(),
                self.explanation.request.host,
            );
            return Some(TroubleshootingHint { text, place: None });
        };
        let settled = self.explanation.tls.as_ref()?.options.as_ref()?;
        let text = format!(
            "the handshake for {} selected the TLS options {settled}, but router {:?} requires {}",
            self.request.host(),
            route.name,
            route.tls_options.as_deref().unwrap_or_default(),
        );
        Some(self.router_hint(&route.name, text))
    }

    /// Reports a missing list of trusted proxies, or the entry that makes the client one.
    fn trusted_list_hint(&self) -> Option<TroubleshootingHint> {
        let settings = self.entry_point;
        let options = [
            settings.proxy_protocol.as_ref().map(|it| &it.trusted_ips.lists),
            settings.http.client_address.as_ref().map(|it| &it.trusted_ips.lists),
            Some(&settings.http.forwarded.trusted_lists),
        ];
        let peer = self.request.client_ip;
        let text = options.into_iter().flatten().find_map(|lists| {
            if let Some(name) = lists.find_missing() {
                return Some(format!("address list {name:?} of trusted proxies is missing"));
            }
            let entry = lists.describe_entry(peer, std::time::SystemTime::now())?;
            Some(format!("{peer} is a trusted proxy: {entry}"))
        })?;
        Some(TroubleshootingHint { text, place: None })
    }

    /// Reports forwarded headers from an untrusted client.
    fn dropped_headers_hint(&self) -> Option<TroubleshootingHint> {
        let headers = self.request.original.headers.iter().map(|(name, _)| name);
        let is_forwarded = |name: &&String| {
            let name = name.to_ascii_lowercase();
            name.starts_with("x-forwarded-") || name == "x-real-ip"
        };
        let name = headers.clone().find(is_forwarded)?;
        if self.entry_point.http.forwarded.trusts(self.request.client_ip) {
            return None;
        }
        let text = format!(
            "{name} is dropped: {} is not in forwardedHeaders.trustedIPs of entry point {:?}",
            self.request.client_ip, self.entry_point.name
        );
        Some(TroubleshootingHint { text, place: None })
    }

    /// Reports servers whose scheme cannot carry gRPC.
    fn grpc_hint(&self) -> Option<TroubleshootingHint> {
        let headers = &self.request.original.headers;
        let is_grpc = headers.iter().any(|(name, value)| {
            HeaderName::from_bytes(name.as_bytes()).is_ok_and(|name| name == CONTENT_TYPE)
                && value.starts_with("application/grpc")
                && !value.starts_with("application/grpc-web")
        });
        let server = self.explanation.servers.iter().find(|server| server.url.starts_with("http:"));
        let server = server.filter(|_| is_grpc)?;
        let text = format!(
            "{} uses HTTP/1.1, which cannot carry gRPC: use h2c:// or https://",
            server.url
        );
        Some(TroubleshootingHint { text, place: None })
    }

    /// Reports the next router that also matches but has a lower priority, a common surprise.
    fn shadowed_router_hints(&self) -> Vec<TroubleshootingHint> {
        let arrival = Admission::new(self.config, self.request, self.entry_point);
        let (Some(found), Ok(request)) = (self.matched_route, &arrival.request) else {
            return Vec::new();
        };
        let Some(routers) = self.config.snapshot.routers(&arrival.connection) else {
            return Vec::new();
        };
        if routers.find_takeover(request, &arrival.connection).is_some() {
            return Vec::new();
        }
        let view = RequestView::new(request, &arrival.connection);
        let mut entries = routers.entries().skip_while(|entry| !Arc::ptr_eq(&entry.route, found));
        let Some(first) = entries.next() else { return Vec::new() };
        let later = entries
            .filter(|entry| !entry.route.name.ends_with("@internal") && entry.rule.matches(&view));
        let hints = later.map(|entry| {
            let name = &*entry.route.name;
            let info = self.config.runtime.routers.get(name);
            let is_default = info.is_some_and(|info| info.router.priority == 0);
            let length = if is_default { ", the length of its rule" } else { "" };
            let text = format!(
                "router {name:?} also matches, but has priority {}{length}; priority {} takes precedence",
                entry.priority, first.priority
            );
            self.router_hint(name, text)
        });
        hints.take(1).collect()
    }

    fn router_hint(&self, name: &str, text: String) -> TroubleshootingHint {
        let place = self.config.object_locator.locate(ConfigObjectKind::Router, name, "");
        TroubleshootingHint { text, place: place.map(|place| place.to_string()) }
    }
}

/// Maximum number of hints of one kind.
const HINTS_MAX: usize = 3;
