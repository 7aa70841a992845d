//! The released paths of public modules that are defined in the folders of `journal`.

pub use super::backup::log_copy;
pub use super::hot::terms;
pub use super::recovery::new_generation as opening;
pub use super::recovery::table as recovery_table;
pub use super::repair::by_snapshot as cover;
pub use super::repair::scrub;
pub use super::repair::worker as mender;
pub use super::segment::allocator as keeper;
pub use super::segment::file as segment_file;
pub use super::segment::files;
pub use super::segment::header as segment_header;
pub use super::segment::reader;
pub use super::segment::retention;
pub use super::segment::sync_marker as seal;
pub use super::snapshot::incoming;
pub use super::state::description;
pub use super::state::divergence as parting;
pub use super::state::node_state;
pub use super::state::service_name;
pub use super::storage as memory;
pub use super::storage::heap;
pub use super::storage::memory_disk;
pub use super::sync as syncer;
pub use super::sync::loss;
