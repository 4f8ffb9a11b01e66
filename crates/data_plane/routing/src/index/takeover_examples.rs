//! Finds the ordinary requests that a guarded router takes over, for the linter.

use super::{IndexedRouter, RouterIndex, Takeover};
use crate::rule::index_key::{HostKey, IndexKey};
use crate::rule::{ExampleRequest, ExampleRequestValues, RequestMatching, UNNAMED_HOST};

impl RouterIndex {
    /// Tries the requests that the rules spell out, and returns at most one for each router.
    pub fn find_takeover_examples(&self) -> Vec<(ExampleRequest, Takeover<'_>)> {
        if self.guarded_count == 0 && self.plain_routers.is_none() {
            return Vec::new();
        }
        let plain = self.plain_routers.iter().flat_map(|index| index.entries());
        let routers = self.entries().chain(plain.filter(|router| router.has_guards()));
        routers.filter_map(|router| self.find_takeover_example(router)).collect()
    }

    fn find_takeover_example(
        &self,
        router: &IndexedRouter,
    ) -> Option<(ExampleRequest, Takeover<'_>)> {
        let keys = router.rule.index_keys().iter().take(KEYS_MAX);
        let keys = keys.filter(|key| router.has_guards() || !key.path.bytes().is_empty());
        keys.filter_map(|key| example_for(router, key)).find_map(|example| {
            let connection = example.build_connection_info(&"".into());
            let takeover = self.find_takeover(&example.to_request()?, &connection)?;
            let is_involved = [takeover.from, takeover.router].map(|it| std::ptr::eq(it, router));
            is_involved.contains(&true).then_some((example, takeover))
        })
    }
}

/// Returns a request with this key that the router's rule matches.
fn example_for(router: &IndexedRouter, key: &IndexKey) -> Option<ExampleRequest> {
    let host = match &key.host {
        HostKey::Exact(name) => name.to_string(),
        HostKey::Wildcard(parent) => format!("any.{parent}"),
        HostKey::Any => UNNAMED_HOST.to_owned(),
    };
    if key.guarantees_match {
        let path = Some(key.path.bytes()).filter(|it| !it.is_empty()).unwrap_or(b"/");
        return ExampleRequestValues::from_rules([]).examples_for_path(&host, path).next();
    }
    // Generating values is slow, and only a guarded router's are worth it.
    let values = router.has_guards().then(|| ExampleRequestValues::from_rules([&*router.rule]))?;
    values.examples().take(EXAMPLES_MAX).find(|example| router.rule.matches_example(example))
}

const KEYS_MAX: usize = 8;
const EXAMPLES_MAX: usize = 64;
