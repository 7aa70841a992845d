//! The few JNI functions that the library calls. Text crosses as UTF-8 in byte arrays, because JNI's
//! strings use another encoding.

use std::ffi::c_void;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::ptr::null_mut;
use std::time::Duration;

use jni_sys::{JNIEnv, JNINativeInterface_, jclass, jobject, jsize, jvalue};
use quorate_sdk::client::shared::yield_until;

use crate::failure::{Failure, Kind, Result};

/// The environment of the running native method. Only the JVM creates one.
#[repr(transparent)]
#[derive(Clone, Copy)]
pub(crate) struct Env<'call>(&'call &'call JNINativeInterface_);

/// The class `Native`, which the JVM passes to each of its static methods.
#[repr(transparent)]
#[derive(Clone, Copy)]
pub(crate) struct Class(jclass);

/// A local reference to a `byte[]`, or null.
#[repr(transparent)]
#[derive(Clone, Copy, Default)]
pub(crate) struct Array(jobject);

macro_rules! jni {
    ($env:expr, $function:ident $(, $argument:expr)*) => {
        ($env.0.$function.expect("every JVM has this function"))($env.raw() $(, $argument)*)
    };
}

impl Env<'_> {
    fn raw(self) -> *mut JNIEnv {
        std::ptr::from_ref(self.0).cast_mut().cast()
    }

    /// Runs the body of a native method. A failure or a panic becomes an exception.
    #[inline]
    pub(crate) fn call<T: Default>(self, class: Class, body: impl FnOnce() -> Result<T>) -> T {
        let result = catch_unwind(AssertUnwindSafe(body)).unwrap_or_else(|_| {
            Err(Failure::new(Kind::Other, "bug in the native library; see standard error"))
        });
        result.unwrap_or_else(|failure| {
            self.throw(class, &failure);
            T::default()
        })
    }

    pub(crate) fn free<T>(self, class: Class, handle: Box<T>) {
        self.call(class, || {
            drop(handle);
            Ok(())
        });
    }

    pub(crate) fn optional_bytes(self, array: Array) -> Option<Vec<u8>> {
        if array.0.is_null() {
            return None;
        }
        // SAFETY: the reference is a live `byte[]`.
        let length = unsafe { jni!(self, GetArrayLength, array.0) };
        // SAFETY: that is the array's length.
        Some(unsafe { self.sized_bytes(array, length) })
    }

    /// Copies an array with a single call into the JVM.
    ///
    /// # Safety
    /// The array is not null, and has `length` bytes.
    #[inline]
    pub(crate) unsafe fn sized_bytes(self, array: Array, length: jsize) -> Vec<u8> {
        let count = length.cast_unsigned() as usize;
        let mut bytes = Vec::<u8>::with_capacity(count);
        // SAFETY: the array has `length` bytes, and the vector has room for them.
        unsafe { jni!(self, GetByteArrayRegion, array.0, 0, length, bytes.as_mut_ptr().cast()) };
        // SAFETY: the call has written them. It fails only for a range outside the array.
        unsafe { bytes.set_len(count) };
        bytes
    }

    pub(crate) fn bytes(self, array: Array) -> Vec<u8> {
        self.optional_bytes(array).unwrap_or_default()
    }

    pub(crate) fn text(self, array: Array) -> Option<String> {
        self.optional_bytes(array).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Returns null if an exception is pending, such as this call's `OutOfMemoryError`.
    pub(crate) fn array(self, bytes: impl AsRef<[u8]>) -> Array {
        if self.has_exception() {
            return Array(null_mut());
        }
        let bytes = bytes.as_ref();
        let length = jsize::try_from(bytes.len()).unwrap_or(jsize::MAX);
        // SAFETY: no exception is pending.
        let array = unsafe { jni!(self, NewByteArray, length) };
        if !array.is_null() {
            // SAFETY: the array has `length` bytes, and the slice at least as many.
            unsafe { jni!(self, SetByteArrayRegion, array, 0, length, bytes.as_ptr().cast()) };
        }
        Array(array)
    }

    pub(crate) fn optional_text(self, text: Option<impl ToString>) -> Array {
        text.map(|text| self.array(text.to_string())).unwrap_or_default()
    }

    fn has_exception(self) -> bool {
        // SAFETY: a native method may call this at any time.
        unsafe { jni!(self, ExceptionCheck) != 0 }
    }

    /// Calls `Native.raise`, and leaves its exception pending.
    #[cold]
    fn throw(self, class: Class, failure: &Failure) {
        let arguments = [
            jvalue { i: failure.kind as i32 },
            jvalue { l: self.array(&failure.message).0 },
            jvalue { l: self.array(&failure.payload).0 },
            jvalue { j: failure.numbers[0].cast_signed() },
            jvalue { j: failure.numbers[1].cast_signed() },
        ];
        if self.has_exception() {
            return;
        }
        let (name, signature) = (c"raise".as_ptr(), c"(I[B[BJJ)V".as_ptr());
        // SAFETY: the class is live, both strings end in NUL, and no exception is pending.
        let method = unsafe { jni!(self, GetStaticMethodID, class.0, name, signature) };
        if !method.is_null() {
            // SAFETY: the method belongs to the class, and the arguments match its signature.
            unsafe { jni!(self, CallStaticVoidMethodA, class.0, method, arguments.as_ptr()) };
        }
    }
}

#[unsafe(no_mangle)]
unsafe extern "system" fn Java_io_quorate_Native_address(
    env: Env<'_>,
    _: Class,
    buffer: jobject,
) -> *mut c_void {
    // SAFETY: Java passes a live direct buffer.
    unsafe { jni!(env, GetDirectBufferAddress, buffer) }
}

/// Yields the CPU briefly, until `Native.isDone` accepts the future or throws.
#[unsafe(no_mangle)]
unsafe extern "system" fn Java_io_quorate_Native_yieldUntilDone(
    env: Env<'_>,
    class: Class,
    future: jobject,
    timeout_ns: u64,
) {
    let (name, signature) = (c"isDone".as_ptr(), c"(Ljava/util/concurrent/Future;)Z".as_ptr());
    // SAFETY: the class is live, both strings end in NUL, and no exception is pending.
    let method = unsafe { jni!(env, GetStaticMethodID, class.0, name, signature) };
    if method.is_null() {
        return;
    }
    let arguments = [jvalue { l: future }];
    yield_until(Duration::from_nanos(timeout_ns), || {
        // SAFETY: the method belongs to the class, and Java passes a live future.
        let done =
            unsafe { jni!(env, CallStaticBooleanMethodA, class.0, method, arguments.as_ptr()) };
        env.has_exception() || done != 0
    });
}
