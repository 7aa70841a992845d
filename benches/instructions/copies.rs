//! Counts the bytes that an operation copies, with valgrind's DHAT. It sees every call of `memcpy` and its
//! relatives, but not the moves of a few words that the compiler inlines.

use std::path::Path;

use serde_json::Value;

use crate::group::{Group, Party, through_gateway};
use crate::numbering::Numbering;
use crate::operations::Operation;

const BYTES: usize = 288;

/// The service echoes each command, so the least possible is twice its size. Each row takes the ring of replies round.
pub(crate) const COPYING: &[Operation] = &[
    Operation {
        name: "leader copies",
        what: "Leader, per command with 32 in flight",
        times: 24_000,
        run: |times| echo(times, 32, Party::Leader),
    },
    Operation {
        name: "follower copies",
        what: "Follower, for the same commands",
        times: 24_000,
        run: |times| echo(times, 32, Party::Follower),
    },
    Operation {
        name: "leader copies, alone",
        what: "Leader, one command at a time",
        times: 20_000,
        run: |times| echo(times, 1, Party::Leader),
    },
    Operation {
        name: "leader copies, gateway",
        what: "Leader, per command of a gateway whose 100 sessions have one in flight each",
        times: 20_000,
        run: |times| through_gateway(&Numbering::echoing(), &[7; BYTES], times, 100, Party::Leader),
    },
];

fn echo(commands: u64, batch: u64, party: Party) {
    Group::new(&Numbering::echoing()).with_commands_of(BYTES).run(commands, batch, party);
}

/// The bytes in DHAT's `report` that were copied inside [`counted`](crate::counted), but not by the network.
pub(crate) fn counted_bytes(report: &Path) -> Option<f64> {
    let report: Value = serde_json::from_slice(&std::fs::read(report).ok()?).ok()?;
    let is_within = |point: &Value, function: &str| {
        let frames = point["fs"].as_array().into_iter().flatten();
        let mut names =
            frames.filter_map(|frame| report["ftbl"][frame.as_u64()? as usize].as_str());
        names.any(|name| name.contains(function))
    };
    let points = report["pps"].as_array()?.iter();
    points
        .filter(|point| is_within(point, "::counted") && !is_within(point, "End::post"))
        .map(|point| point["tb"].as_f64())
        .sum()
}
