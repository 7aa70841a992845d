//! Sends one mixed load. The heavy sessions share a gateway, and each light one has its own client.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{self, Sender};
use std::time::{Duration, Instant, SystemTime};

use quorate::Client;
use quorate::cli::failure::Failure;
use quorate::client::{
    ClientConfig, ClientError, Collector, Completion, Operation, Pending, SharedGateway,
};

use super::loads::{MixedLoad, Pace, Senders};
use super::sessions::{POLL, WARM_UP_COMMANDS, elapsed_ns, pause};
use crate::commit::failed;
use crate::distribution::Distribution;
use crate::output::When;
use crate::own_service::{command, slow_command, slow_count};
use crate::rounds::Plan;

/// What the light sessions got for the commands that were due in the measured time.
pub(super) struct Served {
    pub(super) when: When,
    pub(super) asked: u64,
    pub(super) answered: u64,
    /// From the time at which a command was due. One without a reply counts at least with the timeout.
    pub(super) latencies: Distribution,
    /// The cost of all sessions' commands whose replies arrived in the measured time.
    pub(super) service_ns: u64,
}

/// The result of one command.
struct Ended {
    session: usize,
    due_ns: u64,
    at: Instant,
    is_reply: bool,
}

/// Passes one session's results to the sending thread. A token is the time at which a command was due.
struct Forwarder {
    session: usize,
    results: Sender<Ended>,
}

impl Collector for Forwarder {
    fn collect(&self, due_ns: u64, completion: Completion) {
        let is_reply = completion.result().is_ok();
        // The receiver is gone only after an interruption.
        let _ = self.results.send(Ended {
            session: self.session,
            due_ns,
            at: Instant::now(),
            is_reply,
        });
    }
}

struct Session {
    client: Client,
    forwarder: Arc<Forwarder>,
    senders: Senders,
    is_light: bool,
    /// When it sends next, unless it waits for a result.
    due_ns: Option<u64>,
    unanswered: u64,
}

impl Session {
    /// Sends the commands that are due at `due_ns`, and returns their number.
    fn send(&mut self, due_ns: u64) -> u64 {
        let count = match self.senders.pace {
            Pace::Periodic { commands, period_us, .. } => {
                self.due_ns = Some(due_ns + period_us * 1_000);
                commands
            }
            Pace::Unanswered(wanted) => {
                self.due_ns = None;
                wanted - self.unanswered
            }
        };
        for _ in 0..count {
            let operation = Operation::Command(command_of(self.senders));
            self.client.submit(operation, Arc::<Forwarder>::clone(&self.forwarder), due_ns);
        }
        self.unanswered += count;
        count
    }
}

fn command_of(senders: Senders) -> Vec<u8> {
    if senders.cost_us == 0 { command(false).to_vec() } else { slow_command(senders.cost_us) }
}

fn connect(
    load: &MixedLoad,
    config: &ClientConfig,
    results: &Sender<Ended>,
) -> Result<Vec<Session>, Failure> {
    let client_failed = |error: ClientError| failed(error.to_string());
    let gateway = SharedGateway::new(config).map_err(Failure::host("starting a client"))?;
    let mut sessions = Vec::new();
    for (senders, is_light) in [(load.light, true), (load.heavy, false)] {
        for place in 0..senders.sessions as u64 {
            let opening: Pending<Client> = if is_light {
                Client::connect_with(config.clone())
            } else {
                gateway.connect(config.clone())
            };
            let first_us = match senders.pace {
                // The sessions spread over the period.
                Pace::Periodic { period_us, first_us, .. } => {
                    first_us + period_us * place / senders.sessions as u64
                }
                Pace::Unanswered(_) => 0,
            };
            sessions.push(Session {
                client: opening.wait().map_err(client_failed)?,
                forwarder: Arc::new(Forwarder {
                    session: sessions.len(),
                    results: results.clone(),
                }),
                senders,
                is_light,
                due_ns: Some(first_us * 1_000),
                unanswered: 0,
            });
        }
    }
    // A leader that has seen no slow command would log all of the first pipelines at once.
    let heavy = &sessions[load.light.sessions].client;
    for _ in 0..WARM_UP_COMMANDS {
        slow_count(
            &heavy.execute(&slow_command(load.heavy.cost_us)).wait().map_err(client_failed)?,
        )?;
    }
    Ok(sessions)
}

pub(super) fn measure(
    load: &MixedLoad,
    plan: &Plan,
    config: &ClientConfig,
    stop: &AtomicBool,
) -> Result<Served, Failure> {
    let (sender, results) = mpsc::channel();
    let mut sessions = connect(load, config, &sender)?;
    let measured = plan.warm_up_ns..plan.warm_up_ns + plan.measure_ns;
    let timeout_ns = config.timeout.as_nanos() as u64;
    let mut served = Served {
        when: When {
            begin: SystemTime::now() + Duration::from_nanos(plan.warm_up_ns),
            lasted: Duration::from_nanos(plan.measure_ns),
        },
        asked: 0,
        answered: 0,
        latencies: Distribution::new(),
        service_ns: 0,
    };
    let begin = Instant::now();
    let mut is_sending = true;
    // The clients' timeout bounds the wait for each result.
    while is_sending || sessions.iter().any(|session| session.unanswered > 0) {
        pause(Duration::ZERO, stop)?;
        let mut wait = POLL;
        if is_sending {
            let now_ns = elapsed_ns(begin);
            for session in &mut sessions {
                while let Some(due_ns) = session.due_ns.filter(|due_ns| *due_ns <= now_ns) {
                    let count = session.send(due_ns);
                    if session.is_light && measured.contains(&due_ns) {
                        served.asked += count;
                    }
                }
            }
            // If the load ended on time, a starved session would get its replies from an idle service.
            is_sending = now_ns < measured.end || served.latencies.count() < served.asked;
            if let Some(next_ns) = sessions.iter().filter_map(|session| session.due_ns).min() {
                wait = wait.min(Duration::from_nanos(next_ns.saturating_sub(elapsed_ns(begin))));
            }
        }
        for ended in results.recv_timeout(wait).into_iter().chain(results.try_iter()) {
            let at_ns = ended.at.duration_since(begin).as_nanos() as u64;
            let session = &mut sessions[ended.session];
            session.unanswered -= 1;
            session.due_ns.get_or_insert(at_ns);
            if ended.is_reply && measured.contains(&at_ns) {
                served.service_ns += session.senders.cost_us * 1_000;
            }
            if session.is_light && measured.contains(&ended.due_ns) {
                // A quick failure must not improve the latency.
                let least_ns = if ended.is_reply { 0 } else { timeout_ns };
                served.answered += u64::from(ended.is_reply);
                served.latencies.record_ns(at_ns.saturating_sub(ended.due_ns).max(least_ns));
            }
        }
    }
    Ok(served)
}
