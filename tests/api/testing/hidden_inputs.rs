//! `Simulation` finds what a typed service takes from its process, and timers that it forgets.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{SystemTime, UNIX_EPOCH};

use quorate::testing::{Cause, Simulation};
use quorate::typed::prelude::*;

const SWEEP: u64 = 7;

#[derive(Serialize, Deserialize, Clone)]
struct Limit {
    shares: u64,
    note: Since<2, String>,
}

/// A service whose command sets an account's limit to `$limit`. A timer counts while `$rearms`.
macro_rules! risk {
    (|$this:pat_param, $cx:pat_param, $account:pat_param| $limit:expr, $rearms:expr) => {{
        state! {
            struct Risk {
                limits: Map<u8, Limit>,
                sweeps: Cell<u64>,
                commands: Cell<u64>,
                recent: Queue<u8>,
            }
        }
        impl Machine for Risk {
            const NAME: &'static str = "risk";
            type Command = u8;
            type Reply = ();
            type Error = ();
            type Query = ();
            type Answer = ();
            type Event = ();

            fn apply(&mut self, cx: &mut Cx<'_, Self>, account: u8) -> Result<(), ()> {
                if self.limits.is_empty() {
                    cx.schedule(SWEEP, Duration::from_millis(100));
                }
                let shares = {
                    let ($this, $cx, $account) = (&*self, &*cx, account);
                    $limit
                };
                self.limits.insert(account, Limit { shares, note: Since::default() });
                self.commands.update(|count| *count += 1);
                self.recent.push_back(account);
                if self.recent.len() > 2 {
                    self.recent.pop_front();
                }
                Ok(())
            }
            fn timer(&mut self, cx: &mut Cx<'_, Self>, id: u64) {
                self.sweeps.update(|count| *count += 1);
                if *self.sweeps.get() < $rearms {
                    cx.schedule(id, Duration::from_millis(100));
                }
            }
            fn query(&self, (): ()) {}
        }
        Simulation::new(Risk::default).workload(|_| 3).timer_invariant(|risk, timers| {
            risk.limits.is_empty() || timers.scheduled(SWEEP).is_some()
        })
    }};
}

#[track_caller]
fn assert_finds<S: quorate::Service + 'static>(
    simulation: &Simulation<S>,
    cause: Cause,
    words: &[&str],
) {
    let failure = simulation.run([0]).unwrap_err();
    assert_eq!(failure.cause, cause, "{failure}");
    assert!(
        words.iter().all(|word| failure.detail.contains(word)),
        "expected {words:?}: {failure}"
    );
}

#[test]
fn comparison_with_the_wall_clock_is_found_with_the_key_and_both_values() {
    // 2096, in seconds.
    let expiry = risk!(
        |_, _, _| if UNIX_EPOCH.elapsed().unwrap().as_secs() < 4_000_000_000 { 50 } else { 0 },
        u64::MAX
    );
    let values =
        r#"state.limits[3] is {"shares":0,"note":null} instead of {"shares":50,"note":null}"#;
    assert_finds(&expiry, Cause::Nondeterminism, &["reads the wall clock", "2100-01-02", values]);
}

#[test]
fn static_cache_is_found() {
    static CACHE: Mutex<BTreeMap<u8, u64>> = Mutex::new(BTreeMap::new());
    let cached = risk!(
        |risk, _, account| *CACHE.lock().unwrap().entry(account).or_insert(*risk.commands.get()),
        u64::MAX
    );
    let values = r#"instead of {"shares":0,"note":null}"#;
    assert_finds(
        &cached,
        Cause::Nondeterminism,
        &["`static`", "restart", "state.limits[3]", values],
    );
}

#[test]
fn timer_that_is_not_set_again_is_found() {
    let forgetful = risk!(|_, _, _| 1, 3);
    assert_finds(&forgetful, Cause::Invariant, &["after timer 7 fires", "no timer is pending"]);
}

#[test]
fn two_instances_that_differ_are_compared_by_key() {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let counted = risk!(|_, _, _| NEXT.fetch_add(1, Relaxed), u64::MAX);
    assert_finds(&counted, Cause::Nondeterminism, &[r#"state.limits[3] is {"shares":"#]);
}

#[test]
fn statics_and_clocks_that_change_no_result_are_not_accused() {
    static CONFIGURED: AtomicU64 = AtomicU64::new(0);
    static LAST_CALL: Mutex<Option<SystemTime>> = Mutex::new(None);
    CONFIGURED.store(50, Relaxed);
    let correct = risk!(
        |_, cx, _| {
            *LAST_CALL.lock().unwrap() = Some(SystemTime::now());
            CONFIGURED.load(Relaxed)
                + SystemTime::from(cx.time).duration_since(UNIX_EPOCH).unwrap().as_secs()
        },
        u64::MAX
    );
    let summary = correct.run(0..2).unwrap();
    assert_eq!((summary.fresh_replays, summary.skipped), (5, vec![]));
}

#[test]
fn fresh_process_that_crashes_is_reported_and_accuses_nobody() {
    static PARENT: AtomicU64 = AtomicU64::new(0);
    PARENT.store(std::process::id().into(), Relaxed);
    let bound = risk!(
        |_, _, _| if PARENT.load(Relaxed) == u64::from(std::process::id()) {
            1
        } else {
            std::process::exit(1)
        },
        u64::MAX
    );
    let summary = bound.run([0]).unwrap();
    assert!(summary.fresh_replays == 0 && summary.skipped[0].contains("crashed"), "{summary:?}");
}
