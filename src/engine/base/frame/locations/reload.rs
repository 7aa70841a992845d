//! A location's reload ID, which changes whenever an operator reloads its code.
//!
//! A location without one stays at version 1, so its bytes and the state hash are those of releases
//! that record no reloads.

use core::mem::offset_of;

use super::{Body, LocationRecord, RECORD_VERSION, Record};

/// The version of a location record that has a reload ID. It needs cluster feature level 8.
pub(super) const RELOAD_VERSION: u8 = 3;
const OFFSET: usize = offset_of!(LocationRecord, reserved);

impl Record {
    /// A location's reload ID. It is 0 if no reload is recorded, or if this is not a location.
    #[doc(hidden)]
    #[must_use]
    pub fn reload_id(&self) -> u32 {
        match self.body() {
            Some(Body::Location(location)) => u32::from_le_bytes(location.reserved),
            _ => 0,
        }
    }

    /// Returns this location with another reload ID. With 0, every release can read it. Any other
    /// kind of record is returned unchanged.
    #[doc(hidden)]
    #[must_use]
    pub fn with_reload_id(&self, id: u32) -> Self {
        let mut record = *self;
        if matches!(self.body(), Some(Body::Location(_))) {
            record.head.version = if id == 0 { RECORD_VERSION } else { RELOAD_VERSION };
            record.body[OFFSET..][..size_of::<u32>()].copy_from_slice(&id.to_le_bytes());
        }
        record
    }
}
