//! Collects the values that TCP rules distinguish.

use std::collections::BTreeSet;
use std::net::IpAddr;

use routing::EntryPointRoutes;
use routing::rule::ExampleRequestValues;
use rule_language::{Rule, RuleSyntax, SyntaxTree};
use util::IpRange;

#[derive(Default)]
pub(super) struct ConnectionValues {
    pub(super) server_names: BTreeSet<String>,
    pub(super) clients: BTreeSet<IpAddr>,
    pub(super) alpn_protocols: BTreeSet<String>,
}

impl ConnectionValues {
    pub(super) fn new<'a>(sides: impl Iterator<Item = &'a EntryPointRoutes>) -> Self {
        let mut values = Self::default();
        for router in sides.flat_map(|it| it.tcp.routers(false).chain(it.tcp.routers(true))) {
            let names = router.rule.certificate_names().into_iter();
            values.server_names.extend(names.map(|name| name.replacen('*', "any", 1)));
            let Some(rule) = SyntaxTree::parse(router.rule.text()) else { continue };
            for matcher in rule.matchers() {
                matcher
                    .text_arguments()
                    .iter()
                    .for_each(|it| values.add_argument(&matcher.name, it));
            }
        }
        values
    }

    fn add_argument(&mut self, matcher: &str, argument: &str) {
        if matcher == "alpn" {
            self.alpn_protocols.insert(argument.to_owned());
        } else if matcher == "hostsniregexp" {
            let rule = Rule::parse(&format!("HostRegexp(`{argument}`)"), RuleSyntax::from_name(""));
            self.server_names.extend(ExampleRequestValues::from_rules(&rule).hosts());
        } else if let Some(range) = IpRange::parse_strict(argument) {
            self.clients.extend([range.first(), range.last()]);
        }
    }
}
