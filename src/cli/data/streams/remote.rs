//! Follows a stream over the network, for `subscribe` and `tail`.

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use quorate_admin::terminal::{complain, with_stdout};
use quorate_base::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS};
use quorate_base::frame::output::StreamName;
use quorate_base::types::NodeId;
use quorate_machine::service::ServiceKind;
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::config::units;
use quorate_sdk::subscription::subscriber::{Message, Subscriber};
use quorate_subscription::client::SubscribeError;
use quorate_subscription::history::Claim;
use quorate_subscription::history::Start;
use quorate_subscription::notice::parse_generation;
use quorate_subscription::position::StreamPosition;

use crate::codec::Codec;
use crate::failure::{Failure, Outcome};
use crate::flags::ConfigFlags;
use crate::program::Program;

/// How often an idle subscription checks whether it has caught up.
const IDLE: Duration = Duration::from_millis(50);

// Not doc comments: clap would use them as the help of the enclosing subcommand.
#[derive(clap::Args)]
pub(crate) struct RemoteFlags {
    /// Use this file from `quorate config client` instead of a node's configuration
    #[arg(long, value_name = "FILE", conflicts_with = "config")]
    client: Option<PathBuf>,
    /// Log in with this file from `quorate identity issue` [default: use the key file]
    #[arg(long, value_name = "FILE")]
    credential: Option<PathBuf>,
    /// Try this node first [default: the node of the configuration]
    #[arg(long, value_name = "ID")]
    node: Option<u16>,
    /// Resume after the message for which `subscribe --json` printed this value of `after`
    #[arg(long, value_name = "POSITION", conflicts_with_all = ["from", "generation"])]
    after: Option<StreamPosition>,
    /// Generation in which the earlier messages were read, or `current`; needed after a cut
    #[arg(long, value_name = "GENERATION", value_parser = claim)]
    generation: Option<Claim>,
    /// How long to look for a node that serves the subscription, in seconds or with a unit
    #[arg(long, value_name = "TIME", default_value = "10", value_parser = units::seconds)]
    timeout: u64,
}

/// Which messages to print.
#[derive(Clone, Copy)]
pub(crate) struct Extent {
    pub(crate) start: Start,
    pub(crate) count: Option<u64>,
    pub(crate) no_follow: bool,
}

fn claim(text: &str) -> Result<Claim, &'static str> {
    let claim = parse_generation(text).map(Claim::Generation);
    let claim = claim.or((text == "current").then_some(Claim::Current));
    claim.ok_or("expected `current`, or a generation such as 1.9f03c2aa")
}

impl RemoteFlags {
    /// Whether a flag was given that only makes sense over the network.
    pub(crate) fn is_used(&self) -> bool {
        self.client.is_some()
            || self.credential.is_some()
            || self.node.is_some()
            || self.after.is_some()
            || self.generation.is_some()
    }

    pub(crate) fn client(
        &self,
        config: &ConfigFlags,
        program: &dyn Program,
    ) -> Result<(ClientConfig, Codec), Failure> {
        let (mut client, codec) = if let Some(path) = &self.client {
            // A client file does not name the service, so messages are opaque.
            (ClientConfig::load(path).map_err(Failure::usage)?, Codec::BuiltIn(ServiceKind::Echo))
        } else {
            let settings = config.settings()?;
            (ClientConfig::of(&settings), program.codec(&settings.group))
        };
        client.credential_file = self.credential.clone().or(client.credential_file);
        client.timeout = Duration::from_secs(self.timeout);
        Ok((client, codec))
    }

    /// Passes each message to `print`, which returns whether the message counts as printed.
    pub(crate) fn follow(
        &self,
        client: &ClientConfig,
        stream: StreamName,
        extent: Extent,
        mut print: impl FnMut(&mut dyn Write, Message<'_>) -> io::Result<bool>,
    ) -> Outcome {
        let mut subscriber = self.subscriber(client, stream, extent.start)?;
        Ok(with_stdout(|out| {
            let (mut left, mut connected) = (extent.count.unwrap_or(u64::MAX), false);
            let mut wait = Duration::ZERO;
            let mut was_empty = None;
            while left > 0 {
                let is_done = extent.no_follow && subscriber.is_caught_up();
                if was_empty.is_none() {
                    was_empty = subscriber.was_empty();
                    if was_empty == Some(true) && stream != StreamName::ALL {
                        complain(&format_args!(
                            "warning: the stream {stream} has no messages yet; check its name"
                        ));
                    }
                }
                if is_done {
                    break;
                }
                match subscriber.recv(wait) {
                    Ok(Some(message)) => {
                        left -= u64::from(print(out, message)?);
                        wait = Duration::ZERO;
                    }
                    Ok(None) => {
                        out.flush()?;
                        wait = IDLE;
                    }
                    Err(error) => {
                        out.flush()?;
                        let name =
                            if stream == StreamName::ALL { "all streams" } else { stream.as_str() };
                        complain(&format_args!("{name}: {error}{}", advice(&error)));
                        match error {
                            SubscribeError::Unavailable(_) if connected && !extent.no_follow => {}
                            SubscribeError::Unavailable(_) => return Ok(EXIT_FAILURE),
                            _ => return Ok(EXIT_FINDINGS),
                        }
                    }
                }
                connected |= subscriber.node().is_some();
            }
            Ok(EXIT_DONE)
        }))
    }

    fn subscriber(
        &self,
        client: &ClientConfig,
        stream: StreamName,
        start: Start,
    ) -> Result<Subscriber, Failure> {
        let subscriber = match &self.after {
            Some(after) if after.stream() != stream => {
                let text = format!("--after is a position in {}, not in {stream}", after.stream());
                return Err(Failure::usage(text));
            }
            Some(after) => Subscriber::resume(client, after),
            None => Subscriber::begin(client, stream, start),
        };
        let mut subscriber = subscriber.map_err(Failure::usage)?;
        if let Some(node) = self.node.map(NodeId) {
            if client.outputs.iter().all(|&(id, _)| id != node) {
                return Err(Failure::usage(format_args!("node {node} has no output address")));
            }
            subscriber = subscriber.prefer(node);
        }
        Ok(match self.generation {
            Some(Claim::Generation(generation)) => subscriber.in_generation(generation),
            Some(_) => subscriber.in_current_generation(),
            None => subscriber,
        })
    }
}

fn advice(error: &SubscribeError) -> String {
    match error {
        SubscribeError::Cut { last, generation, .. } => {
            format!("; continue with --from {} --generation {generation}", last.saturating_add(1))
        }
        _ => String::new(),
    }
}
