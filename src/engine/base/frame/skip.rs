//! The entries that skip an earlier entry or end a pause, and the set of skipped entries.

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::controls::Who;
use super::entry_id::EntryId;
use super::fix_operation::Operation;
use super::levels::Capability;
use super::panic_text::PanicText;
use super::payload::GroupSetting;
use super::setting_key::SettingKey;
use super::{FrameHeader, Kind};
use crate::limits::WHO_BYTES_MAX;
use crate::types::{Chain, Position, Sequence};

/// The [`GroupSetting::key`] of a skip record.
const SETTING_SKIP: u32 = SettingKey::Skip.number();
/// The [`GroupSetting::key`] of a resume record.
const SETTING_RESUME: u32 = SettingKey::Resume.number();
/// The most entries that a cluster can skip.
pub const SKIPPED_MAX: usize = 1 << 20;
/// The same while members may run a release that counts them in seven bits.
pub const FEW_SKIPPED_MAX: usize = 127;

/// The most entries that a cluster at this feature level can skip.
#[must_use]
pub const fn skipped_max(level: u64) -> usize {
    if Capability::AutomaticSkips.is_enabled_at(level) { SKIPPED_MAX } else { FEW_SKIPPED_MAX }
}

/// Ends the pause before an entry.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Resolution {
    /// The earlier entry.
    pub entry: EntryId,
    /// Whether the service never sees the entry. Otherwise it is applied as usual.
    pub skip: bool,
}

/// The payload of a [`Resolution`]. It begins like every other setting. A [`PanicText`] may follow.
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct Payload {
    setting: GroupSetting,
    by: [u8; WHO_BYTES_MAX],
    sequence: U64,
    checksum: U32,
}

impl Resolution {
    /// The resolution in an entry, if it is one.
    #[must_use]
    pub fn read(header: &FrameHeader, payload: &[u8]) -> Option<Self> {
        (header.kind() == Some(Kind::GroupSetting)).then(|| Self::of_setting(payload)).flatten()
    }

    /// The resolution in the payload of a [`Kind::GroupSetting`] entry, if it is one.
    #[must_use]
    pub fn of_setting(payload: &[u8]) -> Option<Self> {
        let (Payload { setting, sequence, checksum, .. }, _) =
            Payload::ref_from_prefix(payload).ok()?;
        let entry = EntryId {
            sequence: Sequence(sequence.get()),
            position: Position(setting.value.get()),
            checksum: Chain(checksum.get()),
        };
        let key = setting.key.get();
        matches!(key, SETTING_SKIP | SETTING_RESUME)
            .then_some(Self { entry, skip: key == SETTING_SKIP })
    }

    /// The message of the panic in a resolution's payload. An operator's record has none.
    #[must_use]
    pub fn cause(payload: &[u8]) -> Option<PanicText> {
        let text = payload.get(size_of::<Payload>()..).filter(|text| !text.is_empty())?;
        Some(PanicText::new(&String::from_utf8_lossy(text)))
    }

    /// A copy of a resolution's payload, for a log in which the entry has another checksum.
    #[must_use]
    pub fn with_checksum(payload: &[u8], checksum: Chain) -> Vec<u8> {
        let mut bytes = payload.to_vec();
        if let Ok((payload, _)) = Payload::mut_from_prefix(&mut bytes) {
            payload.checksum.set(checksum.0);
        }
        bytes
    }

    #[must_use]
    pub fn payload(self, by: Who) -> [u8; size_of::<Payload>()] {
        let mut payload = Payload::new_zeroed();
        payload.setting.key.set(if self.skip { SETTING_SKIP } else { SETTING_RESUME });
        payload.setting.value.set(self.entry.position.0);
        payload.by[..by.bytes().len()].copy_from_slice(by.bytes());
        payload.sequence.set(self.entry.sequence.0);
        payload.checksum.set(self.entry.checksum.0);
        zerocopy::transmute!(payload)
    }
}

/// Whether an entry still makes sense without its call of the service.
#[must_use]
pub fn is_skippable(kind: Kind, payload: &[u8]) -> bool {
    matches!(
        kind,
        Kind::Command | Kind::CommandBatch | Kind::Timer | Kind::SessionOpen | Kind::SessionClose
    ) || kind == Kind::GroupSetting && Operation::read(payload).is_some()
        || kind == Kind::EventCursor && super::payload::call_result(payload).is_some()
}

