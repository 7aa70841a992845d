//! Fetches a typed service's schema without a session, and so without a quorum.

use std::time::Duration;

use super::background::nanoseconds;
use super::file::ClientConfig;
use super::output_port::from_outputs;
use super::reader::ReadError;
use super::shared::Client;
use crate::client::{ReadConsistency, ReadOutcome};
use crate::io::clock::SystemClock;
use crate::service::Rejection;
use crate::typed::Schema;
use crate::types::Nanos;

/// The pause after every node has failed once.
const RETRY: Duration = Duration::from_millis(100);

/// Asks each node once for its answer to [`Schema::QUERY`], which is empty if the service has no
/// schema. The data ports need the client key. The output ports also accept a credential.
pub(crate) fn ask_once(config: &ClientConfig, deadline: Nanos) -> Result<Vec<u8>, String> {
    from_data_ports(config, deadline).or_else(|data| {
        from_outputs(config, deadline)
            .map_err(|output| format!("at the data ports, {data}; at the output ports, {output}"))
    })
}

/// As [`ask_once`], and repeats that until `deadline`.
pub(super) fn fetch(config: &ClientConfig, deadline: Nanos) -> Result<Vec<u8>, String> {
    let mut answer = ask_once(config, deadline);
    while answer.is_err() && SystemClock.now().plus(nanoseconds(RETRY)) < deadline {
        std::thread::sleep(RETRY);
        // The deadline may cut the last attempt short, so the first one has the better reasons.
        answer = ask_once(config, deadline).or(answer);
    }
    answer.map_err(|reasons| format!("no node sent the schema: {reasons}"))
}

fn from_data_ports(config: &ClientConfig, deadline: Nanos) -> Result<Vec<u8>, String> {
    let (mut reader, members) = config.reader().map_err(|error| error.to_string())?;
    let mut failure = "the time ran out".to_owned();
    for (node, _) in members.into_iter().take_while(|_| SystemClock.now() < deadline) {
        match reader.ask(node, Schema::QUERY, ReadConsistency::default()) {
            Ok(read) => return Ok(read.reply),
            Err(ReadError::Unanswered(ReadOutcome::Rejected { code }, _))
                if code != Rejection::DIVERGED.0 =>
            {
                // A service of an earlier release rejects the query, and has no schema.
                let is_large = code == Rejection::REPLY_TOO_LONG.0;
                return if is_large { large(config, deadline) } else { Ok(Vec::new()) };
            }
            Err(error) => failure = reader.diagnosis().unwrap_or_else(|| error.to_string()),
        }
    }
    Err(failure)
}

/// Fetches a schema that exceeds a local read. Without an output port, that needs a session.
fn large(config: &ClientConfig, deadline: Nanos) -> Result<Vec<u8>, String> {
    from_outputs(config, deadline).or_else(|_| {
        let mut config = config.clone();
        config.timeout = Duration::from_nanos(deadline.since(SystemClock.now()));
        (config.resume, config.take_over) = (None, None);
        let client: Client = Client::unconnected(config).map_err(|error| error.to_string())?;
        client.query(Schema::QUERY).wait().map_err(|error| error.to_string())
    })
}
