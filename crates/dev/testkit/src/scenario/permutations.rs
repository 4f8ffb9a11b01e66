//! Generates one router per middleware permutation, so that scenarios need not list them.

use std::collections::BTreeMap;
use std::fmt::Write;

use serde::Deserialize;

/// The middlewares to permute. The router with `strip`, then `add`, matches the host `strip.add`.
/// Steps with `each_order` are sent to every router.
#[derive(Debug, Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MiddlewarePermutations {
    /// Names of middlewares defined in the scenario's files.
    pub middlewares: Vec<String>,
    /// Additional middlewares, as YAML by name.
    pub define: BTreeMap<String, String>,
    /// The permutation lengths. Default: one, which makes the scenario a grid of options.
    pub lengths: Vec<usize>,
    /// Whether permutations of two may repeat a middleware.
    pub twice: bool,
    /// Where the middlewares are attached.
    pub written: MiddlewarePlacement,
    /// Additional router YAML, such as `tls: {}`.
    pub router_yaml: String,
    /// The service of the routers. Default: `a`.
    pub service: String,
    /// The service's YAML, without middlewares; empty if another file defines it. Default: the
    /// upstream `a`.
    pub service_yaml: String,
}

impl Default for MiddlewarePermutations {
    fn default() -> Self {
        Self {
            middlewares: Vec::new(),
            define: BTreeMap::new(),
            lengths: vec![1],
            twice: false,
            written: MiddlewarePlacement::Router,
            router_yaml: String::new(),
            service: "a".to_owned(),
            service_yaml: "loadBalancer: {servers: [{url: \"http://${A}\"}]}".to_owned(),
        }
    }
}

/// Where the middlewares of a permutation are attached.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MiddlewarePlacement {
    /// On the router.
    #[default]
    Router,
    /// In nested chains, each with the first middleware and a chain of the rest. The router names
    /// only the outer chain.
    Chain,
    /// The last on the service, the others on the router.
    Service,
}

impl MiddlewarePermutations {
    /// Returns every permutation, shortest first, as names joined by dots.
    pub fn names(&self) -> Vec<String> {
        self.generate().iter().map(|order| order.join(".")).collect()
    }

    /// Returns the dynamic configuration file with the routers.
    pub fn dynamic_configuration(&self) -> String {
        let mut routers = BTreeMap::new();
        let mut middlewares = self.define.clone();
        let mut services = BTreeMap::new();
        if !self.service_yaml.is_empty() {
            services.insert(self.service.clone(), self.service_yaml.clone());
        }
        for order in self.generate() {
            let name = order.join(".");
            let (named, service) = match self.written {
                MiddlewarePlacement::Router => (order.join(", "), self.service.clone()),
                MiddlewarePlacement::Chain => {
                    for start in 0..order.len().saturating_sub(1) {
                        let (first, others) = (order[start], order[start + 1..].join("."));
                        let chain = format!("chain: {{middlewares: [{first}, {others}]}}");
                        middlewares.insert(order[start..].join("."), chain);
                    }
                    (name.clone(), self.service.clone())
                }
                MiddlewarePlacement::Service => {
                    let others = order.len().saturating_sub(1);
                    let last = order[others..].join("");
                    let yaml = format!("middlewares: [{last}], {}", self.service_yaml);
                    services.insert(format!("with-{last}"), yaml);
                    (order[..others].join(", "), format!("with-{last}"))
                }
            };
            let yaml =
                format!("rule: 'Host(`{name}`)', service: {service}, middlewares: [{named}]");
            let further = if self.router_yaml.is_empty() { "" } else { ", " };
            routers.insert(name, format!("{yaml}{further}{}", self.router_yaml));
        }
        let mut file = "http:\n".to_owned();
        let sections = [("routers", routers), ("middlewares", middlewares), ("services", services)];
        for (section, members) in sections.iter().filter(|(_, members)| !members.is_empty()) {
            let _ = writeln!(file, "  {section}:");
            for (name, yaml) in members {
                let _ = writeln!(file, "    {name}: {{{yaml}}}");
            }
        }
        file
    }

    fn generate(&self) -> Vec<Vec<&str>> {
        let names: Vec<&str> =
            self.middlewares.iter().chain(self.define.keys()).map(String::as_str).collect();
        let mut all = Vec::new();
        for &length in &self.lengths {
            let mut orders: Vec<Vec<&str>> = vec![Vec::new()];
            for _ in 0..length {
                let mut longer = Vec::new();
                for order in &orders {
                    longer.extend(names.iter().map(|&name| [order.as_slice(), &[name]].concat()));
                }
                longer.retain(|order| (self.twice && length == 2) || are_distinct(order));
                orders = longer;
            }
            all.extend(orders);
        }
        all
    }
}

fn are_distinct(names: &[&str]) -> bool {
    names.iter().enumerate().all(|(index, name)| !names[..index].contains(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, names: &str, part: &str) {
        let orders: MiddlewarePermutations = toml::from_str(text).expect("good orders");
        assert_eq!(orders.names().join(" "), names);
        let file = orders.dynamic_configuration();
        assert!(file.contains(part), "{file}");
    }

    #[test]
    fn each_middleware_permutation_gets_a_router() {
        let three = "middlewares = ['x', 'y', 'z']\n";
        let router = "y.x: {rule: 'Host(`y.x`)', service: a, middlewares: [y, x]}";
        check(&format!("{three}lengths = [2]"), "x.y x.z y.x y.z z.x z.y", router);
        let two = "middlewares = ['x', 'y']\nlengths = [2]\n";
        check(&format!("{two}twice = true"), "x.x x.y y.x y.y", "middlewares: [x, x]");
    }

    #[test]
    fn each_inline_middleware_definition_gets_a_router() {
        let grid = "define = { x = 'addPrefix: {prefix: /x}', y = 'compress: {}' }";
        check(grid, "x y", "    x: {addPrefix: {prefix: /x}}\n    y: {compress: {}}\n");
        let tls = format!("router_yaml = 'tls: {{}}'\n{grid}");
        check(&tls, "x y", "service: a, middlewares: [x], tls: {}}");
        check(grid, "x y", "    a: {loadBalancer: {servers: [{url: \"http://${A}\"}]}}");
    }

    #[test]
    fn permutations_can_use_chains_or_service_middlewares() {
        let three = "middlewares = ['x', 'y', 'z']\nlengths = [3]\n";
        let names = "x.y.z x.z.y y.x.z y.z.x z.x.y z.y.x";
        let chained = format!("{three}written = 'chain'");
        check(&chained, names, "    x.y.z: {chain: {middlewares: [x, y.z]}}");
        check(&chained, names, "    y.z: {chain: {middlewares: [y, z]}}");
        let at_service = format!("{three}written = 'service'\nservice_yaml = 'loadBalancer: {{}}'");
        check(&at_service, names, "'Host(`x.y.z`)', service: with-z, middlewares: [x, y]}");
        check(&at_service, names, "with-z: {middlewares: [z], loadBalancer: {}}");
    }
}
