//! Bytes of a stream that lie in several places, and are sent without being joined.

/// The most pieces of one send. With the datagrams' headers, they stay below Linux's limit of 1,024.
pub const PIECES_MAX: usize = 256;

/// Consecutive bytes of a stream. As an iterator, it yields their pieces in order.
#[derive(Clone, Debug)]
pub struct Pieces<'a> {
    /// The first piece. It is empty only if `later_bytes` is 0.
    front: &'a [u8],
    later: &'a [&'a [u8]],
    /// How many bytes of `later` count.
    later_bytes: usize,
}

impl<'a> Pieces<'a> {
    #[inline(always)]
    #[must_use]
    pub const fn one(bytes: &'a [u8]) -> Self {
        Self { front: bytes, later: &[], later_bytes: 0 }
    }
    /// The concatenation of at most [`PIECES_MAX`] pieces.
    #[must_use]
    pub fn new(pieces: &'a [&'a [u8]]) -> Self {
        assert!(pieces.len() <= PIECES_MAX);
        let later_bytes = pieces.iter().map(|piece| piece.len()).sum();
        let mut all = Self { front: &[], later: pieces, later_bytes };
        all.advance(0);
        all
    }
    /// The number of bytes.
    #[inline(always)]
    #[must_use]
    pub const fn len(&self) -> usize {
        self.front.len().wrapping_add(self.later_bytes)
    }
    #[inline(always)]
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.front.is_empty()
    }
    /// The bytes as one slice, if they are in one piece.
    #[inline(always)]
    #[must_use]
    pub fn contiguous(&self) -> Option<&'a [u8]> {
        (self.later_bytes == 0).then_some(self.front)
    }
    /// Removes and returns the first `length` bytes, or all of them if there are fewer.
    #[inline(always)]
    #[must_use]
    pub fn split_front(&mut self, length: usize) -> Self {
        let length = length.min(self.len());
        let front = &self.front[..length.min(self.front.len())];
        let taken = Self { front, later: self.later, later_bytes: length - front.len() };
        self.advance(length);
        taken
    }
    /// Copies the bytes to the start of `buffer`, which must hold them, and returns the copy.
    pub fn join(self, buffer: &mut [u8]) -> &[u8] {
        let mut end = 0;
        for piece in self {
            buffer[end..][..piece.len()].copy_from_slice(piece);
            end += piece.len();
        }
        &buffer[..end]
    }

    #[inline(always)]
    fn advance(&mut self, mut length: usize) {
        while self.later_bytes > 0 && length >= self.front.len() {
            length -= self.front.len();
            let next = self.later[0];
            self.front = &next[..next.len().min(self.later_bytes)];
            self.later = &self.later[1..];
            self.later_bytes -= self.front.len();
        }
        self.front = &self.front[length..];
    }
}

impl<'a> Iterator for Pieces<'a> {
    type Item = &'a [u8];

    #[inline(always)]
    fn next(&mut self) -> Option<&'a [u8]> {
        let piece = Some(self.front).filter(|front| !front.is_empty())?;
        self.advance(piece.len());
        Some(piece)
    }
}
