//! Copies a reply or message into the direct buffers of a Java `Delivery`.

/// The numbers that accompany the bytes. Each caller defines their meaning.
pub(crate) type Fields = [u64; 4];

/// What a poll returns instead of a length if nothing has arrived.
pub(crate) const NOTHING: isize = -1;

/// The first of the two direct buffers, which describes the second. Only Java creates one.
#[repr(C)]
pub(crate) struct Delivery {
    pub(crate) fields: Fields,
    data: *mut u8,
    capacity: usize,
    /// Only messages have these.
    pub(crate) more_fields: [u64; 3],
}

/// Holds bytes that did not fit, until Java has grown its buffer and polls again.
#[derive(Default)]
pub(crate) struct Overflow(Option<Vec<u8>>);

impl Delivery {
    pub(crate) fn capacity(&self) -> usize {
        self.capacity
    }

    /// Returns the length of `bytes`, whether or not they fit.
    #[inline]
    pub(crate) fn put(&mut self, bytes: &[u8], overflow: &mut Overflow) -> isize {
        if bytes.len() <= self.capacity {
            // SAFETY: `data` is a direct buffer of `capacity` bytes, which Java keeps reachable.
            unsafe { self.data.copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) };
        } else {
            overflow.0 = Some(bytes.to_vec());
        }
        bytes.len().cast_signed()
    }

    #[inline]
    pub(crate) fn put_again(&mut self, overflow: &mut Overflow) -> Option<isize> {
        overflow.0.take().map(|bytes| self.put(&bytes, overflow))
    }
}
