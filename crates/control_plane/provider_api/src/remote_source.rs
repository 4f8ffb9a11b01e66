//! The watch loop for remote sources, which may be unreachable, recover, or lose their state.

use std::collections::{HashMap, HashSet};
use std::error::Error;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use config::{Cause, Diagnostic};
use tokio::time::Instant;

use crate::{
    ConfigFragment, InstanceFailure, ProviderContext, ProviderSignal, UnmergedProviderConfig,
};

/// A remote source that is reread whenever it changes.
#[expect(async_fn_in_trait, reason = "a provider runs on one thread")]
pub trait RemoteSource {
    /// Reads the complete configuration.
    async fn read(&mut self) -> Result<UnmergedProviderConfig, Diagnostic>;

    /// Waits until the source may have changed.
    async fn changed(&mut self) -> Result<(), Diagnostic>;

    /// Distrusts the watch, and whatever else would let the next read differ from a new process's.
    fn start_over(&mut self) {}

    /// Returns `true` if only a notification reveals a change. Notifications can get lost, so such
    /// a source is also read after a quiet minute.
    fn relies_on_notifications(&self) -> bool {
        false
    }

    /// Returns `true` if the last read found an older state than before, which means that the
    /// source restarted without its data.
    fn has_lost_state(&self) -> bool {
        false
    }

    /// Returns `true` if missing services may re-register one by one, as in a restarted service
    /// catalog.
    fn expects_reregistration(&self) -> bool {
        true
    }
}

/// Publishes a source's configuration until the provider is stopped. While the source is
/// unreachable, its last configuration stays active.
pub async fn watch_source(mut feed: impl RemoteSource, context: ProviderContext) {
    let mut signals = context.clone();
    let mut memory = RetainedSources::default();
    let mut failures = 0_u32;
    let mut previous_duration = Duration::ZERO;
    loop {
        let round = async {
            let started_at = Instant::now();
            match feed.read().await {
                Ok(mut delivery) => {
                    failures = 0;
                    // One stalled read does not make a source slow, even if it is the first.
                    let duration = started_at.elapsed();
                    let read_duration =
                        duration.min(mem::replace(&mut previous_duration, duration));
                    if feed.expects_reregistration() {
                        memory.retain_missing(&mut delivery, feed.has_lost_state(), Instant::now());
                    }
                    context.publish(delivery);
                    tokio::select! {
                        () = wait_for_change(&mut feed, read_duration) => {}
                        () = memory.wait_for_expiry() => {}
                    }
                }
                Err(problem) => {
                    context.report_failure(problem);
                    failures += 1;
                    tokio::time::sleep(RETRY_DELAY * failures.min(RETRY_MULTIPLIER_MAX)).await;
                }
            }
        };
        let signal = tokio::select! {
            signal = signals.next_signal() => signal,
            () = round => continue,
        };
        match signal {
            ProviderSignal::Stop => return,
            ProviderSignal::Reload => {
                memory = RetainedSources::default();
                feed.start_over();
            }
        }
    }
}

/// Waits until the source should be read again.
async fn wait_for_change(feed: &mut impl RemoteSource, read_duration: Duration) {
    let needs_safety_poll = feed.relies_on_notifications();
    let quiet_time = SAFETY_POLL_INTERVAL.max(read_duration * SAFETY_POLL_READ_FACTOR);
    tokio::select! {
        changed = feed.changed() => {
            // Usually just a closed connection. The next read reports anything more serious.
            if let Err(problem) = changed {
                tracing::debug!("{}", problem.message);
            }
        }
        () = tokio::time::sleep(quiet_time), if needs_safety_poll => feed.start_over(),
    }
}

/// The last known services of a source. Services re-register one by one with a catalog that
/// restarted without its data, so missing ones are retained for up to a minute.
#[derive(Default)]
struct RetainedSources {
    last_sources: Vec<ConfigFragment>,
    last_service_names: HashMap<Arc<str>, String>,
    /// When the source lost its state, and the services that have not re-registered.
    missing_sources: Option<(Instant, Vec<ConfigFragment>)>,
}

