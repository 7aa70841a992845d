//! The builder for a node program with a service of its own.

use std::fmt::{self, Display};
use std::path::PathBuf;
use std::process::ExitCode;

use super::cluster::node::MessageThread;
use quorate_base::link::outlet::EventKey;
use quorate_base::link::{EventReceiver, ServiceEvent};
use quorate_base::types::NodeId;
use quorate_data::node::service_events::NewHandler;
use quorate_machine::service::Service;
use quorate_machine::testing::probe::Probe;
use quorate_machine::typed::{Machine, Message};
use quorate_runtime::calls::{Calls, handle_in_order};
use quorate_runtime::messages::Messenger;
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::client::shared::Client;
use quorate_sdk::config::GroupSettings;

/// Like [`main`](crate::main), with a handler for the service's events. `tools/examples/credit.rs` is
/// a complete program.
#[must_use = "call `main`"]
pub struct Program<F> {
    factory: F,
    handler: Option<NewHandler>,
    credential_file: Option<PathBuf>,
    messages: Option<MessageThread>,
    version: String,
}

impl<F> fmt::Debug for Program<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Program").finish_non_exhaustive()
    }
}

impl<S: Service + Clone + 'static, F: Fn() -> S> Program<F> {
    /// `factory` creates the service in its initial state.
    pub fn new(factory: F) -> Self {
        Self {
            factory,
            handler: None,
            credential_file: None,
            messages: None,
            version: String::new(),
        }
    }

    /// Passes the service's events to `handler` instead of printing them. It runs on the leader, in
    /// its own thread, and gets each event's key, the event, and a client of the cluster.
    ///
    /// An event is acknowledged after `Ok`. After an error or a panic it is retried, with a delay of
    /// up to 5 seconds, and later events wait. After a crash or a partition an event may be handled
    /// again with the same key, even on two nodes at once, so make its effect idempotent. If the service
    /// needs the outcome, prefer [`Program::calls`].
    pub fn on_keyed_event<T, E: Display>(
        self,
        mut handler: impl FnMut(EventKey, S::Event, &Client<S>) -> Result<T, E> + Send + 'static,
    ) -> Self
    where
        S: Machine,
    {
        self.with_handler(move |key, bytes: &[u8], client: &Client<S>| {
            let event = S::Event::decode(bytes).ok_or("this build cannot decode it")?;
            handler(key, event, client).map_err(|error| error.to_string())
        })
    }

    /// Like [`Program::on_keyed_event`], for a service of raw bytes.
    pub fn on_raw_keyed_event<T, E: Display>(
        self,
        handler: impl FnMut(EventKey, &[u8], &Client) -> Result<T, E> + Send + 'static,
    ) -> Self {
        self.with_handler(handler)
    }

    /// Like [`Program::on_keyed_event`], but with the event's number in place of its key. A forced
    /// recovery or a restore reuses numbers, so another system must not drop repeats by them.
    pub fn on_event<T, E: Display>(
        self,
        mut handler: impl FnMut(u64, S::Event, &Client<S>) -> Result<T, E> + Send + 'static,
    ) -> Self
    where
        S: Machine,
    {
        self.on_keyed_event(move |key, event, client| handler(key.number(), event, client))
    }

    /// Like [`Program::on_event`], for a service of raw bytes.
    pub fn on_raw_event<T, E: Display>(
        self,
        mut handler: impl FnMut(u64, &[u8], &Client) -> Result<T, E> + Send + 'static,
    ) -> Self {
        self.on_raw_keyed_event(move |key, event, client| handler(key.number(), event, client))
    }

    /// Makes a call to another system for each event, and gives the service its outcome as a command.
    /// It replaces an event handler. `tools/examples/payouts.rs` is a complete program.
    pub fn calls(self, calls: Calls<S::Event, S::Command>) -> Self
    where
        S: Machine,
    {
        let start = Box::new(move |_, events| calls.start(events));
        Self { handler: Some(NewHandler { start, makes_calls: true }), ..self }
    }

    /// Like [`Program::calls`], for the result of [`Calls::raw`].
    pub fn raw_calls(self, calls: Calls<Box<[u8]>, Vec<u8>>) -> Self {
        let start = Box::new(move |_, events| calls.start(events));
        Self { handler: Some(NewHandler { start, makes_calls: true }), ..self }
    }

    /// Calls `run` on a thread of its own once the node has started, with the node's id and a handle for
    /// messages between the nodes. A drill does not call it.
    pub fn messenger<M: Message>(
        self,
        run: impl FnOnce(NodeId, Messenger<M>) + Send + 'static,
    ) -> Self {
        Self {
            messages: Some(Box::new(|node, messenger| run(node, messenger.with_type()))),
            ..self
        }
    }

    /// Gives the handler's client an identity. It is anonymous otherwise.
    pub fn credential_file(self, path: impl Into<PathBuf>) -> Self {
        Self { credential_file: Some(path.into()), ..self }
    }

    /// Names this build in `--version`, `status --cluster` and the console, for example with
    /// `env!("CARGO_PKG_VERSION")` or a commit id. The first 64 characters are used. Unlike
    /// [`Service::version`], it has no effect on the cluster.
    pub fn version(self, version: impl Into<String>) -> Self {
        Self { version: version.into(), ..self }
    }

    /// Runs the command line, and returns the exit code.
    #[must_use = "return it from `main`"]
    pub fn main(self) -> ExitCode {
        let Self { factory, handler, credential_file, messages, version } = self;
        let handler = handler.map(|NewHandler { start, makes_calls }| NewHandler {
            makes_calls,
            start: Box::new(move |mut config: ClientConfig, events| {
                (config.name, config.credential_file) = ("events".to_owned(), credential_file);
                start(config, events)
            }),
        });
        quorate_data::program::set_custom();
        quorate_admin::terminal::set_own_version(&version);
        super::run(&|_: &GroupSettings| factory(), handler, messages, &|| {
            Some(Probe::new(Box::new(factory())))
        })
    }

    fn with_handler<M: 'static, T, E: Display>(
        self,
        mut handler: impl FnMut(EventKey, &[u8], &Client<M>) -> Result<T, E> + Send + 'static,
    ) -> Self {
        let new = move |config: ClientConfig, events: EventReceiver| {
            let client = Client::unconnected(config)?;
            let handle = move |event: &ServiceEvent| {
                let result = handler(event.key(), event.bytes(), &client);
                result.map(drop).map_err(|error| error.to_string())
            };
            handle_in_order(handle, events)
        };
        Self { handler: Some(NewHandler { start: Box::new(new), makes_calls: false }), ..self }
    }
}
