//! Addresses for the servers that tests start.

use std::net::{TcpListener, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering};

/// Below the ports of the test brokers, and below those that the kernel assigns to connections.
const FIRST_PORT: u32 = 10_000;
const PORTS: u32 = 10_000;

/// A free address that no other call returns. Port 0 is not enough: the kernel can assign a released port again
/// before the server has bound it.
pub(crate) fn free_address() -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    // Test programs that run side by side begin at different ports.
    let start = std::process::id() % PORTS * 997;
    (0..PORTS)
        .map(|_| format!("127.0.0.1:{}", FIRST_PORT + (start + NEXT.fetch_add(1, Ordering::Relaxed)) % PORTS))
        .find(|address| TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok())
        .expect("loopback has a free port")
}

#[test]
fn addresses_are_distinct() {
    let addresses: std::collections::BTreeSet<String> = (0..500).map(|_| free_address()).collect();
    assert_eq!(addresses.len(), 500);
}
