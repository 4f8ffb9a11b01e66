//! Translates lookups in map files, such as `req.hdr(host),lower,map(/etc/hosts.map,default)`.

use std::cmp::Reverse;

use util::CompactSort;

use crate::condition::Condition;
use crate::haproxy::acl::AclContext;
use crate::haproxy::acl_match_args::AclComparison;
use crate::haproxy::sample::{split_call, split_top_level};
use crate::ip_allowlist::parse_ip_range;

/// A sample expression that ends in a `map` converter.
pub(super) struct MapLookup {
    sample: String,
    method: String,
    pub(super) path: String,
    default: Option<String>,
}

impl MapLookup {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let parts = split_top_level(text, ',');
        let (last, sample) = parts.split_last()?;
        let (kind, arguments) = split_call(last);
        let method = match kind.strip_prefix("map")?.trim_start_matches('_') {
            "" => "str",
            method @ ("str" | "beg" | "end" | "dom" | "dir" | "sub" | "reg" | "ip" | "int") => {
                method
            }
            "regm" => "reg",
            _ => return None,
        };
        let mut arguments = arguments.split(',').map(|it| it.trim().to_owned());
        let (path, default) = (arguments.next()?, arguments.next());
        Some(Self { sample: sample.join(","), method: method.to_owned(), path, default })
    }

    /// Returns each value with its condition. The first match applies.
    pub(super) fn translate(
        &self,
        conditions: &mut AclContext<'_>,
    ) -> Option<Vec<(Condition, String)>> {
        let lines = conditions.files.borrow_mut().read_list(&self.path).ok()?;
        let entries = lines.iter().map(|line| line.split_once([' ', '\t']).unwrap_or((line, "")));
        let mut entries: Vec<(&str, &str)> = entries.collect();
        // HAProxy keeps prefixes and IP ranges in trees, where the longest match wins.
        match self.method.as_str() {
            "beg" => entries.compact_sort_by_key(|it| Reverse(it.0.len())),
            "ip" => entries
                .compact_sort_by_key(|it| Reverse(parse_ip_range(it.0).map(|it| it.prefix_len()))),
            _ => {}
        }
        let mut found: Vec<(Condition, String)> = Vec::new();
        for (key, value) in entries {
            let value = value.trim_ascii();
            let matched =
                conditions.translate_criterion(&[&self.sample, "-m", &self.method, "--", key]);
            if !matched.is_translatable() || value.contains('\\') {
                return None;
            }
            // Merge keys with the same value, unless the order of entries could matter.
            match found.iter_mut().find(|it| self.method == "str" && it.1 == value) {
                Some((known, _)) => *known = Condition::any([known.clone(), matched]),
                None => found.push((matched, value.to_owned())),
            }
        }
        found.extend(self.default.clone().map(|it| (Condition::Always, it)));
        Some(found)
    }
}

impl AclContext<'_> {
    /// Matches the requests that a map gives one of the values.
    pub(super) fn translate_map_test(
        &mut self,
        map: &MapLookup,
        test: &AclComparison,
    ) -> Option<Condition> {
        let (mut matching, mut others) = (Vec::new(), Vec::<Condition>::new());
        for (condition, value) in map.translate(self)? {
            if test.matches_constant(Some(&value))? {
                let earlier = others.iter().filter(|it| !it.is_disjoint(&condition)).cloned();
                matching.push(condition.and(&Condition::any(earlier).negate()));
            } else {
                others.push(condition);
            }
        }
        Some(Condition::any(matching))
    }
}
