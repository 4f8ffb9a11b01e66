//! `bandwidthLimit` for HTTP and TCP: selects the token buckets of a request or a connection.
//!
//! The data plane does the waiting, in `crates/data_plane/proxy/src/throttle.rs`.

mod bucket;
#[cfg(test)]
mod tests;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use config::dynamic::{BandwidthLimit, TcpBandwidthLimit};
use config::keyword_enums::{BandwidthScope, TcpBandwidthScope};
use exchange::{
    BandwidthBuckets, BuiltMiddleware, Exchange, Middleware, MiddlewareDiagnostic, MiddlewareFlow,
    MiddlewarePhases, Preview, Stage, StageState,
};

use self::bucket::BucketTable;
use crate::build_per_chain;
use crate::shared::client_address::IpStrategy;
use crate::shared::source_criterion::{LimitSource, SourceKey};

/// Builds the HTTP middleware. Every chain has its own buckets.
pub(crate) fn build(
    name: &Arc<str>,
    settings: &BandwidthLimit,
) -> Result<BuiltMiddleware, MiddlewareDiagnostic> {
    let BandwidthLimit { download, upload, burst, per, source_criterion } = settings;
    let rates = Rates::parse(download, upload, burst)?;
    let scope = match per.known() {
        Some(scope) => scope,
        None if per.is_empty() => BandwidthScope::Client,
        None => return Err(scope_error(per.as_str(), &BandwidthScope::list())),
    };
    if source_criterion.is_some() && scope != BandwidthScope::Client {
        let message = format!("sourceCriterion has no effect with per: {per}");
        return Err(option_error("sourceCriterion", message, "remove it, or write per: client"));
    }
    let by_address = LimitSource::Ip(IpStrategy::new(None)?);
    let source = Arc::new(LimitSource::new(source_criterion.as_ref(), by_address)?);
    Ok(build_per_chain(name, rates, move |name, rates| {
        let limiter = Limiter::new(**rates);
        Stage::new(name, HttpBandwidthLimiter { limiter, scope, source: Arc::clone(&source) })
    }))
}

/// The bandwidth limiter of one TCP router.
pub(crate) struct TcpBandwidthLimiter {
    limiter: Limiter,
    scope: TcpBandwidthScope,
}

impl TcpBandwidthLimiter {
    pub(crate) fn new(settings: &TcpBandwidthLimit) -> Result<Self, MiddlewareDiagnostic> {
        let TcpBandwidthLimit { download, upload, burst, per } = settings;
        let rates = Rates::parse(download, upload, burst)?;
        let scope = match per.known() {
            Some(scope) => scope,
            None if per.is_empty() => TcpBandwidthScope::Client,
            None => return Err(scope_error(per.as_str(), &TcpBandwidthScope::list())),
        };
        Ok(Self { limiter: Limiter::new(rates), scope })
    }

    pub(crate) fn buckets(&self, client: IpAddr) -> BandwidthBuckets {
        self.limiter.buckets(match (self.scope, client) {
            (TcpBandwidthScope::Client, IpAddr::V4(ip)) => Some(SourceKey::new(&ip.octets())),
            (TcpBandwidthScope::Client, IpAddr::V6(ip)) => Some(SourceKey::new(&ip.octets())),
            (TcpBandwidthScope::Connection, _) => None,
            (TcpBandwidthScope::Router, _) => Some(SourceKey::new(b"")),
        })
    }

    pub(crate) fn describe(&self) -> String {
        self.limiter.rates.describe(self.scope.word())
    }
}

struct HttpBandwidthLimiter {
    limiter: Limiter,
    scope: BandwidthScope,
    source: Arc<LimitSource>,
}

impl Middleware for HttpBandwidthLimiter {
    fn on_request(&self, exchange: &mut Exchange, _state: &mut StageState) -> MiddlewareFlow {
        let source = match self.scope {
            BandwidthScope::Client => Some(self.source.key_for(exchange)),
            BandwidthScope::Request => None,
            BandwidthScope::Router => Some(SourceKey::new(b"")),
        };
        MiddlewareFlow::LimitBandwidth(Box::new(self.limiter.buckets(source)))
    }

    fn phases(&self) -> MiddlewarePhases {
        MiddlewarePhases::Request
    }

    fn preview(&self, _scratch: &mut Exchange) -> Preview {
        let rates = &self.limiter.rates;
        Preview::pass(match self.scope {
            BandwidthScope::Client => rates.describe(&self.source),
            BandwidthScope::Request | BandwidthScope::Router => rates.describe(self.scope.word()),
        })
    }
}

/// The buckets of both directions.
struct Limiter {
    rates: Rates,
    download: Option<Arc<BucketTable>>,
    upload: Option<Arc<BucketTable>>,
}

impl Limiter {
    fn new(rates: Rates) -> Self {
        let table = |rate: u64| (rate > 0).then(|| BucketTable::new(rate, rates.burst_bytes));
        Self { rates, download: table(rates.download), upload: table(rates.upload) }
    }

    fn buckets(&self, source: Option<SourceKey>) -> BandwidthBuckets {
        BandwidthBuckets {
            limiter_id: std::ptr::from_ref(self).addr(),
            download: self.download.as_ref().map(|table| table.bucket(source)),
            upload: self.upload.as_ref().map(|table| table.bucket(source)),
        }
    }
}

/// Rates in bytes per second. Zero means no limit.
#[derive(Clone, Copy)]
struct Rates {
    download: u64,
    upload: u64,
    burst_bytes: u64,
}

impl Rates {
    fn parse(download: &str, upload: &str, burst: &str) -> Result<Self, MiddlewareDiagnostic> {
        if download.is_empty() && upload.is_empty() {
            return Err("bandwidthLimit needs download or upload".to_owned().into());
        }
        Ok(Self {
            download: parse_bytes("download", download)?,
            upload: parse_bytes("upload", upload)?,
            burst_bytes: parse_bytes("burst", burst)?,
        })
    }

    fn describe(&self, scope: impl fmt::Display) -> String {
        let limits = match (self.download, self.upload) {
            (0, 0) => return "does not limit bandwidth".to_owned(),
            (download, 0) => format!("downloads to {download}"),
            (0, upload) => format!("uploads to {upload}"),
            (download, upload) => format!("downloads to {download} and uploads to {upload}"),
        };
        match self.burst_bytes {
            0 => format!("limits {limits} bytes/s per {scope}"),
            burst => format!("limits {limits} bytes/s per {scope}, after a burst of {burst} bytes"),
        }
    }
}

fn parse_bytes(option: &str, text: &str) -> Result<u64, MiddlewareDiagnostic> {
    if text.is_empty() {
        return Ok(0);
    }
    // `10Mb` usually means bits. Read as bytes, it would allow eight times as much.
    util::parse_byte_size(text).filter(|_| !text.contains('b')).ok_or_else(|| {
        let hint = "write a whole number of bytes, such as 500k, 2M or 1Gi; 8 Mbit/s is 1M";
        option_error(option, format!("invalid {option} {text:?}"), hint)
    })
}

fn scope_error(text: &str, keywords: &str) -> MiddlewareDiagnostic {
    option_error("per", format!("invalid per {text:?}"), &format!("write one of {keywords}"))
}

fn option_error(option: &str, message: String, hint: &str) -> MiddlewareDiagnostic {
    MiddlewareDiagnostic {
        field: format!("bandwidthLimit.{option}"),
        hint: Some(hint.to_owned()),
        ..MiddlewareDiagnostic::from(message)
    }
}
