//! A cluster as a benchmark subject: the time from a client's command to its reply, after the commit.

use std::time::{Duration, Instant};

use quorate::cli::failure::Failure;
use quorate::client::raw::UdpClient;
use quorate::client::{Answer, Client, ClientState, Credential, Outcome, Refusal, Request};
use quorate::environment::LiveNetwork;
use quorate::io::clock::SystemClock;
use quorate::io::net::udp::UdpNetwork;
use quorate::runtime::ConnectOptions;
use quorate::runtime::config::{ConfigBuilder, Settings};
use quorate::types::Nanos;

use crate::foreign_traffic::ForeignTraffic;
use crate::group::{Group, GroupSettings};
use crate::load::UNANSWERED_MAX;
use crate::stages::{Calls, Stages};
use crate::subject::{Sent, Subject};

/// How long a cluster may take to open a session.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// Most due commands to send together. The client packs them into as few datagrams as possible.
const TOGETHER: u32 = 64;
/// How often to check that the nodes still run, while waiting for the session.
const CHECK_EVERY: Duration = Duration::from_millis(50);

/// A cluster that is created afresh for each round.
pub(crate) struct Commit {
    settings: GroupSettings,
    payload: Vec<u8>,
    /// Foreign datagrams per second to send to the cluster; 0 for none.
    strangers: u64,
    /// The client uses shared memory instead of UDP.
    shared_memory: bool,
    round: Option<Round>,
}

struct Round {
    /// Held for its `Drop`, which runs before the cluster's.
    #[allow(dead_code)]
    strangers: Option<ForeignTraffic>,
    client: Client<UdpNetwork>,
    /// The client sequence minus the send number. Set by the first command.
    offset: Option<u64>,
    calls: Calls,
    /// Declared last, so that the client is dropped first.
    group: Group,
}

impl Commit {
    /// The series name in reports.
    pub(crate) const NAME: &str = "commit";
    /// The series name under foreign traffic.
    pub(crate) const BESET: &str = "beset";
    /// The series name with a shared-memory client.
    pub(crate) const LOCAL: &str = "shm_commit";

    /// A subject that sends commands of `payload_bytes` to the echo service.
    pub(crate) fn new(settings: GroupSettings, payload_bytes: usize) -> Self {
        let payload = (0..payload_bytes).map(|n| (n % 251) as u8).collect();
        Self { settings, payload, strangers: 0, shared_memory: false, round: None }
    }

    /// Adds foreign traffic of `strangers` datagrams per second.
    pub(crate) fn with_foreign_traffic(self, strangers: u64) -> Self {
        Self { strangers, ..self }
    }

    /// Makes the client use shared memory.
    pub(crate) fn local(self) -> Self {
        Self { shared_memory: true, ..self }
    }
}

