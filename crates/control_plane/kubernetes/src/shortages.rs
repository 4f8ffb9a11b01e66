//! Remembers the routes that a part had before one of its Services lost its servers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use config::decode_dynamic::DecodedConfig;
use provider_api::{FailedInstance, InstanceFailure};

/// The causes of vacancies. Each has a second cause while its last pods terminate.
pub(crate) type Vacancies = BTreeMap<String, Option<String>>;

pub(crate) struct Shortages {
    /// A Service is missing, or none of its pods is ready.
    outage: Option<Shortage>,
    /// One for each Service without pods, or with only terminating ones.
    vacancies: Vec<Shortage>,
}

struct Shortage {
    cause: String,
    /// What is true of a vacancy that has got its first pods.
    later_cause: Option<String>,
    /// What is true of a vacancy until its last pod has gone.
    termination: Option<String>,
    since: SystemTime,
    /// Without `allowEmptyServices`, a shortage removes routers. This content still has them.
    content_before: Option<Arc<DecodedConfig>>,
}

impl Shortages {
    /// Takes the causes.
    pub(crate) fn new(outage: Option<String>, vacancies: Vacancies) -> Self {
        let new = |(cause, termination)| Shortage {
            cause,
            termination,
            later_cause: None,
            since: SystemTime::now(),
            content_before: None,
        };
        let outage = outage.map(|cause| new((cause, None)));
        Self { outage, vacancies: vacancies.into_iter().map(new).collect() }
    }

    /// Continues the shortages of the previous translation. Returns `true` if a cause has changed.
    pub(crate) fn follow(&mut self, previous: &mut Self, content: &Arc<DecodedConfig>) -> bool {
        let has_changed = !self.causes().eq(previous.causes());
        let before = previous.outage.take().and_then(|it| it.content_before);
        let before = before.unwrap_or_else(|| Arc::clone(content));
        for shortage in self.outage.iter_mut().chain(&mut self.vacancies) {
            shortage.content_before = Some(Arc::clone(&before));
        }
        let later_cause = self.outage.as_ref().map(|it| it.cause.clone());
        for earlier in previous.vacancies.drain(..) {
            match self.vacancies.iter_mut().find(|it| it.cause == earlier.cause) {
                Some(vacancy) => {
                    (vacancy.since, vacancy.content_before) =
                        (earlier.since, earlier.content_before);
                }
                // The first pods after a vacancy are not ready yet, so the routers are still missing.
                // That is no error, because they may have been scaled up from zero.
                None if later_cause.is_some() => {
                    let later_cause = later_cause.clone();
                    self.vacancies.push(Shortage { later_cause, termination: None, ..earlier });
                }
                None => {}
            }
        }
        has_changed
    }

    pub(crate) fn failed_instances(
        &self,
        name: &str,
        content: &Arc<DecodedConfig>,
    ) -> impl Iterator<Item = FailedInstance> {
        let outage = self.outage.iter().map(|it| (it, &it.cause, InstanceFailure::WholeService));
        let vacancies = self.vacancies.iter().map(|it| {
            (it, it.later_cause.as_ref().unwrap_or(&it.cause), InstanceFailure::Unexplained)
        });
        // Scaling to zero terminates a pod, and so does a dead node. Only its removal ends an alert.
        let terminations = self
            .vacancies
            .iter()
            .filter_map(|it| Some((it, it.termination.as_ref()?, InstanceFailure::Unconfirmed)));
        outage.chain(vacancies).chain(terminations).map(move |(shortage, cause, kind)| {
            let Shortage { since, content_before, .. } = shortage;
            FailedInstance {
                name: name.to_owned(),
                cause: cause.clone(),
                content: Arc::clone(content_before.as_ref().unwrap_or(content)),
                kind,
                gone_since: (kind == InstanceFailure::Unexplained).then_some(*since),
            }
        })
    }

    fn causes(&self) -> impl Iterator<Item = &String> {
        let all = self.outage.iter().chain(&self.vacancies);
        all.flat_map(|it| std::iter::once(&it.cause).chain(&it.termination))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_vacancy_keeps_the_routes_from_before_its_own_start() {
        let vacant = |names: &[&str]| {
            Shortages::new(None, names.iter().map(|it| (it.to_string(), None)).collect())
        };
        let [all, fewer, none] = [(); 3].map(|()| Arc::new(DecodedConfig::default()));
        let (mut first, mut second) = (vacant(&["b"]), vacant(&["a", "b"]));
        assert!(first.follow(&mut vacant(&[]), &all) && second.follow(&mut first, &fewer));
        let found = Vec::from_iter(second.failed_instances("ingress", &none));
        assert!(Arc::ptr_eq(&found[0].content, &fewer) && Arc::ptr_eq(&found[1].content, &all));

        let mut third =
            Shortages::new(Some("unready".to_owned()), Vacancies::from([("a".to_owned(), None)]));
        third.follow(&mut second, &none);
        let started = third.failed_instances("ingress", &none).last().expect("a vacancy");
        assert!(started.cause == "unready" && Arc::ptr_eq(&started.content, &all));
    }
}
