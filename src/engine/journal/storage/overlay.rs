//! A copy-on-write view of a disk, for dry runs: changes stay in memory.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::{Disk, DurableFile};

const PAGE_BYTES: u64 = 4096;

/// Reads `base`, and never writes to it. Clones share their changes.
#[derive(Clone, Debug)]
pub struct Overlay<D> {
    base: D,
    /// The files that were opened or created; `None` for a removed one.
    files: Arc<Mutex<BTreeMap<String, Option<SharedContent>>>>,
}

type SharedContent = Arc<Mutex<Content>>;

#[derive(Debug, Default)]
struct Content {
    /// The name of the underlying file, if there is one.
    origin: Option<String>,
    /// How much of the underlying file has not been truncated away.
    origin_bytes: u64,
    length: u64,
    /// The changed pages, by offset.
    pages: BTreeMap<u64, Vec<u8>>,
}

#[derive(Debug)]
pub struct OverlayFile<F> {
    origin: Option<F>,
    content: SharedContent,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<D: Disk> Overlay<D> {
    pub fn new(base: D) -> Self {
        Self { base, files: Arc::default() }
    }

    fn content(&self, name: &str) -> io::Result<SharedContent> {
        let mut files = lock(&self.files);
        if let Some(known) = files.get(name) {
            return known.clone().ok_or_else(|| ErrorKind::NotFound.into());
        }
        let length = self.base.open(name)?.length()?;
        let origin = Some(name.to_owned());
        let content = Content { origin, origin_bytes: length, length, pages: BTreeMap::new() };
        let content = Arc::new(Mutex::new(content));
        files.insert(name.to_owned(), Some(Arc::clone(&content)));
        Ok(content)
    }
}

impl<D: Disk> Disk for Overlay<D> {
    type File = OverlayFile<D::File>;

    fn open(&self, name: &str) -> io::Result<Self::File> {
        let content = self.content(name)?;
        let origin = lock(&content).origin.as_ref().map(|name| self.base.open(name)).transpose()?;
        Ok(OverlayFile { origin, content })
    }

    fn create(&self, name: &str) -> io::Result<Self::File> {
        match self.content(name) {
            Ok(_) => return Err(ErrorKind::AlreadyExists.into()),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        lock(&self.files).insert(name.to_owned(), Some(Arc::default()));
        self.open(name)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let (files, mut names) = (lock(&self.files), self.base.list()?);
        names.retain(|name| !files.contains_key(name));
        names.extend(files.iter().filter(|(_, file)| file.is_some()).map(|(name, _)| name.clone()));
        names.sort_unstable();
        Ok(names)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let content = self.content(from)?;
        lock(&self.files).extend([(from.to_owned(), None), (to.to_owned(), Some(content))]);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.content(name)?;
        lock(&self.files).insert(name.to_owned(), None);
        Ok(())
    }

    fn sync_directory(&self) -> io::Result<()> {
        Ok(())
    }
}

impl<F: DurableFile> OverlayFile<F> {
    /// Reads the first `valid` bytes of the underlying file, and zeros after them.
    fn read_origin(&self, valid: u64, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        let wanted = valid.saturating_sub(offset).min(bytes.len() as u64) as usize;
        let origin = self.origin.as_ref();
        let read = origin.map_or(Ok(0), |file| file.read_at(&mut bytes[..wanted], offset))?;
        bytes[read..].fill(0);
        Ok(())
    }
}

impl<F: DurableFile> DurableFile for OverlayFile<F> {
    fn write_at(&mut self, mut bytes: &[u8], mut offset: u64) -> io::Result<()> {
        let content = &mut *lock(&self.content);
        while !bytes.is_empty() {
            let within = offset % PAGE_BYTES;
            let (part, rest) = bytes.split_at(bytes.len().min((PAGE_BYTES - within) as usize));
            let page = match content.pages.entry(offset - within) {
                Entry::Occupied(page) => page.into_mut(),
                Entry::Vacant(place) => {
                    let mut page = vec![0; PAGE_BYTES as usize];
                    self.read_origin(content.origin_bytes, &mut page, offset - within)?;
                    place.insert(page)
                }
            };
            page[within as usize..][..part.len()].copy_from_slice(part);
            (bytes, offset) = (rest, offset + part.len() as u64);
            content.length = content.length.max(offset);
        }
        Ok(())
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        let content = lock(&self.content);
        let count = content.length.saturating_sub(offset).min(bytes.len() as u64);
        self.read_origin(content.origin_bytes, &mut bytes[..count as usize], offset)?;
        for (&start, page) in content.pages.range(offset - offset % PAGE_BYTES..offset + count) {
            let (from, to) = (start.max(offset), (start + PAGE_BYTES).min(offset + count));
            bytes[(from - offset) as usize..(to - offset) as usize]
                .copy_from_slice(&page[(from - start) as usize..(to - start) as usize]);
        }
        Ok(count as usize)
    }

    fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn length(&self) -> io::Result<u64> {
        Ok(lock(&self.content).length)
    }

    fn set_length(&mut self, length: u64) -> io::Result<()> {
        let mut content = lock(&self.content);
        (content.length, content.origin_bytes) = (length, content.origin_bytes.min(length));
        content.pages.retain(|&start, _| start < length);
        if let Some(last) = content.pages.get_mut(&(length - length % PAGE_BYTES)) {
            last[(length % PAGE_BYTES) as usize..].fill(0);
        }
        Ok(())
    }

    fn reserve(&mut self, length: u64) -> bool {
        let mut content = lock(&self.content);
        content.length = content.length.max(length);
        true
    }

    fn created(&self) -> Option<u64> {
        self.origin.as_ref()?.created()
    }
}
