//! The released paths of public modules that are defined in the folders of `io`.

pub use super::disk::archive;
pub use super::disk::backup_folder;
pub use super::disk::files;
pub use super::disk::ownership;
pub use super::disk::read_only as beside;
pub use super::memory::bus_error;
pub use super::memory::hot_tier;
pub use super::memory::mapping;
pub use super::memory::shared_page;
pub use super::memory::tier_copy;
pub use super::net::cipher;
pub use super::net::error as network_error;
pub use super::net::faults;
pub use super::net::interface;
pub use super::net::multicast;
pub use super::net::peer;
pub use super::net::port;
pub use super::net::settings as network_settings;
pub use super::net::udp;
pub use super::process::background;
pub use super::process::cpu;
pub use super::process::screen;
