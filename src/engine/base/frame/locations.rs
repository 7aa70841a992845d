//! Locations, the systems there and their modules, as entries of the log and in a node's state: records of fixed sizes, so that
//! no thread has to allocate for them.
//!
//! A record is only ever made by [`Record::read`], which refuses whatever this version would not have written.

mod ledger;
mod reload;
mod settings;
mod text;

use core::fmt;
use core::net::SocketAddr;

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

pub use self::ledger::{LedgerRecord, SpanRecord};
use self::reload::RELOAD_VERSION;
use self::settings::SETTINGS_VERSION;
pub use self::text::{RecordId, Text, is_id};
use super::controls::Who;
use super::members::MemberAddress;
use crate::limits::{
    LOCATION_ADMINS_MAX, LOCATION_GUARDS_MAX, LOCATION_REVOKED_MAX, WHO_BYTES_MAX,
};
use crate::types::{Sequence, Timestamp};

/// The version of every record, except that a module with settings has version 2, and a location with a reload ID version 3.
pub const RECORD_VERSION: u8 = 1;

/// What a record is about.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u8)]
pub enum RecordKind {
    /// A place that one side is in charge of.
    Location = 1,
    /// What belongs together, perhaps at a location.
    System = 2,
    /// Something that runs for a system.
    Module = 3,
    /// Who has the location of that id: a part of what is kept of it.
    Assignment = 4,
    /// What is known of clients of the location of that id.
    Clients = 5,
    /// When each side was in charge of the location of that id by itself.
    Ledger = 6,
    /// The next secret of the location of that id.
    Secret = 7,
}

impl RecordKind {
    /// Those that are created and removed, in the order of their numbers.
    pub const ALL: [Self; 6] =
        [Self::Location, Self::System, Self::Module, Self::Clients, Self::Ledger, Self::Secret];

    const fn of(number: u8) -> Option<Self> {
        match number {
            1 => Some(Self::Location),
            2 => Some(Self::System),
            3 => Some(Self::Module),
            4 => Some(Self::Assignment),
            5 => Some(Self::Clients),
            6 => Some(Self::Ledger),
            7 => Some(Self::Secret),
            _ => None,
        }
    }

    /// Its name in tools.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Location => "location",
            Self::System => "system",
            Self::Module => "module",
            Self::Assignment => "assignment",
            Self::Clients => "clients",
            Self::Ledger => "ledger",
            Self::Secret => "secret",
        }
    }

    /// Bytes of what stands behind the head of one that is there.
    const fn bytes(self) -> usize {
        match self {
            Self::Location => size_of::<LocationRecord>(),
            Self::System => size_of::<SystemRecord>(),
            Self::Module => size_of::<ModuleRecord>(),
            Self::Assignment => size_of::<AssignmentRecord>(),
            Self::Clients => size_of::<ClientsRecord>(),
            Self::Ledger => size_of::<LedgerRecord>(),
            Self::Secret => size_of::<SecretRecord>(),
        }
    }
}

/// What starts the payload of [`super::Kind::Location`]. The record follows, unless it is removed.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct RecordHead {
    /// [`RecordKind`]; 0: this is no record.
    pub kind: u8,
    /// [`RECORD_VERSION`], 2 for a module with [settings](Record::module_settings), or 3 for a location with a reload ID.
    pub version: u8,
    /// 1: it is removed.
    pub removes: u8,
    /// Reserved, 0.
    pub reserved: [u8; 5],
    /// The entry that changed it last when this was decided; 0: there was none of that id. If it is another one by now, nothing
    /// changes.
    pub after: U64,
    /// Drawn for this order: whoever gave it finds by it what came of it.
    pub order: U64,
    /// Who wanted it (UTF-8), then zeros.
    pub by: [u8; WHO_BYTES_MAX],
    pub id: RecordId,
}

