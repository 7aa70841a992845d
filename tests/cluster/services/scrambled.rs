//! A storage and a transport that change every byte, as encrypting ones do.

use std::io;
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;

use quorate::NodeError;
use quorate::config::Settings;
use quorate::environment::{DatagramSocket, Disk, DurableFile, FileDisk, Host, Storage};

/// Multiplies each byte by the key. The key 1 changes nothing, and 255 undoes itself. Zeros stay zeros.
#[derive(Clone)]
pub(super) struct Scrambled<T>(pub(super) T, pub(super) u8);

impl<T> Scrambled<T> {
    fn apply(&self, bytes: &mut [u8]) {
        for byte in bytes {
            *byte = byte.wrapping_mul(self.1);
        }
    }

    fn copy(&self, bytes: &[u8]) -> Vec<u8> {
        let mut copy = bytes.to_vec();
        self.apply(&mut copy);
        copy
    }
}

impl<S: DatagramSocket> DatagramSocket for Scrambled<S> {
    fn send(&mut self, to: SocketAddr, datagram: &[u8]) -> io::Result<()> {
        let copy = self.copy(datagram);
        self.0.send(to, &copy)
    }
    fn receive(&mut self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.0.receive(buffer).inspect(|(length, _)| self.apply(&mut buffer[..*length]))
    }
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.0.descriptor()
    }
}

impl Storage for Scrambled<Host> {
    type Disk = Scrambled<FileDisk>;
    type HotTier = <Host as Storage>::HotTier;

    fn disk(&self, folder: &FileDisk) -> Result<Self::Disk, NodeError> {
        Ok(Scrambled(folder.clone(), self.1))
    }
    fn hot_tier(
        &self,
        folder: &FileDisk,
        settings: &Settings,
    ) -> Result<(Self::HotTier, Vec<String>), NodeError> {
        self.0.hot_tier(folder, settings)
    }
}

impl<D: Disk> Disk for Scrambled<D> {
    type File = Scrambled<D::File>;

    fn open(&self, name: &str) -> io::Result<Self::File> {
        Ok(Scrambled(self.0.open(name)?, self.1))
    }
    fn create(&self, name: &str) -> io::Result<Self::File> {
        Ok(Scrambled(self.0.create(name)?, self.1))
    }
    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to)
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)
    }
    fn sync_directory(&self) -> io::Result<()> {
        self.0.sync_directory()
    }
}

impl<F: DurableFile> DurableFile for Scrambled<F> {
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let copy = self.copy(bytes);
        self.0.write_at(&copy, offset)
    }
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(bytes, offset).inspect(|length| self.apply(&mut bytes[..*length]))
    }
    fn sync(&mut self) -> io::Result<()> {
        self.0.sync()
    }
    fn length(&self) -> io::Result<u64> {
        self.0.length()
    }
    fn set_length(&mut self, length: u64) -> io::Result<()> {
        self.0.set_length(length)
    }
}
