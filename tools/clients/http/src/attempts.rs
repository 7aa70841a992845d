//! What the result of a request to the cluster means, and whether to try again.

use std::time::Duration;

use quorate_client::{Obstacle, Refusal};
use quorate_machine::service::Rejection;
use quorate_sdk::client::shared::{Client, ClientError, Operation, Pending, Response};
use tokio::time::Instant;

use crate::problem::{Kind, Problem};

/// The first attempt, and three repetitions.
const ATTEMPTS_MAX: u8 = 4;

/// The cluster's decision on a command or a query.
pub enum Verdict {
    Applied(Response),
    Rejected(Rejection, Vec<u8>),
}

/// Why an attempt has no result.
#[derive(Debug)]
pub enum Failure {
    /// It had no effect, for this reason.
    NotSent(String),
    /// It may have had its effect, or may still have it.
    Unknown,
    /// Another attempt would end the same way.
    Final(Problem),
}

impl Failure {
    /// For a step whose effect does not matter to the caller, such as a takeover or a query.
    pub fn harmless(self) -> Self {
        match self {
            Self::Unknown => Self::NotSent("the cluster did not answer".to_owned()),
            other => other,
        }
    }

    pub fn of(error: &ClientError, obstacle: Option<Obstacle>, refusal: Option<Refusal>) -> Self {
        let kind = match (error, obstacle, refusal) {
            (ClientError::AppliedEarlier(entry), ..) => {
                return Kind::ReplyGone.because(error).with("sequence", entry.0.to_string()).into();
            }
            (ClientError::NumberReused, ..) => {
                let detail = "the session has applied another command under this number";
                return Kind::OtherCommand.because(detail).into();
            }
            (_, Some(Obstacle::NeedsUpgrade), _) => Kind::Unsupported,
            (_, _, Some(Refusal::TooLong { .. })) => Kind::TooLong,
            (_, Some(Obstacle::BadCredential | Obstacle::NoIdentityKey), _) => Kind::Revoked,
            (
                _,
                Some(
                    Obstacle::SessionsFull
                    | Obstacle::IdentitySessionsFull { .. }
                    | Obstacle::AnonymousSessionsFull { .. },
                ),
                _,
            ) => Kind::Limit,
            (ClientError::NotSent(_) | ClientError::Stopped(_), ..) => {
                return Self::NotSent(error.to_string());
            }
            _ => return Self::Unknown,
        };
        kind.because(error).into()
    }
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        Self::Final(problem)
    }
}

/// Awaits a request that the service does not decide.
pub async fn finish<T>(mut pending: Pending<T>) -> Result<T, Failure> {
    let result = (&mut pending).await;
    result.map_err(|error| Failure::of(&error, pending.obstacle(), pending.refusal()))
}

/// Sends a command or a query, and awaits its verdict.
pub async fn decide(
    client: &Client,
    operation: Operation,
    deadline: Instant,
) -> Result<Verdict, Failure> {
    let mut pending = until(client, deadline).request(operation);
    match (&mut pending).await {
        Ok(response) => Ok(Verdict::Applied(response)),
        Err(ClientError::Rejected(code, payload)) => Ok(Verdict::Rejected(code, payload)),
        Err(error) => Err(Failure::of(&error, pending.obstacle(), pending.refusal())),
    }
}

/// A handle whose next request ends by `deadline`.
pub fn until(client: &Client, deadline: Instant) -> Client {
    client.with_timeout(deadline.saturating_duration_since(Instant::now()))
}

/// The attempts of one HTTP request.
pub struct Attempts {
    deadline: Instant,
    failed: u8,
    /// One of them may have had its effect.
    is_in_doubt: bool,
}

impl Attempts {
    pub fn new(deadline: Instant) -> Self {
        Self { deadline, failed: 0, is_in_doubt: false }
    }

