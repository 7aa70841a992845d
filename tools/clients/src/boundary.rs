//! What every exported function does: catch panics, check pointers, and create and free handles.

use std::ffi::{c_char, c_void, CStr, OsStr};
use std::mem::MaybeUninit;
use std::os::unix::ffi::OsStrExt;
use std::panic::{catch_unwind, AssertUnwindSafe};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, TryLockError};

use crate::status::{Failure, Result, Status};
use crate::takeover::Takeover;

/// The most commands in one call.
const COMMANDS_MAX: usize = 1 << 20;

/// A range of bytes that belongs to someone else. It does not end in NUL.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct Bytes {
    pub data: *const u8,
    pub length: usize,
}

impl From<&[u8]> for Bytes {
    fn from(bytes: &[u8]) -> Self {
        Self { data: bytes.as_ptr(), length: bytes.len() }
    }
}

impl Default for Bytes {
    fn default() -> Self {
        // `&[]` has no real address, which some callers would pass to memcpy.
        b"\0"[..0].into()
    }
}

/// Runs the body of an exported function.
pub(crate) fn call(body: impl FnOnce() -> Result) -> Status {
    match catch_unwind(AssertUnwindSafe(body)) {
        Ok(Ok(())) => Status::QUORATE_OK,
        Ok(Err(failure)) => failure.report(),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic");
            Failure::new(Status::QUORATE_PANIC, format_args!("bug in libquorate: {text}")).report()
        }
    }
}

/// Stores a new handle in the parameter `name`, or NULL if `make` fails.
pub(crate) fn create<T>(
    out: Option<&mut MaybeUninit<*mut T>>,
    name: &str,
    make: impl FnOnce() -> Result<T>,
) -> Status {
    call(|| {
        let out = required(out, name)?.write(std::ptr::null_mut());
        *out = Box::into_raw(Box::new(make()?));
        Ok(())
    })
}

/// As [`create`], for a client and the result of its takeover.
pub(crate) fn create_with_takeover<T>(
    (client, name): (Option<&mut MaybeUninit<*mut T>>, &str),
    takeover: Option<&mut MaybeUninit<*mut Takeover>>,
    make: impl FnOnce() -> Result<(T, Takeover)>,
) -> Status {
    let takeover = takeover.map(|out| out.write(std::ptr::null_mut()));
    create(client, name, || {
        let out = required(takeover, "takeover")?;
        let (client, takeover) = make()?;
        *out = Box::into_raw(Box::new(takeover));
        Ok(client)
    })
}

pub(crate) fn free<T>(handle: Option<Box<T>>) {
    call(|| {
        drop(handle);
        Ok(())
    });
}

pub(crate) fn required<T>(pointer: Option<T>, name: &str) -> Result<T> {
    pointer.ok_or_else(|| Failure::invalid(format_args!("`{name}` is NULL")))
}

/// Locks a handle that serves one call at a time. A panic poisons the lock, so that later calls
/// do not see a half-changed state.
pub(crate) fn exclusive<T>(handle: &Mutex<T>) -> Result<MutexGuard<'_, T>> {
    handle.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => Failure::invalid("another thread is using this handle"),
        TryLockError::Poisoned(_) => {
            Failure::new(Status::QUORATE_PANIC, "an earlier call panicked; free this handle")
        }
    })
}

/// `data` must be NULL, or point to `length` bytes that do not change during `'a`.
pub(crate) unsafe fn bytes<'a>(data: *const c_void, length: usize) -> Result<&'a [u8]> {
    if length == 0 {
        Ok(&[])
    } else if data.is_null() {
        Err(Failure::invalid(format_args!("`data` is NULL, but `length` is {length}")))
    } else if isize::try_from(length).is_err() {
        Err(Failure::invalid(format_args!("`length` is {length}; was it a negative number?")))
    } else {
        // SAFETY: the pointer is not NULL, and the caller guarantees the range.
        Ok(unsafe { std::slice::from_raw_parts(data.cast(), length) })
    }
}

/// Cuts `data` into `count` commands. `lengths` must be NULL, or point to `count` numbers.
pub(crate) unsafe fn split(
    mut data: &[u8],
    lengths: *const usize,
    count: usize,
) -> Result<Vec<&[u8]>> {
    let lengths = match count {
        0 => &[],
        _ if lengths.is_null() || count > COMMANDS_MAX => {
            return Err(Failure::invalid(format_args!(
                "`count` is {count}; it needs `lengths`, and the limit is {COMMANDS_MAX}"
            )));
        }
        // SAFETY: the pointer is not NULL, and the caller guarantees the range.
        _ => unsafe { std::slice::from_raw_parts(lengths, count) },
    };
    let parts: Option<Vec<_>> = lengths.iter().map(|&length| data.split_off(..length)).collect();
    let parts = parts.filter(|_| data.is_empty());
    parts.ok_or_else(|| Failure::invalid("the sum of `lengths` differs from `length`"))
}

/// `start` must be NULL, or point to `count` elements that nothing else uses during `'a`.
pub(crate) unsafe fn output<'a, T>(
    start: *mut T,
    count: usize,
    name: &str,
) -> Result<&'a mut [MaybeUninit<T>]> {
    if count == 0 {
        Ok(&mut [])
    } else if start.is_null() || count > isize::MAX.unsigned_abs() / size_of::<T>() {
        Err(Failure::invalid(format_args!("`{name}` is NULL, or cannot have the size {count}")))
    } else {
        // SAFETY: the pointer is not NULL, and the caller guarantees the range.
        Ok(unsafe { std::slice::from_raw_parts_mut(start.cast(), count) })
    }
}

pub(crate) fn copy(from: &[u8], to: &mut [MaybeUninit<u8>]) {
    for (to, byte) in to.iter_mut().zip(from) {
        to.write(*byte);
    }
}

/// A text that is shorter than the array, with its NUL.
pub(crate) fn text_array<const BYTES: usize>(text: &str) -> [c_char; BYTES] {
    let mut array = [0; BYTES];
    for (to, byte) in array.iter_mut().zip(text.bytes()) {
        *to = c_char::from_ne_bytes([byte]);
    }
    array
}

/// `text` must be NULL, or a C string that does not change during `'a`.
pub(crate) unsafe fn string<'a>(text: *const c_char, name: &str) -> Result<&'a [u8]> {
    let text = required((!text.is_null()).then_some(text), name)?;
    // SAFETY: the pointer is not NULL, and the caller guarantees the terminator.
    Ok(unsafe { CStr::from_ptr(text) }.to_bytes())
}

/// As for [`string`].
pub(crate) unsafe fn path<'a>(path: *const c_char) -> Result<&'a Path> {
    // SAFETY: the caller gives the same guarantee.
    Ok(Path::new(OsStr::from_bytes(unsafe { string(path, "path") }?)))
}
