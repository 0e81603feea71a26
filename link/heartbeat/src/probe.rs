//! Checks by ICMP echo whether other machines are up.
//!
//! The kernel replies to ICMP even if the agent is dead or starved of CPU. TCP probes would be
//! unreliable: a stopped process lets its listen backlog fill up, and common host firewalls drop
//! packets to closed ports.

use std::{
    collections::HashMap,
    io,
    net::{IpAddr, SocketAddr, UdpSocket},
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};
use socket2::{Domain, Protocol, Socket, Type};

/// How long the answers of a machine that is no longer probed are remembered.
const MEMORY: Duration = Duration::from_secs(600);
/// Limits the work that a flood of packets can cause in one round.
const PACKETS_MAX: usize = 8192;
const BUFFER_BYTES: usize = 4 << 20;
const HEADER_BYTES: usize = 8;

/// Bytes 12 to 15 of a canary, which is an echo request that the rules of a node drop. Servers and
/// nodes of all releases have to agree on them.
pub const CANARY_MARK: u32 = u32::from_be_bytes(*b"tiki");

/// The probe result for a machine that has replied at least once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Echo {
    pub address: IpAddr,
    /// Time since the last answer.
    pub silent_ms: u32,
    /// The number of unanswered probes since the last reply. Unlike the time, this number does not
    /// grow while the prober is stalled.
    pub missed: u32,
}

struct Target {
    answered: Option<Instant>,
    probed: Instant,
    missed: u32,
}

/// Probes in rounds, and never blocks.
pub struct Prober {
    v4: Option<UdpSocket>,
    v6: Option<UdpSocket>,
    /// Distinguishes replies to this prober from replies to other programs, which a raw socket
    /// receives too.
    token: [u8; 8],
    targets: HashMap<IpAddr, Target>,
}

impl Prober {
    /// Opens the sockets. A prober that may not send ICMP gets no replies, so its probes never
    /// count.
    pub fn open() -> Prober {
        let v4 = open(Domain::IPV4, Protocol::ICMPV4);
        let v6 = open(Domain::IPV6, Protocol::ICMPV6);
        if let (Err(error), Err(_)) = (&v4, &v6) {
            tracing::info!(
                "cannot probe machines, so a lost node may be noticed only by its Lease; \
                 run as root or set net.ipv4.ping_group_range: {error}"
            );
        }
        Prober { v4: v4.ok(), v6: v6.ok(), token: rand::random(), targets: HashMap::new() }
    }

    /// Opens a prober whose probes are canaries.
    pub fn open_for_canaries() -> Prober {
        let mut prober = Prober::open();
        prober.token[4..].copy_from_slice(&CANARY_MARK.to_be_bytes());
        prober
    }

    /// Returns the results of earlier rounds, and then probes `addresses`.
    pub fn round(&mut self, addresses: &[IpAddr], now: Instant) -> Vec<Echo> {
        self.receive();
        self.targets.retain(|_, target| now - target.probed < MEMORY);
        let echo = |address: &IpAddr| {
            let target = self.targets.get(address)?;
            let silent_ms = milliseconds(now - target.answered?);
            Some(Echo { address: *address, silent_ms, missed: target.missed })
        };
        let echoes = addresses.iter().filter_map(echo).collect();
        for address in addresses.iter().filter(|address| is_machine(**address)) {
            self.send(*address, now);
        }
        echoes
    }

    fn send(&mut self, address: IpAddr, now: Instant) {
        let Some(socket) = (if address.is_ipv4() { &self.v4 } else { &self.v6 }) else { return };
        let new = Target { answered: None, probed: now, missed: 0 };
        let target = self.targets.entry(address).or_insert(new);
        target.probed = now;
        let sent = socket.send_to(&request(address, self.token), SocketAddr::new(address, 0));
        // A probe that could not be sent says nothing about the target.
        target.missed = target.missed.saturating_add(u32::from(sent.is_ok()));
    }

