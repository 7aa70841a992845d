//! The address by which a node knows a client that has only its credential's key.
//!
//! Anyone can forge a source address, so the core must not identify such a client by that alone. The network
//! therefore hands on an IPv6 address whose flow label names the credential and the cipher. Channels, routes
//! and pending reads compare whole addresses, so they hold for one credential, and replies get its key.
//! No such address reaches a socket.

use core::net::{SocketAddr, SocketAddrV6};

use super::cipher::short::{HOLDER_BITS, Holder};
use super::cipher::suite::Suite;

/// No received address has this bit, because a real flow label has 20 bits and the traffic class 8.
const LABELLED: u32 = 1 << 31;
const WAS_V4: u32 = 1 << 30;

pub(crate) fn label(real: SocketAddr, holder: Holder, suite: Suite) -> SocketAddr {
    let label = LABELLED | (suite as u32) << HOLDER_BITS | holder.0;
    match real {
        SocketAddr::V4(real) => {
            SocketAddrV6::new(real.ip().to_ipv6_mapped(), real.port(), label | WAS_V4, 0)
        }
        SocketAddr::V6(real) => SocketAddrV6::new(*real.ip(), real.port(), label, real.scope_id()),
    }
    .into()
}

/// The arguments of [`label`] after the first. `None` for a real address.
#[inline]
pub(crate) fn label_of(address: SocketAddr) -> Option<(Holder, Suite)> {
    let SocketAddr::V6(address) = address else { return None };
    let label = Some(address.flowinfo()).filter(|label| label & LABELLED != 0)?;
    Some((Holder(label % (1 << HOLDER_BITS)), Suite::from_bits((label >> HOLDER_BITS) as u8)))
}

/// The address without its label, if it has one.
#[inline]
pub(crate) fn real(address: SocketAddr) -> SocketAddr {
    match address {
        SocketAddr::V6(v6) if v6.flowinfo() & WAS_V4 != 0 => {
            (v6.ip().to_canonical(), v6.port()).into()
        }
        SocketAddr::V6(v6) if v6.flowinfo() & LABELLED != 0 => {
            SocketAddrV6::new(*v6.ip(), v6.port(), 0, v6.scope_id()).into()
        }
        real => real,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_keeps_the_address_and_tells_holders_apart() {
        for address in ["10.0.0.1:7", "[::ffff:10.0.0.1]:7", "[fe80::1%3]:7"] {
            let address = address.parse().unwrap();
            assert_eq!((real(address), label_of(address)), (address, None));
            let last = Holder((1 << HOLDER_BITS) - 1);
            for (holder, suite) in [(Holder(0), Suite::Aes256Gcm), (last, Suite::Aegis128X4)] {
                let labelled = label(address, holder, suite);
                assert_eq!((real(labelled), label_of(labelled)), (address, Some((holder, suite))));
                assert!(labelled != address && labelled != label(address, Holder(1), suite));
            }
        }
    }
}