/// The entries that committed skip records name. It allocates again only beyond [`FEW_SKIPPED_MAX`].
#[derive(Clone, Debug)]
pub struct Skipped {
    /// Sorted by sequence number.
    entries: Vec<EntryId>,
    newest: Sequence,
}

impl Default for Skipped {
    fn default() -> Self {
        Self { entries: Vec::with_capacity(FEW_SKIPPED_MAX), newest: Sequence(0) }
    }
}

impl Skipped {
    /// All of them, oldest first.
    #[must_use]
    pub fn entries(&self) -> &[EntryId] {
        &self.entries
    }

    #[must_use]
    pub fn contains(&self, entry: EntryId) -> bool {
        self.within(entry.sequence, entry.sequence).contains(&entry)
    }

    /// Returns whether the entry was added: it is new, and there is room.
    pub fn insert(&mut self, entry: EntryId) -> bool {
        let added = self.entries.len() < SKIPPED_MAX && !self.contains(entry);
        if added {
            let place = self.entries.partition_point(|it| it.sequence <= entry.sequence);
            self.entries.insert(place, entry);
            self.newest = self.newest.max(entry.sequence);
        }
        added
    }

    #[cold]
    fn within(&self, first: Sequence, last: Sequence) -> &[EntryId] {
        let from = &self.entries[self.entries.partition_point(|it| it.sequence < first)..];
        &from[..from.partition_point(|it| it.sequence <= last)]
    }

    /// Adds the entry that this frame skips, if it is a skip record.
    pub fn note(&mut self, header: &FrameHeader, payload: &[u8]) {
        if let Some(Resolution { entry, skip: true }) = Resolution::read(header, payload) {
            self.insert(entry);
        }
    }

    /// Whether `next`, or a later entry of the same frame, is skipped.
    #[inline]
    #[must_use]
    pub fn touches(&self, next: Sequence, frame: &FrameHeader) -> bool {
        next <= self.newest
            && self.within(next, frame.sequence()).iter().any(|it| it.checksum == frame.chain())
    }

    /// Whether the entry with this header is skipped. The checksum implies the position.
    #[inline]
    #[must_use]
    pub fn covers(&self, header: &FrameHeader) -> bool {
        self.touches(header.sequence(), header)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolution_round_trips_and_keeps_the_operator_where_settings_have_it() {
        let entry = "7:640:0000beef".parse().unwrap();
        for skip in [true, false] {
            let payload = Resolution { entry, skip }.payload(Who::new(b"alice"));
            assert_eq!(Resolution::of_setting(&payload), Some(Resolution { entry, skip }));
            assert_eq!(Who::new(&payload[size_of::<GroupSetting>()..]).bytes(), b"alice");
            assert_eq!(Resolution::of_setting(&payload[..payload.len() - 1]), None);
        }
    }

    #[test]
    fn cause_follows_the_resolution() {
        let record = Resolution { entry: EntryId::default(), skip: true };
        let bare = record.payload(Who::default());
        let payload = [&bare[..], b"too large"].concat();
        assert_eq!(Resolution::of_setting(&payload), Some(record));
        assert_eq!(Resolution::cause(&payload), Some(PanicText::new("too large")));
        assert_eq!(Resolution::cause(&bare), None);
    }

    #[test]
    fn entries_are_found_in_whichever_order_they_were_added() {
        let entry = |sequence, checksum| EntryId {
            sequence: Sequence(sequence),
            position: Position(sequence * 64),
            checksum: Chain(checksum),
        };
        let mut skipped = Skipped::default();
        for sequence in (1..=1000).map(|it| it * 7 % 1009) {
            assert!(skipped.insert(entry(sequence, 1)));
            assert!(!skipped.insert(entry(sequence, 1)));
        }
        assert!(skipped.entries().is_sorted_by_key(|it| it.sequence));
        assert!(skipped.contains(entry(7, 1)) && !skipped.contains(entry(7, 2)));
        assert!(!skipped.contains(entry(1009, 1)));
    }

    #[test]
    fn no_entry_is_added_beyond_the_limit() {
        let entry = |sequence| EntryId { sequence: Sequence(sequence), ..EntryId::default() };
        let last = SKIPPED_MAX as u64;
        let entries = (1..last).map(entry).collect();
        let mut skipped = Skipped { entries, newest: Sequence(last - 1) };
        assert!(skipped.insert(entry(last)));
        assert!(!skipped.insert(entry(last + 1)));
        assert_eq!(skipped.entries().len(), SKIPPED_MAX);
    }
}
