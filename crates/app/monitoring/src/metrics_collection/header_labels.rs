//! Converts `headerLabels` into labels that Prometheus accepts. One invalid or repeated label name
//! fails the whole scrape.

use config::static_config::Prometheus;
use http::HeaderName;
use telemetry::metrics::HeaderLabel;

/// Returns the usable labels, and warns about the others.
pub(super) fn build(settings: &Prometheus) -> Vec<HeaderLabel> {
    let mut labels: Vec<HeaderLabel> = Vec::new();
    for (name, header) in &settings.header_labels {
        let label = escape_name(name);
        let is_taken = is_built_in(&label, settings) || labels.iter().any(|it| *it.label == *label);
        let problem = match HeaderName::try_from(header) {
            Ok(_) if is_taken => format!("the label {label:?} exists already"),
            Ok(header) => {
                labels.push(HeaderLabel { label: label.into(), header });
                continue;
            }
            Err(_) => format!("{header:?} is not a header name"),
        };
        tracing::warn!("metrics.prometheus.headerLabels.{name} is ignored: {problem}");
    }
    labels
}

/// Traefik: each character that a label name cannot have becomes an underscore.
fn escape_name(name: &str) -> String {
    let escape = |(index, character): (usize, char)| {
        let is_valid = character.is_ascii_alphabetic() || index > 0 && character.is_ascii_digit();
        if is_valid { character } else { '_' }
    };
    name.char_indices().map(escape).collect()
}

/// Returns `true` if one of the enabled request counters has this label.
fn is_built_in(label: &str, settings: &Prometheus) -> bool {
    match label {
        "code" | "method" | "protocol" => true,
        "entrypoint" => settings.add_entry_points_labels,
        "router" => settings.add_routers_labels,
        "service" => {
            settings.add_routers_labels
                || settings.add_services_labels
                || settings.add_servers_labels
        }
        "url" => settings.add_servers_labels,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(names: &[&str], expected: &[&str]) {
        let header_labels = names.iter().map(|name| ((*name).to_owned(), "X-A".to_owned()));
        let settings =
            Prometheus { header_labels: header_labels.collect(), ..Prometheus::default() };
        let labels = build(&settings);
        assert_eq!(Vec::from_iter(labels.iter().map(|it| &*it.label)), expected);
    }

    #[test]
    fn label_names_are_valid_and_unique() {
        check(&["tenant_1"], &["tenant_1"]);
        check(&["user-agent"], &["user_agent"]);
        check(&["1st.hop"], &["_st_hop"]);
        check(&["a-b", "a_b"], &["a_b"]);
        check(&["code", "entrypoint", "service", "url"], &[]);
        check(&["router"], &["router"]);
    }
}
