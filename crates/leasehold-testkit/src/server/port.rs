//! Reserves TCP ports, so that concurrent tests never get the same one.
//!
//! A port that the kernel chooses is lost as soon as it is closed: to any outgoing connection, or to another
//! test. That can happen before a server binds it, or while the server is down. So ports come from below the
//! kernel's ephemeral range, and a UDP socket bound at a fixed offset serves as a cross-process lock on each.

use std::{
    collections::VecDeque,
    io,
    net::{Ipv4Addr, TcpListener, UdpSocket},
    ops::Range,
    sync::{Mutex, PoisonError},
};

const PORTS: Range<u16> = 12_000..22_000;
/// The distance from a TCP port to the UDP port that reserves it. It is not zero, because Consul gossips over
/// both protocols.
const LOCK_OFFSET: u16 = 10_000;
/// How many random ports are tried before the reservation fails.
const MAX_ATTEMPTS: usize = 100;
/// How many results of [`free_port`] stay reserved. Each takes a file descriptor.
const MAX_RESERVED: usize = 64;

/// A TCP port of this host, reserved until this is dropped.
#[derive(Debug)]
pub(super) struct Port {
    pub(super) number: u16,
    _lock: UdpSocket,
}

impl Port {
    pub(super) fn reserve() -> io::Result<Self> {
        let attempt = || -> io::Result<Self> {
            let number = rand::random_range(PORTS);
            let lock = UdpSocket::bind((Ipv4Addr::LOCALHOST, number + LOCK_OFFSET))?;
            // Check that nothing listens on the port. The listener is closed at once, for the server to bind
            // it.
            TcpListener::bind((Ipv4Addr::LOCALHOST, number))?;
            Ok(Self { number, _lock: lock })
        };
        // The last attempt follows the loop, so that its error is returned.
        for _ in 1..MAX_ATTEMPTS {
            if let Ok(port) = attempt() {
                return Ok(port);
            }
        }
        attempt()
    }
}

/// Reserves and returns a port on which nothing listens. No other test gets it before this process has ended,
/// or has asked for 64 more.
///
/// # Errors
/// If no port can be bound.
pub fn free_port() -> io::Result<u16> {
    static RESERVED: Mutex<VecDeque<Port>> = Mutex::new(VecDeque::new());
    let port = Port::reserve()?;
    let number = port.number;
    let mut reserved = RESERVED.lock().unwrap_or_else(PoisonError::into_inner);
    reserved.push_front(port);
    reserved.truncate(MAX_RESERVED);
    Ok(number)
}
