//! `quorate fix`: shows and controls the FIX sessions of a service.

mod cancels;
mod list;
mod messages;
mod operate;

use quorate_data::node::admin::NodeFlags;
use quorate_inspect::codec::Codec;
use quorate_machine::service::fix_acceptor::{Action, SEQUENCE_NUMBER_MAX};
use quorate_sdk::config::units;

use super::failure::Outcome;

/// List, suspend and inspect the FIX sessions of a service
///
/// A counterparty is named by its identity, not by its `CompID`. A change is replicated through the
/// log, and holds on every gateway. The command waits until the leader has applied it, and exits
/// with 1 if it is refused, has only a part of its effect, or times out.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    node: NodeFlags,
    /// Wait this long for a change to take effect, or for a node to answer
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = units::seconds)]
    #[arg(global = true)]
    wait: u64,
    /// Print JSON: one object, or one for each message
    #[arg(long, global = true)]
    json: bool,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List the sessions with their next sequence numbers and their backlog
    ///
    /// The list is this node's. If the node lags or is cut off, the command prints a warning with
    /// the list, and exits with 1.
    List {
        /// List only this counterparty
        name: Option<String>,
    },
    /// Print a session's inbound and outbound messages as FIX text
    ///
    /// Reads the log and the counterparty's stream from the nodes' output addresses. That needs a
    /// credential that may read all streams. Run it with the service's own program.
    Messages(messages::Args),
    /// Send a Logout and end the connection; the counterparty may log on again
    Logout(Party),
    /// Log a counterparty out, and refuse its orders and Logons until it is resumed
    Suspend(Party),
    /// Let a suspended counterparty log on again
    Resume(Party),
    /// Cancel all of a counterparty's orders; it may enter new ones
    Cancel(Party),
    /// Suspend a counterparty and cancel all of its orders, in one step
    Kill(Party),
    /// Confirm that a dialled counterparty has no live order that the service does not know
    ///
    /// After the cluster has lost entries, `fix cancel` and `fix kill` report an unknown outcome
    /// until you or the service confirm this. Compare the venue's open orders with the service's
    /// first, and cancel the unknown ones at the venue.
    Reconciled(Party),
    /// Set the next sequence numbers of a counterparty that is not logged on
    ///
    /// This needs the role `unsafe`. A lower inbound number can make the counterparty resend
    /// orders, which are then applied again, and a higher one skips orders.
    SetNumbers {
        #[command(flatten)]
        party: Party,
        /// Expect this number next from the counterparty
        #[arg(long, value_name = "N", value_parser = number())]
        #[arg(required_unless_present = "outbound")]
        inbound: Option<u64>,
        /// Give this number to the next message to the counterparty
        #[arg(long, value_name = "N", value_parser = number())]
        outbound: Option<u64>,
    },
}

#[derive(clap::Args)]
struct Party {
    /// The counterparty's identity
    name: String,
}

fn number() -> clap::builder::RangedU64ValueParser {
    clap::value_parser!(u64).range(1..=SEQUENCE_NUMBER_MAX)
}

/// `service` is the program's own, if it has one.
pub(crate) fn run(args: &Args, service: Option<Codec>) -> Outcome {
    let (party, action) = match &args.command {
        Command::List { name } => return list::run(args, name.as_deref()),
        Command::Messages(own) => return messages::run(args, own, service),
        Command::Logout(party) => (party, Action::LogOut),
        Command::Suspend(party) => (party, Action::Suspend),
        Command::Resume(party) => (party, Action::Resume),
        Command::Cancel(party) => (party, Action::Cancel),
        Command::Kill(party) => (party, Action::Kill),
        Command::Reconciled(party) => (party, Action::RECONCILED),
        Command::SetNumbers { party, inbound, outbound } => {
            let (inbound, outbound) = (inbound.unwrap_or(0), outbound.unwrap_or(0));
            (party, Action::SetNumbers { inbound, outbound })
        }
    };
    operate::run(args, &party.name, action)
}
