//! Splits bytes into datagrams and sends them straight from the caller's slices, several per system
//! call.
//!
//! A *train* is what segmentation offload (GSO) accepts: datagrams of equal length, except that the
//! last may be shorter. If the kernel or the path refuses a train, its datagrams are sent singly.

use core::ops::Range;
use std::io::{self, IoSlice};

use socket2::{MsgHdr, SockAddr, Socket};
use zerocopy::little_endian::U64;
use zerocopy::{Immutable, IntoBytes};

use super::cipher::{Cipher, OVERHEAD_BYTES};
use super::udp::NetworkCounters;
use quorate_base::limits::{DATAGRAM_BYTES_MAX, DATAGRAM_HEADER_BYTES};
use quorate_stream::auth::authenticator::Authenticator;
use quorate_stream::auth::keys::KeyKind;
use quorate_stream::transport::datagram::{DatagramHeader, FLAG_PADS};

/// The most datagrams in one train: `UDP_MAX_SEGMENTS` of the oldest kernels that support GSO.
pub(super) const TRAIN_DATAGRAMS_MAX: usize = 64;
/// Bytes of one train, at most: the largest UDP payload over IPv6.
const TRAIN_BYTES_MAX: usize = 65_487;
/// Slices per datagram: header, prefix, body, tag.
const SLICES: usize = 4;
/// `UDP_SEGMENT`, the option and its control message (`linux/udp.h`).
const UDP_SEGMENT: i32 = 103;

/// The sending half of a socket.
#[derive(Debug)]
pub(super) struct Batcher {
    headers: Box<[DatagramHeader]>,
    tags: Box<[U64]>,
    /// The datagrams of an encrypted train, back to back.
    ciphertext: Box<[u8]>,
    offload: bool,
    /// Error number of the last send that failed.
    errno: Option<i32>,
    control: SegmentControl,
}

/// The control message that says how long the datagrams of a train are.
#[derive(Clone, Copy, Debug, IntoBytes, Immutable)]
#[repr(C, align(8))]
struct SegmentControl {
    length: u64,
    level: i32,
    kind: i32,
    segment: u16,
    rest: [u8; 6],
}

/// The rest of a message that is being cut into datagrams.
pub(super) struct Unsent<'a> {
    /// Repeated in every datagram, after the header.
    pub(super) prefix: &'a [u8],
    /// The most of `bytes` that one datagram carries.
    pub(super) each: usize,
    /// The datagrams exceed the configured size, so they are lost rather than fragmented.
    pub(super) is_jumbo: bool,
    pub(super) bytes: &'a [u8],
    /// How many bytes came before `bytes`.
    pub(super) offset: u64,
}

impl<'a> Unsent<'a> {
    /// One datagram of the usual size.
    pub(super) fn whole(prefix: &'a [u8], bytes: &'a [u8]) -> Unsent<'a> {
        Unsent { prefix, each: bytes.len(), is_jumbo: false, bytes, offset: 0 }
    }
}

/// Datagrams that are ready to send. Their headers and MACs are stored in the `Batcher`.
pub(super) struct Train<'a> {
    prefix: &'a [u8],
    bytes: &'a [u8],
    /// Bytes that the MAC or the encryption adds to each datagram.
    tag_bytes: usize,
    encrypted: bool,
    is_jumbo: bool,
    /// The body length of every datagram except the last.
    each: usize,
    datagrams: usize,
}

impl Batcher {
    /// With `offload`, trains go out in one call.
    pub(super) fn new(template: DatagramHeader, offload: bool) -> Self {
        Self {
            headers: vec![template; TRAIN_DATAGRAMS_MAX].into_boxed_slice(),
            tags: vec![U64::new(0); TRAIN_DATAGRAMS_MAX].into_boxed_slice(),
            ciphertext: vec![0; DATAGRAM_BYTES_MAX].into_boxed_slice(),
            offload,
            errno: None,
            control: SegmentControl {
                length: 18, // a 16-byte `cmsghdr` and the 2-byte segment size
                level: libc::SOL_UDP,
                kind: UDP_SEGMENT,
                segment: 0,
                rest: [0; 6],
            },
        }
    }

    /// Whether trains go out in one call.
    pub(super) fn offload(&self) -> bool {
        self.offload
    }

    /// Error number of the last send that failed.
    pub(super) fn errno(&self) -> Option<i32> {
        self.errno
    }

