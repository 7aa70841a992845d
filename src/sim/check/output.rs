//! Checks output streams, with subscribers that move between nodes.
//!
//! Each message names its command and that command's index in the ledger, so the check depends on
//! neither the store nor the replicated counters.
//!
//! # Invariants
//!
//! * `output`: a subscriber receives exactly the applied commands of its stream, in order. Messages
//!   may be missing only where retention or a disk fault can have removed them. Unless output
//!   retention is on, the node must then report that its history is incomplete.

use super::{Checked, Violation};
use crate::features::Feature;
use crate::host::machine::Machine;
use crate::workload::ledger::Ledger;
use crate::world::coverage::Coverage;
use crate::world::plan::Plan;
use quorate_base::frame::output::StreamName;
use quorate_base::prng::Prng;
use quorate_base::types::{Generation, Nanos};
use quorate_journal::output::{Cursor, OutputReader, ReadError};
use quorate_subscription::login::stream_view;

/// The longest time that a subscriber stays with one node in a full-length run, in nanoseconds.
const STAY_NS: u64 = 400 * Nanos::MILLISECOND;
/// One move in this many rewinds to the first message.
const REWINDS_EVERY: u64 = 4;

struct Subscriber {
    cursor: Cursor,
    node: usize,
    /// The process instance of the node for which the cursor is valid.
    life: u64,
    moves_at: Nanos,
    generation: Generation,
    /// The ledger index and command of the previous message, unless the subscriber has jumped since.
    last: Option<(usize, u64)>,
    /// The last read found nothing, and the node has not published since.
    waits: bool,
}

pub(crate) struct Subscribers {
    all: Vec<Subscriber>,
    random: Prng,
    stay_ns: u64,
    /// Whether retention of the log or of outputs may remove messages.
    trims: bool,
    /// Whether output retention is off.
    keeps_all: bool,
}

impl Subscribers {
    pub(crate) fn new(plan: &Plan) -> Self {
        let subscriber = |stream| Subscriber {
            cursor: Cursor::new(stream, 1),
            node: 0,
            life: 0,
            moves_at: Nanos(0),
            generation: Generation::default(),
            last: None,
            waits: false,
        };
        let streams = [Ledger::ALL, Ledger::ALL, Ledger::private(1)];
        // The stream campaign has its own subscribers.
        let are_used = plan.uses(Feature::Publishing) && !plan.streams;
        Self {
            all: streams.into_iter().filter(|_| are_used).map(subscriber).collect(),
            random: Prng::new(plan.seed ^ 0x5355_4253),
            stay_ns: STAY_NS / plan.pace,
            trims: plan.retention_bytes > 0 || plan.output_settings().retention.size_bytes > 0,
            keeps_all: plan.output_settings().retention.size_bytes == 0,
        }
    }

    /// Lets the subscribers of `machine` read, after a step of its core.
    pub(crate) fn follow(
        &mut self,
        now: Nanos,
        (machine, nodes): (&mut Machine, usize),
        coverage: &mut Coverage,
    ) -> Checked {
        let Some(process) = &mut machine.process else { return Ok(()) };
        let Some(output) = &mut process.output else { return Ok(()) };
        let (reader, state) = (&mut output.reader, process.core.state());
        let may_lack = self.trims || machine.output_lost;
        let (store, keeps_all) = (&output.store, self.keeps_all);
        let claims_all = || keeps_all && store.history().completeness().missing == 0;
        let mut news = None;
        for subscriber in &mut self.all {
            if now >= subscriber.moves_at {
                subscriber.moves_at = now.plus(self.random.below(self.stay_ns));
                (subscriber.node, subscriber.life) = (self.random.below(nodes as u64) as usize, 0);
                if self.random.below(REWINDS_EVERY) == 0 {
                    subscriber.jump(1);
                }
            }
            if subscriber.node != machine.node {
                continue;
            }
            if subscriber.life != machine.life {
                subscriber.cursor = Cursor::new(subscriber.stream(), subscriber.next());
                (subscriber.life, subscriber.waits) = (machine.life, false);
                coverage.hit("subscriber-resumed", u64::from(subscriber.last.is_some()));
            }
            if !*news.get_or_insert_with(|| reader.has_news()) && subscriber.waits {
                continue;
            }
            reader.poll();
            subscriber.check_generation(reader, coverage);
            let budget = 1 + self.random.below(8_000) as usize;
            let (commands, wanted) = (state.service().entries(), subscriber.next());
            let read =
                subscriber.read(reader, commands, budget, may_lack, coverage).and_then(|lacks| {
                    if lacks && claims_all() {
                        return Err(format!(
                            "unnoticed: message {wanted} is missing from a complete history"
                        ));
                    }
                    Ok(())
                });
            read.map_err(|text| {
                let (stream, node) = (subscriber.stream(), machine.node);
                Violation::new("output", format!("stream {stream} on node {node}: {text}"))
            })?;
        }
        Ok(())
    }
}

