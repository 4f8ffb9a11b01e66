//! Splits large metric exports into several messages.

use prost::Message;

use super::messages::metrics::{Data, Gauge, Histogram, Metric, Sum};

/// Splits metrics into at least one message, each not much larger than `bytes_max`. A metric may
/// continue in the next message.
pub(super) fn split_by_size(metrics: Vec<Metric>, bytes_max: usize) -> Vec<Vec<Metric>> {
    let mut parts = vec![Vec::new()];
    let mut bytes = 0;
    let mut rest = metrics;
    rest.reverse();
    while let Some(mut metric) = rest.pop() {
        let more = metric.encoded_len();
        if more > bytes_max
            && let Some(half) = split_off_half(&mut metric)
        {
            rest.extend([half, metric]);
            continue;
        }
        if bytes > 0 && bytes + more > bytes_max {
            parts.push(Vec::new());
            bytes = 0;
        }
        bytes += more;
        if let Some(part) = parts.last_mut() {
            part.push(metric);
        }
    }
    parts
}

/// Splits off half of a metric's data points. Returns `None` if it has fewer than two.
fn split_off_half(metric: &mut Metric) -> Option<Metric> {
    let data = match metric.data.as_mut()? {
        Data::Gauge(it) => Data::Gauge(Gauge { data_points: split_points(&mut it.data_points)? }),
        Data::Sum(it) => Data::Sum(Sum { data_points: split_points(&mut it.data_points)?, ..*it }),
        Data::Histogram(it) => {
            Data::Histogram(Histogram { data_points: split_points(&mut it.data_points)?, ..*it })
        }
    };
    let Metric { name, description, unit, .. } = metric;
    let [name, description, unit] = [name, description, unit].map(|text| text.clone());
    Some(Metric { name, description, unit, data: Some(data) })
}

fn split_points<T>(points: &mut Vec<T>) -> Option<Vec<T>> {
    (points.len() > 1).then(|| points.split_off(points.len() / 2))
}

#[cfg(test)]
mod tests {
    use super::super::messages::KeyValue;
    use super::super::messages::metrics::NumberDataPoint;
    use super::*;

    fn gauge(name: &str, count: u64) -> Metric {
        let point = |number: u64| NumberDataPoint {
            attributes: vec![KeyValue::string("router", &format!("router-{number}@file"))],
            start_time_unix_nano: 1,
            time_unix_nano: number,
            as_double: Some(1.0),
        };
        let data = Data::Gauge(Gauge { data_points: (0..count).map(point).collect() });
        Metric { name: name.to_owned(), data: Some(data), ..Metric::default() }
    }

    #[test]
    fn split_metric_batches_fit_size_limit_and_keep_all_data_points() {
        let parts = split_by_size(vec![gauge("a", 1), gauge("b", 1000), gauge("c", 2)], 10_000);
        assert!(parts.len() > 3);
        let bytes = |part: &Vec<Metric>| part.iter().map(Message::encoded_len).sum::<usize>();
        assert!(parts.iter().all(|part| bytes(part) <= 10_000));
        let points = parts.iter().flatten().flat_map(|metric| match &metric.data {
            Some(Data::Gauge(gauge)) => gauge.data_points.iter().map(|it| it.time_unix_nano),
            _ => panic!("a gauge"),
        });
        assert!(points.eq((0..1).chain(0..1000).chain(0..2)));
    }

    #[test]
    fn small_batch_is_not_split() {
        assert_eq!(split_by_size(Vec::new(), 10).len(), 1);
        assert_eq!(split_by_size(vec![gauge("a", 1), gauge("b", 1)], 10_000).len(), 1);
    }
}
