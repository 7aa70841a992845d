//! `quorate schema`, and how `send`, `query` and `subscribe` learn or check the cluster's schema.

use quorate_admin::terminal::complain;
use quorate_base::text::escape;
use quorate_base::types::{Nanos, NodeId};
use quorate_client::{ReadConsistency, ReadOutcome};
use quorate_inspect::leader_schema::{named_service, of_leader};
use quorate_machine::service::schema::SERVICE_QUERY;
use quorate_machine::service::{Rejection, ServiceKind};
use quorate_machine::typed::Schema;
use quorate_sdk::client::reader::{ReadError, UdpReader};
use quorate_sdk::client::session::UdpClient;

use super::connection::{ClientFlags, Connection};
use crate::codec::Codec;
use crate::failure::{Failure, Outcome, print_line};

const TIMEOUT_NS: u64 = 10 * Nanos::SECOND;

/// Print the schema of a typed service as JSON
#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    client: ClientFlags,
    /// Print the leader's schema; exit with 1 if this build cannot read all its types
    #[arg(long)]
    cluster: bool,
    /// Print a JSON Schema of the messages instead, for code generators
    #[arg(long)]
    json_schema: bool,
    /// Print the OpenAPI document that the HTTP gateway has for this schema instead
    #[arg(long, conflicts_with = "json_schema")]
    openapi: bool,
}

/// `service` is the program's own service. Without one, the cluster is asked.
pub fn run(args: &Args, service: Option<Codec>) -> Outcome {
    let own = service.and_then(Codec::schema);
    let printed = if args.cluster || service.is_none() {
        of_new_session(&args.client.load()?)?
    } else {
        own.clone()
    };
    let missing = "the service has no schema: it is not typed, or runs an earlier release";
    let printed = printed.ok_or_else(|| Failure::refused(missing))?;
    let json = if args.json_schema {
        format!("{:#}", printed.to_json_schema())
    } else if args.openapi {
        format!("{:#}", quorate_sdk::openapi::document(&printed, false))
    } else {
        printed.to_json()
    };
    let code = print_line(json.lines().map(escape::json).collect::<Vec<_>>().join("\n"));
    own.map_or(Ok(()), |own| own.can_read(&printed)).map_err(Failure::refused)?;
    Ok(code)
}

fn of_new_session(connection: &Connection) -> Result<Option<Schema>, Failure> {
    let mut client = connection.session("quorate schema", TIMEOUT_NS, |_| {})?;
    let found = of_leader(&mut client, TIMEOUT_NS);
    client.close(Nanos::SECOND);
    Ok(found?.0)
}

/// Like [`of_leader`], but prefers a local read, because a session can resume without a quorum.
pub(crate) fn of_resumed(
    connection: &Connection,
    client: &mut UdpClient,
    timeout_ns: u64,
) -> Result<(Option<Schema>, u64), Failure> {
    let (mut reader, mut nodes) = connection.reader()?;
    match of_nodes(connection, &mut reader, &mut nodes, 0)? {
        Learned::Typed(schema) => Ok((Some(*schema), 0)),
        Learned::Untyped => Ok((None, 0)),
        Learned::Nothing => of_leader(client, timeout_ns),
    }
}

/// The service of the first of `nodes` that answers a local read.
pub(crate) fn service_of_nodes(
    reader: &mut UdpReader,
    nodes: &[NodeId],
    wait_ns: u64,
) -> Option<ServiceKind> {
    let demand = ReadConsistency { wait_ns, ..ReadConsistency::default() };
    named_service(
        &nodes.iter().find_map(|node| reader.ask(*node, SERVICE_QUERY, demand).ok())?.reply,
    )
}

/// What nodes said about their service.
pub(crate) enum Learned {
    Typed(Box<Schema>),
    Untyped,
    /// No node answered.
    Nothing,
}

/// Asks the nodes in turn by local reads. The node that answered is first afterwards.
pub(crate) fn of_nodes(
    connection: &Connection,
    reader: &mut UdpReader,
    nodes: &mut [NodeId],
    wait_ns: u64,
) -> Result<Learned, Failure> {
    for _ in 0..nodes.len() {
        let schema = match reader.ask(
            nodes[0],
            Schema::QUERY,
            ReadConsistency { wait_ns, ..ReadConsistency::default() },
        ) {
            Ok(read) => Schema::from_answer(&read.reply).map_err(Failure::failed)?,
            Err(ReadError::Unanswered(ReadOutcome::Rejected { code }, _)) => {
                let is_large = Rejection(code) == Rejection::REPLY_TOO_LONG;
                if is_large { of_new_session(connection)? } else { None }
            }
            Err(_) => {
                nodes.rotate_left(1);
                continue;
            }
        };
        return Ok(schema.map_or(Learned::Untyped, |schema| Learned::Typed(schema.into())));
    }
    Ok(Learned::Nothing)
}

/// Refuses a node whose types differ from the program's. Returns false if the node did not say.
pub(crate) fn check_node(
    reader: &mut UdpReader,
    node: NodeId,
    service: Codec,
) -> Result<bool, Failure> {
    let Some(own) = service.schema() else { return Ok(true) };
    match reader.ask(node, Schema::QUERY, ReadConsistency::default()) {
        Ok(read) => own.check_answer(&read.reply).map(|()| true).map_err(Failure::failed),
        Err(ReadError::Unanswered(ReadOutcome::Rejected { code }, _)) => {
            if Rejection(code) == Rejection::REPLY_TOO_LONG {
                complain(&"the schema is too large for a local read; only `send` checks it");
            }
            Ok(true)
        }
        Err(_) => Ok(false),
    }
}
