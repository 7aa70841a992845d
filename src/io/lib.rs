//! Operating-system access: mapped memory, files, sockets, clocks and CPUs. The only crate with `unsafe` code.
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.
//!
//! Applications use [`LogReader`] to read a node's log from another thread or process.

#![allow(missing_docs, clippy::missing_errors_doc)] // most items are public only for other crates

pub mod clock;
pub mod clock_sync;
pub mod disk;
pub mod log_reader;
pub mod memory;
pub mod net;
pub mod process;
#[doc(hidden)]
pub mod random;
pub mod shm;
pub mod wake;

pub use log_reader::{LogReader, OpenError, ReadOptions, SegmentFile, Tier, Tiers};
pub use memory::hot_tier::{HotTierError, HotTierSettings, HotTierWarning, MappedHotTier};
pub use memory::mapping::{MappedMemory, MappedView};
pub use memory::shared_page::{MappedWords, SharedReader};
