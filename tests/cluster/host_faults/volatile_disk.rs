//! Disks with a volatile write cache, which lose unflushed sectors when the power fails.
//!
//! A thread serves each disk as a one-file FUSE mount. A loop device on that file turns the kernel's
//! cache flushes into `fsync` requests, so a real ext4 runs on top with its real write order.

use std::fs::File;
use std::io::{Read, Write};
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use crate::host_faults::support::Mount;

const SECTOR_BYTES: usize = 512;
const WRITE_BYTES_MAX: u32 = 128 * 1024;

// Operations and sizes of the FUSE protocol, version 7.23 (linux/fuse.h).
const GETATTR: u32 = 3;
const OPEN: u32 = 14;
const READ: u32 = 15;
const WRITE: u32 = 16;
const RELEASE: u32 = 18;
const FSYNC: u32 = 20;
const INIT: u32 = 26;
const WITHOUT_REPLY: [u32; 3] = [2, 36, 42];
const REQUEST_HEADER_BYTES: usize = 40;
const WRITE_HEADER_BYTES: usize = 40;
const BIG_WRITES: u32 = 1 << 5;
const DIRECT_IO: u32 = 1;

/// The contents of one disk.
pub(crate) struct Platter {
    /// What a read returns.
    cached: Vec<u8>,
    /// What has been flushed.
    stable: Vec<u8>,
    /// The writes since the last flush, in order: offset and bytes.
    unflushed: Vec<(usize, Vec<u8>)>,
    /// The disk confirms flushes without doing them.
    pub(crate) drops_flushes: bool,
}

impl Platter {
    /// What the disk would hold if the power failed now. `survives` decides for each unflushed sector.
    pub(crate) fn after_power_loss(&self, mut survives: impl FnMut() -> bool) -> Vec<u8> {
        let mut image = self.stable.clone();
        for (offset, bytes) in &self.unflushed {
            for (number, sector) in bytes.chunks(SECTOR_BYTES).enumerate() {
                if survives() {
                    image[offset + number * SECTOR_BYTES..][..sector.len()].copy_from_slice(sector);
                }
            }
        }
        image
    }

    fn flush(&mut self) {
        for (offset, bytes) in self.unflushed.drain(..) {
            self.stable[offset..][..bytes.len()].copy_from_slice(&bytes);
        }
    }

    /// Returns the body of the reply, or `None` for an operation that is not supported.
    fn answer(&mut self, operation: u32, body: &[u8]) -> Option<Vec<u8>> {
        let range = || {
            let offset = u64::from_ne_bytes(body[8..16].try_into().unwrap()) as usize;
            offset..offset + word(body, 16) as usize
        };
        Some(match operation {
            INIT => words(&[7, 23, 0, BIG_WRITES, 0, WRITE_BYTES_MAX, 1], 64),
            GETATTR => {
                // The attributes stay valid for an hour: inode 1, the size, the mode and one link.
                let mut reply =
                    [3600, 0, 1, self.cached.len() as u64].map(u64::to_ne_bytes).concat();
                reply.resize(76, 0);
                reply.extend(words(&[0o100_600, 1], 28));
                reply
            }
            OPEN => words(&[0, 0, DIRECT_IO], 16),
            READ => self.cached[range().start..range().end.min(self.cached.len())].to_vec(),
            WRITE => {
                let bytes = &body[WRITE_HEADER_BYTES..];
                self.cached[range()].copy_from_slice(bytes);
                self.unflushed.push((range().start, bytes.to_vec()));
                words(&[bytes.len() as u32], 8)
            }
            FSYNC if !self.drops_flushes => {
                self.flush();
                Vec::new()
            }
            FSYNC | RELEASE => Vec::new(),
            _ => return None,
        })
    }
}

fn word(bytes: &[u8], at: usize) -> u32 {
    u32::from_ne_bytes(bytes[at..at + 4].try_into().unwrap())
}

/// These words, padded with zeros to `length` bytes.
fn words(words: &[u32], length: usize) -> Vec<u8> {
    let mut bytes: Vec<_> = words.iter().flat_map(|word| word.to_ne_bytes()).collect();
    bytes.resize(length, 0);
    bytes
}

/// Disks on one power supply. They share a lock, so that they all lose power at the same instant.
#[derive(Clone)]
pub(crate) struct Rack(Arc<Mutex<Vec<Platter>>>);

impl Rack {
    pub(crate) fn new(images: Vec<Vec<u8>>) -> Self {
        let platter = |stable: Vec<u8>| Platter {
            cached: stable.clone(),
            stable,
            unflushed: Vec::new(),
            drops_flushes: false,
        };
        Self(Arc::new(Mutex::new(images.into_iter().map(platter).collect())))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Vec<Platter>> {
        self.0.lock().unwrap()
    }

    /// Serves a disk as the new file `path`. Returns `None` if this host has no FUSE.
    pub(crate) fn attach(&self, disk: usize, path: &Path) -> Option<Mount> {
        let device = File::options().read(true).write(true).open("/dev/fuse").ok()?;
        File::create(path).unwrap();
        let mut mount = Command::new("mount");
        mount.args(["--internal-only", "--no-canonicalize", "--types", "fuse", "--options"]);
        mount.args(["fd=0,rootmode=100000,user_id=0,group_id=0", "disk"]).arg(path);
        let mut mounting = mount.stdin(device.try_clone().unwrap()).spawn().ok()?;
        let rack = self.clone();
        std::thread::spawn(move || rack.serve(disk, &device));
        mounting.wait().unwrap().success().then(|| Mount::adopt(path))
    }

    /// Answers requests until the file is unmounted.
    fn serve(&self, disk: usize, mut device: &File) {
        let mut request = vec![0; 2 * WRITE_BYTES_MAX as usize];
        loop {
            let length = match device.read(&mut request).map_err(|error| error.raw_os_error()) {
                Ok(length) => length,
                // The mount has not happened yet, or the request was withdrawn.
                Err(Some(libc::EPERM | libc::ENOENT | libc::EINTR)) => {
                    std::thread::sleep(Duration::from_millis(1));
                    continue;
                }
                Err(_) => return,
            };
            let operation = word(&request, 4);
            if WITHOUT_REPLY.contains(&operation) {
                continue;
            }
            let answer =
                self.lock()[disk].answer(operation, &request[REQUEST_HEADER_BYTES..length]);
            let (error, body) = answer.map_or((-libc::ENOSYS, Vec::new()), |body| (0, body));
            let length = (16 + body.len() as u32).to_ne_bytes();
            let reply = [&length[..], &error.to_ne_bytes(), &request[8..16], &body].concat();
            let _ = device.write_all(&reply); // the request may have been withdrawn
        }
    }
}
