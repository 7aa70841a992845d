//! What the threads of a gateway share.

use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use super::detour::Detour;
use super::logon_hook::CompleteLogon;
use super::reach::Reach;
use super::report::Report;
use super::roster::Roster;
use quorate_machine::fix::Input;
use quorate_machine::fix::window::Activity;
use std::net::SocketAddr;

pub(super) struct Shared {
    pub(super) roster: RwLock<Arc<Roster>>,
    /// Held during a reload.
    pub(super) reloading: Mutex<()>,
    /// The gateway accepts connections.
    pub(super) port: Option<SocketAddr>,
    pub(super) report: Report,
    pub(super) reach: Reach,
    pub(super) detour: Detour,
    pub(super) activity: Activity,
    pub(super) encode: fn(Input, &mut Vec<u8>) -> io::Result<()>,
    pub(super) complete_logon: CompleteLogon,
    pub(super) has_hook_panicked: Arc<AtomicBool>,
    pub(super) describe_error: fn(&[u8]) -> Option<String>,
}

impl Shared {
    /// Returns the current settings.
    pub(super) fn roster(&self) -> Arc<Roster> {
        Arc::clone(&self.roster.read().unwrap_or_else(PoisonError::into_inner))
    }
}
