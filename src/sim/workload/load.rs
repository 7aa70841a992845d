//! How much work a run's clients bring, and how much room the nodes have for it.

use crate::features::Feature;
use crate::world::plan::Plan;
use quorate_base::limits::{REPLY_CHUNK_BYTES, SESSION_IN_FLIGHT_MAX};
use quorate_base::types::Nanos;
use quorate_machine::session::{SessionLimits, StateLimits};

/// The most clients of a run with the ledger.
pub(crate) const CLIENTS_MAX: usize = 10;
/// The most commands in a batch.
pub(crate) const BATCH_COMMANDS_MAX: u64 = 4;
/// From this bit on, a command's number may state its cost in microseconds.
pub(crate) const STATED_COST_SHIFT: u32 = 40;

const KIB: usize = 1024;
/// The limit on a reply without its padding. The replies to a whole batch fit.
const REPLY_BYTES_MAX: usize = 64;
/// Room for the longest replies to all unanswered commands of a guest's clients.
const GUEST_REPLY_SPACE_BYTES: usize = 36 << 20;
/// The sessions that faults may leave behind, if those outlast the run.
const ABANDONED_MAX: u64 = 12;
/// The longest time that a node needs to apply all commands of a run, ns.
const WORK_NS_MAX: u64 = 3 * Nanos::SECOND;

/// The costs and sizes of a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Load {
    /// By client: the service's time for each of its commands, ns.
    pub(crate) cost_ns: [u64; CLIENTS_MAX],
    /// Each command takes the time that its number states instead. No seed sets it.
    pub(crate) states_costs: bool,
    /// The core reads its clock after every entry.
    pub(crate) times_each_entry: bool,
    /// A reply or an answer has fewer bytes of padding than this.
    pub(crate) padding_bytes: usize,
    /// The event handler's time for one event during the faults, ns.
    pub(crate) handler_ns: u64,
    /// The events of every command, or 0 if only some commands emit one.
    pub(crate) event_burst: u64,
    pub(crate) sessions_max: usize,
    pub(crate) identity_sessions_max: Option<u16>,
    pub(crate) anonymous_sessions_max: Option<u16>,
    pub(crate) reply_bytes_total: usize,
    pub(crate) session_reply_bytes: usize,
    pub(crate) timers_max: usize,
    pub(crate) events_max: usize,
    /// The length of a large answer, in a run that has some.
    pub(crate) large_answer_bytes: usize,
    /// The receive buffer of each socket.
    pub(crate) socket_bytes: usize,
}

impl Default for Load {
    /// Commands take no time, and nothing runs short.
    fn default() -> Self {
        let limits = StateLimits::default();
        Self {
            cost_ns: [0; CLIENTS_MAX],
            states_costs: false,
            times_each_entry: true,
            padding_bytes: 0,
            handler_ns: 0,
            event_burst: 0,
            sessions_max: 32,
            identity_sessions_max: None,
            anonymous_sessions_max: None,
            reply_bytes_total: 64 * KIB,
            session_reply_bytes: 16 * KIB,
            timers_max: limits.timers_max,
            events_max: limits.events_max,
            large_answer_bytes: 0,
            socket_bytes: 1024 * KIB,
        }
    }
}

impl Load {
    /// Nodes restart so often in a short run that clearing larger tables would dominate its time.
    pub(crate) const fn shrink_for_short_run(&mut self) {
        self.timers_max = 512;
        self.events_max = 512;
    }

    pub(crate) const fn reply_bytes_max(&self) -> usize {
        REPLY_BYTES_MAX + self.padding_bytes + self.large_answer_bytes
    }

    /// The most reply space that one request takes.
    pub(crate) const fn reply_charge_max(&self) -> usize {
        let padding_bytes = if self.large_answer_bytes > 0 {
            self.padding_bytes * BATCH_COMMANDS_MAX as usize
        } else {
            self.padding_bytes
        };
        (REPLY_BYTES_MAX + padding_bytes).next_multiple_of(REPLY_CHUNK_BYTES)
    }
}

impl Plan {
    /// The initial limits of the replicated state.
    pub(crate) fn state_limits(&self) -> StateLimits {
        let load = &self.load;
        let sessions = SessionLimits {
            sessions_max: load.sessions_max,
            in_flight_max: self.in_flight,
            ..SessionLimits::default()
        };
        if self.guest.is_some() {
            let sessions = SessionLimits { reply_bytes_total: GUEST_REPLY_SPACE_BYTES, ..sessions };
            return StateLimits { sessions, ..StateLimits::default() };
        }
        StateLimits {
            sessions: SessionLimits {
                reply_bytes_total: load.reply_bytes_total,
                session_reply_bytes: load.session_reply_bytes,
                ..sessions
            },
            reply_bytes_max: load.reply_bytes_max(),
            timers_max: load.timers_max,
            events_max: load.events_max,
        }
    }

    /// The window of this client's gateway, if it is so small that a few commands fill it, or even one.
    pub(crate) fn gateway_window_bytes(&self, client: usize) -> Option<u64> {
        let is_small = self.has_gateway(client)
            && (self.uses(Feature::LongCommands) || self.uses(Feature::SmallMemory))
            && !self.uses(Feature::LargeAnswers)
            && self.chance("small-gateway-window", 75);
        is_small.then(|| self.pick("gateway-window", &[1, 2, 8]) * KIB as u64)
    }

