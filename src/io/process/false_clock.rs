//! Sets the wall clock of one forked worker, without privileges and without touching the host's.
//!
//! Time namespaces do not cover the wall clock. So the worker overwrites the start of its own copy
//! of the C library's `clock_gettime`, which `SystemTime::now` calls, with a jump to `read_clock`.

use core::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::time::UNIX_EPOCH;

use super::fork_server::Worker;

static OFFSET_S: AtomicI64 = AtomicI64::new(0);

/// Makes the wall clock continue from `seconds` after the Unix epoch.
pub fn set_wall_clock(_: &Worker, seconds: i64) -> io::Result<()> {
    let now = || UNIX_EPOCH.elapsed().map_or(0, |time| time.as_secs().cast_signed());
    let jump = jump_to((read_clock as *const ()).addr())?;
    // The kernel writes to a private copy of the page, and updates the instruction cache.
    let memory = File::options().write(true).open("/proc/self/mem")?;
    memory.write_all_at(&jump, (libc::clock_gettime as *const ()).addr() as u64)?;
    OFFSET_S.store(seconds - now(), Relaxed);
    if now().abs_diff(seconds) > 3600 {
        return Err(io::Error::other("the program does not read it with clock_gettime"));
    }
    Ok(())
}

/// The machine code of an absolute jump that keeps the arguments.
fn jump_to(address: usize) -> io::Result<Vec<u8>> {
    let address = address.to_le_bytes();
    if cfg!(target_arch = "x86_64") {
        // mov rax, address; jmp rax
        Ok([&[0x48, 0xB8][..], &address[..], &[0xFF, 0xE0][..]].concat())
    } else if cfg!(all(target_arch = "aarch64", target_endian = "little")) {
        // ldr x16, 8; br x16
        Ok([&[0x50, 0, 0, 0x58, 0, 0x02, 0x1F, 0xD6][..], &address[..]].concat())
    } else {
        Err(io::Error::other("this needs an x86-64 or AArch64 processor"))
    }
}

/// Replaces `clock_gettime`.
extern "C" fn read_clock(clock: libc::clockid_t, time: &mut libc::timespec) -> libc::c_int {
    // SAFETY: the pointer is to a live `timespec`.
    let result = unsafe { libc::syscall(libc::SYS_clock_gettime, clock, &raw mut *time) };
    if matches!(clock, libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE | libc::CLOCK_TAI) {
        time.tv_sec = time.tv_sec.wrapping_add(OFFSET_S.load(Relaxed));
    }
    result as libc::c_int
}