    /// Takes the next train from `unsent`. `guard` numbers its headers and computes its MACs.
    pub(super) fn next_train<'a>(
        &mut self,
        guard: &mut Authenticator,
        header: &DatagramHeader,
        unsent: &mut Unsent<'a>,
    ) -> Train<'a> {
        let tag_bytes = guard.tag_bytes();
        let train = self.number_train(guard, header, unsent, tag_bytes);
        if guard.is_keyed() {
            for (n, place) in self.tags[..train.datagrams].iter_mut().enumerate() {
                *place = guard.tag(&self.headers[n], [train.prefix, train.body(n)]);
            }
        }
        train
    }

    /// Like [`Batcher::next_train`], but encrypts the datagrams, once for all their recipients.
    #[inline(never)]
    pub(super) fn next_encrypted_train<'a>(
        &mut self,
        guard: &mut Authenticator,
        cipher: &mut Cipher,
        header: &DatagramHeader,
        unsent: &mut Unsent<'a>,
    ) -> Train<'a> {
        let train = self.number_train(guard, header, unsent, OVERHEAD_BYTES);
        let kind = KeyKind::of(header);
        for (n, numbered) in self.headers[..train.datagrams].iter().enumerate() {
            let parts = [numbered.as_bytes(), train.prefix, train.body(n)];
            cipher.encrypt(kind, &parts, &mut self.ciphertext[train.place(n)]);
        }
        Train { encrypted: true, ..train }
    }

    #[inline(always)]
    fn number_train<'a>(
        &mut self,
        guard: &mut Authenticator,
        header: &DatagramHeader,
        unsent: &mut Unsent<'a>,
        tag_bytes: usize,
    ) -> Train<'a> {
        let Unsent { prefix, each, is_jumbo, bytes, offset } = *unsent;
        let datagram = DATAGRAM_HEADER_BYTES + prefix.len() + each + tag_bytes;
        let most =
            if self.offload { (TRAIN_BYTES_MAX / datagram).min(TRAIN_DATAGRAMS_MAX) } else { 1 };
        let datagrams = bytes.len().div_ceil(each).clamp(1, most.max(1));
        let (body, rest) = bytes.split_at(bytes.len().min(datagrams * each));
        (unsent.bytes, unsent.offset) = (rest, offset + body.len() as u64);
        for (n, place) in self.headers[..datagrams].iter_mut().enumerate() {
            *place = *header;
            place.position.set(header.position.get() + offset + (n * each) as u64);
            if n + 1 < datagrams || !rest.is_empty() {
                place.flags &= !FLAG_PADS;
            }
            guard.number(place);
        }
        Train { prefix, bytes: body, tag_bytes, encrypted: false, is_jumbo, each, datagrams }
    }

    /// Sends the train to one address. Returns whether the socket's buffer was full.
    pub(super) fn transmit(
        &mut self,
        socket: &Socket,
        to: &SockAddr,
        train: &Train<'_>,
        counters: &mut NetworkCounters,
    ) -> bool {
        let Err(error) = self.try_transmit(socket, to, train, counters) else { return false };
        self.errno = error.raw_os_error();
        error.kind() == io::ErrorKind::WouldBlock
    }

    fn try_transmit(
        &mut self,
        socket: &Socket,
        to: &SockAddr,
        train: &Train<'_>,
        counters: &mut NetworkCounters,
    ) -> io::Result<()> {
        let (headers, tags, ciphertext) = (&self.headers, &self.tags, &self.ciphertext);
        let slices_of = |n: usize| {
            if train.encrypted {
                let whole: [&[u8]; SLICES] = [&ciphertext[train.place(n)], &[], &[], &[]];
                whole.map(IoSlice::new)
            } else {
                train.slices(&headers[n], &tags[n], n)
            }
        };
        if train.datagrams == 1 && !train.is_jumbo {
            return send_one(socket, to, &slices_of(0), counters);
        }
        let mut slices = [IoSlice::new(&[]); SLICES * TRAIN_DATAGRAMS_MAX];
        for (n, place) in slices.chunks_exact_mut(SLICES).take(train.datagrams).enumerate() {
            place.copy_from_slice(&slices_of(n));
        }
        let slices = &slices[..SLICES * train.datagrams];
        if self.offload {
            let segment = DATAGRAM_HEADER_BYTES + train.prefix.len() + train.each + train.tag_bytes;
            self.control.segment = segment as u16;
            let message = MsgHdr::new()
                .with_addr(to)
                .with_buffers(slices)
                .with_control(self.control.as_bytes());
            counters.send_calls += 1;
            match retry(|| socket.sendmsg(&message, 0)) {
                Ok(bytes) => {
                    counters.sent(train.datagrams, bytes);
                    return Ok(());
                }
                Err(error) => match error.raw_os_error() {
                    // The interface does not support segmentation offload.
                    Some(libc::EIO) => {
                        counters.offload_refused += 1;
                        self.offload = false;
                    }
                    // The datagrams exceed the path's MTU. Older kernels report that as `EINVAL`.
                    Some(libc::EMSGSIZE | libc::EINVAL) => {
                        counters.offload_refused += u64::from(!train.is_jumbo);
                    }
                    _ => {
                        counters.send_failures += train.datagrams as u64;
                        return Err(error);
                    }
                },
            }
        }
        if train.is_jumbo {
            return Ok(());
        }
        let mut result = Ok(());
        for datagram in slices.chunks_exact(SLICES) {
            result = send_one(socket, to, datagram, counters).and(result);
        }
        result
    }
}