    /// Whether a fault may leave one more session behind, after the clients have started `sessions`.
    pub(crate) fn may_abandon_session(&self, sessions: u64) -> bool {
        let expire_soon = self.session_timeout_ns <= Nanos::SECOND;
        sessions < self.clients as u64 + ABANDONED_MAX * if expire_soon { 3 } else { 1 }
    }

    /// Whether a script ends the run, and not the number of commands.
    fn is_scripted(&self) -> bool {
        self.uses(Feature::Streams) || self.uses(Feature::Histories)
    }

    /// Keeps the number of all commands, and so the run's CPU time, within `total`.
    fn limit_commands(&mut self, total: u64) {
        if !self.is_scripted() {
            self.commands = self.commands.min(total / self.clients as u64);
        }
    }

    pub(crate) fn set_up_crowd(&mut self) {
        let before = self.clients as u64;
        self.clients = self.pick("crowd-size", &[6, CLIENTS_MAX]);
        if !self.is_scripted() {
            self.in_flight = self.pick("crowd-in-flight", &[4, 16, 64, SESSION_IN_FLIGHT_MAX]);
        }
        if self.is_scripted() || self.uses(Feature::Quiet) {
            // Each client must send several commands within the deadline of a phase.
            self.think_ns = (self.think_ns * self.clients as u64 / before).min(Nanos::SECOND);
        } else {
            self.think_ns = self.pick("crowd-think", &[2, 5, 15]) * Nanos::MILLISECOND;
            self.chaos_ns = self.chaos_ns.min(3 * Nanos::SECOND);
        }
        self.limit_commands(2_000);
    }

    pub(crate) fn set_up_costs(&mut self) {
        const COSTS_US: [u64; 5] = [0, 50, 200, 1_000, 3_000];
        // A script's clients never stop, so they must leave the service time to catch up.
        let choices = if self.is_scripted() { 3 } else { COSTS_US.len() as u64 };
        let mut random = self.random("command-costs");
        let is_uniform = self.chance("uniform-cost", 35);
        let highest = 1 + random.below(choices - 1).max(random.below(choices - 1));
        for (client, cost_ns) in self.load.cost_ns.iter_mut().enumerate() {
            let index = if is_uniform || client == 0 { highest } else { random.below(highest + 1) };
            *cost_ns = COSTS_US[index as usize] * Nanos::MICROSECOND;
        }
        self.load.times_each_entry = self.chance("time-each-entry", 30);
        let mean_ns = self.load.cost_ns[..self.clients].iter().sum::<u64>() / self.clients as u64;
        self.limit_commands(WORK_NS_MAX / mean_ns);
    }

    pub(crate) fn set_up_long_commands(&mut self) {
        let bytes = self.pick("long-command-bytes", &[1_000, 4_000, 8_000]);
        self.command_bytes_max = self.command_bytes_max.max(bytes);
        self.limit_commands(2_000_000 / bytes as u64);
    }

    pub(crate) fn set_up_long_replies(&mut self) {
        self.load.padding_bytes = self.pick("reply-padding", &[200, 1_500, 6_000]);
        self.load.reply_bytes_total = self.pick("reply-space", &[32, 64, 512]) * KIB;
        self.load.session_reply_bytes = self.pick("session-reply-space", &[16, 32]) * KIB;
        self.limit_commands(3_000_000 / self.load.padding_bytes as u64);
    }

    /// One such answer exceeds a channel's share of the smallest pool, and needs the pool's reserve.
    pub(crate) fn set_up_large_answers(&mut self) {
        self.load.large_answer_bytes = 280 * KIB;
        self.limit_commands(800);
    }

    pub(crate) fn set_up_slow_handler(&mut self) {
        self.load.events_max = self.pick("events-max", &[4, 16, 64, 512]);
        self.load.timers_max = self.pick("timers-max", &[4, 512]);
        let choices: &[u64] =
            if self.is_scripted() { &[500] } else { &[500, 5_000, 50_000, 1_500_000] };
        self.load.handler_ns = self.pick("handler-time", choices) * Nanos::MICROSECOND;
        // The smallest queue would take one command at a time, and the largest would seldom fill.
        let may_burst = (16..=64).contains(&self.load.events_max) && !self.is_scripted();
        if may_burst && self.chance("event-bursts", 75) {
            self.load.event_burst = 5;
        }
    }

    /// Every client and a gateway's second session fit, but few sessions that are left behind.
    pub(crate) fn set_up_few_sessions(&mut self) {
        self.load.sessions_max = self.clients + self.pick("spare-sessions", &[2, 4]);
        self.load.identity_sessions_max = Some(self.pick("identity-sessions", &[1, 2, 2]));
        // With two spare places, the table is full first.
        self.load.anonymous_sessions_max = Some(self.clients as u16 + 3);
        self.shorten_session_timeout();
    }

    pub(crate) fn set_up_small_buffers(&mut self) {
        self.load.socket_bytes = self.pick("socket-buffer", &[16, 64]) * KIB;
    }
}
