//! Lets other threads read a value that one thread only borrows, such as a thread-local.

#![allow(unsafe_code)] // each block with its proof

use std::ptr;
use std::sync::atomic::{AtomicPtr, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};

/// A place for the loan of a `T`.
#[derive(Debug)]
pub struct Lent<T>(Mutex<AtomicPtr<T>>);

impl<T> Default for Lent<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Sync> Lent<T> {
    /// Lends `value` while `during` runs. Only the start and the end take a lock.
    pub fn lend<R>(&self, value: &T, during: impl FnOnce() -> R) -> R {
        struct Loan<'a, T: Sync>(&'a Lent<T>);

        impl<T: Sync> Drop for Loan<'_, T> {
            fn drop(&mut self) {
                self.0.set(ptr::null());
            }
        }

        let _loan = Loan(self);
        self.set(value);
        during()
    }

    fn set(&self, value: *const T) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).store(value.cast_mut(), Relaxed);
    }

    /// Calls `read` with the value, if one is lent.
    pub fn read<R>(&self, read: impl FnOnce(&T) -> R) -> Option<R> {
        let lent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // SAFETY: a pointer is stored only while `lend` borrows its value. `lend` clears it under this
        // lock before it returns or unwinds, and `T` is `Sync`.
        unsafe { lent.load(Relaxed).as_ref() }.map(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loan_ends_also_with_a_panic() {
        let lent = Lent::<u8>::default();
        let read =
            || std::thread::scope(|scope| scope.spawn(|| lent.read(|it| *it)).join().unwrap());
        assert_eq!((lent.lend(&7, read), read()), (Some(7), None));
        std::panic::catch_unwind(|| lent.lend(&8, || panic!("ends the loan"))).unwrap_err();
        assert_eq!(read(), None);
    }
}
