//! Splits bytes into datagrams and sends them straight from the caller's slices, several per system
//! call.
//!
//! A *train* is what segmentation offload (GSO) accepts: datagrams of equal length, except that the
//! last may be shorter. If the kernel or the path refuses a train, its datagrams are sent singly.

use core::ops::Range;
use std::io::{self, IoSlice};

use arrayvec::ArrayVec;
use socket2::{MsgHdr, SockAddr, Socket};
use zerocopy::{Immutable, IntoBytes};

use super::cipher::short::{KeyChoice, ShortCipher};
use super::cipher::suite::Suite;
use super::cipher::{Cipher, OVERHEAD_BYTES};
use super::udp::NetworkCounters;
use super::unsent::Unsent;
use quorate_base::limits::DATAGRAM_BYTES_MAX;
use quorate_transport::auth::authenticator::Authenticator;
use quorate_transport::auth::keys::KeyKind;
use quorate_transport::stream::datagram::DatagramHeader;
use quorate_transport::stream::pieces::{PIECES_MAX, Pieces};

/// The most datagrams in one train: `UDP_MAX_SEGMENTS` of the oldest kernels that support GSO.
pub(super) const TRAIN_DATAGRAMS_MAX: usize = 64;
/// Bytes of one train, at most: the largest UDP payload over IPv6.
const TRAIN_BYTES_MAX: usize = 65_487;
/// The most slices of one call. Each datagram adds its head, and may split a piece.
const SLICES_MAX: usize = PIECES_MAX + 2 * TRAIN_DATAGRAMS_MAX;
/// `UDP_SEGMENT`, the option and its control message (`linux/udp.h`).
const UDP_SEGMENT: i32 = 103;

/// The sending half of a socket.
#[derive(Debug)]
pub(super) struct Batcher {
    /// The datagrams of a train without their bodies, back to back. One slice thus holds a MAC and the next head.
    seams: Box<[u8]>,
    /// The datagrams of an encrypted train, back to back.
    ciphertext: Box<[u8]>,
    offload: bool,
    /// Error number of the last send that failed.
    errno: Option<i32>,
    control: SegmentControl,
}

