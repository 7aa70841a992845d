//! Asks the leader for its service and schema, over a session.

use quorate_client::{Outcome as Answered, Refusal};
use quorate_machine::service::ServiceKind;
use quorate_machine::service::schema::{SERVICE_ANSWER, SERVICE_QUERY};
use quorate_machine::typed::Schema;
use quorate_sdk::client::session::UdpClient;

use crate::codec::Codec;
use crate::failure::Failure;

/// The leader's schema, and how many queries it took.
pub fn of_leader(
    client: &mut UdpClient,
    timeout_ns: u64,
) -> Result<(Option<Schema>, u64), Failure> {
    let Some(answer) = fetch(client, Schema::QUERY, timeout_ns)? else { return Ok((None, 0)) };
    Ok((Schema::from_answer(&answer).map_err(Failure::failed)?, 1))
}

/// The service in an answer to [`SERVICE_QUERY`]. A user's service takes its lines as they are, as `echo` does.
pub fn named_service(answer: &[u8]) -> Option<ServiceKind> {
    let name = str::from_utf8(answer.strip_prefix(SERVICE_ANSWER)?).ok()?;
    Some(name.parse().unwrap_or(ServiceKind::Echo))
}

/// The leader's service unless its release does not say, and how many queries it took.
pub fn service_of_leader(
    client: &mut UdpClient,
    timeout_ns: u64,
) -> Result<(Option<ServiceKind>, u64), Failure> {
    let answer = fetch(client, SERVICE_QUERY, timeout_ns)?;
    Ok((answer.as_deref().and_then(named_service), answer.is_some().into()))
}

/// The leader's answer to a query, or `None` if requests cannot be that long.
fn fetch(
    client: &mut UdpClient,
    query: &[u8],
    timeout_ns: u64,
) -> Result<Option<Vec<u8>>, Failure> {
    let deadline = client.now().plus(timeout_ns);
    match client.call(deadline, |client| client.query(query)) {
        Ok(Some((outcome, answer))) if outcome != Answered::Unknown => Ok(Some(answer.reply)),
        Err(Refusal::TooLong { .. }) => Ok(None),
        Err(closed @ Refusal::Closed) => {
            Err(Failure::failed(format_args!("{closed}; nothing was sent")))
        }
        _ => Err(Failure::failed("the leader did not answer in time; nothing was sent")),
    }
}

/// Refuses a leader whose types differ from the program's. Returns how many queries that took.
pub fn check_leader(
    client: &mut UdpClient,
    service: Codec,
    timeout_ns: u64,
) -> Result<u64, Failure> {
    let Some(own) = service.schema() else { return Ok(0) };
    let Some(answer) = fetch(client, Schema::QUERY, timeout_ns)? else { return Ok(0) };
    own.check_answer(&answer).map(|()| 1).map_err(Failure::failed)
}
