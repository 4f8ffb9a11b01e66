//! Maps diagnostics about labels to locations in the Compose files.

use std::collections::HashMap;

use config::{Diagnostic, SourceLocation};
use util::CompactSort;

use super::ComposeProject;
use super::service::{Label, Service};

/// The service or label that a diagnostic's synthetic location refers to.
struct Subject<'a> {
    key: &'a str,
    service: &'a Service,
    label: Option<&'a Label>,
}

impl ComposeProject {
    /// Adds file locations and service names to diagnostics, and drops redundant ones.
    pub fn locate_diagnostics(&self, diagnostics: &mut Vec<Diagnostic>) {
        let subjects = self.index_subjects();
        diagnostics.retain_mut(|finding| {
            let place = finding.place.as_ref();
            let Some(subject) = place.and_then(|place| subjects.get(&*place.file)) else {
                return true;
            };
            let Subject { key, service, label } = subject;
            // The missing variable has already been reported.
            if label.is_some_and(|label| label.has_unset_variables) && finding.code != "unknown-key"
            {
                return false;
            }
            // Services with profiles may never run at the same time.
            if service.has_profile && finding.code == "duplicate-name" {
                return false;
            }
            let place = label.map(|label| &label.location).or(service.location.as_ref());
            finding.place = place.cloned().or(finding.place.take());
            finding.object.get_or_insert_with(|| format!("container of {key}").into());
            true
        });
    }

    /// Indexes services and labels by the location strings that diagnostics use for them.
    fn index_subjects(&self) -> HashMap<String, Subject<'_>> {
        let mut subjects = HashMap::new();
        for (key, service) in &self.services {
            let container = format!("container {}", self.container_name(key, service));
            let swarm = format!("service {}_{key}", self.name);
            let rancher = format!("service {}/{key}", self.name);
            for (origin, labels) in [
                (container, &service.labels),
                (swarm, &service.deploy_labels),
                (rancher, &service.labels),
            ] {
                for (name, label) in labels {
                    let subject = Subject { key, service, label: Some(label) };
                    subjects.insert(format!("{origin}, label {name}"), subject);
                }
                subjects.insert(origin, Subject { key, service, label: None });
            }
        }
        subjects
    }

    /// Reports label names with variables, which Compose does not interpolate in mapping keys.
    pub(super) fn check_label_names(&self) -> Vec<Diagnostic> {
        let services = self.services.values();
        let labels = services.flat_map(|it| it.labels.iter().chain(&it.deploy_labels));
        let mut places: Vec<(&String, &SourceLocation)> = labels
            .filter(|(name, _)| name.starts_with("traefik.") && name.contains("${"))
            .map(|(name, label)| (name, &label.location))
            .collect();
        places.compact_sort_by_key(|(_, place)| *place);
        places.dedup();
        let finding = |(name, place): (&String, &SourceLocation)| {
            let message =
                format!("Compose does not interpolate variables in keys: the label is {name:?}");
            let hint = "write the labels as a list: - name=value";
            Diagnostic::warning("invalid-value", message)
                .with_hint(hint)
                .with_location(Some(place.clone()))
        };
        places.into_iter().map(finding).collect()
    }
}