impl Subject for Commit {
    fn name(&self) -> &'static str {
        match self {
            Self { shared_memory: true, .. } => Self::LOCAL,
            Self { strangers: 0, .. } => Self::NAME,
            _ => Self::BESET,
        }
    }

    fn begin(&mut self) -> Result<(), Failure> {
        let group = Group::start(&self.settings)?;
        let settings = ConfigBuilder::new().file(&group.config()).check();
        let settings = settings.map_err(|errors| failed(errors.to_string()))?;
        let mut client = connect(&settings, UNANSWERED_MAX, None)?;
        LiveNetwork::set_shared_memory(client.network_mut(), self.shared_memory);
        let calls = Calls::new(settings.node.stages_every);
        let mut round = Round { strangers: None, client, offset: None, calls, group };
        round.wait_until_open()?;
        if self.strangers > 0 {
            round.strangers = Some(ForeignTraffic::start(&settings, self.strangers)?);
        }
        self.round = Some(round);
        Ok(())
    }

    fn together(&self) -> u32 {
        TOGETHER
    }

    fn try_send(&mut self, number: u64) -> Result<Sent, Failure> {
        let round = self.round.as_mut().expect("between begin and end");
        let sequence = match round.client.send(&self.payload) {
            Ok(sequence) => sequence,
            Err(
                Refusal::BackPressured
                | Refusal::NotConnected
                | Refusal::NoQuorum
                | Refusal::NoSpace,
            ) => {
                return Ok(Sent::Refused);
            }
            Err(refusal @ (Refusal::TooLong { .. } | Refusal::Closed)) => {
                return Err(failed(format!("a command was rejected: {refusal:?}")));
            }
        };
        let offset = *round.offset.get_or_insert(sequence.0.wrapping_sub(number));
        assert_eq!(sequence.0, number.wrapping_add(offset), "every accepted send has a number");
        round.calls.given(sequence.0);
        Ok(Sent::Yes)
    }

    fn poll(&mut self, answered: &mut dyn FnMut(u64)) -> Result<usize, Failure> {
        let round = self.round.as_mut().expect("between begin and end");
        let Round { client, calls, offset, .. } = round;
        let offset = offset.unwrap_or_default();
        let mut wrong = None;
        let now = SystemClock.now();
        calls.sent(now);
        client.flush(now);
        let worked = client.poll(SystemClock.now(), |answer| match number(&answer) {
            Some(sequence) if answer.reply == self.payload => {
                answered(sequence.wrapping_sub(offset));
                calls.answered(sequence, answer.sequence);
            }
            _ => wrong = Some((answer.request, answer.outcome)),
        });
        match wrong {
            None => Ok(worked),
            Some((request, outcome)) => Err(failed(format!(
                "{request:?} failed or got the wrong reply (outcome {outcome:?})"
            ))),
        }
    }

    fn idle(&mut self) {
        std::thread::yield_now();
    }

    fn end(&mut self) {
        self.round = None;
    }

    fn verify(&self) -> Result<(), Failure> {
        let round = self.round.as_ref().expect("between begin and end");
        if (LiveNetwork::shared_memory(round.client.network()).peers > 0) == self.shared_memory {
            return Ok(());
        }
        let wanted = if self.shared_memory { "shared memory" } else { "UDP" };
        Err(failed(format!("{} did not reach the leader through {wanted}", self.name())))
    }

    fn stages(&self, since: Nanos) -> Option<Stages> {
        let Round { calls, group, .. } = self.round.as_ref()?;
        Some(Stages::of(calls, &group.stages(), since, !self.settings.fleet.is_remote()))
    }

    fn explain(&mut self) -> Result<(), Failure> {
        self.round.as_ref().map_or(Ok(()), |round| round.group.check())
    }
}

impl Round {
    fn wait_until_open(&mut self) -> Result<(), Failure> {
        let end = Instant::now() + OPEN_TIMEOUT;
        let mut check = Instant::now();
        while self.client.state() != ClientState::Open {
            if self.client.poll(SystemClock.now(), |_| ()) == 0 {
                std::thread::sleep(Duration::from_micros(200));
            }
            let now = Instant::now();
            if now >= check {
                self.group.check()?;
                check = now + CHECK_EVERY;
            }
            if now >= end {
                let state = self.client.state();
                return Err(failed(format!("no session after {OPEN_TIMEOUT:?} (state {state:?})")));
            }
        }
        Ok(())
    }
}

/// The client sequence, if the answer is for an applied command.
fn number(answer: &Answer<'_>) -> Option<u64> {
    match (answer.request, answer.outcome) {
        (Request::Command(sequence), Outcome::Applied) => Some(sequence.0),
        _ => None,
    }
}

/// Creates a client that uses UDP, and proves `credential` if there is one.
pub(crate) fn connect(
    settings: &Settings,
    in_flight: usize,
    credential: Option<&Credential>,
) -> Result<Client<UdpNetwork>, Failure> {
    let mut options = ConnectOptions {
        in_flight_max: in_flight,
        ..ConnectOptions::of(settings, "quorate-bench")
    };
    // As with the files of `config client --identity`.
    if credential.is_some_and(|it| it.keyring().is_some()) {
        options.keys = None;
    }
    let mut session = UdpClient::new(options).map_err(|error| failed(error.to_string()))?;
    session.configure(settings);
    session.set_shared_memory(false);
    if let Some(credential) = credential {
        session.authenticate(credential).map_err(|error| failed(error.to_string()))?;
    }
    Ok(session.client)
}

pub(crate) fn failed(what: String) -> Failure {
    Failure::during("client", what)
}
