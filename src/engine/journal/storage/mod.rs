//! The storage traits of the log. `io` implements them on the host, and the simulator in memory.

pub mod heap;
pub mod memory_disk;
pub mod overlay;
pub(crate) mod small_file;
pub(crate) mod unfinished;

use std::io;

use quorate_base::frame::span;
use quorate_base::limits::LOG_MAX;
use quorate_base::types::Position;

/// The writable memory of one hot segment: a 4,096-byte header page and a payload.
///
/// The core thread owns it, so no method may block or allocate. It writes only after the published
/// frames. Other threads read published frames through a [`SegmentView`].
pub trait SegmentMemory: Send {
    /// The payload size in bytes, which is `group.segment_bytes`.
    fn payload_bytes(&self) -> u64;
    /// The header page.
    fn header_mut(&mut self) -> &mut [u8];
    /// Payload bytes at `offset..offset + length`. Panics if the range is out of bounds.
    fn bytes(&self, offset: u64, length: usize) -> &[u8];
    /// Like [`bytes`](Self::bytes), for writing.
    fn bytes_mut(&mut self, offset: u64, length: usize) -> &mut [u8];
    /// Stores a frame's length at `offset` with release ordering, which makes the frame visible.
    fn publish(&mut self, offset: u64, word: u32);
    /// Publishes the consecutive frames in `offset..offset + bytes`. `word` is the length of the
    /// first; the other lengths are in place.
    ///
    /// The default calls [`publish`](Self::publish) for each frame. If views share this memory,
    /// publishing the first frame alone is enough, and faster.
    fn publish_run(&mut self, offset: u64, mut word: u32, bytes: u64) {
        let mut at = offset;
        loop {
            self.publish(at, word);
            at += span(word);
            if at >= offset + bytes {
                return;
            }
            let next = self.bytes(at, size_of::<u32>()).first_chunk();
            word = u32::from_le_bytes(*next.expect("four bytes were requested"));
        }
    }
    /// Loads the frame length at `offset` with acquire ordering. 0 means that no frame is published.
    fn published(&self, offset: u64) -> u32;
}

/// Read access to a hot segment from another thread than the core.
pub trait SegmentView: Send {
    /// Payload bytes at `offset..offset + length`, which the core has already published.
    fn bytes(&self, offset: u64, length: usize) -> &[u8];
}

/// Allocates the in-memory segments at the end of the log. `base` is the log position at which a
/// segment starts.
///
/// If the segments survive a process crash, so do entries acknowledged with `memory` durability.
pub trait HotTier {
    /// The core's handle to a segment.
    type Memory: SegmentMemory;
    /// Another thread's handle to the same memory.
    type View: SegmentView;
    /// Creates a segment without allocating its memory yet.
    ///
    /// # Errors
    /// `AlreadyExists` if the segment exists, or any I/O error.
    fn create(&mut self, base: Position) -> io::Result<()>;
    /// Turns a removed segment into the one at `base`, in place of `create` and `populate`. Only its header page and
    /// its first publish word need be zero. Returns false if it has none to reuse.
    #[doc(hidden)]
    fn reuse(&mut self, _base: Position) -> bool {
        false
    }
    /// Creates a segment for later reuse, if the tier holds fewer than `segments` and has ample room.
    #[doc(hidden)]
    fn prepare_spare(&mut self, _segments: u64) {}
    /// Allocates and zeroes `length` bytes from `offset`, which counts the header page.
    ///
    /// # Errors
    /// `StorageFull` if there is no space. Later writes to this range must not fail.
    fn populate(&mut self, base: Position, offset: u64, length: u64) -> io::Result<()>;
    /// Opens a segment that was just created, or that [`list`](Self::list) returned.
    ///
    /// # Errors
    /// `InvalidData` if it has the wrong size, or any I/O error.
    fn open(&mut self, base: Position) -> io::Result<(Self::Memory, Self::View)>;
    /// The bases of all segments, sorted.
    ///
    /// # Errors
    /// Any I/O error.
    fn list(&self) -> io::Result<Vec<Position>>;
    /// Deletes a segment.
    ///
    /// # Errors
    /// Any I/O error.
    fn remove(&mut self, base: Position) -> io::Result<()>;
    /// A random number that is stored with the segments, and changes whenever they are lost. Recovery
    /// uses it to tell whether the tier survived.
    fn id(&self) -> u64;
    /// Whether the tier has no room for another segment, but holds enough for the log to advance. The next segment is then
    /// created after an old one has been removed, and the lack of room is not an error.
    fn must_recycle(&self) -> bool {
        false
    }
    /// Recreates the tier's storage if another program has removed it, and returns whether it did. Called a few times a second.
    fn recreate_if_removed(&mut self) -> bool {
        false
    }
}

