//! The simulator campaigns that every change must pass. `cargo test-campaigns` runs them.

#[cfg(test)]
#[cfg(feature = "slow-tests")]
mod pairs;
#[cfg(test)]
#[cfg(feature = "slow-tests")]
mod tests;

use crate::{Plan, run};

/// Consecutive seeds of `quorate simulate`.
pub(crate) struct Campaign {
    pub(crate) name: &'static str,
    /// The first seed, or `None` for seeds that no earlier version of the engine has tried.
    from: Option<u64>,
    seeds: u64,
    flags: &'static str,
}

macro_rules! campaigns {
    ($($name:ident: $from:expr, $seeds:literal, $flags:literal;)*) => {
        pub(crate) const CAMPAIGNS: &[Campaign] = &[
            $(Campaign { name: stringify!($name), from: $from, seeds: $seeds, flags: $flags }),*
        ];

        $(
            #[cfg(feature = "slow-tests")]
            #[test]
            fn $name() {
                tests::passes(stringify!($name));
            }
        )*
    };
}

// Each campaign has its own seeds, because a seed draws the same features under any flags.
campaigns! {
    fixed_seeds: Some(0), 500, "";
    fresh_seeds: None, 50, "--any-coverage";
    short_runs: Some(10_000), 330, "--short --any-coverage";
    two_nodes: Some(20_000), 100, "--nodes 2 --any-coverage";
    quorum_lost_for_good: Some(30_000), 160, "--lose-quorum --short --any-coverage";
    damaged_files_and_clock_steps: Some(40_100), 104, "--host-faults";
    sites: Some(50_000), 30, "--sites";
    tie_breakers: Some(80_000), 30, "--with tie-breakers --any-coverage";
    streams: Some(60_000), 150, "--streams";
    histories: Some(70_000), 208, "--histories";
    typed: Some(90_000), 40, "--typed";
    edges: Some(0), 300, "--edges";
}

impl Campaign {
    /// The flags that run the campaign, or one `third` of it, from 0 to 2.
    pub(crate) fn flags(&self, third: Option<u64>) -> String {
        let from = self.from.unwrap_or_else(fresh_seed);
        let Some(third) = third else {
            return format!("--from {from} --seeds {} {}", self.seeds, self.flags);
        };
        let most = self.seeds.div_ceil(3);
        let seeds = most.min(self.seeds - third * most);
        let flags = self.flags.replace("--any-coverage", "");
        format!("--from {} --seeds {seeds} --any-coverage {flags}", from + third * most)
    }
}

/// A seed that comes from the traces of a few runs. It therefore changes whenever the engine or the
/// simulator behaves differently, and a failure repeats on every machine until it is fixed.
fn fresh_seed() -> u64 {
    let traces = (1..=4).map(|seed| run(&Plan::draw(seed, None), false).trace_hash);
    traces.fold(0, |all, hash| all ^ hash) >> 24
}
