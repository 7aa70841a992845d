//! The same simulation with resting orders, replace chains and batch cancels. Once `fix cancel` or
//! `fix kill` has succeeded, no order from before that command may ever be live at the venue.

use core::ops::Range;

use super::super::PLANTED;
use super::super::book::Book;
use super::super::dealer::Style;
use super::{Command, STEPS, Totals, World, venue};
use crate::fix::PlantedBug;
use crate::service::fix_acceptor::Action;

const SEEDS: Range<u64> = 1000..1010;
/// The search for a planted bug ends at its first finding.
const PLANTED_SEEDS: Range<u64> = 1000..1100;
/// A seed this much higher runs at feature level 9, with a venue that plays the order state matrices.
const TO_LEVEL_9: u64 = 2000;

/// How often the interesting cases have occurred.
#[derive(Debug, Default)]
struct Reached {
    successes: u64,
    successes_after_loss: u64,
    replaced: u64,
    batches: u64,
}

impl World<'_> {
    pub(super) fn trade(&mut self) {
        self.execute(self.trader, Command::Trade(self.sent.len() as u64));
        self.sent.push(("D", self.cluster.now()));
    }

    fn run_dealer(mut self, style: Style, reached: &mut Reached) -> Result<(), String> {
        let has_standard_answers = self.upgraded_claim.is_some();
        self.venue.book =
            Some(if has_standard_answers { Book::with_scenarios() } else { Book::default() });
        self.finalize();
        self.execute(self.trader, Command::Deal(style));
        self.recover()?;
        self.cluster.replicate();
        let mut ended_before = 0;
        let mut has_lost = false;
        for _ in 0..STEPS {
            match self.rng.range(0..200) {
                0..4 => self.operate(Action::Cancel),
                4..6 => self.operate(Action::Kill),
                6 => self.lose_site(),
                7..10 => self.reconnect(),
                _ => self.step(),
            }
            let sessions = &self.cluster.state().sessions;
            has_lost |= sessions.is_unreconciled(venue());
            let finished =
                self.awaited.take_if(|it| !sessions.initiator.is_unfinished(venue(), it.0));
            if let Some((_, covered)) = finished {
                ended_before = covered;
                reached.successes += 1;
                reached.successes_after_loss += u64::from(has_lost);
            }
            let live = &self.venue.book.as_ref().unwrap().live;
            if let Some(order) = live.range(..ended_before).next() {
                let records = self.newest_records();
                return Err(format!("order {order:?} is live after a success: {records}"));
            }
            if finished.is_some() {
                self.operate(Action::Resume);
            }
        }
        self.cluster.apply(|it| it.restart().unwrap());
        let book = self.venue.book.as_ref().unwrap();
        reached.replaced += book.replaced;
        reached.batches += book.batches;
        self.faults.pop().map_or(Ok(()), Err)
    }

    /// Gives the session the time and the gateways to log on, if it has no connection.
    fn reconnect(&mut self) {
        for _ in 0..10 {
            if !self.cluster.state().sessions.is_logged_on(venue()) {
                for at in 0..self.gateways.len() {
                    self.kill(at);
                    self.cut(at);
                    self.expire(at);
                }
                self.wait(2000..3000);
                self.start();
            }
            self.drain();
        }
    }
}

fn simulate(style: Style, bug: Option<PlantedBug>) -> Result<Reached, String> {
    PLANTED.set(bug);
    let mut reached = Reached::default();
    let seeds = if bug.is_some() { PLANTED_SEEDS } else { SEEDS };
    let offsets: &[u64] = match bug {
        None => &[0, TO_LEVEL_9],
        Some(PlantedBug::GuessAnswers) => &[TO_LEVEL_9],
        Some(_) => &[0],
    };
    for seed in seeds.flat_map(|seed| offsets.iter().map(move |offset| seed + offset)) {
        let result = World::new(seed, &mut Totals::default()).run_dealer(style, &mut reached);
        result.map_err(|why| format!("seed {seed}, {style:?}: {why}"))?;
    }
    Ok(reached)
}

#[test]
fn success_leaves_no_covered_order_live_at_the_venue() {
    for style in [Style::Trusting, Style::Cautious, Style::Counting, Style::Batching] {
        let reached = simulate(style, None).unwrap_or_else(|why| panic!("{why}"));
        let counts = [reached.successes, reached.successes_after_loss, reached.replaced];
        assert!(counts.iter().all(|&count| count >= 5), "{style:?}: {reached:?}");
        assert_eq!(reached.batches > 0, style == Style::Batching);
    }
}

#[test]
fn checker_finds_a_success_without_evidence() {
    for (style, bug) in [
        (Style::Batching, PlantedBug::GuessCancels),
        (Style::Counting, PlantedBug::ForgetLoss),
        (Style::Cautious, PlantedBug::TrustUnknownOrder),
        (Style::Trusting, PlantedBug::TrustUnknownOrder),
        (Style::Cautious, PlantedBug::GuessAnswers),
    ] {
        let found = simulate(style, Some(bug)).err().unwrap_or_default();
        assert!(found.contains("is live after a success"), "{bug:?}: {found}");
    }
}