/// An open file of a [`Disk`]. Its methods may block: the core thread never calls them.
pub trait DurableFile {
    /// Writes all of `bytes` at `offset`. They need not be durable before [`sync`](Self::sync).
    ///
    /// # Errors
    /// Any I/O error.
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Reads until `bytes` is full or the file ends, and returns the number of bytes read.
    ///
    /// # Errors
    /// Any I/O error.
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Makes all earlier writes survive a power loss, like `fdatasync`.
    ///
    /// # Errors
    /// Any I/O error. The node never retries a failed sync on the same file.
    fn sync(&mut self) -> io::Result<()>;
    /// The file size in bytes.
    ///
    /// # Errors
    /// Any I/O error.
    fn length(&self) -> io::Result<u64>;
    /// Truncates the file, or extends it with zeros.
    ///
    /// # Errors
    /// Any I/O error.
    fn set_length(&mut self, length: u64) -> io::Result<()>;
    /// Extends the file to `length` bytes of allocated zeros, like `fallocate`. Returns false, the
    /// default, if that is unsupported; the node then writes the zeros.
    fn reserve(&mut self, _length: u64) -> bool {
        false
    }
    /// A non-zero value that is fixed for the life of this file and differs in a copy of it, such
    /// as its creation time. Recovery uses it to detect a copied data directory. The default,
    /// `None`, turns that detection off.
    fn created(&self) -> Option<u64> {
        None
    }
    /// Drops this range from any read cache, so that the next read comes from the device. The scrub
    /// calls it before it checks a file. The default does nothing.
    fn drop_cached(&self, _offset: u64, _length: u64) {}
}

/// A node's durable storage. File names are relative, with at most one folder (`quarantine/x`).
pub trait Disk {
    /// An open file.
    type File: DurableFile;
    /// Opens an existing file for reading and writing.
    ///
    /// # Errors
    /// `NotFound` if it does not exist, or any I/O error.
    fn open(&self, name: &str) -> io::Result<Self::File>;
    /// Creates an empty file, and its folder if needed.
    ///
    /// # Errors
    /// `AlreadyExists` if the file exists, or any I/O error.
    fn create(&self, name: &str) -> io::Result<Self::File>;
    /// The names of all files, including those in folders, sorted.
    ///
    /// # Errors
    /// Any I/O error.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Renames a file, atomically replacing any file named `to`.
    ///
    /// # Errors
    /// Any I/O error.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Deletes a file.
    ///
    /// # Errors
    /// Any I/O error.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes all earlier creations, renames and deletions survive a power loss.
    ///
    /// # Errors
    /// Any I/O error.
    fn sync_directory(&self) -> io::Result<()>;
    /// The free space in bytes. The default, `None`, means unknown.
    ///
    /// # Errors
    /// Any I/O error.
    fn space_left(&self) -> io::Result<Option<u64>> {
        Ok(None)
    }
    /// How many more files can be created. `None`, the default, means no limit or an unknown one.
    fn files_left(&self) -> Option<u64> {
        None
    }
    /// Whether the file may be renamed and overwritten instead of deleted: nobody has it open, it has
    /// no other name, and overwriting it needs no space. The default, false, turns recycling off.
    fn can_recycle(&self, _name: &str) -> bool {
        false
    }
}

/// Name of the segment file whose payload starts at `base`: 16 hex digits and `.qlog`.
#[must_use]
pub fn segment_name(base: Position) -> String {
    format!("{:016x}.qlog", base.0)
}

/// The base in a segment file's name.
#[must_use]
pub fn parse_segment_name(name: &str) -> Option<Position> {
    parse_position(name.strip_suffix(".qlog")?)
}

/// Parses a position in a file name: 16 lower-case hex digits, with a value below `LOG_MAX`.
pub(super) fn parse_position(digits: &str) -> Option<Position> {
    let hex = |b: u8| b.is_ascii_digit() || (b'a'..=b'f').contains(&b);
    let ours = digits.len() == 16 && digits.bytes().all(hex);
    let position = ours.then(|| u64::from_str_radix(digits, 16).ok())?;
    position.filter(|&position| position < LOG_MAX).map(Position)
}