impl RetainedSources {
    fn retain_missing(
        &mut self,
        delivery: &mut UnmergedProviderConfig,
        has_lost_state: bool,
        now: Instant,
    ) {
        let names: HashSet<Arc<str>> =
            delivery.sources.iter().map(|source| Arc::clone(&source.name)).collect();
        let is_missing = |source: &&ConfigFragment| {
            let service = self.last_service_names.get(&source.name);
            !names.contains(&source.name)
                && !delivery.listed_sources.contains(&*source.name)
                && service.is_none_or(|service| !delivery.unexposed_services.contains(service))
        };
        let missing = self.last_sources.iter().filter(is_missing).count();
        // One service disappearing is normal. Several at once, with none left, suggests lost state.
        let is_emptied = names.is_empty() && missing > 1;
        if is_emptied && self.missing_sources.is_none() || has_lost_state && missing > 0 {
            self.missing_sources = Some((now, mem::take(&mut self.last_sources)));
        }
        self.missing_sources.take_if(|(since, _)| now >= *since + REFILL_GRACE_PERIOD);
        if let Some((_, lost)) = &mut self.missing_sources {
            lost.retain(|source| is_missing(&source));
            if !lost.is_empty() {
                delivery.diagnostics.push(missing_services_warning(lost.len()));
            }
            delivery.sources.extend(lost.iter().cloned());
            for failed in delivery.failed_instances.iter_mut().flatten() {
                let mut contents = lost.iter().flat_map(|source| &source.content);
                if failed.kind != InstanceFailure::Unexplained
                    && contents.any(|content| Arc::ptr_eq(content, &failed.content))
                {
                    failed.kind = InstanceFailure::InRotation;
                }
            }
            let services =
                lost.iter().filter_map(|source| self.last_service_names.remove_entry(&source.name));
            delivery.service_names.extend(services);
        }
        self.missing_sources.take_if(|(_, lost)| lost.is_empty());
        self.last_sources = delivery.sources.clone();
        self.last_service_names = delivery.service_names.clone();
    }

    /// Waits until the grace period for missing services expires.
    async fn wait_for_expiry(&self) {
        match &self.missing_sources {
            Some((since, _)) => tokio::time::sleep_until(*since + REFILL_GRACE_PERIOD).await,
            None => std::future::pending().await,
        }
    }
}

fn missing_services_warning(count: usize) -> Diagnostic {
    let what = if count == 1 { "one service" } else { "several services" };
    let message =
        format!("{what} disappeared suddenly; keeping the routes for {REFILL_GRACE_PERIOD:?}");
    Diagnostic::warning("emptied-provider", message)
        .with_hint("if this is intended, reload (SIGHUP) to apply it now")
}

