//! `/api/traffic/history`: up to 24 hours of the total traffic, or that of one object. Sites also
//! have daily totals.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use api_http::response::ApiResponse;
use http::StatusCode;
use serde_json::json;
use site_status::SiteIndex;
use telemetry::traffic::{BlockPeriod, SiteRouter, TrafficArchive, TrafficScope};
use util::CompactSort;

use super::traffic::{SeriesView, format_time};
use super::traffic_series::{MAIN, SeriesSet};
use crate::cluster_view::NodeReplies;
use crate::list_query::parse_strict_parameters;

struct HistoryQuery {
    range: Duration,
    since: Option<SystemTime>,
    object: Option<(TrafficScope, String)>,
    sites: BTreeSet<String>,
    period: BlockPeriod,
}

pub(crate) fn respond(
    archive: &TrafficArchive,
    index: impl FnOnce() -> Arc<SiteIndex>,
    query: Option<&str>,
    replies: &NodeReplies,
) -> ApiResponse {
    let set = match read(archive, index, query.unwrap_or_default()) {
        Ok(set) => set.merged(replies),
        Err(message) => return ApiResponse::error(StatusCode::BAD_REQUEST, &message),
    };
    let mut view = json!(SeriesView::new(&set.series[MAIN]));
    for (site, series) in set.series.iter().filter(|(name, _)| *name != MAIN) {
        view["sites"][site] = json!(SeriesView::new(series));
    }
    view["step"] = set.step.as_secs().into();
    view["end"] = format_time(set.end).into();
    view["now"] = format_time(SystemTime::now().min(set.end)).into();
    ApiResponse::json(&view)
}

/// Returns this node's history. The error is the message for the client.
pub(crate) fn read(
    archive: &TrafficArchive,
    index: impl FnOnce() -> Arc<SiteIndex>,
    query: &str,
) -> Result<SeriesSet, String> {
    let HistoryQuery { range, since, object, sites, period } = HistoryQuery::parse(query)?;
    let now = SystemTime::now();
    if sites.is_empty() {
        let object = object.as_ref().map(|(scope, name)| (*scope, &**name));
        let since = since.unwrap_or(SystemTime::UNIX_EPOCH);
        return Ok(SeriesSet::archived(archive.series(object, range, since, now)));
    }
    let index = index();
    let sum = |hostnames: Vec<&String>| {
        let sites = hostnames.into_iter().filter_map(|it| index.site(it));
        let mut routers = Vec::from_iter(sites.flat_map(|site| {
            let hostname = &site.hostname;
            site.outermost_routers()
                .map(move |router| SiteRouter { router: &router.name, hostname })
        }));
        routers.compact_sort_by_key(|it| it.router);
        archive.site_series(&routers, period, range, now)
    };
    let mut set = SeriesSet::archived(sum(sites.iter().collect()));
    sites.iter().for_each(|site| set.insert_archived(site.clone(), sum(vec![site])));
    Ok(set)
}

impl HistoryQuery {
    fn parse(query: &str) -> Result<Self, String> {
        let mut parsed = Self {
            range: TrafficArchive::RETENTION,
            since: None,
            object: None,
            sites: BTreeSet::new(),
            period: BlockPeriod::FiveMinutes,
        };
        let parameters = parse_strict_parameters(query)?;
        if parameters.contains_key("days") && parameters.contains_key("hours") {
            return Err("expected only one of days and hours".to_owned());
        }
        for (name, value) in parameters {
            let scope = match name.as_str() {
                "hours" => {
                    let hours = value.parse().ok().filter(|it| (1..=24).contains(it));
                    parsed.range = Duration::from_hours(hours.ok_or("hours: expected 1 to 24")?);
                    continue;
                }
                "days" => {
                    let days = value.parse::<u64>().ok().filter(|it| (1..=30).contains(it));
                    parsed.range = Duration::from_hours(24 * days.ok_or("days: expected 1 to 30")?);
                    parsed.period = BlockPeriod::Day;
                    continue;
                }
                "since" => {
                    let problem = "since: expected a time such as 2026-01-31T12:00:00Z";
                    parsed.since = Some(util::rfc3339::parse(&value).ok_or(problem)?);
                    continue;
                }
                "site" => {
                    parsed.sites = value.split(',').map(str::to_owned).collect();
                    if parsed.sites.len() > SITES_MAX || parsed.sites.contains(MAIN) {
                        return Err(format!("site: expected 1 to {SITES_MAX} hostnames"));
                    }
                    continue;
                }
                "entryPoint" => TrafficScope::EntryPoint,
                "router" => TrafficScope::Router,
                "service" => TrafficScope::Service,
                _ => return Err(format!("{name}: unknown parameter")),
            };
            if parsed.object.replace((scope, value)).is_some() {
                return Err("expected only one of entryPoint, router and service".to_owned());
            }
        }
        match (parsed.sites.is_empty(), &parsed.object, parsed.period) {
            (false, Some(_), _) => Err("site: cannot be combined with another object".to_owned()),
            (false, ..) if parsed.since.is_some() => {
                Err("site: cannot be combined with since".to_owned())
            }
            (true, _, BlockPeriod::Day) => Err("days: requires site".to_owned()),
            _ => Ok(parsed),
        }
    }
}

const SITES_MAX: usize = 100;
