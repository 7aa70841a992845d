//! Named sessions.
//!
//! The cluster stores no names. It finds a session by its nonce, so every client derives the same
//! nonce from the name, and claims the session as with a ticket. A client with a credential mixes in
//! its secret, so that no other identity can compute the nonce.

use super::{CLIENT_NAME_BYTES_MAX, ClientSettingsError};
use quorate_machine::service::hash::Fingerprint;
use quorate_transport::auth::proof::Prover;

const _: () =
    assert!(CLIENT_NAME_BYTES_MAX == quorate_transport::stream::datagram::HELLO_NAME_BYTES_MAX);

/// Checks the name of a named session.
///
/// # Errors
/// If it is empty or too long.
pub fn check_session_name(name: &str) -> Result<(), ClientSettingsError> {
    match name.len() {
        1..=CLIENT_NAME_BYTES_MAX => Ok(()),
        bytes => Err(ClientSettingsError::SessionName { bytes }),
    }
}

/// The nonce of the session with this name. Clients of all releases must agree on it.
#[must_use]
pub fn nonce(name: &str, prover: Option<&Prover>) -> u64 {
    let anonymous = || Fingerprint::new(0x4E41_4D45).bytes(name.as_bytes()).finish();
    prover.map_or_else(anonymous, |prover| prover.name_nonce(name)).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_transport::auth::proof::Secret;

    /// With another nonce, a standby of a later release would open a second session.
    #[test]
    fn nonce_of_a_name_never_changes() {
        assert_eq!(nonce("gateway-1", None), 10_939_976_211_236_793_768);
        let hash = |key: &[u8; 32], parts: &[&[u8]]| {
            assert_eq!(parts.concat(), b"name\0gateway-1");
            *key
        };
        let prover = Prover::new("alice".parse().unwrap(), 1, Secret::new([7; 32], hash));
        assert_eq!(nonce("gateway-1", Some(&prover)), 0x0707_0707_0707_0707);
    }
}
