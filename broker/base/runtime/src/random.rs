//! Random numbers that are not secrets.

/// A random number from the operating system.
#[must_use]
pub fn random_u64() -> u64 {
    let mut bytes = [0; 8];
    let mut filled = 0;
    while filled < bytes.len() {
        // The call is interrupted at most before the pool is first seeded, right after boot.
        filled +=
            rustix::rand::getrandom(&mut bytes[filled..], rustix::rand::GetRandomFlags::empty()).unwrap_or(0);
    }
    u64::from_le_bytes(bytes)
}
