//! A middleware's Redis settings, and a slot for the data plane's connections.

use std::any::Any;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The connections to a middleware's Redis. They live as long as its settings are unchanged.
pub struct RedisConnections {
    pub settings: Arc<RedisSettings>,
    /// The data plane's connections.
    pub connections: OnceLock<Arc<dyn Any + Send + Sync>>,
}

/// Redis connection settings.
pub struct RedisSettings {
    /// Hosts and ports. Several entries are the seed nodes of a Redis Cluster.
    pub endpoints: Box<[(String, u16)]>,
    /// Empty if unset.
    pub username: String,
    /// Empty if unset.
    pub password: String,
    pub database: i64,
    /// The connection limit per node, or `None` for one per worker.
    pub connections_max: Option<usize>,
    /// The number of connections to re-establish in advance.
    pub connections_min: usize,
    /// Without ALPN.
    pub tls: Option<Arc<rustls::ClientConfig>>,
    /// The read timeout, or `None` for no limit.
    pub read_timeout: Option<Duration>,
    /// The write timeout, or `None` for no limit.
    pub write_timeout: Option<Duration>,
    pub dial_timeout: Duration,
}

/// The defaults.
const DEFAULT_IO_TIMEOUT: Duration = Duration::from_secs(3);
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
const DEFAULT_ENDPOINT: &str = "localhost:6379";

impl RedisSettings {
    /// Converts the user's settings. `tls` is built from their TLS section.
    ///
    /// # Errors
    /// Fails if an endpoint is not `host:port`, or the database number is negative.
    pub(crate) fn new(
        settings: &config::dynamic::Redis,
        tls: Option<Arc<rustls::ClientConfig>>,
    ) -> Result<Self, String> {
        // Destructured in full, so that no option is forgotten.
        let config::dynamic::Redis {
            endpoints,
            tls: _,
            username,
            password,
            db,
            pool_size,
            min_idle_conns,
            max_active_conns,
            read_timeout,
            write_timeout,
            dial_timeout,
        } = settings;
        let default = [DEFAULT_ENDPOINT.to_owned()];
        let endpoints = if endpoints.is_empty() { &default[..] } else { endpoints };
        // Traefik: detects both errors only on the first request, which gets a 500.
        let endpoints =
            endpoints.iter().map(|text| parse_endpoint(text)).collect::<Result<_, _>>()?;
        if *db < 0 {
            return Err(format!("invalid database {db}"));
        }
        let positive = |number: i64| usize::try_from(number).ok().filter(|number| *number > 0);
        let pool_size = positive(*pool_size).unwrap_or(usize::MAX);
        let max_active = positive(*max_active_conns).unwrap_or(usize::MAX);
        let limit = |timeout: Option<config::Duration>| match timeout {
            None => Some(DEFAULT_IO_TIMEOUT),
            Some(timeout) => positive_duration(timeout),
        };
        Ok(Self {
            endpoints,
            username: username.clone(),
            password: password.to_string(),
            database: *db,
            connections_max: Some(pool_size.min(max_active)).filter(|max| *max < usize::MAX),
            connections_min: positive(*min_idle_conns).unwrap_or(0),
            tls,
            read_timeout: limit(*read_timeout),
            write_timeout: limit(*write_timeout),
            dial_timeout: dial_timeout.and_then(positive_duration).unwrap_or(DIAL_TIMEOUT),
        })
    }
}

fn positive_duration(time: config::Duration) -> Option<Duration> {
    (!time.is_negative() && !time.is_zero()).then(|| time.as_std())
}

fn parse_endpoint(text: &str) -> Result<(String, u16), String> {
    let endpoint_error = |reason| format!("endpoint {text:?}: {reason}");
    let (host, port) =
        text.rsplit_once(':').ok_or_else(|| endpoint_error("missing port in address"))?;
    let is_bracketed = host.starts_with('[') && host.ends_with(']');
    if host.is_empty() || (host.contains(':') && !is_bracketed) {
        return Err(endpoint_error("expected host:port"));
    }
    let port = port.parse().map_err(|_| endpoint_error("invalid port"))?;
    Ok((host.trim_matches(['[', ']']).to_owned(), port))
}

#[cfg(test)]
mod tests {
    use config::dynamic::Redis;

    use super::*;

    fn read(redis: &Redis) -> Result<RedisSettings, String> {
        RedisSettings::new(redis, None)
    }

    fn check_endpoint(text: &str, expected: Result<(&str, u16), &str>) {
        let redis = Redis { endpoints: vec![text.to_owned()], ..Redis::default() };
        let read = read(&redis).map(|read| read.endpoints[0].clone());
        let read = read.as_ref().map(|(host, port)| (host.as_str(), *port));
        assert_eq!(read.map_err(String::as_str), expected);
    }

    #[test]
    fn endpoint_parses_as_host_and_port() {
        check_endpoint("redis:6379", Ok(("redis", 6379)));
        check_endpoint("[::1]:1", Ok(("::1", 1)));
        check_endpoint("redis", Err("endpoint \"redis\": missing port in address"));
        check_endpoint("::1:6379", Err("endpoint \"::1:6379\": expected host:port"));
        check_endpoint(":6379", Err("endpoint \":6379\": expected host:port"));
        check_endpoint("redis:66666", Err("endpoint \"redis:66666\": invalid port"));
    }

    fn check_connections(pool_size: i64, max_active_conns: i64, expected: Option<usize>) {
        let redis = Redis { pool_size, max_active_conns, ..Redis::default() };
        assert_eq!(read(&redis).expect("valid settings").connections_max, expected);
    }

    #[test]
    fn lower_of_pool_size_and_max_active_conns_applies() {
        check_connections(0, 0, None);
        check_connections(-1, 0, None);
        check_connections(4, 0, Some(4));
        check_connections(4, 2, Some(2));
        check_connections(0, 2, Some(2));
    }

    fn check_timeouts(settings: Option<i64>, expected: (Option<u64>, Option<u64>, u64)) {
        let time = settings.map(config::Duration::from_secs);
        let redis = Redis {
            read_timeout: time,
            write_timeout: time,
            dial_timeout: time,
            ..Redis::default()
        };
        let read = read(&redis).expect("valid settings");
        let seconds = |time: Option<Duration>| time.map(|time| time.as_secs());
        let found =
            (seconds(read.read_timeout), seconds(read.write_timeout), read.dial_timeout.as_secs());
        assert_eq!(found, expected);
    }

    #[test]
    fn zero_disables_read_and_write_but_not_dial_timeout() {
        check_timeouts(None, (Some(3), Some(3), 5));
        check_timeouts(Some(7), (Some(7), Some(7), 7));
        check_timeouts(Some(0), (None, None, 5));
        check_timeouts(Some(-1), (None, None, 5));
    }

    #[test]
    fn negative_database_is_rejected() {
        let redis = Redis { db: -1, ..Redis::default() };
        assert_eq!(read(&redis).err().as_deref(), Some("invalid database -1"));
    }
}