impl RecordHead {
    /// Whether the record is a module that is followed by its settings.
    const fn has_settings(&self) -> bool {
        self.version == SETTINGS_VERSION
            && self.kind == RecordKind::Module as u8
            && self.removes == 0
    }

    /// Whether the record is a location with a reload ID.
    const fn has_reload_id(&self) -> bool {
        self.version == RELOAD_VERSION
            && self.kind == RecordKind::Location as u8
            && self.removes == 0
    }

    /// Bytes that follow the head.
    const fn body_bytes(&self) -> usize {
        match RecordKind::of(self.kind) {
            Some(_) if self.has_settings() => BODY_BYTES,
            Some(kind) if self.removes == 0 => kind.bytes(),
            _ => 0,
        }
    }
}

#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct LocationRecord {
    /// What people call it.
    pub name: Text<64>,
    /// What else there is to say.
    pub description: Text<160>,
    /// When the restore window begins, as a cron pattern; empty: there is none.
    pub window_start: Text<64>,
    /// The time zone of that.
    pub window_zone: Text<48>,
    /// How long it is, s.
    pub window_length: U32,
    /// How long the edge must have been silent before the group takes over, ms.
    pub timeout: U32,
    /// 1: the group takes over when the edge is silent; 0: it never does by itself.
    pub failover: u8,
    /// 1: a person wants that whoever has it keeps it.
    pub held: u8,
    /// What the edge may do while it cannot hear the group: 0 seed, 1 sticky, 2 strict.
    pub profile: u8,
    /// Who gets it when its edge connects and nobody has it: 0 the edge, 1 the group.
    pub neither: u8,
    /// In version 3, the ID of the last reload of the code, which is not 0. Otherwise 0.
    pub reserved: [u8; 4],
    /// The version of the code there.
    pub commit: Text<64>,
    /// Ed25519 public key of the secret that the edge proves to have; zeros: there is none.
    pub verifier: [u8; 32],
    /// Who may change it and what belongs to it: users, and groups with an `@`.
    pub admins: [Text<32>; LOCATION_ADMINS_MAX],
    /// Where the guards of its devices are.
    pub guards: [MemberAddress; LOCATION_GUARDS_MAX],
}

#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct SystemRecord {
    /// What people call it.
    pub name: Text<64>,
    /// What else there is to say.
    pub description: Text<160>,
    /// The location it is at; empty: at none, and the group runs it.
    pub location: RecordId,
}

#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct ModuleRecord {
    /// The system it belongs to.
    pub system: RecordId,
    /// What others call it by, with `index`.
    pub name: Text<32>,
    /// Where what it drives is reached; empty: it drives nothing.
    pub address: Text<128>,
    /// Which of the programs that hosts have for modules runs it; empty: none that this program starts.
    pub driver: RecordId,
    /// Tells modules of one name in one system apart, from 1.
    pub index: U16,
    /// When it is started: 1 with the devices, 2 with the logic behind them, 3 with the triggers behind that.
    pub stage: u8,
    /// 1: a person has stopped it, and it runs nowhere.
    pub stopped: u8,
    /// 1: it goes on when its system is stopped.
    pub always: u8,
    /// Reserved, 0.
    pub reserved: [u8; 3],
}

/// Who has a location, as far as the group has written it down.
#[derive(
    Clone,
    Copy,
    PartialEq,
    Eq,
    Debug,
    Default,
    FromBytes,
    IntoBytes,
    KnownLayout,
    Immutable,
    Unaligned,
)]
#[repr(C)]
pub struct AssignmentRecord {
    /// The assignment in force.
    pub epoch: U64,
    /// The newest that was ever offered to the edge.
    pub offered: U64,
    /// Whose it is: 0 nobody's, 1 the edge's, 2 the group's.
    pub owner: u8,
    /// 1: the group is in charge by itself, for the edge was silent.
    pub alone: u8,
    /// What the edge may do while it cannot hear the group, as it has agreed: 0 it is in charge by itself, 1 the same if it had
    /// the location, else it goes on for so many seconds and stops.
    pub profile: U16,
    /// How often both sides were in charge at once since a person has last looked into it.
    pub incidents: U32,
}

