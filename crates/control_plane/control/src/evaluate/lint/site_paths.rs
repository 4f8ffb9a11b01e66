//! Lint for the paths of a site, whose routers must repeat the protection of the site's router.

use std::collections::BTreeSet;

use config::dynamic::{AccessRestriction, Router};
use routing::qualify;
use routing::rule::{Rule, RuleSyntax};

use super::{Linter, router_id};

/// A router with its qualified name.
type NamedRouter<'a> = (&'a str, &'a Router);

impl Linter<'_> {
    pub(super) fn check_site_paths(&mut self) {
        let routers = &self.merged.routers;
        for (name, path) in routers {
            for site_name in path.site_names(name) {
                let Some(site) = routers.get(&site_name) else { continue };
                let gaps = self.protection_gaps((&site_name, site), (name, path));
                if gaps.is_empty() || !may_share_hostname(site, path) {
                    continue;
                }
                // One finding each, so that a partial repair adds no new finding.
                for gap in gaps {
                    let message = format!("the path lacks {gap} of its site {site_name:?}");
                    self.report("unprotected-path", &router_id(name), "", message, HINT);
                }
            }
        }
    }

    /// Describes the restrictions that only the site has.
    fn protection_gaps(&self, site: NamedRouter<'_>, path: NamedRouter<'_>) -> Vec<String> {
        let guards = &self.guard_names(site) - &self.guard_names(path);
        let mut gaps = Vec::from_iter(guards.iter().map(|it| format!("the middleware {it:?}")));
        let lacks_tls = match [site, path].map(tls_options) {
            [Some(wanted), Some(actual)] => wanted != actual && wanted != "default@file",
            [wanted, _] => wanted.is_some(),
        };
        let (site, path) = (site.1, path.1);
        let [allowed, used] = [site, path].map(|it| self.merged.models.entry_points(it));
        let lacks_matcher = |it: &&str| site.rule.contains(*it) && !path.rule.contains(*it);
        let others = [
            (lacks_tls, "the TLS settings"),
            (used.iter().any(|it| !allowed.contains(it)), "the entry point limits"),
            (!site.parent_refs.is_empty() && path.parent_refs.is_empty(), "the parent routers"),
            (CLIENT_MATCHERS.iter().any(lacks_matcher), "the rule conditions"),
        ];
        gaps.extend(others.into_iter().filter(|it| it.0).map(|it| it.1.to_owned()));
        gaps
    }

    /// Returns the middlewares of a router and its service that may deny a client.
    fn guard_names(&self, (name, router): NamedRouter<'_>) -> BTreeSet<String> {
        let mut stages = self.router_chain(name, router);
        let service_name = qualify(&router.service, name).into_owned();
        if let Some(service) = self.merged.configuration.http.services.get(&service_name) {
            stages.extend(self.flatten_chain(&service_name, &service.middlewares));
        }
        stages.retain(|stage| {
            let plugin = self.evaluated.compiled.plugin_settings(&stage.name);
            let settings = plugin.map_or(stage.settings, |settings| settings);
            settings.access_restriction() != AccessRestriction::AllClients
        });
        stages.into_iter().map(|stage| stage.name).collect()
    }
}

fn tls_options((name, router): NamedRouter<'_>) -> Option<String> {
    let options = router.tls.as_ref()?.options.as_str();
    Some(qualify(if options.is_empty() { "default" } else { options }, name).into_owned())
}

fn may_share_hostname(site: &Router, path: &Router) -> bool {
    let hostnames = |it: &Router| {
        Rule::parse(&it.rule, RuleSyntax::from_name(&it.rule_syntax)).ok()?.matched_hostnames()
    };
    let both = hostnames(site).zip(hostnames(path));
    both.is_none_or(|(site, path)| path.iter().any(|it| site.contains(it)))
}

const CLIENT_MATCHERS: [&str; 6] =
    ["ClientIP(", "Header(", "HeaderRegexp(", "Method(", "Query(", "QueryRegexp("];
const HINT: &str = "give the path the same setting, or remove -path- from its name";
