//! A container, its sites and their clients.

use std::fmt;
use std::time::Duration;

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
    /// The long requests of a second site, which start first and must all complete.
    pub(super) innocent: Option<(Traffic, Protocol)>,
    pub(super) neighbor: Option<Neighbor>,
    #[serde(default)]
    pub(super) swap_mib: u64,
    #[serde(default)]
    pub(super) has_default_socket_buffers: bool,
    #[serde(default)]
    pub(super) is_emulated: bool,
}

/// Another process in the cgroup. It starts when the innocent site has its clients.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Neighbor {
    /// Takes nearly all free memory, and half of the swap. It exits before the busy site starts.
    Spike,
    /// Takes a third of the free memory before the busy site starts.
    Resident,
    /// Takes up to a quarter of the room while the surge begins.
    Growing,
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
    pub(super) fn generate(seed: u64, surge_seconds: u64, is_emulated: bool) -> Self {
        let mut random = Random::new(seed);
        let mut case = Self::busy_site_alone(&mut random, surge_seconds);
        if is_emulated {
            case.fit_to_emulator(&mut random);
        }
        if is_emulated || seed >= FIRST_SEED_WITH_INNOCENT_SITE {
            case.add_surroundings(&mut random);
        }
        case
    }

    /// Returns a timeout or an interval, lengthened for an emulated machine.
    pub(super) fn scale(&self, time: Duration) -> Duration {
        if self.is_emulated { time * 3 } else { time }
    }

    fn busy_site_alone(random: &mut Random, surge_seconds: u64) -> Self {
        let limit_mib = random.pick(&[128, 128, 512]);
        let is_large = limit_mib == 512;
        // With only cheap requests, a large container would run out of descriptors first.
        let mut kinds =
            vec![random.pick(if is_large { &Traffic::COSTLY[..] } else { &Traffic::ALL })];
        for _ in 0..random.next_below(3) {
            kinds.push(random.pick(&Traffic::ALL));
        }
        let has_http2_upstream = !kinds.contains(&Traffic::WebSocket) && random.chance(50);
        Self {
            mix: kinds.into_iter().map(|traffic| traffic.with_protocol(random)).collect(),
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
            innocent: None,
            neighbor: None,
            swap_mib: 0,
            has_default_socket_buffers: false,
            is_emulated: false,
        }
    }

    fn fit_to_emulator(&mut self, random: &mut Random) {
        self.is_emulated = true;
        self.limit_mib = if self.limit_mib == 512 { 128 } else { 96 };
        self.ballast_mib = 0;
        self.burst = self.burst.min(200);
        self.swap_mib = random.pick(&[0, 0, self.limit_mib / 2]);
    }

    fn add_surroundings(&mut self, random: &mut Random) {
        // The two sites differ in their cost per request.
        let kinds = match Traffic::COSTLY.contains(&self.mix[0].0) {
            true => [Traffic::WebSocket, Traffic::Events],
            false => [Traffic::Download, Traffic::CompressedEvents],
        };
        let kinds = if random.chance(75) { kinds } else { [Traffic::WebSocket, Traffic::Hang] };
        self.innocent = Some(random.pick(&kinds).with_protocol(random));
        let neighbor = random.pick(&[Neighbor::Spike, Neighbor::Resident, Neighbor::Growing]);
        self.neighbor = random.chance(60).then_some(neighbor);
        // All namespaces share `tcp_mem`, and stalled transfers would use up that of the host.
        let mut all = self.mix.iter().chain(&self.innocent);
        let stalls =
            all.any(|(kind, _)| matches!(kind, Traffic::Download | Traffic::BufferedUpload));
        self.has_default_socket_buffers = random.chance(70) && (self.is_emulated || !stalls);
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
        write!(formatter, " to {upstream}, {:?}, burst {}{reload}", self.tmpdir, self.burst)?;
        if let Some((traffic, protocol)) = self.innocent {
            write!(formatter, ", beside {traffic:?}/{protocol:?}")?;
        }
        if let Some(neighbor) = self.neighbor {
            write!(formatter, ", neighbor {neighbor:?}")?;
        }
        if self.swap_mib > 0 {
            write!(formatter, ", {} MiB of swap", self.swap_mib)?;
        }
        if self.has_default_socket_buffers {
            write!(formatter, ", default socket buffers")?;
        }
        Ok(())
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

    fn with_protocol(self, random: &mut Random) -> (Self, Protocol) {
        let protocols = match self != Self::WebSocket && random.chance(65) {
            true => [Protocol::Http2, Protocol::Http2Tls],
            false => [Protocol::Http1, Protocol::Http1Tls],
        };
        (self, random.pick(&protocols))
    }
}

impl Protocol {
    pub(super) const ALL: [Self; 4] = [Self::Http1, Self::Http1Tls, Self::Http2, Self::Http2Tls];

    pub(super) fn is_http2(self) -> bool {
        matches!(self, Self::Http2 | Self::Http2Tls)
    }
}

pub(super) const DESCRIPTORS_MAX: u64 = 16_384;
const FIRST_SEED_WITH_INNOCENT_SITE: u64 = 100;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn low_seeds_have_only_the_busy_site() {
        let case = Case::generate(10, 20, false);
        assert_eq!(case.to_string(), "128 MiB, Hang/Http1 to h2c, Tmpfs, burst 50");
    }

    #[test]
    fn only_emulated_cases_have_swap() {
        for is_emulated in [false, true] {
            let has_swap = (0..300).any(|seed| Case::generate(seed, 20, is_emulated).swap_mib > 0);
            assert_eq!(has_swap, is_emulated);
        }
    }
}
