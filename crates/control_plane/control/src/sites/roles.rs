//! Recognizes the routers of a site.
//!
//! The site form marks each child's role at the start of its `description`. Names count only for
//! routers without a mark, which saved files may still have.

use std::sync::Arc;

use config::dynamic::{ObjectMap, Router};
use rule_language::{Rule, RuleSyntax};

/// The job of a router below a site's own.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum SiteRole {
    /// A part of the site with its own upstream.
    Path,
    /// The sibling of the paths, which leads to the main service.
    Fallback,
    /// The login of a site that has exemptions.
    Login,
    /// The sibling of the login, for the exempt requests.
    Exemption,
    /// The client addresses that get staging.
    Staging,
    /// The requests with a rate limit.
    Limited,
    /// Their sibling, for all other requests.
    Unlimited,
}

impl SiteRole {
    /// Returns the role for protection, to which staging and a rate limit are just paths. `name` is
    /// qualified.
    pub(crate) fn of(name: &str, router: &Router) -> Option<Self> {
        Some(match Self::in_file(name.strip_suffix(FILE)?, router)? {
            Self::Staging | Self::Limited => Self::Path,
            Self::Unlimited => Self::Fallback,
            role => role,
        })
    }

    /// Returns the role that the form edits. Unlike protection, it takes no merely similar name
    /// for a fallback.
    pub(super) fn in_form(name: &str, router: &Router) -> Option<Self> {
        let numbered = name.rsplit_once('-').filter(|(_, number)| number.parse::<u32>().is_ok());
        let is_fallback_name = numbered.map_or(name, |(stem, _)| stem).ends_with(FALLBACK);
        let is_marked = MARKS.iter().any(|(_, mark, _)| router.description.starts_with(mark));
        let role = Self::in_file(name, router)?;
        (role != Self::Fallback || is_marked || is_fallback_name).then_some(role)
    }

    fn in_file(name: &str, router: &Router) -> Option<Self> {
        let is_child = !router.parent_refs.is_empty();
        match MARKS.iter().find(|(_, mark, _)| is_child && router.description.starts_with(mark)) {
            Some((.., role)) => Some(*role),
            None if split_rule(router).is_some() => name.contains(PATH).then_some(Self::Path),
            None => (is_child && name.contains(FALLBACK)).then_some(Self::Fallback),
        }
    }
}

/// Returns `true` if a router asks for periodic checks of its sites.
pub fn is_marked_monitored(router: &Router) -> bool {
    router.description.starts_with("Monitored site")
}

/// Returns the marks that the form writes, each with its name in the API.
pub fn description_marks() -> impl Iterator<Item = (&'static str, &'static str)> {
    MARKS
        .iter()
        .map(|(name, mark, _)| (*name, *mark))
        .chain([("stagingServers", STAGING_SERVERS), ("switchedOff", SWITCHED_OFF)])
}

/// Returns `true` for the child router that sends listed addresses to a site's staging side.
pub fn is_staging_router(router: &Router) -> bool {
    !router.parent_refs.is_empty() && router.description.starts_with(STAGING)
}

/// Returns `true` for the sibling of a site's rate limit. It gets no request while the limit covers
/// the whole site.
pub(crate) fn is_unlimited_router(router: &Router) -> bool {
    !router.parent_refs.is_empty() && router.description.starts_with(UNLIMITED)
}

/// Returns the middlewares that the form keeps for a site while their switches are off.
pub(crate) fn switched_off_middlewares(router: &Router) -> impl Iterator<Item = &str> {
    let list = router.description.split_once(SWITCHED_OFF).map_or("", |(_, list)| list);
    list.split('`').skip(1).step_by(2)
}

/// Returns the unqualified names that the site of a top-level path may have.
pub(crate) fn site_names(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices(PATH).map(|(at, _)| &path[..at])
}

/// Finds the site of a top-level path.
pub(crate) fn site_by_name<'a>(
    routers: &'a ObjectMap<Arc<Router>>,
    name: &str,
    path: &Router,
) -> Option<(String, &'a Arc<Router>)> {
    site_names(name).find_map(|site| {
        let site = [site, FILE].concat();
        let main = routers.get(&site)?;
        may_share_hostname(main, path).then_some((site, main))
    })
}

/// Recognizes the form's output by a description, which Traefik lacks, or else by the priority that
/// the form derives from the site's and the length of the path.
pub(crate) fn is_from_form(path: &Router, main: &Router) -> bool {
    if !path.parent_refs.is_empty() {
        return !main.description.is_empty();
    }
    let Some((hosts, prefix)) = split_rule(path) else { return false };
    let hosts = hosts.trim_end_matches(" && ");
    let hosts = hosts.strip_prefix('(').and_then(|it| it.strip_suffix(')')).unwrap_or(hosts);
    let length = |text: &str| i64::try_from(text.encode_utf16().count()).unwrap_or(i64::MAX);
    let base = path.priority.saturating_sub(length(" && PathPrefix(``)") + length(prefix));
    is_marked_monitored(main)
        || base > 0 && base == main.priority
        || hosts.split(" || ").chain([hosts]).any(|it| base > 0 && base == length(it))
}

/// For a rule as the form writes it for a path, returns the text before the path, and the path.
fn split_rule(router: &Router) -> Option<(&str, &str)> {
    let (start, rest) = router.rule.split_once("`) || PathPrefix(`")?;
    let (hosts, path) = start.rsplit_once("Path(`")?;
    rest.strip_prefix(path)?.starts_with("/`)").then(|| (hosts.trim_end_matches('('), path))
}

fn may_share_hostname(site: &Router, path: &Router) -> bool {
    let hostnames = parse_rule(path).map(|it| it.certificate_names()).unwrap_or_default();
    let rule = parse_rule(site);
    let is_shared = |rule: &Rule, host: &String| {
        rule.host_arguments().contains(host) || rule.may_match_host(host)
    };
    hostnames.iter().any(|host| rule.as_ref().is_none_or(|it| is_shared(it, host)))
}

pub(crate) fn parse_rule(router: &Router) -> Option<Rule> {
    Rule::parse(&router.rule, RuleSyntax::from_name(&router.rule_syntax)).ok()
}

const MARKS: [(&str, &str, SiteRole); 7] = [
    ("path", "Path of a site.", SiteRole::Path),
    ("fallback", "Requests that no path takes.", SiteRole::Fallback),
    ("login", "Requests that need the login.", SiteRole::Login),
    ("exempt", "Requests that need no login.", SiteRole::Exemption),
    ("staging", STAGING, SiteRole::Staging),
    ("limited", "Requests with a rate limit.", SiteRole::Limited),
    ("unlimited", UNLIMITED, SiteRole::Unlimited),
];
/// Also marks the services that choose between production and staging.
pub(crate) const STAGING: &str = "Staging of a site.";
/// Marks a service that is deleted when staging ends.
pub(super) const STAGING_SERVERS: &str = "Staging servers.";
const UNLIMITED: &str = "Requests without a rate limit.";
/// Ends the description of a site's router, followed by names in backticks.
const SWITCHED_OFF: &str = "Switched off:";
pub(crate) const FILE: &str = "@file";
const PATH: &str = "-path-";
const FALLBACK: &str = "-other-paths";
