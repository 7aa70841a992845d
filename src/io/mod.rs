//! Operating-system access: mapped memory, files, sockets, clocks and CPUs. The only module with `unsafe` code.
//!
//! Applications use [`LogReader`] to read a node's log from another thread or process.

pub mod archive;
pub mod background;
pub mod backup_folder;
mod batch;
pub mod beside;
pub mod bus_error;
#[doc(hidden)]
pub mod cipher;
pub mod clock;
pub mod cpu;
mod direct;
pub mod faults;
mod file_system;
pub mod files;
pub(crate) mod heap;
pub(crate) mod host_files;
pub(crate) mod host_process;
pub mod hot_tier;
pub mod interface;
pub mod log_reader;
pub mod mapping;
pub mod multicast;
pub mod network_error;
pub mod network_settings;
pub(crate) mod open_files;
mod option;
pub mod ownership;
pub(crate) mod panic_shield;
pub mod peer;
pub mod port;
pub(crate) mod probe_socket;
pub mod process;
#[doc(hidden)]
pub mod random;
mod recyclable;
mod ring;
pub mod screen;
pub(crate) mod send_sockets;
pub mod shared_page;
pub(crate) mod shm;
mod spares;
#[cfg(test)]
pub(crate) mod test_directory;
pub mod tier_copy;
mod tier_place;
pub mod udp;

pub use hot_tier::{HostHotTier, HotTierError, HotTierSettings, HotTierWarning};
pub use log_reader::{LogReader, OpenError, ReadOptions, SegmentFile, Tier, Tiers};
pub use mapping::{MappedMemory, MappedView};
pub use shared_page::{MappedWords, SharedReader};
#[cfg(feature = "cli")]
pub(crate) mod unread;
pub mod wake;
