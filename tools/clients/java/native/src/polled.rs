//! The methods behind Java's `PolledClient`.

use std::time::Duration;

use quorate_client::Outcome;
use quorate_client::{ClientState, Refusal, Request};
use quorate_machine::service::{Rejection, batch_items};
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::client::polled::PolledClient;
use quorate_sdk::client::session::ConnectError;
use quorate_sdk::client::stop::StopCause;

use crate::delivery::{Delivery, NOTHING, Overflow};
use crate::failure::{Failure, Kind};
use crate::jvm::{Array, Class, Env};
use crate::shared::{BATCH, COMMAND};
use crate::{events, takeover};

/// Set in the ids of queries, which are numbered separately from commands.
const QUERY_BIT: u64 = 1 << 62;
/// -1 in Java: no id, or no rejection.
const NONE: u64 = u64::MAX;

struct Polled {
    client: PolledClient,
    overflow: Overflow,
    takes_over: bool,
}

fn id(request: Request) -> u64 {
    match request {
        Request::Command(number) => number.0,
        Request::Query(number) => number | QUERY_BIT,
    }
}

fn session_ended(client: &PolledClient) -> Failure {
    match client.stop_cause() {
        Some(cause @ (StopCause::Replaced | StopCause::NumberReused | StopCause::CommandsLost)) => {
            Failure::new(Kind::SessionEnded, cause)
        }
        _ => {
            Failure::new(Kind::SessionEnded, "the session has expired or was closed; connect again")
        }
    }
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_polledNew(
    env: Env<'_>,
    class: Class,
    config: &ClientConfig,
    ticket: Array,
    is_named: bool,
) -> Option<Box<Polled>> {
    env.call(class, || {
        let ticket = env.optional_bytes(ticket);
        let takes_over = is_named || ticket.is_some();
        let client = match ticket {
            Some(ticket) => PolledClient::take_over(config, takeover::ticket(&ticket)?),
            None => PolledClient::new(config),
        }?;
        Ok(Some(Box::new(Polled { client, overflow: Overflow::default(), takes_over })))
    })
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_polledAwaitOpen(
    env: Env<'_>,
    class: Class,
    Polled { client, takes_over, .. }: &mut Polled,
    wait_ns: u64,
) -> bool {
    env.call(class, || {
        let opened = client.wait_until_open(Duration::from_nanos(wait_ns));
        opened.map_err(|error| match (error, client.diagnosis()) {
            _ if *takes_over && client.stop_cause() == Some(StopCause::SessionExpired) => {
                StopCause::SessionExpired.into()
            }
            (ConnectError::NoLeader { state: ClientState::Closed(_), .. }, _) if !*takes_over => {
                session_ended(client)
            }
            (ConnectError::NoLeader { .. }, Some(cause)) => Failure::new(Kind::Unavailable, cause),
            (error, _) => error.into(),
        })
    })
}

/// With 0, later commands have no deadline.
#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_polledSetMaxAge(
    env: Env<'_>,
    class: Class,
    polled: &mut Polled,
    max_age_ns: u64,
) {
    env.call(class, || {
        polled.client.set_max_age((max_age_ns > 0).then(|| Duration::from_nanos(max_age_ns)));
        Ok(())
    });
}

#[unsafe(no_mangle)]
unsafe extern "system" fn Java_io_quorate_Native_polledSend(
    env: Env<'_>,
    class: Class,
    Polled { client, .. }: &mut Polled,
    operation: i32,
    data: *const u8,
    length: usize,
) -> u64 {
    // SAFETY: Java passes a private direct buffer of at least `length` bytes, and keeps it reachable.
    let bytes = unsafe { std::slice::from_raw_parts(data, length) };
    env.call(class, || {
        let queued = match operation {
            COMMAND => client.send(bytes),
            BATCH => client.send_batch(&batch_items(bytes).flatten().collect::<Vec<_>>()),
            _ => client.query(bytes),
        };
        match queued {
            Ok(request) => Ok(id(request)),
            Err(refusal @ Refusal::TooLong { .. }) => Err(Failure::new(Kind::NotSent, refusal)),
            Err(Refusal::Closed) => Err(session_ended(client)),
            Err(_) => Ok(NONE),
        }
    })
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_polledPoll(
    env: Env<'_>,
    class: Class,
    Polled { client, overflow, .. }: &mut Polled,
    delivery: &mut Delivery,
    wait_ns: u64,
) -> isize {
    env.call(class, || {
        if let Some(length) = delivery.put_again(overflow) {
            return Ok(length);
        }
        let Ok(polled) = client.poll(Duration::from_nanos(wait_ns)) else {
            return Err(session_ended(client));
        };
        let Some(answer) = polled else { return Ok(NOTHING) };
        let id = id(answer.request);
        let failure = |kind, text| Failure::new(kind, format_args!("request {id} {text}"));
        let rejection = match answer.outcome {
            Outcome::Applied => NONE,
            // A service's rejection with one of these codes would have a log entry.
            Outcome::Rejected { code }
                if answer.sequence.0 == 0
                    && matches!(
                        Rejection(code),
                        Rejection::COMMAND_MISMATCH | Rejection::AFTER_MISMATCH
                    ) =>
            {
                return Err(Failure::new(
                    Kind::NumberReused,
                    format_args!("request {id} was {}", Rejection(code)),
                ));
            }
            Outcome::Rejected { code } => code.into(),
            Outcome::TooLong => return Err(failure(Kind::NotSent, "exceeds the size limit")),
            Outcome::Forgotten | Outcome::Unknown => {
                let failure = match client.stop_cause() {
                    Some(cause @ StopCause::Replaced) => cause.into(),
                    _ => failure(Kind::Unknown, "has no reply; a command may have been applied"),
                };
                return Err(failure.with_number(id));
            }
        };
        delivery.fields = [id, answer.sequence.0, rejection, 0];
        Ok(delivery.put(answer.reply, overflow))
    })
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_polledFlush(
    env: Env<'_>,
    class: Class,
    polled: &mut Polled,
) {
    env.call(class, || {
        polled.client.flush();
        Ok(())
    });
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_polledProblem(
    env: Env<'_>,
    class: Class,
    Polled { client, .. }: &mut Polled,
) -> Array {
    env.call(class, || {
        let problem = match client.state() {
            ClientState::Open => return Ok(Array::default()),
            ClientState::Closed(_) => "the session has ended",
            ClientState::NoQuorum => "the reachable nodes have no quorum",
            _ => "no leader has answered",
        };
        Ok(env.array(client.diagnosis().as_deref().unwrap_or(problem)))
    })
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_polledTicket(
    env: Env<'_>,
    class: Class,
    polled: &mut Polled,
) -> Array {
    env.call(class, || {
        let ticket = polled.client.ticket().ok_or_else(|| session_ended(&polled.client))?;
        Ok(env.array(ticket.to_string()))
    })
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_polledTakeover(
    env: Env<'_>,
    class: Class,
    polled: &mut Polled,
) -> Array {
    env.call(class, || {
        Ok(env.array(takeover::encode(&polled.client.takeover().expect("the session is open"))))
    })
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_polledNextEvent(
    env: Env<'_>,
    class: Class,
    polled: &mut Polled,
    delivery: &mut Delivery,
) -> bool {
    env.call(class, || {
        Ok(events::deliver(&polled.client.events(), || polled.client.stop_cause(), delivery))
    })
}

/// Throws if the client has stopped.
#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_polledCheck(
    env: Env<'_>,
    class: Class,
    polled: &mut Polled,
) {
    env.call(class, || polled.client.stop_cause().map_or(Ok(()), |cause| Err(cause.into())));
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_polledDetach(
    env: Env<'_>,
    class: Class,
    polled: &mut Polled,
) {
    env.call(class, || {
        polled.client.detach();
        Ok(())
    });
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_polledEndSession(
    env: Env<'_>,
    class: Class,
    polled: &mut Polled,
) {
    env.call(class, || polled.client.end_session().map_err(|error| Failure::from(&error)));
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_polledFree(
    env: Env<'_>,
    class: Class,
    polled: Box<Polled>,
) {
    env.free(class, polled);
}
