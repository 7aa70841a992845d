//! How long the prefix of a `Changed` message must be, so that no reader of the old type accepts it.
//!
//! Bytes, floats and `Raw` messages accept any bytes. Every other value starts with a flag or with a
//! variable-length integer, and neither is valid if all its bytes are `0xFF`. So a reader fails if the
//! run of `0xFF` covers the first such value. A type without one has a fixed length, and its reader
//! fails if the prefix alone is longer.

use core::ops::ControlFlow::{self, Break, Continue};

use super::decode::DEPTH_MAX;
use super::{Schema, Shape};
use crate::typed::changed::Prefix;

impl Schema {
    /// Returns the shortest prefix that every reader of `old` rejects, whatever follows it. Returns
    /// `None` if that depends on an unknown layout.
    pub(super) fn prefix_needed(&self, old: &Shape) -> Option<usize> {
        match self.read_run(old, 0, 0) {
            Continue(length) => Some(length + 1),
            Break(run) => Some(run? + Prefix::END_BYTES),
        }
    }

    /// Reads a value from offset `at` of an endless run of `0xFF`. Continues with the offset after
    /// the value, or breaks with the offset by which the reader has failed.
    fn read_run(
        &self,
        shape: &Shape,
        at: usize,
        depth: usize,
    ) -> ControlFlow<Option<usize>, usize> {
        if depth == DEPTH_MAX {
            return Break(None);
        }
        let next = |at, shape: &Shape| self.read_run(shape, at, depth + 1);
        let fails_within = |bytes: usize| Break(Some(at + bytes));
        match shape {
            Shape::Unit | Shape::Added(..) => Continue(at),
            Shape::U8 | Shape::I8 => Continue(at + 1),
            Shape::F32 => Continue(at + 4),
            Shape::F64 => Continue(at + 8),
            Shape::Raw(bytes) => Continue(at + bytes),
            Shape::Bool | Shape::Option(_) => fails_within(1),
            Shape::U16 | Shape::I16 => fails_within(3),
            Shape::U32 | Shape::I32 | Shape::Enum(_) => fails_within(5),
            Shape::U64
            | Shape::I64
            | Shape::Char
            | Shape::String
            | Shape::List(_)
            | Shape::Map(..) => fails_within(10),
            Shape::U128 | Shape::I128 => fails_within(19),
            Shape::Array(length, item) => (0..*length).try_fold(at, |at, _| next(at, item)),
            Shape::Tuple(items) => items.iter().try_fold(at, next),
            Shape::Struct(fields) => fields.iter().try_fold(at, |at, it| next(at, &it.shape)),
            Shape::Since(_, inner) => next(at, inner),
            Shape::Type(key) => self.types.get(key).map_or(Break(None), |shape| next(at, shape)),
            Shape::State(_) | Shape::Cell(..) | Shape::Queue(_) | Shape::Unknown => Break(None),
        }
    }
}