/// What a group knows of the clients of a location.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct ClientsRecord {
    /// Where its edge serves them, as it said last; zeros: it never did.
    pub edge: MemberAddress,
    /// Names of those that may ask no more, whatever their files say.
    pub revoked: [RecordId; LOCATION_REVOKED_MAX],
}

/// A second secret of a location, which is as good as its own while that is being replaced.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct SecretRecord {
    /// As [`LocationRecord::verifier`].
    pub verifier: [u8; 32],
}

/// When a module is started, in the order of the numbers.
pub const STAGES: [&str; 3] = ["device", "logic", "trigger"];

const BODY_BYTES: usize = size_of::<LocationRecord>();
const _: () = assert!(size_of::<RecordHead>() == 88 && BODY_BYTES == 896);
const _: () = assert!(size_of::<SystemRecord>() == 256 && size_of::<ModuleRecord>() == 232);
const _: () = assert!(BODY_BYTES >= size_of::<SystemRecord>());
const _: () = assert!(BODY_BYTES >= size_of::<ModuleRecord>());
const _: () = assert!(BODY_BYTES >= size_of::<ClientsRecord>());
const _: () = assert!(BODY_BYTES >= size_of::<LedgerRecord>());

/// Why bytes are no record: the field that is not as this version writes it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("invalid location record: bad value for {0}")]
pub struct RecordError(pub &'static str);

/// What a record says.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Body<'a> {
    /// Of a location.
    Location(&'a LocationRecord),
    /// Of a system.
    System(&'a SystemRecord),
    /// Of a module.
    Module(&'a ModuleRecord),
    /// Of who has a location.
    Assignment(&'a AssignmentRecord),
    /// Of the clients of a location.
    Clients(&'a ClientsRecord),
    /// Of when each side was in charge by itself.
    Ledger(&'a LedgerRecord),
    /// Of the next secret of a location.
    Secret(&'a SecretRecord),
}

impl Body<'_> {
    const fn kind(&self) -> RecordKind {
        match self {
            Self::Location(_) => RecordKind::Location,
            Self::System(_) => RecordKind::System,
            Self::Module(_) => RecordKind::Module,
            Self::Assignment(_) => RecordKind::Assignment,
            Self::Clients(_) => RecordKind::Clients,
            Self::Ledger(_) => RecordKind::Ledger,
            Self::Secret(_) => RecordKind::Secret,
        }
    }

    fn bytes(&self) -> &[u8] {
        match self {
            Self::Location(body) => body.as_bytes(),
            Self::System(body) => body.as_bytes(),
            Self::Module(body) => body.as_bytes(),
            Self::Assignment(body) => body.as_bytes(),
            Self::Clients(body) => body.as_bytes(),
            Self::Ledger(body) => body.as_bytes(),
            Self::Secret(body) => body.as_bytes(),
        }
    }
}

/// A record with its head: what an entry does to a location, a system or a module.
#[derive(Clone, Copy, PartialEq, Eq, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub struct Record {
    head: RecordHead,
    /// Behind the record: zeros.
    body: [u8; BODY_BYTES],
}

/// What an order says besides the record itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Ordered {
    /// See [`RecordHead::after`].
    pub after: Sequence,
    /// See [`RecordHead::order`].
    pub order: u64,
    /// Who wants it.
    pub by: Who,
}

impl Record {
    /// One that takes the place of what is there.
    ///
    /// # Errors
    /// The field that has a value it cannot have.
    pub fn new(id: RecordId, ordered: Ordered, body: &Body<'_>) -> Result<Self, RecordError> {
        Self::made(body.kind(), id, ordered, body.bytes())
    }

    /// One that removes what is there.
    ///
    /// # Errors
    /// The field that has a value it cannot have.
    pub fn removal(kind: RecordKind, id: RecordId, ordered: Ordered) -> Result<Self, RecordError> {
        Self::made(kind, id, ordered, &[])
    }

    fn made(
        kind: RecordKind,
        id: RecordId,
        ordered: Ordered,
        body: &[u8],
    ) -> Result<Self, RecordError> {
        let mut record = Self::new_zeroed();
        let Ordered { after, order, by } = ordered;
        record.head.kind = kind as u8;
        record.head.version = RECORD_VERSION;
        record.head.removes = body.is_empty().into();
        (record.head.after, record.head.order) = (after.0.into(), order.into());
        record.head.by[..by.bytes().len()].copy_from_slice(by.bytes());
        record.head.id = id;
        record.body[..body.len()].copy_from_slice(body);
        // The version depends on the reload ID.
        Self::read(record.with_reload_id(record.reload_id()).payload())
    }

    /// As an entry has it.
    ///
    /// # Errors
    /// The first field that this version would not have written so.
    pub fn read(payload: &[u8]) -> Result<Self, RecordError> {
        let short = RecordError("length");
        let (head, body) = RecordHead::read_from_prefix(payload).map_err(|_| short)?;
        let kind = RecordKind::of(head.kind).ok_or(RecordError("kind"))?;
        let whole = head.body_bytes();
        let rules = [
            (
                "version",
                head.version == RECORD_VERSION || head.has_settings() || head.has_reload_id(),
            ),
            ("removes", head.removes <= u8::from(kind != RecordKind::Assignment)),
            ("reserved", head.reserved == [0; 5]),
            ("by", is_padded(&head.by)),
            ("id", head.id.is_clean() && is_id(&head.id)),
            ("length", body.len() == whole),
        ];
        broken(&rules)?;
        let mut record = Self { head, body: [0; BODY_BYTES] };
        record.body[..whole].copy_from_slice(body);
        match record.body() {
            Some(Body::Location(location)) => location.check(head.has_reload_id()),
            Some(Body::System(system)) => system.check(),
            Some(Body::Module(module)) => module.check().and(record.check_settings()),
            Some(Body::Assignment(assignment)) => assignment.check(),
            Some(Body::Clients(clients)) => clients.check(),
            Some(Body::Ledger(ledger)) => ledger.check(),
            Some(Body::Secret(_)) | None => Ok(()),
        }?;
        Ok(record)
    }

    /// The payload of its entry.
    #[must_use]
    pub fn payload(&self) -> &[u8] {
        &self.as_bytes()[..size_of::<RecordHead>() + self.head.body_bytes()]
    }

    /// What stands in front.
    #[must_use]
    pub const fn head(&self) -> &RecordHead {
        &self.head
    }

    /// What it is about. None: this is no record.
    #[must_use]
    pub const fn kind(&self) -> Option<RecordKind> {
        RecordKind::of(self.head.kind)
    }

    /// Who wanted it.
    #[must_use]
    pub fn by(&self) -> Who {
        Who::new(&self.head.by)
    }

    /// What it says. None: it removes what is there, or is no record.
    #[must_use]
    pub fn body(&self) -> Option<Body<'_>> {
        if self.head.removes != 0 {
            return None;
        }
        let body = &self.body[..];
        match self.kind()? {
            RecordKind::Location => {
                LocationRecord::ref_from_prefix(body).ok().map(|(body, _)| Body::Location(body))
            }
            RecordKind::System => {
                SystemRecord::ref_from_prefix(body).ok().map(|(body, _)| Body::System(body))
            }
            RecordKind::Module => {
                ModuleRecord::ref_from_prefix(body).ok().map(|(body, _)| Body::Module(body))
            }
            RecordKind::Assignment => {
                let assignment = AssignmentRecord::ref_from_prefix(body).ok();
                assignment.map(|(body, _)| Body::Assignment(body))
            }
            RecordKind::Clients => {
                ClientsRecord::ref_from_prefix(body).ok().map(|(body, _)| Body::Clients(body))
            }
            RecordKind::Ledger => {
                LedgerRecord::ref_from_prefix(body).ok().map(|(body, _)| Body::Ledger(body))
            }
            RecordKind::Secret => {
                SecretRecord::ref_from_prefix(body).ok().map(|(body, _)| Body::Secret(body))
            }
        }
    }

    /// What it belongs to, if it belongs to anything.
    #[must_use]
    pub fn owner(&self) -> Option<(RecordKind, RecordId)> {
        match self.body()? {
            Body::Location(_) | Body::Assignment(_) | Body::Ledger(_) => None,
            Body::System(system) => {
                (!system.location.is_empty()).then_some((RecordKind::Location, system.location))
            }
            Body::Module(module) => Some((RecordKind::System, module.system)),
            Body::Clients(_) | Body::Secret(_) => Some((RecordKind::Location, self.head.id)),
        }
    }
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?} {:?}", self.kind(), self.head.id, self.body())?;
        self.module_settings().map_or(Ok(()), |settings| write!(f, " {settings}"))
    }
}

/// Whether only zeros stand behind the first one.
fn is_padded(bytes: &[u8]) -> bool {
    bytes.iter().skip_while(|byte| **byte != 0).all(|byte| *byte == 0)
}

/// Whether an address has the one form in which it is written.
fn is_address(address: &MemberAddress) -> bool {
    MemberAddress::from(SocketAddr::from(*address)) == *address
}

/// The first rule that does not hold.
fn broken(rules: &[(&'static str, bool)]) -> Result<(), RecordError> {
    let broken = rules.iter().find(|(_, holds)| !holds);
    broken.map_or(Ok(()), |(field, _)| Err(RecordError(field)))
}

impl LocationRecord {
    fn check(&self, has_reload_id: bool) -> Result<(), RecordError> {
        let window = !self.window_start.is_empty();
        let whole = [!self.window_zone.is_empty(), self.window_length.get() != 0] == [window; 2];
        let guards = self.guards().count();
        let rest = &self.guards[guards..];
        let admins = self.admins().count();
        broken(&[
            ("name", self.name.is_clean() && !self.name.is_empty()),
            ("description", self.description.is_clean()),
            ("window_start", self.window_start.is_clean()),
            ("window_zone", self.window_zone.is_clean()),
            ("window_length", whole),
            ("failover", self.failover <= 1),
            ("held", self.held <= 1),
            ("profile", self.profile <= 2),
            ("neither", self.neither <= 1),
            ("reserved", (self.reserved != [0; 4]) == has_reload_id),
            ("commit", self.commit.is_clean()),
            ("admins", self.admins.iter().all(Text::is_clean)),
            ("admins", self.admins[admins..].iter().all(Text::is_empty)),
            ("guards", self.guards[..guards].iter().all(is_address)),
            ("guards", rest.as_bytes().iter().all(|byte| *byte == 0)),
        ])
    }

    /// Who may change it and what belongs to it.
    pub fn admins(&self) -> impl Iterator<Item = &str> + '_ {
        self.admins.iter().take_while(|admin| !admin.is_empty()).map(Text::as_str)
    }

    /// Where the guards of its devices are.
    pub fn guards(&self) -> impl Iterator<Item = SocketAddr> + '_ {
        self.guards.iter().take_while(|guard| guard.port.get() != 0).map(|guard| (*guard).into())
    }
}

impl SystemRecord {
    fn check(&self) -> Result<(), RecordError> {
        let location = &self.location;
        broken(&[
            ("name", self.name.is_clean() && !self.name.is_empty()),
            ("description", self.description.is_clean()),
            ("location", location.is_clean() && (location.is_empty() || is_id(location))),
        ])
    }
}

impl ModuleRecord {
    fn check(&self) -> Result<(), RecordError> {
        broken(&[
            ("system", self.system.is_clean() && is_id(&self.system)),
            ("name", self.name.is_clean() && !self.name.is_empty()),
            ("address", self.address.is_clean()),
            ("driver", self.driver.is_clean() && (self.driver.is_empty() || is_id(&self.driver))),
            ("index", self.index.get() != 0),
            ("stage", (1..=STAGES.len()).contains(&usize::from(self.stage))),
            ("stopped", self.stopped <= 1),
            ("always", self.always <= 1),
            ("reserved", self.reserved == [0; 3]),
        ])
    }

    /// Whether others would call both alike.
    #[must_use]
    pub fn is_called_like(&self, other: &Self) -> bool {
        (self.system, self.name, self.index) == (other.system, other.name, other.index)
    }
}

impl AssignmentRecord {
    /// Whether it is as this version writes it.
    ///
    /// # Errors
    /// The field that has a value it cannot have.
    pub fn check(&self) -> Result<(), RecordError> {
        broken(&[
            ("epoch", self.epoch.get() <= self.offered.get()),
            ("owner", self.owner <= 2),
            ("alone", self.alone <= 1),
        ])
    }
}

impl ClientsRecord {
    fn check(&self) -> Result<(), RecordError> {
        let revoked = self.revoked().count();
        let is_nowhere = self.edge.as_bytes().iter().all(|byte| *byte == 0);
        let is_named = |name: &RecordId| name.is_clean() && is_id(name);
        broken(&[
            ("edge", is_nowhere || (self.edge.port.get() != 0 && is_address(&self.edge))),
            ("revoked", self.revoked[..revoked].iter().all(is_named)),
            ("revoked", self.revoked[revoked..].as_bytes().iter().all(|byte| *byte == 0)),
        ])
    }

    /// Where the edge serves clients, if it ever said so.
    #[must_use]
    pub fn edge(&self) -> Option<SocketAddr> {
        (self.edge.port.get() != 0).then(|| self.edge.into())
    }

    /// Who may ask no more.
    pub fn revoked(&self) -> impl Iterator<Item = &RecordId> + '_ {
        self.revoked.iter().take_while(|name| !name.is_empty())
    }
}

