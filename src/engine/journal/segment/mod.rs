//! The segment files on disk: their layout, how they are read, and how they are created, recycled
//! and deleted.

pub mod allocator;
pub mod end_marker;
pub mod file;
pub mod files;
pub mod header;
pub mod reader;
pub mod recycling;
pub mod retention;
pub mod sync_marker;
