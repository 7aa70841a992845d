//! The one layout of a log entry, on disk, in memory, on the wire and in the tools.
//!
//! ```text
//!  0        4        8        12   13    14      16                24                32
//!  +--------+--------+--------+----+-----+-------+-----------------+-----------------+---------
//!  | length | crc32c |  term  |kind|flags|version|    sequence     |  timestamp (ns) | payload…
//!  +--------+--------+--------+----+-----+-------+-----------------+-----------------+---------
//! ```
//!
//! Little-endian. Frames are 32-byte aligned, the bytes between the payload's end and the next frame are zero, and no frame
//! crosses a segment: a padding frame fills the rest.

mod capability;
pub mod capacity;
pub mod check;
pub mod collected;
pub mod controls;
pub mod crc;
pub mod entry_id;
#[doc(hidden)]
pub mod expiry;
pub mod fix_operation;
mod header;
pub mod held_calls;
pub mod history;
pub mod holder;
pub mod identities;
#[doc(hidden)]
pub mod keyed;
mod kind;
pub mod levels;
pub mod lineage;
pub mod locations;
pub mod loss;
pub mod members;
#[doc(hidden)]
pub mod names;
#[doc(hidden)]
pub mod order;
pub mod output;
pub mod panic_text;
pub mod payload;
pub mod run;
pub mod schema;
#[doc(hidden)]
pub mod setting_key;
pub mod skip;
pub mod versions;

pub use check::check_in_place;
pub use check::{FrameError, Predecessor, check_frame};
pub use header::{FRAME_VERSION, FrameHeader, MIXED_RUN_VERSION, span};
pub use kind::Kind;