    fn receive(&mut self) {
        let mut packet = [0; 128];
        for socket in self.v4.iter().chain(&self.v6) {
            for _ in 0..PACKETS_MAX {
                let Ok((length, from)) = socket.recv_from(&mut packet) else { break };
                if is_reply(&packet[..length], from.ip(), self.token)
                    && let Some(target) = self.targets.get_mut(&from.ip())
                {
                    // The reply is dated to the last probe. Even if it answers an earlier probe, it
                    // arrived after that time.
                    target.answered = Some(target.probed);
                    target.missed = 0;
                }
            }
        }
    }
}

pub(crate) fn milliseconds(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

fn open(domain: Domain, protocol: Protocol) -> io::Result<UdpSocket> {
    let socket = Socket::new(domain, Type::DGRAM, Some(protocol))
        .or_else(|_| Socket::new(domain, Type::RAW, Some(protocol)))?;
    socket.set_nonblocking(true)?;
    socket.set_recv_buffer_size(BUFFER_BYTES)?;
    // Probes of lost machines occupy the send buffer while they wait for address resolution.
    socket.set_send_buffer_size(BUFFER_BYTES)?;
    Ok(socket.into())
}

/// Returns whether an address may be probed. Nodes report their own addresses, and must not direct
/// probes at multicast groups or link-local services.
fn is_machine(address: IpAddr) -> bool {
    let is_of_link = match address {
        IpAddr::V4(address) => address.is_link_local() || address.is_broadcast(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    !(is_of_link || address.is_multicast() || address.is_unspecified())
}

/// Returns an echo request of RFC 792 or RFC 4443. For IPv6 the kernel replaces the checksum.
fn request(address: IpAddr, token: [u8; 8]) -> [u8; 16] {
    let mut packet = [0; 16];
    packet[0] = if address.is_ipv4() { 8 } else { 128 };
    packet[4..6].copy_from_slice(&token[..2]);
    packet[HEADER_BYTES..].copy_from_slice(&token);
    let sum = packet.chunks(2).fold(0_u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes([word[0], word[1]]));
        sum + u16::from(carry)
    });
    packet[2..4].copy_from_slice(&(!sum).to_be_bytes());
    packet
}

/// Returns whether a packet replies to our probe. Offsets count from the end, because only a raw
/// IPv4 socket delivers the IP header.
fn is_reply(packet: &[u8], from: IpAddr, token: [u8; 8]) -> bool {
    let kind = if from.is_ipv4() { 0 } else { 129 };
    packet.last_chunk::<16>().is_some_and(|echo| echo[0] == kind && echo[HEADER_BYTES..] == token)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    #[test]
    fn the_kernel_answers_if_this_user_may_ask() {
        let mut prober = Prober::open();
        let now = Instant::now();
        assert_eq!(prober.round(&[LOOPBACK], now), []);
        let expected =
            prober.v4.is_some().then_some(Echo { address: LOOPBACK, silent_ms: 0, missed: 0 });
        let mut rounds = (0..100).map(|_| {
            std::thread::sleep(Duration::from_millis(10));
            prober.round(&[LOOPBACK], now).pop()
        });
        assert!(rounds.any(|echo| echo == expected));
    }

    #[test]
    fn only_replies_with_the_token_count() {
        let mut packet = request(LOOPBACK, [7; 8]);
        assert!(!is_reply(&packet, LOOPBACK, [7; 8]), "errors of routers quote the request");
        packet[0] = 0;
        assert!(is_reply(&packet, LOOPBACK, [7; 8]));
        assert!(!is_reply(&packet, LOOPBACK, [8; 8]));
        assert!(!is_reply(&packet[1..], LOOPBACK, [7; 8]));
    }

    #[test]
    fn only_addresses_of_single_machines_are_probed() {
        for address in
            ["0.0.0.0", "169.254.1.1", "224.0.0.1", "255.255.255.255", "fe80::1", "ff02::1"]
        {
            assert!(!is_machine(address.parse().unwrap()), "{address}");
        }
        assert!(is_machine("fd00::1".parse().unwrap()));
    }
}
