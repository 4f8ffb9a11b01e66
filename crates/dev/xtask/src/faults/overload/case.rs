//! A container, a busy site and its clients.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::random::Random;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Case {
    pub(super) limit_mib: u64,
    /// Memory of the cgroup that a file in a tmpfs takes from the start.
    pub(super) ballast_mib: u64,
    pub(super) descriptors: u64,
    pub(super) workers: usize,
    pub(super) tmpdir: TmpDir,
    pub(super) has_http2_upstream: bool,
    pub(super) has_reload: bool,
    /// Clients take turns among these.
    pub(super) mix: Vec<(Traffic, Protocol)>,
    pub(super) encoding: String,
    pub(super) upload_kib: usize,
    /// How many clients wait for admission or refusal at a time.
    pub(super) burst: usize,
    pub(super) surge_seconds: u64,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum TmpDir {
    Disk,
    Tmpfs,
    ReadOnly,
}

/// A kind of request. Its name is its path.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Traffic {
    Events,
    CompressedEvents,
    Download,
    BufferedUpload,
    RetriedUpload,
    MirroredUpload,
    Hang,
    WebSocket,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Protocol {
    Http1,
    Http1Tls,
    Http2,
    Http2Tls,
}

impl Case {
    pub(super) fn generate(seed: u64, surge_seconds: u64) -> Self {
        let mut random = Random::new(seed);
        let limit_mib = random.pick(&[128, 128, 512]);
        let is_large = limit_mib == 512;
        // With only cheap requests, a large container would run out of descriptors first.
        let mut kinds =
            vec![random.pick(if is_large { &Traffic::COSTLY[..] } else { &Traffic::ALL })];
        for _ in 0..random.next_below(3) {
            kinds.push(random.pick(&Traffic::ALL));
        }
        let has_http2_upstream = !kinds.contains(&Traffic::WebSocket) && random.chance(50);
        let with_protocol = |traffic| {
            let protocols = match traffic != Traffic::WebSocket && random.chance(65) {
                true => [Protocol::Http2, Protocol::Http2Tls],
                false => [Protocol::Http1, Protocol::Http1Tls],
            };
            (traffic, random.pick(&protocols))
        };
        Self {
            mix: kinds.into_iter().map(with_protocol).collect(),
            limit_mib,
            ballast_mib: if is_large { random.pick(&[0, 300]) } else { 0 },
            descriptors: if random.chance(15) { 2048 } else { DESCRIPTORS_MAX },
            workers: random.pick(&[1, 2]),
            tmpdir: random.pick(&[TmpDir::Disk, TmpDir::Tmpfs, TmpDir::ReadOnly]),
            has_http2_upstream,
            has_reload: random.chance(50),
            encoding: random.pick(&["gzip", "gzip", "br", "zstd"]).to_owned(),
            upload_kib: random.pick(&[192, 896]),
            burst: random.pick(&[50, 200, 1000]),
            surge_seconds,
        }
    }
}

impl fmt::Display for Case {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} MiB,", self.limit_mib)?;
        for (traffic, protocol) in &self.mix {
            write!(formatter, " {traffic:?}/{protocol:?}")?;
        }
        let upstream = if self.has_http2_upstream { "h2c" } else { "http" };
        let reload = if self.has_reload { ", reload" } else { "" };
        write!(formatter, " to {upstream}, {:?}, burst {}{reload}", self.tmpdir, self.burst)
    }
}

impl Traffic {
    const ALL: [Self; 8] = [
        Self::Events,
        Self::CompressedEvents,
        Self::Download,
        Self::BufferedUpload,
        Self::RetriedUpload,
        Self::MirroredUpload,
        Self::Hang,
        Self::WebSocket,
    ];
    const COSTLY: [Self; 4] =
        [Self::CompressedEvents, Self::Download, Self::BufferedUpload, Self::RetriedUpload];

    pub(super) fn is_upload(self) -> bool {
        matches!(self, Self::BufferedUpload | Self::RetriedUpload | Self::MirroredUpload)
    }
}

impl Protocol {
    pub(super) const ALL: [Self; 4] = [Self::Http1, Self::Http1Tls, Self::Http2, Self::Http2Tls];

    pub(super) fn is_http2(self) -> bool {
        matches!(self, Self::Http2 | Self::Http2Tls)
    }
}

pub(super) const DESCRIPTORS_MAX: u64 = 16_384;
