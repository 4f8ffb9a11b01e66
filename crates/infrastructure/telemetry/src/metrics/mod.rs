//! Metrics, counted per worker and aggregated on read.
//!
//! Each worker owns a [`MetricsRecorder`], the only writer of its series, so an increment is a load
//! and a store, never a locked instruction. The [`MetricsRegistry`] is notified of new series and
//! sums over the workers on each read. Router, service and entry point names are labels. Hosts,
//! paths and unknown methods never are, so clients cannot inflate cardinality. A read returns a
//! list of [`MetricFamilySnapshot`] with Traefik's metric names, which an exporter encodes. The
//! Prometheus endpoint reads one sample at a time from the [`RecordedSeries`].

mod aggregation;
mod buckets;
mod counter;
mod exposition;
mod family;
mod float_format;
mod gauge;
mod labels;
mod names;
mod observer;
mod recorder;
mod registry;
mod series;
mod series_cache;

#[cfg(test)]
mod tests;

pub use self::aggregation::{MetricSelection, RecordedSeries};
pub use self::buckets::{BucketBounds, exponential_bounds};
pub use self::exposition::{MetricsCollector, PrometheusExposition};
pub use self::family::{
    Histogram, LabeledMetricSample, Labels, MetricFamilySnapshot, MetricKind, SampleValue,
    sorted_labels,
};
pub use self::float_format::push_float;
pub use self::gauge::{GaugeGuard, LiveGauge};
pub use self::labels::{MethodLabel, ProtocolLabel, grpc_code};
pub use self::observer::MetricsObserver;
pub use self::recorder::{MetricsRecorder, RequestMeasurement, RouteLabels, TlsLabels};
pub use self::registry::{HeaderLabel, MetricsReader, MetricsRegistry, MetricsSettings};
pub use self::series::SeriesOwner;
