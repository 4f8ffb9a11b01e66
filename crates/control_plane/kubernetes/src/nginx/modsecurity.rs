//! Translation of ModSecurity annotations and provider options to WAF settings.

use config::dynamic::{Waf, WafCollectionScope};
use config::static_config::KubernetesIngressNginx as Settings;

use super::hosts::Ingress;
use super::modsecurity_snippet::split_directives;
use crate::object_store::Object;

/// The Core Rule Set directory in the ingress-nginx image, and the file that includes all of it.
const CRS_DIR: &str = "/etc/nginx/owasp-modsecurity-crs/";
const CRS_INCLUDE_FILE: &str = "/etc/nginx/owasp-modsecurity-crs/nginx-modsecurity.conf";
/// ModSecurity's recommended settings, which are built into the WAF.
const RECOMMENDED_CONFIG_FILE: &str = "/etc/nginx/modsecurity/modsecurity.conf";
const EXTRA_RULES_HEADER: &str = "# In addition to the Core Rule Set:\n";

/// Returns the WAF settings of an Ingress, if it has any. The WAF is in detection-only mode unless
/// the directives include `SecRuleEngine On`.
pub(super) fn waf_settings(settings: &Settings, ingress: &Object) -> Option<Waf> {
    let everywhere = settings.modsec.as_ref().filter(|modsec| modsec.enabled);
    if !protection_flag(ingress, "enable-modsecurity").unwrap_or(everywhere.is_some()) {
        return None;
    }
    let has_rules = protection_flag(ingress, "enable-owasp-core-rules");
    let mut has_rules = has_rules.unwrap_or(everywhere.is_some_and(|it| it.owasp_core_rules));
    let common = everywhere.map_or("", |modsec| &modsec.snippet);
    let own = ingress.nginx_annotation("modsecurity-snippet").unwrap_or_default();
    let mut written = Vec::new();
    for directive in split_directives(common).into_iter().chain(split_directives(own)) {
        match included_file(&directive) {
            Some(CRS_INCLUDE_FILE) => has_rules = true,
            Some(RECOMMENDED_CONFIG_FILE) => {}
            Some(file) => written.push(match file.strip_prefix(CRS_DIR) {
                Some("crs-setup.conf") => "Include @crs-setup.conf.example".to_owned(),
                Some(file) if file.starts_with("plugins/") => format!("Include {file}"),
                Some(file) => format!("Include @owasp_crs/{}", file.trim_start_matches("rules/")),
                None => directive,
            }),
            None => written.push(directive),
        }
    }
    if has_rules {
        // The Core Rule Set files are loaded automatically.
        written.retain(|it| included_file(it).is_none_or(|file| !is_crs_file(file)));
        // An entry that begins with `Include` would replace the Core Rule Set.
        for directive in written.iter_mut().filter(|it| is_include(it)) {
            directive.insert_str(0, EXTRA_RULES_HEADER);
        }
    }
    let needs_folder = has_rules || written.iter().any(|it| is_include(it));
    let rules = if needs_folder { Waf::default().rules } else { "".into() };
    Some(Waf { rules, directives: written, ..Waf::default() })
}

/// Returns the scope that keeps a snippet's values in the persistent collections from other
/// namespaces. The operator's rules may block clients by such values.
pub(super) fn collection_scope(ingress: &Ingress) -> Option<WafCollectionScope> {
    ingress.has_own_collections.then(|| WafCollectionScope {
        name: ingress.object.namespace.clone(),
        confines_writes: writes_collections(&ingress.object),
    })
}

/// Returns `true` if the snippet of an Ingress may change a persistent collection, or select the
/// record that other rules change. A doubtful word counts.
pub(super) fn writes_collections(ingress: &Object) -> bool {
    let Some(snippet) = ingress.nginx_annotation("modsecurity-snippet") else { return false };
    let text = split_directives(snippet).concat().to_ascii_lowercase();
    // Line continuations and quotes may stand anywhere.
    let text = text.replace(|it: char| it.is_whitespace() || "\\'\"!".contains(it), "");
    let is_persistent = |target: &str| !target.starts_with(":tx.");
    RECORD_ACTIONS.iter().any(|action| text.contains(action))
        || text.split("setvar").skip(1).any(is_persistent)
}

/// The actions other than `setvar` that write a persistent collection, or select its record.
const RECORD_ACTIONS: [&str; 6] =
    ["initcol", "setsid", "setuid", "setrsc", "expirevar", "deprecatevar"];

/// Parses an annotation that enables a protection. An invalid value enables it, unless it clearly
/// means no.
fn protection_flag(ingress: &Object, name: &str) -> Option<bool> {
    let value = ingress.nginx_annotation(name)?.to_ascii_lowercase();
    let is_no = matches!(value.as_str(), "no" | "off" | "disabled");
    ingress.nginx_flag(name).or((!is_no).then_some(true))
}

/// Returns `true` if the WAF may deny requests.
pub(super) fn is_blocking(waf: &Waf) -> bool {
    let engine = waf.directives.iter().rev().find_map(|directive| {
        let (name, value) = directive.split_once(char::is_whitespace)?;
        name.eq_ignore_ascii_case("SecRuleEngine").then(|| value.trim().trim_matches('"'))
    });
    // An included file or a rule can enable blocking too.
    let may_enable = |directive: &String| {
        directive.starts_with(EXTRA_RULES_HEADER)
            || is_include(directive) && !included_file(directive).is_some_and(is_crs_file)
            || directive.to_ascii_lowercase().contains("ruleengine=on")
    };
    engine.is_some_and(|engine| engine.trim_matches('\'').eq_ignore_ascii_case("On"))
        || waf.directives.iter().any(may_enable)
}

