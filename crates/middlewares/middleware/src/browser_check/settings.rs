//! Validation of the `browserCheck` options.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use arc_swap::ArcSwap;
use auth::CookieCipher;
use config::dynamic::BrowserCheck as Settings;
use exchange::IpRanges;
use exchange::{ConnectionCacheKey, MiddlewareBuildContext, to_final_status};
use telemetry::browser_check::BrowserCheckStats;

use super::challenge::ChallengeSigner;
use super::challenge_page::ChallengePage;
use super::crawlers::{CrawlerAllowlist, ReverseDnsCache};
use super::known_clients::KnownClients;
use super::path_patterns::PathPatterns;
use super::resource_quota::ResourceQuota;
use super::signed_crawlers::SignedCrawlers;
use super::sliding_counts::{SlidingCounts, THRESHOLD_MAX};
use super::user_agent_denylist::UserAgentDenylist;
use super::{BrowserCheck, When};
use crate::authentication::{check_secret, resolve_all};
use crate::shared::client_address::IpStrategy;

/// Paths that browsers and crawlers request automatically.
const EXEMPT_PATHS: [&str; 4] = ["/.well-known/", "/robots.txt", "/favicon.ico", "/sitemap.xml"];
const DAY: Duration = Duration::from_secs(86_400);

impl BrowserCheck {
    pub(crate) fn new(
        settings: &Settings,
        context: &mut dyn MiddlewareBuildContext,
    ) -> Result<Self, String> {
        let Settings {
            when,
            busy,
            load,
            effort,
            lasts,
            without,
            only,
            allow,
            refuse,
            from,
            ip_strategy,
            secret,
            scripts,
            status,
            page,
        } = resolve_all(settings, context)?;
        let when = match when.to_ascii_lowercase().as_str() {
            "" | "busy" => When::Busy,
            "report" => When::Report,
            "always" => When::Always,
            _ => {
                return Err(format!(
                    "when: invalid value {when:?}: expected report, busy or always"
                ));
            }
        };
        let allows_no_script_wait = match scripts.to_ascii_lowercase().as_str() {
            "" => true,
            "required" => false,
            _ => return Err(format!("scripts: invalid value {scripts:?}: expected required")),
        };
        if !busy.per.eq_ignore_ascii_case("network") {
            return Err(format!("busy.per: invalid value {:?}: expected network", busy.per));
        }
        if !(0..=THRESHOLD_MAX).contains(&busy.requests) {
            return Err(format!(
                "busy.requests: {} is not between 0 and {THRESHOLD_MAX}",
                busy.requests
            ));
        }
        let period = busy.period.as_std();
        if period < Duration::from_secs(1) {
            return Err(format!("busy.period: {} is shorter than a second", busy.period));
        }
        if !(0.0..=1.0).contains(&load) {
            return Err(format!("load: {load} is not between 0 and 1"));
        }
        let effort = u8::try_from(effort).ok().filter(|effort| (1..=6).contains(effort));
        let status = to_final_status(status).filter(|it| it.is_success() || it.as_u16() >= 400);
        check_secret("secret", &secret)?;
        let paths = |option, texts: &[String]| PathPatterns::new(option, texts);
        let proofs =
            context.get_or_create_state("browserCheck names", || Ok(ReverseDnsCache::new(None)))?;
        let denied_agents = UserAgentDenylist::new(&refuse)?;
        let signed_crawlers = SignedCrawlers::new(&allow, context)?;
        let stats = BrowserCheckStats::new(SystemTime::now());
        context.expose_state(Arc::clone(&stats) as Arc<_>);
        Ok(Self {
            mode: when,
            signer: ChallengeSigner {
                cipher: CookieCipher::new(&secret),
                difficulty: effort.ok_or("effort: must be between 1 and 6")?,
                pass_ttl_seconds: parse_seconds(&lasts)?,
                allows_no_script_wait,
            },
            cache_key: ConnectionCacheKey::default(),
            builtin_exempt_paths: paths("", &EXEMPT_PATHS.map(str::to_owned))?,
            excluded_paths: paths("without", &without)?,
            included_paths: paths("only", &only)?,
            ip_strategy: IpStrategy::new(ip_strategy.as_ref())?,
            exempt_ranges: IpRanges::parse(&from).map_err(|error| format!("from: {error}"))?,
            allowed_crawlers: CrawlerAllowlist::new(&allow, proofs)?,
            signed_crawlers,
            robots_txt: denied_agents.robots_txt().map(Into::into),
            denied_agents,
            network_request_counts: SlidingCounts::new(period),
            busy_threshold: busy.requests.unsigned_abs(),
            known_clients: context
                .get_or_create_state("browserCheck clients", || Ok(KnownClients::default()))?,
            quota: ResourceQuota::new(),
            load_threshold: load as f32,
            page: ChallengePage::load(&page, context)?,
            challenge_status: status.ok_or("status: must be 2xx, or 400 or higher")?,
            services_by_router: ArcSwap::default(),
            stats,
            started_at: Instant::now(),
        })
    }
}