    /// Notes a failure. Returns the problem for the caller, unless another attempt should follow.
    pub fn note(&mut self, failure: Failure) -> Result<(), Problem> {
        self.failed += 1;
        // The client's timeout and this deadline are read from the clock at different moments.
        let has_time = Instant::now() + Duration::from_millis(1) < self.deadline;
        let may_repeat = has_time && self.failed < ATTEMPTS_MAX;
        self.is_in_doubt |= matches!(failure, Failure::Unknown);
        let problem = match failure {
            Failure::Final(problem) => problem,
            _ if may_repeat => return Ok(()),
            Failure::NotSent(detail) => Kind::Unavailable.because(detail),
            Failure::Unknown => unknown_outcome(),
        };
        // These say that this request has sent nothing.
        let denies_effect = matches!(
            problem.kind,
            Kind::Unavailable | Kind::Limit | Kind::TooLong | Kind::Unsupported
        );
        Err(if self.is_in_doubt && denies_effect { unknown_outcome() } else { problem })
    }
}

pub fn unknown_outcome() -> Problem {
    Kind::UnknownOutcome
        .because("no reply arrived; the request may have been applied, or may still be")
}

#[cfg(test)]
mod tests {
    use quorate_sdk::client::stop::StopCause;

    use super::*;

    fn not_sent() -> Failure {
        Failure::NotSent(String::new())
    }

    /// The kind of the problem after these failures, of which only the last may end the request.
    fn ending(failures: impl IntoIterator<Item = Failure>) -> Kind {
        let mut attempts = Attempts::new(Instant::now() + Duration::from_secs(3600));
        let mut results: Vec<_> = failures.into_iter().map(|it| attempts.note(it)).collect();
        let last = results.pop().unwrap();
        assert!(results.iter().all(Result::is_ok));
        last.unwrap_err().kind
    }

    #[test]
    fn unknown_outcome_is_never_reported_as_not_sent() {
        assert_eq!(ending([not_sent(), not_sent(), not_sent(), not_sent()]), Kind::Unavailable);
        let doubtful = [Failure::Unknown, not_sent(), not_sent(), not_sent()];
        assert_eq!(ending(doubtful), Kind::UnknownOutcome);
        for kind in [Kind::Limit, Kind::TooLong] {
            assert_eq!(ending([kind.because("").into()]), kind);
            assert_eq!(ending([Failure::Unknown, kind.because("").into()]), Kind::UnknownOutcome);
        }
        assert_eq!(ending([Failure::Unknown, Kind::ReplyGone.because("").into()]), Kind::ReplyGone);
    }

    #[test]
    fn no_attempt_follows_the_deadline() {
        let problem = Attempts::new(Instant::now()).note(Failure::Unknown).unwrap_err();
        assert_eq!(problem.kind, Kind::UnknownOutcome);
    }

    #[test]
    fn errors_are_distinguished_by_their_types() {
        let unsent = ClientError::NotSent(String::new());
        let kind = |obstacle, refusal| match Failure::of(&unsent, obstacle, refusal) {
            Failure::Final(problem) => Some(problem.kind),
            _ => None,
        };
        assert_eq!(kind(Some(Obstacle::BadCredential), None), Some(Kind::Revoked));
        assert_eq!(kind(Some(Obstacle::SessionsFull), None), Some(Kind::Limit));
        assert_eq!(kind(Some(Obstacle::NoSpace), None), None);
        assert_eq!(kind(Some(Obstacle::NeedsUpgrade), None), Some(Kind::Unsupported));
        let too_long = Refusal::TooLong { bytes: 2, bytes_max: 1 };
        assert_eq!(kind(None, Some(too_long)), Some(Kind::TooLong));
        assert!(matches!(Failure::of(&ClientError::Replaced, None, None), Failure::Unknown));
        let stopped = ClientError::Stopped(StopCause::Replaced);
        assert!(matches!(Failure::of(&stopped, None, None), Failure::NotSent(_)));
    }
}
