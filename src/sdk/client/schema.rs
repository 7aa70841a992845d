//! Fetches a typed service's schema without a session, and so without a quorum.

use std::io;
use std::time::Duration;

use super::background::nanoseconds;
use super::dialer::HEAD_START_NS;
use super::file::ClientConfig;
use super::output_port::{OutputPortError, from_outputs};
use super::session::ConnectError;
use super::shared::{Client, ClientError};
use quorate_base::types::Nanos;
use quorate_client::raw::READS_MAX;
use quorate_client::{ReadConsistency, ReadOutcome, ReadRefusal};
use quorate_io::clock::SystemClock;
use quorate_machine::service::Rejection;
use quorate_machine::service::schema::RECORDED_SCHEMA_QUERY;

/// The pause after every node has failed once.
const RETRY: Duration = Duration::from_millis(100);

/// Why neither kind of port has sent the schema.
#[derive(Debug, thiserror::Error)]
#[error("at the data ports, {data}; at the output ports, {output}")]
pub struct SchemaError {
    data: Box<DataPortError>,
    output: Box<OutputPortError>,
}

/// Why no data port has sent the schema.
#[derive(Debug, thiserror::Error)]
enum DataPortError {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Refused(#[from] ReadRefusal),
    #[error("the time ran out")]
    TimedOut,
    /// Holds the reader's diagnosis of the last failed read.
    #[error("{0}")]
    Unanswered(String),
    #[error(transparent)]
    Session(#[from] io::Error),
    #[error(transparent)]
    Query(#[from] ClientError),
}

/// Asks each node once for the schema that the log has recorded. The answer is empty if the service has no
/// schema. The data ports need the client key. The output ports also accept a credential.
pub fn ask_once(config: &ClientConfig, deadline: Nanos) -> Result<Vec<u8>, SchemaError> {
    let recorded = from_data_ports(config, deadline);
    recorded.or_else(|data| {
        from_outputs(config, deadline)
            .map_err(|output| SchemaError { data: Box::new(data), output: Box::new(output) })
    })
}

/// As [`ask_once`], and repeats that until `deadline`.
pub(super) fn fetch(config: &ClientConfig, deadline: Nanos) -> Result<Vec<u8>, SchemaError> {
    let mut answer = ask_once(config, deadline);
    while answer.is_err() && SystemClock.now().plus(nanoseconds(RETRY)) < deadline {
        std::thread::sleep(RETRY);
        // The deadline may cut the last attempt short, so the first one has the better reasons.
        answer = ask_once(config, deadline).or(answer);
    }
    answer
}

/// Asks one node at a time, and several at once when that has taken too long.
fn from_data_ports(config: &ClientConfig, deadline: Nanos) -> Result<Vec<u8>, DataPortError> {
    let (mut host, members) = config.reader()?;
    let (mut unasked, began) = (members.into_iter(), SystemClock.now());
    let mut failure = DataPortError::TimedOut;
    loop {
        let now = SystemClock.now();
        let in_flight_max = if now.since(began) < HEAD_START_NS { 1 } else { READS_MAX };
        while now < deadline
            && host.reader.unanswered() < in_flight_max
            && let Some((_, address)) = unasked.next()
        {
            host.reader.ask(now, address, RECORDED_SCHEMA_QUERY, ReadConsistency::default())?;
        }
        if host.reader.unanswered() == 0 {
            return Err(failure);
        }
        let mut results = Vec::new();
        host.turn(|reading| results.push((reading.outcome, reading.reply.to_vec())));
        for (outcome, reply) in results {
            match outcome {
                ReadOutcome::Answered => return Ok(reply),
                ReadOutcome::Rejected { code } if code != Rejection::DIVERGED.0 => {
                    // A service that rejects the query has no schema.
                    let is_large = code == Rejection::REPLY_TOO_LONG.0;
                    return if is_large { large(config, deadline) } else { Ok(Vec::new()) };
                }
                _ => {
                    let reason = host.diagnosis().unwrap_or_else(|| outcome.to_string());
                    failure = DataPortError::Unanswered(reason);
                }
            }
        }
    }
}

/// Fetches a schema that exceeds a local read. Without an output port, that needs a session.
fn large(config: &ClientConfig, deadline: Nanos) -> Result<Vec<u8>, DataPortError> {
    from_outputs(config, deadline).or_else(|_| {
        let mut config = config.clone();
        config.timeout = Duration::from_nanos(deadline.since(SystemClock.now()));
        (config.resume, config.take_over) = (None, None);
        let client: Client = Client::unconnected(config)?;
        Ok(client.query(RECORDED_SCHEMA_QUERY).wait()?)
    })
}
