//! Configuration in two layers: [`Layers`] is what was typed and where (flags beat `QUORATE_*` variables beat the file beat
//! the defaults); [`Settings`] is what came out of checking it, once, and cannot be wrong.
//!
//! [`KEYS`] is the one table that both are made from. Every error says where, which key, and what would be right.

mod addresses;
mod bootstrap;
mod check;
mod enums;
mod error;
mod keys;
mod layers;
mod members;
mod settings;
mod show;
#[doc(hidden)]
pub mod units;
mod value;

pub use self::bootstrap::{Founding, FoundingMember, certificate_name, joining_file};
pub use self::enums::{Idle, RungName, Scheduling, TransportKind};
pub use error::{ConfigError, ConfigErrors, NoFile, Origin, Rule};
pub use keys::{Default, KEYS, Key, SERVICES, Takes, VARIABLE_PREFIX, nearest, variable};
pub use layers::{Assigned, Layers, default_file};
pub use members::{
    MemberLine, MemberLineError, line_error, read_members, read_members_with_notes, write_members,
};
pub use settings::{
    AccessSettings, CatchUpSettings, EdgeSettings, GroupSettings, KeySettings, MemberSettings,
    NodeSettings, RetentionSettings, ScrubbingSettings, Settings, SnapshotSettings, SyncSettings,
    ThreadSettings, TimingSettings, TransportSettings, Values,
};
pub use show::{reference_json, reference_markdown, settings_json, settings_toml};
pub use value::Value;
