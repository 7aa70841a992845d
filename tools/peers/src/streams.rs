//! The stream under the log beside Aeron: there and back, and one way, by each medium and at each size.

use std::process::Command;
use std::time::Duration;
use std::{env, fmt};

use quorate_peers::{last_line, median};
use serde_json::Value;

use crate::Settings;

/// Names the case of which this program is to play Aeron's turn: its loss generator is set once for a process.
pub(crate) const TURN_VARIABLE: &str = "QUORATE_PEERS_AERON_TURN";
const SIZES: [usize; 3] = [32, 256, 1024];

/// How the bytes travel.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Medium {
    Unicast,
    Multicast,
    /// Aeron's IPC. Its like here is an append to the log, which others on the host may read.
    Memory,
}

/// What both do in turn.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(not(feature = "aeron"), allow(dead_code))]
pub(crate) struct Case {
    pub(crate) floods: bool,
    pub(crate) medium: Medium,
    pub(crate) bytes: usize,
    pub(crate) spins: bool,
    pub(crate) turn: Duration,
}

/// All cases, each with what Quorate and Aeron told in each round; null where one does not take part.
pub(crate) struct Streams(pub(crate) Vec<(Case, Vec<[Value; 2]>)>);

impl Medium {
    const fn name(self) -> &'static str {
        match self {
            Self::Unicast => "unicast",
            Self::Multicast => "multicast",
            Self::Memory => "memory",
        }
    }
}

impl Streams {
    pub(crate) fn new(settings: &Settings) -> Self {
        let Settings { spins, turn, loss, .. } = *settings;
        let mut all = Vec::new();
        for floods in [false, true] {
            for medium in [Medium::Unicast, Medium::Multicast, Medium::Memory] {
                if medium != Medium::Memory || loss == 0.0 {
                    all.extend(
                        SIZES.map(|bytes| (Case { floods, medium, bytes, spins, turn }, vec![])),
                    );
                }
            }
        }
        Self(all)
    }

    /// One more round. `doubts` is told why `quorate-bench` does not believe a turn.
    pub(crate) fn round(
        &mut self,
        settings: &Settings,
        doubts: &mut Vec<String>,
    ) -> Result<(), String> {
        for (number, (case, rounds)) in self.0.iter_mut().enumerate() {
            rounds.push([own_turn(settings, *case, doubts)?, aeron_turn(settings, number)?]);
        }
        Ok(())
    }
}

fn own_turn(settings: &Settings, case: Case, doubts: &mut Vec<String>) -> Result<Value, String> {
    let (bytes, medium, loss) = (case.bytes, case.medium.name(), settings.loss);
    let wait = if case.spins { "spin" } else { "yield" };
    let flags = format!(
        "--payloads {bytes} --media {medium} --loss {loss} --wait {wait} {}",
        settings.one_turn()
    );
    let mut bench = |line: String| settings.bench.run(&line, doubts);
    Ok(match (case.medium, case.floods) {
        (Medium::Memory, false) => Value::Null,
        (Medium::Memory, true) => {
            let told = bench(format!("journal --payloads {bytes}"))?;
            serde_json::json!({"per_second": told["append_ns"]["p50"].as_f64().map(|ns| 1e9 / ns)})
        }
        (_, false) => bench(format!("stream --rates 0 {flags}"))?["streams"][0].take(),
        (_, true) => bench(format!("flood {flags}"))?["floods"][0].take(),
    })
}

fn aeron_turn(settings: &Settings, number: usize) -> Result<Value, String> {
    if !cfg!(feature = "aeron") {
        return Ok(Value::Null);
    }
    let mut command = Command::new(env::current_exe().map_err(|error| error.to_string())?);
    command.args(env::args().skip(1)).env(TURN_VARIABLE, number.to_string());
    if settings.loss > 0.0 {
        // Padding, data, questions and statuses, at both ends: all that `quorate-bench` loses.
        let loss = format!("rate={}|seed={}|recv-msg-mask=0xF", settings.loss, number + 1);
        command.env("AERON_UDP_CHANNEL_INCOMING_INTERCEPTORS", "loss");
        command.env("AERON_UDP_CHANNEL_TRANSPORT_BINDINGS_LOSS_ARGS", loss);
    }
    last_line(&mut command).map_err(|why| format!("Aeron: {why}"))
}

/// Quorate's figure, Aeron's, and the one over the other round by round.
fn cells(rounds: &[[Value; 2]], of: impl Fn(&Value) -> Option<f64>) -> String {
    let [own, other] = [0, 1].map(|who| median(rounds.iter().map(|round| of(&round[who]))));
    let ratio = median(rounds.iter().map(|[own, other]| Some(of(own)? / of(other)?)));
    let cell = |value: Option<f64>, unit| {
        value.map_or("-".to_owned(), |value| format!("{value:.2}{unit}"))
    };
    format!("{:>14}{:>10}{:>10}", cell(own, ""), cell(other, ""), cell(ratio, " x"))
}

impl fmt::Display for Streams {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let heading =
            |what| format!("{:>14}{:>10}{:>10}", format!("{what}: quorate"), "aeron", "ratio");
        let mut last = None;
        for (case, rounds) in &self.0 {
            let (title, units) = match case.floods {
                false => ("there and back, us", ["p50", "p99"]),
                true => ("one way, a second", ["M", "MB"]),
            };
            if last.replace(title) != Some(title) {
                writeln!(f, "\n{title:<24}{}", units.map(heading).concat())?;
            }
            let figure = |told: &Value, unit| match unit {
                "M" => Some(told["per_second"].as_f64()? / 1e6),
                "MB" => Some(told["per_second"].as_f64()? / 1e6 * case.bytes as f64),
                percentile => told["us"][percentile].as_f64(),
            };
            let name = format!("{}, {} bytes", case.medium.name(), case.bytes);
            writeln!(
                f,
                "{name:<24}{}",
                units.map(|unit| cells(rounds, |told| figure(told, unit))).concat()
            )?;
        }
        Ok(())
    }
}
