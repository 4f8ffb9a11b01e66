//! The requests that reached the upstreams, in arrival order.

use std::time::{Duration, Instant};

use testkit::upstream::{ReceivedRequest, RequestLog};

/// A request that reached a server.
pub(super) struct UpstreamRequest {
    server: String,
    received_at: Instant,
    method: String,
    path: String,
}

/// All upstream requests so far.
#[derive(Default)]
pub(super) struct UpstreamRequests {
    /// The log that the upstreams write to.
    pub(super) log: RequestLog,
    requests: Vec<UpstreamRequest>,
}

impl UpstreamRequest {
    fn from_received(received: ReceivedRequest) -> Option<Self> {
        let (method, path) = (received.method().to_owned(), received.path().to_owned());
        Some(Self { server: received.upstream, received_at: received.received_at?, method, path })
    }
}

impl UpstreamRequests {
    fn refresh(&mut self) -> &[UpstreamRequest] {
        self.requests.extend(
            self.log
                .wait_and_take(0, Duration::ZERO)
                .into_iter()
                .filter_map(UpstreamRequest::from_received),
        );
        &self.requests
    }

    /// Counts the requests with a path prefix in a time range: those to one server, and all.
    pub(super) fn traffic_share(
        &mut self,
        server: &str,
        prefix: &str,
        from: Instant,
        until: Instant,
    ) -> (usize, usize) {
        let is_meant = |event: &&UpstreamRequest| {
            event.path.starts_with(prefix) && (from..until).contains(&event.received_at)
        };
        let meant: Vec<_> = self.refresh().iter().filter(is_meant).collect();
        (meant.iter().filter(|event| event.server == server).count(), meant.len())
    }

    /// Returns when a server first received a request numbered `number` or higher.
    pub(super) fn first_received_at(&mut self, server: &str, number: u64) -> Option<Instant> {
        let is_later = |event: &&UpstreamRequest| {
            let of_request = event.path.rsplit('/').next().and_then(|it| it.parse::<u64>().ok());
            event.server == server && of_request.is_some_and(|of_request| of_request >= number)
        };
        self.refresh().iter().find(is_later).map(|event| event.received_at)
    }

    /// The paths of all POST requests, sorted.
    pub(super) fn post_paths(&mut self) -> Vec<String> {
        let posts = self.refresh().iter().filter(|event| event.method == "POST");
        let mut paths: Vec<_> = posts.map(|event| event.path.clone()).collect();
        paths.sort();
        paths
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_share_filters_by_time_range_and_path_prefix() {
        let mut events = UpstreamRequests::default();
        let before = Instant::now();
        for (server, path) in [("one", "/a/1"), ("two", "/a/2"), ("one", "/b/3"), ("one", "/a/4")] {
            events.requests.extend(UpstreamRequest::from_received(ReceivedRequest {
                upstream: server.to_owned(),
                request_line: format!("POST {path} HTTP/1.1"),
                received_at: Some(Instant::now()),
                ..ReceivedRequest::default()
            }));
        }
        let after = Instant::now() + Duration::from_secs(1);
        assert_eq!(events.traffic_share("one", "/a", before, after), (2, 3));
        assert_eq!(events.traffic_share("one", "/a", after, after), (0, 0));
        assert!(events.first_received_at("one", 4).is_some());
        assert!(events.first_received_at("two", 3).is_none());
        assert_eq!(events.post_paths(), ["/a/1", "/a/2", "/a/4", "/b/3"]);
    }
}
