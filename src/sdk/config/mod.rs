//! Loads and validates a node's configuration.
//!
//! [`ConfigBuilder`] collects values from files, the environment and the program; a later value overrides
//! an earlier one. [`ConfigBuilder::check`] validates them and returns read-only [`Settings`], or every
//! error with its file, line and key. [`KEYS`] describes all keys.
//!
//! ```no_run
//! use quorate::config::ConfigBuilder;
//!
//! let settings = ConfigBuilder::new()
//!     .file("node-0.toml".as_ref())
//!     .environment(std::env::vars_os())
//!     .set("timing.heartbeat_ms", "5")
//!     .check()?;
//! println!("node {} stores its log in {}", settings.node.id, settings.node.data_dir.display());
//! # Ok::<(), quorate::config::ConfigErrors>(())
//! ```

mod addresses;
mod bootstrap;
mod capacity;
mod check;
mod cpu_list;
mod drill;
pub mod durability;
mod enums;
mod error;
pub mod http;
mod identities;
pub mod inherit;
mod keys;
mod layers;
mod members;
pub mod paths;
pub mod permit;
pub mod priority;
#[doc(hidden)]
pub mod service;
mod settings;
mod show;
mod sites;
pub mod subscription;
#[doc(hidden)]
pub mod systemd;
#[doc(hidden)]
pub mod units;
mod value;

pub use self::bootstrap::{Bootstrap, BootstrapMember, certificate_name, joining_file};
pub use self::enums::{Idle, RungName, Scheduling, TransportKind};
pub use error::{ConfigError, ConfigErrors, NoFile, Origin, Rule};
pub use keys::{Default, KEYS, Key, SERVICES, VARIABLE_PREFIX, ValueKind, nearest, variable};
#[doc(hidden)]
pub use layers::default_file_among;
pub use layers::{Assigned, ConfigBuilder};
pub use members::{MemberLine, MemberLineError, line_error, write_members};
#[doc(hidden)]
pub use members::{MemberList, OtherColumn, read_member_list};
pub use settings::{
    AccessSettings, CatchUpSettings, EdgeSettings, GroupSettings, KeySettings, MemberSettings,
    NodeSettings, RetentionSettings, ScrubbingSettings, Settings, SnapshotSettings, SyncSettings,
    ThreadSettings, TimingSettings, TransportSettings, Values,
};
pub use show::{reference_json, reference_markdown, settings_json, settings_toml};
pub use value::Value;
