//! Random bytes from the operating system.

/// Sixteen random bytes. Falls back to the clock and the process id, which differ between incarnations.
#[must_use]
pub fn bytes() -> [u8; 16] {
    let mut bytes = [0; 16];
    if getrandom::fill(&mut bytes).is_err() {
        let now = crate::clock::wall().0 as u128;
        bytes = (now << 32 | u128::from(std::process::id())).to_le_bytes();
    }
    bytes
}

#[must_use]
pub fn number() -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = bytes();
    u64::from_le_bytes([a, b, c, d, e, f, g, h])
}
