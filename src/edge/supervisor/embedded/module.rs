//! The public API for modules that run inside the embedding program.

use core::fmt;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use serde_json::{Map, Value};

use super::calls::CallChannel;
use crate::api::requests::RequestEnd;
use crate::supervisor::message::{CallRequest, ModuleSpec};
use crate::supervisor::states::StateCell;
use quorate_handoff::Token;
use quorate_io::clock::SystemClock;

/// A module that runs on its own thread inside this process.
///
/// It is created when its side becomes the owner of the location and dropped when ownership ends.
/// The other side starts only after the drop, so stop all device access there. A module that panics
/// is created again.
///
/// ```
/// use quorate::locations::{EdgeOptions, LocationModule, ModuleContext, OwnModules};
///
/// struct Lamp(ModuleContext);
///
/// impl LocationModule for Lamp {
///     fn run(&mut self, method: &str, text: &str) -> Result<String, String> {
///         match method {
///             "dim" => Ok(format!("{} is at {text}, by {}", self.0.address, self.0.token())),
///             _ => Err(format!("unknown method {method}")),
///         }
///     }
/// }
///
/// /// With `quorate location module create lamp --system room --driver lamp`.
/// fn with_a_lamp(options: EdgeOptions) -> EdgeOptions {
///     let modules = OwnModules::default().with("lamp", |charge| Ok(Box::new(Lamp(charge))));
///     EdgeOptions { modules: Some(modules), ..options }
/// }
/// ```
pub trait LocationModule: Send {
    /// Handles a request from an operator, a client or another module. Requests arrive one at a
    /// time. The reply is cut to one line of 2,048 bytes, and then ends with `[cut at 2,048 bytes]`.
    ///
    /// # Errors
    /// The reason for a failure, which the caller receives as [`RequestEnd::Failed`].
    fn run(&mut self, method: &str, text: &str) -> Result<String, String>;

    /// Clears the module's caches, on `quorate location expire`. Does nothing by default.
    fn expire(&mut self) {}

    /// Applies new settings, after they have changed or on `quorate location update`. Return true
    /// within ten seconds to keep running. The default returns false, and then a module whose
    /// settings have changed is dropped and created again.
    fn apply_settings(&mut self, _settings: &Map<String, Value>) -> bool {
        false
    }

    /// Whether modules of other locations may call this one. If true, anyone who can run code at
    /// any location can call it. False by default.
    fn takes_foreign_calls(&self) -> bool {
        false
    }
}

/// A module's configuration and its handle for calling other modules. If the configuration changes,
/// the module is dropped and created again, unless [`LocationModule::apply_settings`] accepts it.
#[derive(Clone, Debug)]
pub struct ModuleContext {
    /// ID of the location; empty if the module's system has none.
    pub location: String,
    /// ID of the module.
    pub id: String,
    /// ID of the system that the module belongs to.
    pub system: String,
    /// The name by which other modules call this one.
    pub name: String,
    /// Distinguishes modules of the same name within the system, from 1.
    pub index: u16,
    /// Address of the device: `HOST:PORT`, a URI, or empty.
    pub address: String,
    /// The settings at the time the module was created.
    pub settings: Map<String, Value>,
    token: Arc<Mutex<Token>>,
    line: CallChannel,
    state: Weak<StateCell>,
}

impl ModuleContext {
    pub(super) fn new(
        location: &str,
        order: &ModuleSpec,
        token: Token,
        line: CallChannel,
        state: Weak<StateCell>,
    ) -> Self {
        let ModuleSpec { id, system, name, index, address, .. } = order.clone();
        let (location, token) = (location.to_owned(), Arc::new(Mutex::new(token)));
        let settings = order.parsed_settings();
        Self { location, id, system, name, index, address, settings, token, line, state }
    }

    /// Calls the module with this system, name and index, wherever it runs.
    ///
    /// Blocks for at most `within` (1 ms to one hour) plus two seconds, and returns early if this
    /// module is stopped. This module handles no requests meanwhile, so a call cycle times out as
    /// [`RequestEnd::Unknown`].
    #[must_use]
    pub fn call(
        &self,
        (system, name, index): (&str, &str, u16),
        method: &str,
        text: &str,
        within: Duration,
    ) -> RequestEnd {
        let [system, name, method, text] = [system, name, method, text].map(str::to_owned);
        let within_ms = u32::try_from(within.as_millis()).unwrap_or(u32::MAX);
        match (CallRequest { system, name, index, method, text, within_ms }).read() {
            Ok(call) => Option::from(self.line.call(call)).into(),
            Err(why) => RequestEnd::NotDone(why),
        }
    }

    /// Publishes the state of the device, which panels read from `GET /location/status?system=ID`.
    /// The state is forgotten when the module ends, so publish it at the start too.
    ///
    /// # Errors
    /// The module has ended, or `state` takes more than 2,048 bytes as compact JSON. Panels then see
    /// no state of this module.
    pub fn publish_state(&self, state: &Value) -> Result<(), String> {
        let cell = self.state.upgrade().ok_or("the module has ended")?;
        cell.set(SystemClock.now(), &state.to_string())
    }

    /// The current fencing token. It can change while the module runs, so read it for every action
    /// on a device.
    #[must_use]
    pub fn token(&self) -> Token {
        *self.token.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn change(&self, token: Token) {
        *self.token.lock().unwrap_or_else(PoisonError::into_inner) = token;
    }
}

pub(super) type Make =
    dyn Fn(ModuleContext) -> Result<Box<dyn LocationModule>, String> + Send + Sync;

/// Factories for embedded modules, by driver name. Pass it in
/// [`EdgeOptions::modules`](crate::agent::EdgeOptions::modules) or to `EngineBuilder::modules`.
#[derive(Clone, Default)]
pub struct OwnModules(pub(super) BTreeMap<String, Arc<Make>>);

impl fmt::Debug for OwnModules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl OwnModules {
    /// Registers the factory for `driver`. `make` runs on the module's thread. If it fails, the
    /// error is reported and the start is retried with backoff.
    #[must_use]
    pub fn with<F>(mut self, driver: &str, make: F) -> Self
    where
        F: Fn(ModuleContext) -> Result<Box<dyn LocationModule>, String> + Send + Sync + 'static,
    {
        self.0.insert(driver.to_owned(), Arc::new(make));
        self
    }
}
