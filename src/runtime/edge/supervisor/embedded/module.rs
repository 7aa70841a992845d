//! What a program writes to have modules within it, and what such a module is given.

use core::fmt;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::calls::Line;
use crate::edge::Token;
use crate::runtime::RequestEnd;
use crate::runtime::edge::supervisor::message::{CallOrder, ModuleOrder};

/// A module of a location within this process: it is there while its side is in charge of the location, and dropped when that is
/// over. The other side starts only when it has been dropped, so it must not go on with anything behind that.
///
/// ```
/// use quorate::runtime::{EdgeOptions, LocationModule, ModuleCharge, OwnModules};
///
/// struct Lamp(ModuleCharge);
///
/// impl LocationModule for Lamp {
///     fn run(&mut self, method: &str, text: &str) -> Result<String, String> {
///         match method {
///             "dim" => Ok(format!("{} is at {text}, by {}", self.0.address, self.0.token())),
///             _ => Err(format!("a lamp does not {method}")),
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
    /// It is to do something that an operator, a client or another module wants, who hears what it returns: one line.
    ///
    /// # Errors
    /// Why it could not be done.
    fn run(&mut self, method: &str, text: &str) -> Result<String, String>;

    /// It is to forget what it only keeps to be quick.
    fn expire(&mut self) {}

    /// Whether modules of other locations may call it: whoever runs programs at any location can then have it do something.
    fn takes_foreign_calls(&self) -> bool {
        false
    }
}

/// What a module is told of itself. When anything of it changes but the token, the module is dropped and made anew.
#[derive(Clone, Debug)]
pub struct ModuleCharge {
    /// Id of its location.
    pub location: String,
    /// Its own.
    pub id: String,
    /// That of its system.
    pub system: String,
    /// What others call it.
    pub name: String,
    /// Which one of that name it is.
    pub index: u16,
    /// Where what it drives is reached.
    pub address: String,
    token: Arc<Mutex<Token>>,
    line: Line,
}

impl ModuleCharge {
    pub(super) fn new(location: &str, order: &ModuleOrder, token: Token, line: Line) -> Self {
        let ModuleOrder { id, system, name, index, address, .. } = order.clone();
        let (location, token) = (location.to_owned(), Arc::new(Mutex::new(token)));
        Self { location, id, system, name, index, address, token, line }
    }

    /// Has the module of that system, name and index do something, wherever it runs, and waits for it: `within` (1 ms to an
    /// hour) and two seconds for the answer at most, and no longer than this module is to run. It does nothing else meanwhile,
    /// so a call that comes back to it ends as [`RequestEnd::Unknown`] when its time is over.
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
        match (CallOrder { system, name, index, method, text, within_ms }).read() {
            Ok(call) => Option::from(self.line.call(call)).into(),
            Err(why) => RequestEnd::NotDone(why),
        }
    }

    /// By what its side is in charge now: whatever it does to a device carries that.
    #[must_use]
    pub fn token(&self) -> Token {
        *self.token.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn change(&self, token: Token) {
        *self.token.lock().unwrap_or_else(PoisonError::into_inner) = token;
    }
}

pub(super) type Make =
    dyn Fn(ModuleCharge) -> Result<Box<dyn LocationModule>, String> + Send + Sync;

/// The modules that a program has, by the names of their drivers.
#[derive(Clone, Default)]
pub struct OwnModules(pub(super) BTreeMap<String, Arc<Make>>);

impl fmt::Debug for OwnModules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl OwnModules {
    /// The same, with one more. `make` is called on the thread of the module, and says why there can be none.
    #[must_use]
    pub fn with<F>(mut self, driver: &str, make: F) -> Self
    where
        F: Fn(ModuleCharge) -> Result<Box<dyn LocationModule>, String> + Send + Sync + 'static,
    {
        self.0.insert(driver.to_owned(), Arc::new(make));
        self
    }
}
