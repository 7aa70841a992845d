//! One measurement: a new cluster under one load.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use quorate::cli::failure::Failure;
use quorate::client::ClientConfig;
use quorate::runtime::config::Settings;
use quorate::service::StreamName;
use quorate::typed::Schema;
use quorate_inspect::codec::Codec;

use super::observers::{Observed, observe};
use crate::crowd::{Crowd, Script, Workload};
use crate::distribution::Distribution;
use crate::drive::generator::Generator;
use crate::drive::pattern::Commands;
use crate::drive::tally::Pace;
use crate::faults::settings_of;
use crate::group::{Group, GroupSettings, output_addresses};
use crate::output::When;
use crate::rounds::Plan;

/// How long a command at a fixed rate may wait before the measurement ends.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The load that is offered to a cluster.
#[derive(Clone, Copy)]
pub(super) enum Offer {
    /// A closed loop that sends as fast as the cluster answers.
    Full(Workload),
    /// An open loop of `rate` commands per second.
    Fixed { rate: u64, in_flight: usize },
}

/// A program, and what it is sent.
#[derive(Clone)]
pub(super) struct Candidate<'a> {
    pub(super) name: &'static str,
    pub(super) settings: GroupSettings,
    pub(super) schema: Option<&'a Schema>,
    pub(super) codec: Codec,
    pub(super) setup: &'a [Vec<u8>],
    pub(super) commands: &'a Commands,
    /// The commands have ids from `{n}`, which must not repeat.
    pub(super) has_counter: bool,
    /// The stream that a subscriber reads.
    pub(super) stream: Option<StreamName>,
    pub(super) allows_rejections: bool,
}

/// What the client measured after the warm-up.
pub(super) struct Answered {
    pub(super) per_second: f64,
    pub(super) times: Distribution,
    pub(super) rejected: u64,
    /// Why the measurement is invalid.
    pub(super) faults: Vec<String>,
}

pub(super) struct Turn {
    pub(super) when: When,
    pub(super) answered: Answered,
    pub(super) observed: Observed,
}

impl Candidate<'_> {
    pub(super) fn turn(
        &self,
        offer: Offer,
        plan: &Plan,
        stop: &AtomicBool,
    ) -> Result<Turn, Failure> {
        let mut settings = self.settings.clone();
        if self.stream.is_some() {
            settings.each.push(output_addresses(settings.nodes)?);
        }
        let group = Group::start(&settings)?;
        let turn = self.measure(&group, &settings_of(&group, settings.nodes)?, offer, plan, stop);
        group.check()?; // a node's exit explains more than the client's timeout
        if stop.load(Ordering::Relaxed) { Err(Failure::interrupted()) } else { turn }
    }

    fn measure(
        &self,
        group: &Group,
        nodes: &[Settings],
        offer: Offer,
        plan: &Plan,
        stop: &AtomicBool,
    ) -> Result<Turn, Failure> {
        let node = &nodes[0];
        group.wait_until_ready(stop)?;
        if !self.setup.is_empty() {
            let sent = Crowd::send_once(node, self.setup, stop);
            sent.map_err(|failure| Failure::during("--setup", failure))?;
        }
        let [warm_up, lasted] = [plan.warm_up_ns, plan.measure_ns].map(Duration::from_nanos);
        let watch = |load: &mut dyn FnMut() -> Result<Answered, Failure>| -> Result<Turn, Failure> {
            let (answered, observed) = observe(group, nodes, self, [warm_up, lasted], load)?;
            let when = When { begin: SystemTime::now() - lasted, lasted };
            Ok(Turn { when, answered, observed })
        };
        match offer {
            Offer::Full(load) => {
                let mut crowd = Crowd::open(node, load, None, stop)?;
                crowd.script = Script::repeated(self.commands.clone(), self.allows_rejections);
                let turn = watch(&mut || saturate(&mut crowd, plan, stop));
                if !(self.has_counter && crowd.script.has_wrapped) {
                    return turn;
                }
                let count = self.commands.count();
                let why = format!(
                    "the ids repeated after {count} commands; raise --distinct, or lower --seconds"
                );
                let mut turn = turn.map_err(|failure| failure.hint(&why))?;
                turn.answered.faults.push(why);
                Ok(turn)
            }
            Offer::Fixed { rate, in_flight } => {
                let mut config = ClientConfig::of(node);
                (config.in_flight_max, config.timeout) = (in_flight, TIMEOUT);
                config.shared_memory = false;
                let mut generator = Generator::new(self.commands.clone(), TIMEOUT);
                generator.open(&config, self.codec, stop)?;
                let pace = Pace { rate, warm_up_ns: plan.warm_up_ns, measure_ns: plan.measure_ns };
                watch(&mut || {
                    let measured = generator.measure(pace, stop)?;
                    Ok(Answered {
                        per_second: measured.per_second(),
                        times: measured.latencies(),
                        rejected: measured.rejected(),
                        faults: measured.faults(self.allows_rejections),
                    })
                })
            }
        }
    }
}

fn saturate(crowd: &mut Crowd, plan: &Plan, stop: &AtomicBool) -> Result<Answered, Failure> {
    crowd.send_for(plan.warm_up_ns, stop)?;
    let (begin, rejected) = (Instant::now(), crowd.script.rejected);
    let times = crowd.send_for(plan.measure_ns, stop)?;
    Ok(Answered {
        per_second: times.count() as f64 / begin.elapsed().as_secs_f64(),
        rejected: crowd.script.rejected - rejected,
        faults: (times.count() == 0).then(|| "no replies".to_owned()).into_iter().collect(),
        times,
    })
}