fn is_include(directive: &str) -> bool {
    directive.get(..7).is_some_and(|name| name.eq_ignore_ascii_case("Include"))
}

/// Returns `true` for the aliases of files that come with the Core Rule Set.
fn is_crs_file(file: &str) -> bool {
    match file.strip_prefix("@owasp_crs/") {
        Some(name) => {
            (name == "*.conf" || name.starts_with("REQUEST-9") || name.starts_with("RESPONSE-9"))
                && !name.contains('/')
        }
        None => {
            file.starts_with("@crs-setup") || file.contains("recommended") && file.starts_with('@')
        }
    }
}

/// Returns the file that a directive includes.
fn included_file(directive: &str) -> Option<&str> {
    let (name, file) = directive.split_once(char::is_whitespace)?;
    name.eq_ignore_ascii_case("Include").then(|| file.trim().trim_matches(['"', '\'']))
}

#[cfg(test)]
mod tests {
    use config::static_config::ModSecurity;
    use serde_json::{Value, json};

    use super::*;

    /// Expects these rules and directives, and whether it refuses; `None`: no firewall.
    fn check(
        modsec: Option<ModSecurity>,
        annotations: Value,
        expected: Option<(bool, &[&str], bool)>,
    ) {
        let settings = Settings { modsec, ..Settings::default() };
        let named = annotations.as_object().expect("annotations").iter();
        let named = named.map(|(name, value)| {
            (format!("{}{name}", super::super::annotations::PREFIX), value.clone())
        });
        let annotations: serde_json::Map<_, _> = named.collect();
        let object =
            json!({"metadata": {"name": "a", "namespace": "b", "annotations": annotations}});
        let object = Object::parse(crate::object_store::Kind::Ingress, object).expect("an object");
        let found = waf_settings(&settings, &object);
        let found = found.as_ref().map(|it| {
            let directives: Vec<&str> = it.directives.iter().map(String::as_str).collect();
            (!it.rules.is_empty(), directives, is_blocking(it))
        });
        let expected = expected.map(|(rules, directives, on)| (rules, directives.to_vec(), on));
        assert_eq!(found, expected);
    }

    #[test]
    fn annotations_enable_modsecurity_and_core_rule_set() {
        let on = "enable-modsecurity";
        check(None, json!({}), None);
        check(None, json!({"enable-owasp-core-rules": "true"}), None);
        check(None, json!({on: "true"}), Some((false, &[], false)));
        check(
            None,
            json!({on: "true", "enable-owasp-core-rules": "true"}),
            Some((true, &[], false)),
        );
        let snippet = "SecRuleEngine On\n# a remark\nSecRule ARGS \"@rx a\" \\\n  \"id:1\"\n\
                       Include /etc/nginx/owasp-modsecurity-crs/nginx-modsecurity.conf\n";
        let directives = ["SecRuleEngine On", "SecRule ARGS \"@rx a\" \\\n\"id:1\""];
        let annotations = json!({on: "true", "modsecurity-snippet": snippet});
        check(None, annotations, Some((true, &directives, true)));
        let snippet = "Include /etc/nginx/modsecurity/modsecurity.conf\n\
                       Include /etc/nginx/owasp-modsecurity-crs/rules/REQUEST-942-APPLICATION-ATTACK-SQLI.conf";
        let directives = ["Include @owasp_crs/REQUEST-942-APPLICATION-ATTACK-SQLI.conf"];
        let annotations = json!({on: "true", "modsecurity-snippet": snippet});
        check(None, annotations, Some((true, &directives, false)));
    }

    #[test]
    fn included_files_add_to_the_core_rule_set() {
        for (file, name) in [
            ("/etc/ferrovia/crs/own.conf", "/etc/ferrovia/crs/own.conf"),
            ("/etc/nginx/owasp-modsecurity-crs/plugins/a-before.conf", "plugins/a-before.conf"),
            ("/etc/nginx/owasp-modsecurity-crs/rules/own.conf", "@owasp_crs/own.conf"),
        ] {
            let snippet = format!(
                "Include {CRS_INCLUDE_FILE}\nInclude {CRS_DIR}rules/*.conf\nInclude {file}"
            );
            let annotations = json!({"enable-modsecurity": "true", "modsecurity-snippet": snippet});
            check(
                None,
                annotations,
                Some((true, &[&format!("{EXTRA_RULES_HEADER}Include {name}")], true)),
            );
        }
    }

    #[test]
    fn single_line_snippet_enables_core_rules_and_blocking() {
        let snippet = format!(
            "Include {RECOMMENDED_CONFIG_FILE} SecRuleEngine On Include {CRS_INCLUDE_FILE} SecAction id:1"
        );
        let annotations = json!({"enable-modsecurity": "true", "modsecurity-snippet": snippet});
        check(None, annotations, Some((true, &["SecRuleEngine On", "SecAction id:1"], true)));
    }

    #[test]
    fn an_invalid_flag_does_not_disable_the_rules() {
        let annotations = json!({"enable-modsecurity": "On", "enable-owasp-core-rules": "yes"});
        check(None, annotations, Some((true, &[], false)));
        check(None, json!({"enable-modsecurity": "off"}), None);
    }

    #[test]
    fn annotations_override_global_modsecurity_settings() {
        let everywhere = || {
            let snippet = "SecRuleEngine On".to_owned();
            Some(ModSecurity { enabled: true, owasp_core_rules: true, snippet })
        };
        check(everywhere(), json!({}), Some((true, &["SecRuleEngine On"], true)));
        check(everywhere(), json!({"enable-modsecurity": "false"}), None);
        let own = json!({"modsecurity-snippet": "SecRuleEngine DetectionOnly"});
        let both = ["SecRuleEngine On", "SecRuleEngine DetectionOnly"];
        check(everywhere(), own, Some((true, &both, false)));
    }
}
