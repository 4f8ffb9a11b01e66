//! Finds the redirects to a site of this proxy that an edit leaves without an end.

use std::collections::{BTreeSet, HashSet};
use std::time::{Duration, Instant};

use config::dynamic::{Configuration, Router};
use control::EvaluatedConfig;
use editor::{BrokenRedirect, RedirectFailure};
use explain::{ExplainRequest, ExplainableConfig};
use routing::qualify;
use routing::rule::{ExampleRequestValues, RequestMatching};
use rule_language::{Rule, RuleSyntax};
use util::url::{UrlParts, split_host_port};

/// Follows each `redirectRegex` before and after an edit. Returns those that only fail afterwards.
pub(crate) fn find(versions: [(&ExplainableConfig, &EvaluatedConfig); 2]) -> Vec<BrokenRedirect> {
    let [old, new] = versions.map(|(_, evaluated)| evaluated.configuration());
    let redirecting = new.http.routers.iter().filter(|(name, it)| redirects(new, name, it));
    let urls = BTreeSet::from_iter(redirecting.flat_map(|(_, router)| example_urls(router)));
    if urls.is_empty() {
        return Vec::new();
    }
    let [old_hosts, new_hosts] = [old, new].map(hostnames);
    let before = Follower { config: versions[0].0, hosts: &old_hosts, earlier_hosts: &old_hosts };
    let after = Follower { config: versions[1].0, hosts: &new_hosts, earlier_hosts: &old_hosts };
    let deadline = Instant::now() + TIMEOUT;
    let in_time = urls.iter().take_while(|_| Instant::now() < deadline);
    let broken = in_time.filter_map(|url| after.follow(url));
    broken.filter(|broken| before.follow(&broken.url).as_ref() != Some(broken)).collect()
}

struct Follower<'a> {
    config: &'a ExplainableConfig,
    /// The hostnames in the rules of this configuration, and of the one before the edit.
    hosts: &'a HashSet<String>,
    earlier_hosts: &'a HashSet<String>,
}

impl Follower<'_> {
    /// Returns `None` if the redirects reach a page, or leave this proxy.
    fn follow(&self, start: &str) -> Option<BrokenRedirect> {
        let mut url = self.explain(start)?.answer?.redirect_url?;
        let broken = |end, reason| Some(BrokenRedirect { url: start.to_owned(), end, reason });
        let mut seen = vec![start.to_owned()];
        while !seen.contains(&url) && seen.len() <= REDIRECTS_MAX {
            if !has_host(self.hosts, &url) {
                return has_host(self.earlier_hosts, &url)
                    .then(|| broken(url, RedirectFailure::NotServed))?;
            }
            let explanation = self.explain(&url)?;
            if !explanation.routers.iter().any(|router| router.matches) {
                return broken(url, RedirectFailure::NotServed);
            }
            seen.push(std::mem::replace(&mut url, explanation.answer?.redirect_url?));
        }
        // A loop that makes the URL longer each time is named by its first step.
        let end = if seen.contains(&url) { url } else { seen.swap_remove(1) };
        broken(end, RedirectFailure::Loop)
    }

    fn explain(&self, url: &str) -> Option<explain::Explanation> {
        let request = ExplainRequest { url: url.to_owned(), ..ExplainRequest::default() };
        explain::explain(self.config, &request).ok()
    }
}

/// Returns `true` if a router has a `redirectRegex`, also in a chain.
fn redirects(configuration: &Configuration, name: &str, router: &Router) -> bool {
    let names = router.middlewares.iter().map(|it| qualify(it, name).into_owned());
    let (mut pending, mut seen) = (Vec::from_iter(names), HashSet::new());
    while let Some(name) = pending.pop() {
        let Some(middleware) = configuration.http.middlewares.get(&name) else { continue };
        if middleware.redirect_regex.is_some() {
            return true;
        }
        let members = middleware.chain.iter().flat_map(|chain| &chain.middlewares);
        let members = members.map(|it| qualify(it, &name).into_owned());
        pending.extend(members.filter(|member| seen.insert(member.clone())));
    }
    false
}

/// Returns a URL for each hostname of a router.
fn example_urls(router: &Router) -> Vec<String> {
    let Some(rule) = parse_rule(router) else { return Vec::new() };
    let scheme = if router.tls.is_some() { "https" } else { "http" };
    let values = ExampleRequestValues::from_rules([&rule]);
    let paths = values.paths();
    let url = |host: &String| {
        let mut examples =
            paths.iter().filter_map(|path| values.examples_for_path(host, path).next());
        let example = examples.find(|example| rule.matches_example(example))?;
        Some(format!("{scheme}://{}{}", example.authority(), example.path))
    };
    rule.host_arguments().iter().filter_map(url).collect()
}

fn hostnames(configuration: &Configuration) -> HashSet<String> {
    let rules = configuration.http.routers.values().filter_map(|router| parse_rule(router));
    rules.flat_map(|rule| rule.host_arguments().to_vec()).collect()
}

fn has_host(hosts: &HashSet<String>, url: &str) -> bool {
    let host = split_host_port(UrlParts::split(url).host_port()).0.to_ascii_lowercase();
    let wildcard = host.split_once('.').map(|(_, parent)| format!("*.{parent}"));
    hosts.contains(&host) || wildcard.is_some_and(|it| hosts.contains(&it))
}

fn parse_rule(router: &Router) -> Option<Rule> {
    Rule::parse(&router.rule, RuleSyntax::from_name(&router.rule_syntax)).ok()
}

/// Browsers give up after as many.
const REDIRECTS_MAX: usize = 20;
/// Each step compares a request with all routers.
const TIMEOUT: Duration = Duration::from_secs(2);