impl Train<'_> {
    fn body(&self, n: usize) -> &[u8] {
        let start = n * self.each;
        &self.bytes[start..self.bytes.len().min(start + self.each)]
    }

    /// Where a datagram lies if all are written back to back.
    fn place(&self, n: usize) -> Range<usize> {
        let around = DATAGRAM_HEADER_BYTES + self.prefix.len() + self.tag_bytes;
        let start = n * (around + self.each);
        start..start + around + self.body(n).len()
    }

    fn slices<'b>(
        &'b self,
        header: &'b DatagramHeader,
        tag: &'b U64,
        n: usize,
    ) -> [IoSlice<'b>; SLICES] {
        [
            IoSlice::new(header.as_bytes()),
            IoSlice::new(self.prefix),
            IoSlice::new(self.body(n)),
            IoSlice::new(&tag.as_bytes()[..self.tag_bytes]),
        ]
    }
}

/// Whether the kernel supports segmentation offload.
pub(super) fn offload_known(socket: &Socket) -> bool {
    super::socket_option::get::<i32>(socket, libc::SOL_UDP, UDP_SEGMENT).is_ok()
}

fn send_one(
    socket: &Socket,
    to: &SockAddr,
    slices: &[IoSlice<'_>],
    counters: &mut NetworkCounters,
) -> io::Result<()> {
    let message = MsgHdr::new().with_addr(to).with_buffers(slices);
    counters.send_calls += 1;
    let sent = retry(|| socket.sendmsg(&message, 0));
    let bytes = sent.inspect_err(|_| counters.send_failures += 1)?;
    counters.sent(1, bytes);
    Ok(())
}

/// Repeats a call that a signal interrupted.
fn retry(mut call: impl FnMut() -> io::Result<usize>) -> io::Result<usize> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use quorate_base::types::{GroupId, Leadership};
    use quorate_stream::transport::datagram::{DatagramKind, FLAG_REPAIR};

    fn header() -> DatagramHeader {
        let mut header =
            DatagramHeader::new(DatagramKind::Data, GroupId(3), None, Leadership::default());
        header.flags = FLAG_PADS | FLAG_REPAIR;
        header.position.set(1_000);
        header
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]

        /// For any sizes, the datagrams carry the bytes in order and without gaps. Each has its own
        /// position and counter, only the last has the padding flag, and no train exceeds the
        /// kernel's limits.
        #[test]
        fn trains_carry_every_byte_once(
            length in 0_usize..200_000,
            each in 1_usize..66_000,
            prefix in 0_usize..64,
            offload: bool,
        ) {
            let length = length.min(each * 300);
            let bytes: Vec<u8> = (0..length).map(|n| (n % 251) as u8).collect();
            let prefix = vec![9; prefix];
            let (mut batcher, mut guard) = (Batcher::new(header(), offload), Authenticator::default());
            let mut unsent = Unsent { prefix: &prefix, each, is_jumbo: false, bytes: &bytes, offset: 0 };
            let (mut position, mut counter) = (1_000, 0);
            loop {
                let train = batcher.next_train(&mut guard, &header(), &mut unsent);
                prop_assert!(train.datagrams == 1 || offload);
                prop_assert!(train.datagrams <= TRAIN_DATAGRAMS_MAX);
                let size = DATAGRAM_HEADER_BYTES + prefix.len() + each;
                prop_assert!(train.datagrams == 1 || train.datagrams * size <= TRAIN_BYTES_MAX);
                for (n, sent) in batcher.headers[..train.datagrams].iter().enumerate() {
                    let [head, before, body, tag] = train.slices(sent, &batcher.tags[n], n);
                    prop_assert!(tag.is_empty());
                    prop_assert_eq!(&head[..], sent.as_bytes());
                    prop_assert_eq!(&before[..], &prefix[..]);
                    prop_assert_eq!(sent.position.get(), position);
                    counter += 1;
                    prop_assert_eq!(sent.counter.get(), counter);
                    let start = (position - 1_000) as usize;
                    prop_assert_eq!(&body[..], &bytes[start..start + body.len()]);
                    position += body.len() as u64;
                    let last = position == 1_000 + length as u64;
                    prop_assert!(body.len() == each || last);
                    let flags = if last { FLAG_PADS | FLAG_REPAIR } else { FLAG_REPAIR };
                    prop_assert_eq!(sent.flags, flags);
                }
                if unsent.bytes.is_empty() {
                    break;
                }
            }
            prop_assert_eq!(position, 1_000 + length as u64);
        }
    }
}