/// Creates the diagnostic for an unreachable source.
pub fn unreachable_diagnostic(error: &(dyn Error + 'static), hint: &str) -> Diagnostic {
    let diagnostic = Diagnostic::error("unreachable-provider", error.to_string())
        .caused_by(Cause::from_error(error));
    if hint.is_empty() { diagnostic } else { diagnostic.with_hint(hint) }
}

/// Creates the diagnostic for invalid settings in a provider section.
pub fn invalid_settings_diagnostic(section: &str, error: &(dyn Error + 'static)) -> Diagnostic {
    Diagnostic::error("invalid-value", error.to_string())
        .with_key_path(section)
        .caused_by(Cause::from_error(error))
}

/// The grace period for services to re-register with a restarted catalog.
pub const REFILL_GRACE_PERIOD: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(1);
const RETRY_MULTIPLIER_MAX: u32 = 2;
const SAFETY_POLL_INTERVAL: Duration = Duration::from_secs(60);
/// A slow source is polled less often, so that it spends at most 1% of the time on it.
const SAFETY_POLL_READ_FACTOR: u32 = 100;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::{ControlRequests, ReportMailbox};

    fn delivery(names: &[&str]) -> UnmergedProviderConfig {
        let source =
            |name: &&str| ConfigFragment { name: (*name).into(), content: Ok(Arc::default()) };
        UnmergedProviderConfig {
            sources: names.iter().map(source).collect(),
            ..UnmergedProviderConfig::default()
        }
    }

    /// Expects what is in service after a reading.
    fn check(
        memory: &mut RetainedSources,
        read: &[&str],
        forgot: bool,
        now: Instant,
        expected: &[&str],
    ) {
        let mut delivery = delivery(read);
        memory.retain_missing(&mut delivery, forgot, now);
        let names: Vec<&str> = delivery.sources.iter().map(|source| &*source.name).collect();
        assert_eq!(names, expected);
    }

    /// A source that never announces a change.
    #[derive(Default)]
    struct QuietSource {
        has_started_over: bool,
    }

    impl RemoteSource for QuietSource {
        async fn read(&mut self) -> Result<UnmergedProviderConfig, Diagnostic> {
            Ok(delivery(&[]))
        }

        async fn changed(&mut self) -> Result<(), Diagnostic> {
            std::future::pending().await
        }

        fn start_over(&mut self) {
            self.has_started_over = true;
        }

        fn relies_on_notifications(&self) -> bool {
            true
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_quiet_source_starts_over_after_a_minute_and_a_slow_one_later() {
        for (read_millis, expected_seconds) in [(5, 60), (600, 60), (3000, 300)] {
            let (mut source, started_at) = (QuietSource::default(), Instant::now());
            wait_for_change(&mut source, Duration::from_millis(read_millis)).await;
            assert_eq!(started_at.elapsed().as_secs(), expected_seconds);
            assert!(source.has_started_over);
        }
    }

    /// A quiet source whose reads take three seconds. It records when they start.
    struct SlowSource<'a>(&'a mut Vec<Instant>);

    impl RemoteSource for SlowSource<'_> {
        async fn read(&mut self) -> Result<UnmergedProviderConfig, Diagnostic> {
            self.0.push(Instant::now());
            tokio::time::sleep(Duration::from_secs(3)).await;
            Ok(delivery(&[]))
        }

        async fn changed(&mut self) -> Result<(), Diagnostic> {
            std::future::pending().await
        }

        fn relies_on_notifications(&self) -> bool {
            true
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_second_slow_read_delays_the_safety_poll() {
        let mailbox = Arc::new(ReportMailbox::new(Arc::default(), Vec::new()));
        let requests = tokio::sync::watch::Sender::new(ControlRequests::default());
        let context = ProviderContext::new(mailbox, requests.subscribe());
        let (mut reads, started_at) = (Vec::new(), Instant::now());
        let watching = watch_source(SlowSource(&mut reads), context);
        let _ = tokio::time::timeout(Duration::from_secs(400), watching).await;
        let seconds = Vec::from_iter(reads.iter().map(|time| (*time - started_at).as_secs()));
        assert_eq!(seconds, [0, 63, 366]);
    }

    #[test]
    fn wiped_catalog_retains_services_for_a_grace_period() {
        let mut memory = RetainedSources::default();
        let now = Instant::now();
        check(&mut memory, &[], false, now, &[]);
        check(&mut memory, &["a", "b", "c"], false, now, &["a", "b", "c"]);
        check(&mut memory, &[], true, now, &["a", "b", "c"]);
        check(&mut memory, &["b"], false, now, &["b", "a", "c"]);
        // What was there again and ends is gone.
        check(&mut memory, &["c"], false, now, &["c", "a"]);
        check(&mut memory, &["c"], false, now + REFILL_GRACE_PERIOD, &["c"]);
        check(&mut memory, &["c"], false, now + REFILL_GRACE_PERIOD, &["c"]);
    }

    #[test]
    fn deregistered_service_is_removed_immediately() {
        let mut memory = RetainedSources::default();
        let now = Instant::now();
        check(&mut memory, &["a"], false, now, &["a"]);
        check(&mut memory, &[], false, now, &[]);
        check(&mut memory, &["a"], false, now, &["a"]);
        check(&mut memory, &[], true, now, &["a"]);
    }

    #[test]
    fn grace_period_keeps_missing_instances_but_not_critical_or_unexposed_ones() {
        let mut memory = RetainedSources::default();
        let now = Instant::now();
        let mut before = delivery(&[]);
        for (name, service) in [("critical", "shop"), ("lost", "shop"), ("untagged", "blog")] {
            before.add_instance(name, service, Arc::default());
        }
        memory.retain_missing(&mut before, false, now);
        check(&mut memory, &[], true, now, &["critical", "lost", "untagged"]);
        let mut after = delivery(&[]);
        after.listed_sources.insert("critical".to_owned());
        after.unexposed_services.insert("blog".to_owned());
        memory.retain_missing(&mut after, false, now);
        assert_eq!(after.service_names, [("lost".into(), "shop".to_owned())].into());
        check(&mut memory, &[], false, now, &["lost"]);
    }
}
