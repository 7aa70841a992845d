//! Files: the data directory, backups and archives.

#[doc(hidden)]
pub mod allocation;
pub mod archive;
pub mod backup_folder;
pub mod custom_storage;
pub mod custom_transport;
pub(super) mod file_system;
pub mod files;
pub mod host_files;
pub mod links;
#[doc(hidden)]
pub mod node_users;
pub mod ownership;
pub mod read_only;
pub(super) mod recyclable;
#[doc(hidden)]
pub mod set_aside;
#[cfg(any(test, feature = "rigs"))]
pub mod test_directory;
pub(super) mod uncounted;
#[doc(hidden)]
pub mod unfinished;
pub mod volatile;