/// Who has a location, in a node's state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Assigned {
    /// The entry that changed it last. The one that creates a location is the first: its number is also the epoch to begin with,
    /// so that a location which is there again never uses an epoch a second time.
    pub sequence: Sequence,
    /// Since when it has whom it has, in cluster time.
    pub since: Timestamp,
    /// [`RecordHead::order`] of that entry.
    pub order: u64,
    /// Who wanted it; empty: the rules did.
    pub by: Who,
    /// What it says.
    pub record: AssignmentRecord,
}

impl Assigned {
    /// Of a location that an entry creates: nobody has it.
    #[must_use]
    pub fn new(sequence: Sequence, time: Timestamp) -> Self {
        let epoch = U64::from(sequence.0);
        let record = AssignmentRecord { epoch, offered: epoch, ..AssignmentRecord::default() };
        Self { sequence, since: time, order: 0, by: Who::default(), record }
    }
}

/// A record in a node's state, or where one was.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Kept {
    /// The entry that changed it last.
    pub sequence: Sequence,
    /// When, in cluster time.
    pub time: Timestamp,
    /// What that entry said.
    pub record: Record,
    /// Who has it, if it is a location.
    pub assigned: Assigned,
}

impl Kept {
    /// A place where nothing has been yet.
    #[must_use]
    pub fn nothing() -> Self {
        let (sequence, time) = (Sequence(0), Timestamp(0));
        Self { sequence, time, record: Record::new_zeroed(), assigned: Assigned::default() }
    }

    /// The last entry that changed anything here.
    #[must_use]
    pub fn newest(&self) -> Sequence {
        self.sequence.max(self.assigned.sequence)
    }

    /// Whether there is something.
    #[must_use]
    pub fn is_there(&self) -> bool {
        self.record.body().is_some()
    }
}

#[cfg(test)]
mod tests;
