//! Values that a process computes once, and that the core thread reads without a lock.

use std::sync::OnceLock;

/// A list that only grows. It suits a few keys, such as the services of a program.
#[derive(Debug)]
pub(super) struct Cache<K, V>(OnceLock<Box<(K, V, Self)>>);

impl<K: Copy + Eq, V> Cache<K, V> {
    pub(super) const fn new() -> Self {
        Self(OnceLock::new())
    }

    /// Returns the value of `key`. Threads that ask at the same time may each run `compute`.
    #[inline]
    pub(super) fn get(&self, key: K, compute: impl FnOnce() -> V) -> &V {
        self.find(key).unwrap_or_else(|| self.insert(key, compute()))
    }

    #[inline]
    fn find(&self, key: K) -> Option<&V> {
        let mut entry = self.0.get()?;
        while entry.0 != key {
            entry = entry.2.0.get()?;
        }
        Some(&entry.1)
    }

    /// Adds `value` unless `key` has one already, and returns the value of `key`.
    #[cold]
    fn insert(&self, key: K, value: V) -> &V {
        let (mut rest, mut new) = (self, Some(Box::new((key, value, Self::new()))));
        loop {
            let entry = rest.0.get_or_init(|| new.take().expect("the loop ends at the new entry"));
            if entry.0 == key {
                return &entry.1;
            }
            rest = &entry.2;
        }
    }
}
