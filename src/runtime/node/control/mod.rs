//! The control thread: drives the controller, answers admin commands, and does everything else
//! that may block or allocate.
//!
//! The thread's state is [`ControlThread`]. Most of it lies in five folders, each with one struct:
//!
//! | Folder | Concern |
//! |---|---|
//! | `admin` | Who may send admin commands, and the commands that wait for other nodes |
//! | `cluster` | Members, settings, sites, upgrades and forced recovery |
//! | `monitor` | What the status, the health probes and the events report |
//! | `security` | Keys, certificates and client identities |
//! | `storage` | The node state, and the reports of the threads that use the disk |
//!
//! The handlers in those folders receive what they need as arguments. The driver calls them:
//! `event_loop` states the order of a duty cycle, `datagrams` reads the control port, `commands`
//! and `permissions` answer admin commands, `outputs` carries out the controller's decisions, and
//! `status` assembles the status.
//!
//! Nothing here is generic over the environment or the service, apart from constructors and two
//! thin adapters, so a user's program does not compile this thread again.

pub(crate) mod admin;
pub(crate) mod calls;
pub(crate) mod cluster;
mod commands;
pub(crate) mod core_link;
mod datagrams;
mod ended;
mod event_loop;
mod fix_commands;
pub(crate) mod fix_sessions;
pub(crate) mod monitor;
mod outputs;
mod permissions;
mod rotation_commands;
pub(crate) mod security;
mod sources;
mod status;
pub(crate) mod storage;
pub(crate) mod subscribers;
mod thread;

pub use self::ended::Ended;
pub(crate) use self::sources::{Bell, Sources};
pub(crate) use self::thread::ControlThread;
pub use quorate_sdk::environment::error::SourceError;