impl Subscriber {
    fn stream(&self) -> StreamName {
        self.cursor.stream()
    }

    fn next(&self) -> u64 {
        self.cursor.next_number()
    }

    fn jump(&mut self, number: u64) {
        (self.cursor, self.last, self.waits) = (Cursor::new(self.stream(), number), None, false);
    }

    /// Starts over if the node's history does not contain what was received.
    fn check_generation(&mut self, reader: &mut OutputReader, coverage: &mut Coverage) {
        if reader.generation() == self.generation {
            return;
        }
        let (stream, generation) = (self.stream(), reader.generation());
        let mut shared = || {
            let view = stream_view(reader, stream, 0).ok()?;
            view.last_in(self.generation, &mut |number| reader.stamp_from(stream, number)).ok()
        };
        if self.next() > 1 && self.next() - 1 > shared().unwrap_or(0) {
            coverage.hit("subscriber-refused", 1);
            self.jump(1);
        }
        self.generation = generation;
    }

    /// Returns whether the node lacks the next message.
    fn read(
        &mut self,
        reader: &mut OutputReader,
        commands: &[u64],
        budget: usize,
        may_lack: bool,
        coverage: &mut Coverage,
    ) -> Result<bool, String> {
        let (stream, mut expected, mut result) = (self.stream(), self.next(), Ok(()));
        let last = &mut self.last;
        let read = reader.read(&mut self.cursor, budget, |number, bytes| {
            if result.is_ok() {
                result = check(stream, (expected, number), bytes, commands, last);
            }
            expected += 1;
        });
        result?;
        match read {
            Ok(count) => {
                coverage.hit("message-received", count as u64);
                self.waits = count == 0;
                if self.next() != expected {
                    return Err(format!("gap: the cursor went past message {expected}"));
                }
            }
            Err(ReadError::TooOld { oldest }) if may_lack && oldest > self.next() => {
                coverage.hit("message-too-old", 1);
                self.jump(oldest);
                return Ok(true);
            }
            Err(ReadError::Io(_)) if may_lack => self.waits = true,
            Err(error) => return Err(format!("message {} is lost: {error}", self.next())),
        }
        Ok(false)
    }
}

/// Checks one message against the node's ledger, and against the message before.
fn check(
    stream: StreamName,
    (expected, number): (u64, u64),
    bytes: &[u8],
    commands: &[u64],
    last: &mut Option<(usize, u64)>,
) -> Result<(), String> {
    if number != expected {
        return Err(format!("gap: message {number} came instead of {expected}"));
    }
    let belongs = |command: u64| stream == Ledger::ALL || stream == Ledger::private(command);
    let (place, command) = Ledger::parse_message(bytes)
        .filter(|&(_, command)| belongs(command))
        .ok_or_else(|| format!("message {number} has wrong bytes"))?;
    if commands.get(place) != Some(&command) {
        return Err(format!(
            "uncommitted: message {number} is of {command:x}, which had no effect"
        ));
    }
    let Some((before, earlier)) = last.replace((place, command)) else { return Ok(()) };
    if place <= before {
        Err(format!("repeat: message {number} is of command {place}, after command {before}"))
    } else if commands[before] != earlier {
        Err(format!("uncommitted: message {} was of another history", number - 1))
    } else if commands[before + 1..place].iter().any(|&command| belongs(command)) {
        Err(format!("gap: message {number} is of command {place}, after command {before}"))
    } else {
        Ok(())
    }
}
