//! Random numbers from the operating system, for identifiers and seeds.

/// A random number.
///
/// # Panics
/// If the kernel has no random source. The standard library's hash maps panic then too.
#[must_use]
pub fn random_u64() -> u64 {
    let mut bytes = [0; 8];
    getrandom::getrandom(&mut bytes).expect("the kernel provides random numbers");
    u64::from_le_bytes(bytes)
}