/// Parses a number of days, such as `7d`, or a duration, into seconds.
fn parse_seconds(text: &str) -> Result<u64, String> {
    let days = text.trim().strip_suffix('d').map(|days| days.parse::<u32>().map(|days| DAY * days));
    let lasts = match days {
        Some(lasts) => lasts.map_err(|_| format!("lasts: invalid number of days {text:?}"))?,
        None => {
            let lasts =
                config::Duration::parse(text.trim()).map_err(|error| format!("lasts: {error}"))?;
            lasts.as_std()
        }
    };
    match lasts.as_secs() {
        0 => Err(format!("lasts: {text:?} is shorter than a second")),
        seconds => Ok(seconds),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fixture::FakeBuildContext;

    fn check(settings: Value, expected: Result<(), &str>) {
        let read = serde_json::from_value(settings.clone()).expect("options");
        let built = BrowserCheck::new(&read, &mut FakeBuildContext::default());
        assert_eq!(built.map(drop), expected.map_err(str::to_owned), "{settings}");
    }

    #[test]
    fn all_settings_are_optional() {
        check(json!({}), Ok(()));
        check(json!({"busy": {"requests": 0, "period": "1h"}, "load": 0, "lasts": "12h"}), Ok(()));
    }

    #[test]
    fn invalid_settings_are_rejected() {
        check(
            json!({"when": "often"}),
            Err("when: invalid value \"often\": expected report, busy or always"),
        );
        check(
            json!({"scripts": "optional"}),
            Err("scripts: invalid value \"optional\": expected required"),
        );
        check(json!({"allow": ["https://"]}), Err("allow: \"https://\": missing hostname"));
        check(json!({"effort": 7}), Err("effort: must be between 1 and 6"));
        check(json!({"lasts": "xd"}), Err("lasts: invalid number of days \"xd\""));
        check(json!({"lasts": "0d"}), Err("lasts: \"0d\" is shorter than a second"));
        check(json!({"load": 80}), Err("load: 80 is not between 0 and 1"));
        check(json!({"status": 302}), Err("status: must be 2xx, or 400 or higher"));
        check(
            json!({"busy": {"per": "address"}}),
            Err("busy.per: invalid value \"address\": expected network"),
        );
        check(
            json!({"busy": {"requests": -1}}),
            Err("busy.requests: -1 is not between 0 and 1000000"),
        );
        check(json!({"busy": {"period": "1ms"}}), Err("busy.period: 1ms is shorter than a second"));
    }

    #[test]
    fn short_secret_is_rejected() {
        let settings = serde_json::from_value(json!({"secret": "short"})).expect("options");
        let built = BrowserCheck::new(&settings, &mut FakeBuildContext::default());
        assert!(built.is_err_and(|error| error.starts_with("secret has fewer than 16")));
    }
}
