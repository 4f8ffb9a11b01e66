//! Packet loss, delay and limited bandwidth on the loopback interface of a private namespace.

use std::io::{self, ErrorKind, Read};
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use socket2::{Domain, Socket, Type};

use crate::external_programs::run_shell;
use crate::namespaces;

const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Packets leave in small batches, which saves wakeups.
const SLEEP_MIN: Duration = Duration::from_micros(250);
const MTU: usize = 1500;
/// Marks the packets that have crossed the lossy link.
const RELAYED_TTL: u8 = 1;

const AF_PACKET: i32 = 17;
const ETH_P_IP: u16 = 0x0800;
const IPPROTO_TCP: u8 = 6;
const IPPROTO_UDP: u8 = 17;
const IPPROTO_RAW: i32 = 255;

// Offsets in an IPv4 packet without options.
const TTL: usize = 8;
const PROTOCOL: usize = 9;
const ADDRESSES: usize = 12;
const PORTS: usize = 20;
const TCP_CHECKSUM: usize = PORTS + 16;
const UDP_CHECKSUM: usize = PORTS + 6;

/// Fails unless the namespace is new and empty.
pub(crate) fn set_up_loopback() -> Result<()> {
    namespaces::ensure_isolated()?;
    // Cached TCP metrics would carry one row's round-trip time into the next.
    run_shell(&format!(
        "ip link set lo up
         echo 1 > /proc/sys/net/ipv4/tcp_no_metrics_save
         nft 'table ip bench {{
             set ports {{ type inet_service; }}
             chain drops {{
                 type filter hook input priority 0
                 ip ttl {RELAYED_TTL} accept
                 tcp sport @ports drop
                 tcp dport @ports drop
                 udp sport @ports drop
                 udp dport @ports drop
             }}
         }}'"
    ))
    .map(drop)
}

/// Drops the packets from and to a port, until [`restore`].
pub(crate) fn drop_packets(port: u16) -> Result<()> {
    run_shell(&format!("nft 'add element ip bench ports {{ {port} }}'")).map(drop)
}

pub(crate) fn restore() -> Result<()> {
    run_shell("nft flush set ip bench ports").map(drop)
}

/// Each direction has this rate and loss, and a drop-tail queue of one round trip.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct LinkProfile {
    pub(crate) megabits: f64,
    pub(crate) round_trip_ms: u64,
    #[serde(default)]
    pub(crate) loss_percent: u8,
}

impl LinkProfile {
    pub(crate) fn round_trip(self) -> Duration {
        Duration::from_millis(self.round_trip_ms)
    }

    pub(crate) fn transmission_time(self, bytes: usize) -> Duration {
        Duration::from_secs_f64(bytes as f64 * 8e-6 / self.megabits)
    }

    /// Queues a packet, and returns when it arrives, unless it is lost.
    fn enqueue(self, busy_until: &mut Instant, now: Instant, bytes: usize) -> Option<Instant> {
        if *busy_until > now + self.round_trip() || fastrand::u8(..100) < self.loss_percent {
            return None;
        }
        *busy_until = now.max(*busy_until) + self.transmission_time(bytes);
        Some(*busy_until + self.round_trip() / 2)
    }
}

/// What happens to the packets while a link passes none.
#[derive(Clone, Copy)]
pub(crate) enum Interruption {
    /// They arrive afterwards.
    Stall,
    /// They are lost.
    Blackout,
}

/// Delays and loses the packets of some ports. Not every kernel has netem, so it captures each
/// packet before the firewall drops it, and sends a copy later.
pub(crate) struct LossyLink {
    is_stopped: Arc<AtomicBool>,
    interruptions: mpsc::Sender<(Interruption, Range<Instant>)>,
    threads: [JoinHandle<io::Result<()>>; 3],
}

