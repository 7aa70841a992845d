//! Conversions between [`Timestamp`] and the standard library's time. They read no clock.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::types::Timestamp;

impl From<Timestamp> for SystemTime {
    fn from(time: Timestamp) -> Self {
        UNIX_EPOCH + Duration::from_nanos(time.0)
    }
}

impl TryFrom<SystemTime> for Timestamp {
    type Error = core::num::TryFromIntError;

    /// Fails for a time before 1970 or after July 2554.
    fn try_from(time: SystemTime) -> Result<Self, Self::Error> {
        let nanos = time.duration_since(UNIX_EPOCH).map_or(u128::MAX, |since| since.as_nanos());
        nanos.try_into().map(Self)
    }
}
