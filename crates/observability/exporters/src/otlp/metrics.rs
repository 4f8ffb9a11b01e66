//! The OTLP metrics exporter.

use std::time::SystemTime;

use config::static_config::OtlpMetrics;
use telemetry::metrics::MetricFamilySnapshot;
use util::CompactSort;

use super::convert_metrics::{PushContext, convert};
use super::messages::metrics::{Metric, Request, ResourceMetrics, ScopeMetrics};
use super::split_metrics::split_by_size;
use super::start_times::StartTimes;
use super::{CollectorClient, OtlpProcessIdentity, build_resource, encode_compressed, unix_nanos};
use crate::Error;

/// Sends metrics to a collector.
pub(crate) struct OtlpMetricsExporter {
    collector: CollectorClient,
    identity: OtlpProcessIdentity,
    bucket_bounds: Vec<f64>,
    start_times: StartTimes,
}

impl OtlpMetricsExporter {
    pub(crate) fn new(settings: &OtlpMetrics, version: &str) -> Result<Self, Error> {
        let OtlpMetrics { grpc, http, service_name, resource_attributes, .. } = settings;
        let attributes = [resource_attributes, &Default::default()];
        Ok(Self {
            collector: CollectorClient::new("metrics", grpc.as_ref(), http.as_ref())?,
            identity: OtlpProcessIdentity {
                resource: build_resource(service_name, attributes, version),
                version: version.to_owned(),
            },
            bucket_bounds: normalize_bounds(&settings.explicit_boundaries),
            start_times: StartTimes::new(unix_nanos(SystemTime::now())),
        })
    }

    pub(crate) async fn push(&mut self, families: Vec<MetricFamilySnapshot>) -> Result<(), Error> {
        let now_nanos = unix_nanos(SystemTime::now());
        self.start_times.record_snapshot(&families, now_nanos);
        let context = PushContext {
            start_times: &self.start_times,
            now_nanos,
            bucket_bounds: &self.bucket_bounds,
        };
        let mut refused = None;
        for metrics in split_by_size(convert(&families, &context), MESSAGE_TARGET_BYTES) {
            match self.collector.send(&encode_compressed(&self.build_request(metrics))).await {
                Ok(()) => {}
                Err(error) if error.is_retryable() => return Err(error),
                // The collector may still accept the other messages.
                Err(error) => refused = Some(error),
            }
        }
        refused.map_or(Ok(()), Err)
    }

    fn build_request(&self, metrics: Vec<Metric>) -> Request {
        let scope = Some(self.identity.scope("github.com/traefik/traefik"));
        let resource = Some(self.identity.resource.clone());
        let scope_metrics = vec![ScopeMetrics { scope, metrics }];
        Request { resource_metrics: vec![ResourceMetrics { resource, scope_metrics }] }
    }
}

/// Returns the finite bucket boundaries, sorted and deduplicated.
fn normalize_bounds(configured: &[f64]) -> Vec<f64> {
    let mut borders: Vec<f64> = configured.iter().copied().filter(|it| it.is_finite()).collect();
    borders.compact_sort_by(f64::total_cmp);
    borders.dedup();
    borders
}

/// Target size of one message in bytes. Collectors accept 4 MiB over gRPC.
const MESSAGE_TARGET_BYTES: usize = 2 << 20;
