//! Publishes the messages of a typed service, which are encoded straight into the output.

use core::any::TypeId;

use super::{Output, chain};
use crate::service::{Rejection, StreamName};
use quorate_base::limits::MESSAGE_BYTES_MAX;

/// Writes a message at the start of a buffer, and returns its length.
pub(crate) trait Encode: FnOnce(&mut [u8]) -> Result<usize, Rejection> {}

impl<F: FnOnce(&mut [u8]) -> Result<usize, Rejection>> Encode for F {}

impl Output {
    #[inline]
    pub(crate) fn encode(
        &mut self,
        stream: StreamName,
        encode: impl Encode,
    ) -> Result<(), Rejection> {
        let length = encode(self.messages.draft(MESSAGE_BYTES_MAX))?;
        if self.admit(stream, length)? {
            let header = self.next_header(length);
            self.digest = chain(self.digest, &header, self.messages.push(&header));
        }
        Ok(())
    }

    pub(crate) fn encode_rejection(
        &mut self,
        stream: StreamName,
        encode: impl Encode,
    ) -> Result<(), Rejection> {
        let length = encode(self.messages.draft(MESSAGE_BYTES_MAX))?;
        let mut messages = core::mem::take(&mut self.messages);
        let result = self.publish_rejection(stream, messages.draft(length));
        self.messages = messages;
        result
    }

    /// Without an output, a message that is too long still fails.
    #[cold]
    #[inline(never)]
    pub(crate) fn encode_nowhere(encode: impl Encode) -> Result<(), Rejection> {
        encode(&mut vec![0; MESSAGE_BYTES_MAX]).map(drop)
    }

    /// Returns the result of `check`, which may depend only on `types` and `stream`. It is not called
    /// again for the pair that passed last.
    #[inline(always)]
    pub(crate) fn fits(
        &mut self,
        types: TypeId,
        stream: StreamName,
        check: impl FnOnce() -> bool,
    ) -> bool {
        if self.fitting == Some((types, stream)) {
            return true;
        }
        let fits = check();
        self.fitting = fits.then_some((types, stream));
        fits
    }
}
