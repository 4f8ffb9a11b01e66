//! Migration hints for the ingress-nginx ConfigMap, which Ferrovia does not read.

use config::Diagnostic;
use config::decode::schema::{self, OptionInfo};
use config::located_tree::{ConfigTreeNode, ConfigTreeValue};
use config::static_config::KubernetesIngressNginx;

/// Settings that have no provider option, each with a hint on what to use instead.
const MIGRATION_HINTS: [(&str, &str); 9] = [
    ("whitelist-source-range", ALLOWLIST_HINT),
    ("allowlist-source-range", ALLOWLIST_HINT),
    ("denylist-source-range", "set the denylist-source-range annotation on every Ingress"),
    ("block-cidrs", "set the denylist-source-range annotation on every Ingress"),
    (
        "block-user-agents",
        "add a higher-priority router with HeaderRegexp and the respond middleware",
    ),
    ("block-referers", "add a higher-priority router with HeaderRegexp and the respond middleware"),
    (
        "use-forwarded-headers",
        "add your load balancer to forwardedHeaders.trustedIPs of the entry points",
    ),
    (
        "proxy-real-ip-cidr",
        "add your load balancer to forwardedHeaders.trustedIPs of the entry points",
    ),
    (
        "use-proxy-protocol",
        "add your load balancer to proxyProtocol.trustedIPs of the entry points",
    ),
];
/// Settings whose provider option has a different name.
const RENAMED_SETTINGS: [(&str, &str); 3] = [
    ("enable-modsecurity", "modsec.enabled"),
    ("enable-owasp-modsecurity-crs", "modsec.owaspCoreRules"),
    ("modsecurity-snippet", "modsec.snippet"),
];
const ALLOWLIST_HINT: &str =
    "add an ipAllowList middleware to http.middlewares of the entry points";

/// Returns a diagnostic for each setting if the document is an ingress-nginx ConfigMap.
pub(crate) fn check_config_map(document: &ConfigTreeNode) -> Vec<Diagnostic> {
    let name = document.child("metadata").and_then(|it| it.child("name")).map(scalar_text);
    let settings = document.child("data").map(ConfigTreeNode::entries).unwrap_or_default();
    if !name.is_some_and(|name| name.contains("nginx")) || settings.is_empty() {
        return Vec::new();
    }
    let options = schema::list_options::<KubernetesIngressNginx>();
    let finding = |(key, value): &(config::located_tree::MappingKey, ConfigTreeNode)| {
        let (message, hint) =
            match (provider_option(&options, &key.text), migration_hint(&key.text)) {
                (Some(option), _) => {
                    let value = scalar_text(value);
                    let hint = format!("set {option}: {value} in providers.kubernetesIngressNGINX");
                    (
                        format!(
                            "{} of ingress-nginx's ConfigMap is a provider option in Ferrovia",
                            key.text
                        ),
                        hint,
                    )
                }
                (None, hint) => {
                    let hint = hint.unwrap_or("see docs/ingress-nginx.md for Ferrovia's behavior");
                    (
                        format!("{} of ingress-nginx's ConfigMap has no effect", key.text),
                        hint.to_owned(),
                    )
                }
            };
        Diagnostic::warning("not-supported-yet", message)
            .with_hint(hint)
            .with_location(Some(key.location.clone()))
    };
    settings.iter().map(finding).collect()
}

/// Returns the provider option that corresponds to a setting such as `proxy-body-size`.
fn provider_option(options: &[OptionInfo], setting: &str) -> Option<String> {
    if let Some((_, option)) = RENAMED_SETTINGS.iter().find(|(name, _)| *name == setting) {
        return Some((*option).to_owned());
    }
    let name = setting.replace('-', "");
    let found = options.iter().find(|it| it.path.eq_ignore_ascii_case(&name));
    found.map(|it| it.path.clone())
}

fn migration_hint(setting: &str) -> Option<&'static str> {
    MIGRATION_HINTS.iter().find(|(name, _)| *name == setting).map(|(_, hint)| *hint)
}

fn scalar_text(node: &ConfigTreeNode) -> &str {
    match &node.value {
        ConfigTreeValue::Scalar(scalar) => &scalar.text,
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use crate::Manifests;

    #[test]
    fn ingress_nginx_config_map_keys_get_migration_hints() {
        let check = |name: &str, expected: &[&str]| {
            let mut manifests = Manifests::default();
            let data = "{whitelist-source-range: 10.0.0.0/8, proxy-body-size: 50m, use-gzip: 'true', enable-modsecurity: 'true'}";
            let text = format!(
                "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\ndata: {data}\n"
            );
            manifests.add_file(&text, "a.yml");
            let found: Vec<String> =
                manifests.diagnostics.iter().map(ToString::to_string).collect();
            assert_eq!(found, expected);
        };
        check("app", &[]);
        check(
            "ingress-nginx-controller",
            &[
                "warning: a.yml:4:8: whitelist-source-range of ingress-nginx's ConfigMap has no effect (add an ipAllowList middleware to http.middlewares of the entry points)",
                "warning: a.yml:4:44: proxy-body-size of ingress-nginx's ConfigMap is a provider option in Ferrovia (set proxyBodySize: 50m in providers.kubernetesIngressNGINX)",
                "warning: a.yml:4:66: use-gzip of ingress-nginx's ConfigMap has no effect (see docs/ingress-nginx.md for Ferrovia's behavior)",
                "warning: a.yml:4:84: enable-modsecurity of ingress-nginx's ConfigMap is a provider option in Ferrovia (set modsec.enabled: true in providers.kubernetesIngressNGINX)",
            ],
        );
    }
}
