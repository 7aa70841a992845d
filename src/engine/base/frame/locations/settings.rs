//! A module's settings: a JSON object that fills the rest of a version 2 module record.
//!
//! A module without settings stays at version 1, so its bytes and the state hash are those of
//! releases that have no settings.

use zerocopy::{FromBytes, IntoBytes};

use super::{BODY_BYTES, Body, ModuleRecord, Record, RecordError, Text, broken};
use crate::limits::MODULE_SETTINGS_BYTES_MAX;

/// The version of a module record that has settings. It needs cluster feature level 3.
pub(super) const SETTINGS_VERSION: u8 = 2;
const OFFSET: usize = size_of::<ModuleRecord>();
const _: () = assert!(OFFSET + MODULE_SETTINGS_BYTES_MAX == BODY_BYTES);

type Settings = Text<MODULE_SETTINGS_BYTES_MAX>;

impl Record {
    /// A module's settings as a JSON object on one line. `None` if this is not a module, or the
    /// module has no settings.
    #[must_use]
    pub fn module_settings(&self) -> Option<&str> {
        self.settings_field().map(Text::as_str)
    }

    /// Returns this module record with other settings, given as a JSON object on one line.
    ///
    /// # Errors
    /// This is not a module, or `settings` is too long, has control characters or is not enclosed
    /// in braces.
    pub fn with_module_settings(&self, settings: &str) -> Result<Self, RecordError> {
        let is_module = matches!(self.body(), Some(Body::Module(_)));
        let text = Settings::new(settings).filter(|_| is_module).ok_or(RecordError("settings"))?;
        let mut record = *self;
        record.head.version = SETTINGS_VERSION;
        record.body[OFFSET..].copy_from_slice(text.as_bytes());
        record.check_settings().map(|()| record)
    }

    fn settings_field(&self) -> Option<&Settings> {
        Settings::ref_from_bytes(&self.body[OFFSET..]).ok().filter(|_| self.head.has_settings())
    }

    /// The core thread cannot allocate, so it does not parse the JSON. The leader has done that.
    pub(super) fn check_settings(&self) -> Result<(), RecordError> {
        let is_object = |text: &Settings| {
            text.is_clean() && text.as_str().starts_with('{') && text.as_str().ends_with('}')
        };
        broken(&[("settings", self.settings_field().is_none_or(is_object))])
    }
}

#[cfg(test)]
mod tests {
    use zerocopy::FromZeros;

    use super::*;
    use crate::frame::locations::{Ordered, RecordId, RecordKind};

    fn module() -> Record {
        let id = RecordId::new("lamp").expect("short");
        let fields = ModuleRecord {
            system: id,
            name: id,
            index: 1.into(),
            stage: 1,
            ..ModuleRecord::new_zeroed()
        };
        Record::new(id, Ordered::default(), &Body::Module(&fields)).expect("a record")
    }

    #[test]
    fn settings_round_trip_and_leave_the_version_1_record_intact() {
        let plain = module();
        assert_eq!((plain.head().version, plain.payload().len()), (1, 320));
        let longest = format!("{{\"a\":\"{}\"}}", "x".repeat(MODULE_SETTINGS_BYTES_MAX - 8));
        for settings in ["{\"level\":3}", longest.as_str()] {
            let record = plain.with_module_settings(settings).expect("valid");
            assert_eq!((record.head().version, record.payload().len()), (2, 984));
            assert_eq!(Record::read(record.payload()), Ok(record));
            assert_eq!((record.module_settings(), record.body()), (Some(settings), plain.body()));
        }
        assert!(plain.with_module_settings(&longest.replace('a', "ab")).is_err());
    }

    #[test]
    fn version_2_is_only_for_a_module_with_an_object() {
        for settings in ["", "7", "{", "{\n}"] {
            assert_eq!(module().with_module_settings(settings), Err(RecordError("settings")));
        }
        let good = module().with_module_settings("{\"a\":1}").expect("valid");
        for (offset, byte, field) in [
            (0, RecordKind::Location as u8, "version"),
            (1, 1, "length"),
            (1, 3, "version"),
            (2, 1, "version"),
            (320, b'[', "settings"),
            (983, b'x', "settings"),
        ] {
            let mut bytes = good.payload().to_vec();
            bytes[offset] = byte;
            assert_eq!(Record::read(&bytes), Err(RecordError(field)), "byte {offset}");
        }
    }
}