/// The envelope, key and cipher of a train.
pub(super) enum Encryptor<'a> {
    Long(&'a mut Cipher, KeyKind),
    Short(&'a mut ShortCipher, KeyChoice, Suite),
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

/// Datagrams that are ready to send. Their headers and MACs are stored in the `Batcher`.
pub(super) struct Train<'a> {
    bytes: Pieces<'a>,
    head_bytes: usize,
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
    pub(super) fn new(offload: bool) -> Self {
        Self {
            seams: vec![0; DATAGRAM_BYTES_MAX].into_boxed_slice(),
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
        let train = self.plan_train(unsent, guard.tag_bytes());
        let seams = self.seams.chunks_exact_mut(train.head_bytes + train.tag_bytes);
        for seam in seams.take(train.datagrams) {
            let (head, tag) = seam.split_at_mut(train.head_bytes);
            let (numbered, body) = unsent.take(guard, header, train.each, head);
            if guard.is_keyed() {
                tag.copy_from_slice(guard.tag_pieces(&numbered, head, body).as_bytes());
            }
        }
        train
    }

    /// Like [`Batcher::next_train`], but encrypts the datagrams, once for all their recipients.
    #[inline(never)]
    pub(super) fn next_encrypted_train<'a>(
        &mut self,
        guard: &mut Authenticator,
        mut encryptor: Encryptor<'_>,
        header: &DatagramHeader,
        unsent: &mut Unsent<'a>,
    ) -> Train<'a> {
        let overhead_bytes = match &encryptor {
            Encryptor::Long(..) => OVERHEAD_BYTES,
            Encryptor::Short(_, key, _) => key.overhead_bytes(),
        };
        let train = self.plan_train(unsent, overhead_bytes);
        let head = &mut self.seams[..train.head_bytes];
        for datagram in self.ciphertext[..train.total_bytes()].chunks_mut(train.segment_bytes()) {
            let (_, body) = unsent.take(guard, header, train.each, head);
            let parts = core::iter::once(&*head).chain(body);
            match &mut encryptor {
                Encryptor::Long(cipher, kind) => cipher.encrypt_pieces(*kind, parts, datagram),
                Encryptor::Short(cipher, key, suite) => {
                    cipher.encrypt(*key, *suite, parts, datagram);
                }
            }
        }
        Train { encrypted: true, ..train }
    }

    #[inline(always)]
    fn plan_train<'a>(&self, unsent: &Unsent<'a>, tag_bytes: usize) -> Train<'a> {
        let Unsent { each, is_jumbo, .. } = *unsent;
        let head_bytes = unsent.head_bytes();
        let fitting = TRAIN_BYTES_MAX / (head_bytes + each + tag_bytes);
        let most = if self.offload { fitting.clamp(1, TRAIN_DATAGRAMS_MAX) } else { 1 };
        let datagrams = unsent.bytes.len().div_ceil(each).clamp(1, most);
        let bytes = unsent.bytes.clone().split_front(datagrams * each);
        Train { bytes, head_bytes, tag_bytes, encrypted: false, is_jumbo, each, datagrams }
    }

    /// Passes `send` the bytes of some consecutive datagrams of the train.
    fn with_slices<T>(
        &self,
        train: &Train<'_>,
        datagrams: Range<usize>,
        send: impl FnOnce(&[IoSlice<'_>]) -> T,
    ) -> T {
        if train.encrypted {
            let start = datagrams.start * train.segment_bytes();
            let end = train.total_bytes().min(datagrams.end * train.segment_bytes());
            return send(&[IoSlice::new(&self.ciphertext[start..end])]);
        }
        let seam_bytes = train.head_bytes + train.tag_bytes;
        let seams = &self.seams[datagrams.start * seam_bytes..datagrams.end * seam_bytes];
        let (head, mut seams) = seams.split_at(train.head_bytes);
        let mut bytes = train.bytes.clone();
        let _earlier = bytes.split_front(datagrams.start * train.each);
        let mut slices = ArrayVec::<_, SLICES_MAX>::new();
        slices.push(IoSlice::new(head));
        for _ in datagrams {
            let (seam, later) = seams.split_at(seam_bytes.min(seams.len()));
            slices.extend(bytes.split_front(train.each).map(IoSlice::new));
            slices.push(IoSlice::new(seam));
            seams = later;
        }
        send(&slices)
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
        if self.offload && (train.datagrams > 1 || train.is_jumbo) {
            self.control.segment = train.segment_bytes() as u16;
            counters.send_calls += 1;
            let sent = self.with_slices(train, 0..train.datagrams, |slices| {
                let message = MsgHdr::new()
                    .with_addr(to)
                    .with_buffers(slices)
                    .with_control(self.control.as_bytes());
                retry(|| socket.sendmsg(&message, 0))
            });
            match sent {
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
        for n in 0..train.datagrams {
            let sent =
                self.with_slices(train, n..n + 1, |slices| send_one(socket, to, slices, counters));
            result = sent.and(result);
        }
        result
    }
}

impl Train<'_> {
    /// The size of every datagram except the last.
    fn segment_bytes(&self) -> usize {
        self.head_bytes + self.each + self.tag_bytes
    }

    fn total_bytes(&self) -> usize {
        self.bytes.len() + self.datagrams * (self.head_bytes + self.tag_bytes)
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
    use quorate_base::limits::DATAGRAM_HEADER_BYTES;
    use quorate_base::types::{GroupId, Leadership};
    use quorate_transport::stream::datagram::{DatagramKind, FLAG_PADS, FLAG_REPAIR};
    use zerocopy::FromBytes;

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
            pieces in 1..=PIECES_MAX,
        ) {
            let length = length.min(each * 300);
            let bytes: Vec<u8> = (0..length).map(|n| (n % 251) as u8).collect();
            let prefix = vec![9; prefix];
            let (mut batcher, mut guard) = (Batcher::new(offload), Authenticator::default());
            let pieces: Vec<_> = bytes.chunks(length / pieces + 1).collect();
            let mut unsent = Unsent { each, bytes: Pieces::new(&pieces), ..Unsent::whole(&prefix, &[]) };
            let (mut position, mut counter) = (1_000, 0);
            loop {
                let train = batcher.next_train(&mut guard, &header(), &mut unsent);
                prop_assert!(train.datagrams == 1 || offload);
                prop_assert!(train.datagrams <= TRAIN_DATAGRAMS_MAX);
                let size = DATAGRAM_HEADER_BYTES + prefix.len() + each;
                prop_assert!(train.datagrams == 1 || train.datagrams * size <= TRAIN_BYTES_MAX);
                let join = |slices: &[IoSlice<'_>]| slices.iter().map(|it| &it[..]).collect::<Vec<_>>().concat();
                let whole = batcher.with_slices(&train, 0..train.datagrams, join);
                for (n, datagram) in whole.chunks(size).enumerate() {
                    prop_assert_eq!(datagram, batcher.with_slices(&train, n..n + 1, join));
                    let (sent, rest) = DatagramHeader::ref_from_prefix(datagram).unwrap();
                    let (before, body) = rest.split_at(prefix.len());
                    prop_assert_eq!(before, &prefix[..]);
                    prop_assert_eq!(sent.position.get(), position);
                    counter += 1;
                    prop_assert_eq!(sent.counter.get(), counter);
                    let start = (position - 1_000) as usize;
                    prop_assert_eq!(body, &bytes[start..start + body.len()]);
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
