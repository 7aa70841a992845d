//! A disk and a hot tier of any type.

use core::any::Any;
use std::io;

use quorate_base::types::Position;
use quorate_journal::{Disk, DurableFile, HotTier, SegmentMemory, SegmentView};

/// Wraps a disk or a hot tier so that it returns trait objects.
struct Boxing<T>(T);

/// The methods of [`Disk`] that do not return a file.
macro_rules! forward_disk {
    () => {
        forward! { &self:
            fn list() -> io::Result<Vec<String>>;
            fn rename(from: &str, to: &str) -> io::Result<()>;
            fn remove(name: &str) -> io::Result<()>;
            fn sync_directory() -> io::Result<()>;
            fn space_left() -> io::Result<Option<u64>>;
            fn files_left() -> Option<u64>;
            fn can_recycle(name: &str) -> bool;
        }
    };
}

/// The methods of [`HotTier`] that do not return a segment.
macro_rules! forward_tier {
    () => {
        forward! { &self:
            fn list() -> io::Result<Vec<Position>>;
            fn id() -> u64;
            fn must_recycle() -> bool;
        }
        forward! { &mut self:
            fn create(base: Position) -> io::Result<()>;
            fn reuse(base: Position) -> bool;
            fn prepare_spare(segments: u64);
            fn populate(base: Position, offset: u64, length: u64) -> io::Result<()>;
            fn remove(base: Position) -> io::Result<()>;
            fn recreate_if_removed() -> bool;
        }
    };
}

pub struct AnyFile(Box<dyn DurableFile + Send>);

impl DurableFile for AnyFile {
    forward! { &self:
        fn read_at(bytes: &mut [u8], offset: u64) -> io::Result<usize>;
        fn length() -> io::Result<u64>;
        fn created() -> Option<u64>;
        fn drop_cached(offset: u64, length: u64);
    }
    forward! { &mut self:
        fn write_at(bytes: &[u8], offset: u64) -> io::Result<()>;
        fn sync() -> io::Result<()>;
        fn set_length(length: u64) -> io::Result<()>;
        fn reserve(length: u64) -> bool;
    }
}

impl<D: Disk<File: Send + 'static>> Disk for Boxing<D> {
    type File = AnyFile;

    fn open(&self, name: &str) -> io::Result<AnyFile> {
        Ok(AnyFile(Box::new(self.0.open(name)?)))
    }
    fn create(&self, name: &str) -> io::Result<AnyFile> {
        Ok(AnyFile(Box::new(self.0.create(name)?)))
    }
    forward_disk!();
}

trait DiskObject: Disk<File = AnyFile> + Send {
    fn duplicate(&self) -> AnyDisk;
}

impl<D: Disk<File: Send + 'static> + Clone + Send + 'static> DiskObject for Boxing<D> {
    fn duplicate(&self) -> AnyDisk {
        AnyDisk::new(self.0.clone())
    }
}

pub struct AnyDisk(Box<dyn DiskObject>);

impl AnyDisk {
    pub(super) fn new<D: Disk<File: Send + 'static> + Clone + Send + 'static>(disk: D) -> Self {
        Self(Box::new(Boxing(disk)))
    }
}

#[allow(clippy::missing_trait_methods)] // the default `clone_from` is right
impl Clone for AnyDisk {
    fn clone(&self) -> Self {
        self.0.duplicate()
    }
}

impl Disk for AnyDisk {
    type File = AnyFile;

    forward! { &self:
        fn open(name: &str) -> io::Result<AnyFile>;
        fn create(name: &str) -> io::Result<AnyFile>;
    }
    forward_disk!();
}

pub struct AnyView(Box<dyn SegmentView>);

impl SegmentView for AnyView {
    forward! { &self: fn bytes(offset: u64, length: usize) -> &[u8]; }
}

trait MemoryObject: SegmentMemory + Any {}

impl<M: SegmentMemory + 'static> MemoryObject for M {}

pub struct AnyMemory(Box<dyn MemoryObject>);

impl AnyMemory {
    pub(crate) fn downcast<M: Any>(self) -> M {
        super::downcast(self.0)
    }
}

impl SegmentMemory for AnyMemory {
    forward! { &self:
        fn payload_bytes() -> u64;
        fn bytes(offset: u64, length: usize) -> &[u8];
        fn published(offset: u64) -> u32;
    }
    forward! { &mut self:
        fn header_mut() -> &mut [u8];
        fn bytes_mut(offset: u64, length: usize) -> &mut [u8];
        fn publish(offset: u64, word: u32);
        fn publish_run(offset: u64, word: u32, bytes: u64);
    }
}

impl<H: HotTier<Memory: 'static, View: 'static>> HotTier for Boxing<H> {
    type Memory = AnyMemory;
    type View = AnyView;

    fn open(&mut self, base: Position) -> io::Result<(AnyMemory, AnyView)> {
        let (memory, view) = self.0.open(base)?;
        Ok((AnyMemory(Box::new(memory)), AnyView(Box::new(view))))
    }
    forward_tier!();
}

trait TierObject: HotTier<Memory = AnyMemory, View = AnyView> + Any + Send {}

impl<H: HotTier<Memory: 'static, View: 'static> + Send + 'static> TierObject for Boxing<H> {}

/// A hot tier whose segments are of type `M`: erased during recovery, and the tier's own for the core.
pub struct AnyHotTier<M = AnyMemory>(Box<dyn TierObject>, fn(AnyMemory) -> M);

impl AnyHotTier {
    pub(super) fn new<H: HotTier<Memory: 'static, View: 'static> + Send + 'static>(hot: H) -> Self {
        Self(Box::new(Boxing(hot)), core::convert::identity)
    }

    pub(super) fn downcast_ref<H: Any>(&self) -> &H {
        let hot: &dyn Any = &*self.0;
        &hot.downcast_ref::<Boxing<H>>().expect("the same storage has opened it").0
    }

    pub(crate) fn with_memory<M: Any>(self) -> AnyHotTier<M> {
        AnyHotTier(self.0, AnyMemory::downcast)
    }
}

impl<M: SegmentMemory> HotTier for AnyHotTier<M> {
    type Memory = M;
    type View = AnyView;

    fn open(&mut self, base: Position) -> io::Result<(M, AnyView)> {
        let (memory, view) = self.0.open(base)?;
        Ok((self.1(memory), view))
    }
    forward_tier!();
}