impl LossyLink {
    pub(crate) fn start(ports: Vec<u16>, profile: LinkProfile) -> Result<Self> {
        run_shell(&format!("ip link set lo mtu {MTU} gso_max_segs 1"))?;
        ports.iter().copied().try_for_each(drop_packets)?;
        let ipv4 = i32::from(ETH_P_IP.to_be()).into();
        let mut input =
            Socket::new(AF_PACKET.into(), Type::DGRAM, Some(ipv4)).context("a packet socket")?;
        input.set_recv_buffer_size(16 << 20)?;
        input.set_read_timeout(Some(STOP_CHECK_INTERVAL))?;
        let [(from_ports, first), (to_ports, second)] = [(); 2].map(|()| {
            let (queue, queued) = mpsc::channel();
            (queue, thread::spawn(move || deliver(queued)))
        });
        let mut directions = [from_ports, to_ports].map(|queue| (queue, Instant::now()));
        let is_stopped = Arc::new(AtomicBool::new(false));
        let must_stop = Arc::clone(&is_stopped);
        let (interruptions, announced) = mpsc::channel::<(Interruption, Range<Instant>)>();
        let capture = thread::spawn(move || {
            let mut schedule = Vec::new();
            let mut buffer = [0; MTU];
            while !must_stop.load(Ordering::Relaxed) {
                let packet = match input.read(&mut buffer) {
                    Err(error)
                        if matches!(
                            error.kind(),
                            ErrorKind::WouldBlock | ErrorKind::Interrupted
                        ) =>
                    {
                        continue;
                    }
                    length => &buffer[..length?],
                };
                let Some(index) = direction(packet, &ports) else { continue };
                let (queue, busy_until) = &mut directions[index];
                let now = Instant::now();
                let Some(arrival) = profile.enqueue(busy_until, now, packet.len()) else {
                    continue;
                };
                schedule.extend(announced.try_iter());
                let arrival = match schedule.iter().find(|(_, period)| period.contains(&arrival)) {
                    None => arrival,
                    Some((Interruption::Stall, period)) => period.end,
                    Some((Interruption::Blackout, _)) => continue,
                };
                let _ = queue.send((arrival, relayed_copy(packet)));
            }
            Ok(())
        });
        Ok(Self { is_stopped, interruptions, threads: [capture, first, second] })
    }

    /// Schedules a period in which no packet passes.
    pub(crate) fn interrupt(&self, interruption: Interruption, period: Range<Instant>) {
        // `stop` reports a broken link.
        let _ = self.interruptions.send((interruption, period));
    }

    /// Fails if the link broke earlier.
    pub(crate) fn stop(self) -> Result<()> {
        self.is_stopped.store(true, Ordering::Relaxed);
        for thread in self.threads {
            thread.join().ok().context("the link panicked")?.context("failed to relay a packet")?;
        }
        run_shell("ip link set lo mtu 65536 gso_max_segs 65535")?;
        restore()
    }
}

fn deliver(queued: mpsc::Receiver<(Instant, Vec<u8>)>) -> io::Result<()> {
    let output = Socket::new(Domain::IPV4, Type::RAW, Some(IPPROTO_RAW.into()))?;
    let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into();
    for (arrival, packet) in queued {
        if let Some(wait) = arrival.checked_duration_since(Instant::now()) {
            thread::sleep(wait.max(SLEEP_MIN));
        }
        output.send_to(&packet, &loopback)?;
    }
    Ok(())
}

/// Returns 0 for a packet from one of the ports, and 1 for a packet to one, unless it was relayed.
fn direction(packet: &[u8], ports: &[u16]) -> Option<usize> {
    let (pair, _) = packet.get(PORTS..PORTS + 4)?.as_chunks::<2>();
    if packet[TTL] == RELAYED_TTL || !matches!(packet[PROTOCOL], IPPROTO_TCP | IPPROTO_UDP) {
        return None;
    }
    pair.iter().position(|port| ports.contains(&u16::from_be_bytes(*port)))
}

/// Marks a packet and fills in its TCP checksum, which loopback omits. The kernel sets that of IP,
/// and UDP needs none.
fn relayed_copy(packet: &[u8]) -> Vec<u8> {
    // The padding completes the last word.
    let mut copy = [packet, &[0; 7]].concat();
    copy[TTL] = RELAYED_TTL;
    if packet[PROTOCOL] == IPPROTO_UDP {
        copy[UDP_CHECKSUM..][..2].fill(0);
    } else {
        copy[TCP_CHECKSUM..][..2].fill(0);
        // Wide words have the same ones' complement sum (RFC 1071), and keep a debug build fast.
        let mut sum = u128::from(IPPROTO_TCP) + (packet.len() - PORTS) as u128;
        for word in copy[ADDRESSES..].as_chunks::<8>().0 {
            sum += u128::from(u64::from_be_bytes(*word));
        }
        copy[TCP_CHECKSUM..][..2].copy_from_slice(&(!((sum % 0xffff) as u16)).to_be_bytes());
    }
    copy.truncate(packet.len());
    copy
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simulated_link_delays_packets_by_bandwidth_and_drops_them_when_queue_is_full() {
        let link = LinkProfile { megabits: 1.0, round_trip_ms: 20, loss_percent: 0 };
        let now = Instant::now();
        let mut busy_until = now;
        let arrivals = [1000; 4].map(|bytes| link.enqueue(&mut busy_until, now, bytes));
        let delays = arrivals.map(|arrival| arrival.map(|at| (at - now).as_millis()));
        assert_eq!(delays, [Some(18), Some(26), Some(34), None]);
    }
}
