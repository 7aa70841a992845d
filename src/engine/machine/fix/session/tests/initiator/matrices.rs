//! An operator's command at each step of each scenario of the order state matrices.

use super::super::matrices::{Step, scenarios};
use super::level_9::line;
use super::{Command, Line};
use crate::fix::record::Stored;
use crate::fix::wire::find_field;
use crate::service::fix_acceptor::Action;

/// How the venue treats the operator's cancels.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Habit {
    Obeys,
    /// It obeys too, but calls a replaced order canceled rather than unknown.
    CallsReplacedCanceled,
    Refuses,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    /// The command comes before this step, and the venue reads its cancels before that one.
    command_at: usize,
    read_at: usize,
    action: Action,
    habit: Habit,
    /// The service names an unanswered replace request rather than the confirmed id.
    names_newest: bool,
}

struct Run {
    line: Line,
    case: Case,
    can_trade: bool,
    status: &'static str,
    /// The ids that the venue has accepted for the order, and the replace requests without a final answer.
    accepted: Vec<&'static str>,
    replacements: Vec<&'static str>,
    /// The requests that have had no answer at all. The venue reads a cancel only after those.
    unread: Vec<&'static str>,
    cancels_read: usize,
}

impl Run {
    fn play(&mut self, step: &Step) {
        self.can_trade = step.can_trade.unwrap_or(self.can_trade);
        if step.is_request {
            self.unread.push(step.id);
            self.replacements.extend((step.kind == "G").then_some(step.id));
        } else {
            self.unread.retain(|id| *id != step.id);
            if step.event == "5" || step.kind == "9" {
                self.replacements.retain(|id| *id != step.id);
            }
            self.accepted.extend((step.event == "5").then_some(step.id));
            // This answer is about another order.
            if step.event != "I" || step.status != "8" {
                self.status = step.status;
            }
        }
        let newest = self.replacements.last().filter(|_| self.case.names_newest);
        let named = newest.or(self.accepted.last()).unwrap();
        self.line.tell(&Command::CancelWith(format!("35=F|11=kill-{named}|41={named}")));
        if step.is_request {
            self.line.send(&[&step.text()]);
        } else {
            self.line.receive_next(&step.text());
        }
    }

    fn next_cancel(&self) -> Option<String> {
        let sent = self.line.cluster.messages().iter().filter_map(|it| Stored::read(&it.bytes));
        let mut ids = sent.filter_map(|it| find_field(it.fields, 11)?.strip_prefix(b"kill-"));
        ids.nth(self.cancels_read).map(|id| String::from_utf8_lossy(id).into_owned())
    }

    /// Returns whether the venue has cancelled the order.
    fn answer(&mut self, named: &str) -> bool {
        self.cancels_read += 1;
        let ids = format!("11=kill-{named}|41={named}");
        let is_known = self.accepted.last() == Some(&named) || self.replacements.contains(&named);
        let is_cancelled = is_known && self.can_trade && self.case.habit != Habit::Refuses;
        let calls_canceled = self.case.habit == Habit::CallsReplacedCanceled;
        let text = if is_cancelled {
            self.can_trade = false;
            self.status = "4";
            format!("35=8|{ids}|150=4|39=4|151=0")
        } else if is_known {
            format!("35=9|{ids}|39={}|434=1|102={}", self.status, 2 * u8::from(self.can_trade))
        } else if calls_canceled && self.accepted.contains(&named) {
            format!("35=9|{ids}|39=4|434=1|102=0")
        } else {
            format!("35=9|{ids}|39=8|434=1|102=1")
        };
        self.line.receive_next(&text);
        // The standard has every replace request answered, also if the order has ended first.
        for id in self.replacements.iter().filter(|id| is_cancelled && **id != named) {
            self.line.receive_next(&format!("35=9|11={id}|41={named}|39=4|434=2|102=0"));
        }
        is_cancelled
    }

    /// `None` while the command has not succeeded, and otherwise whether that was right.
    fn verdict(&mut self) -> Option<bool> {
        self.line.has_succeeded().then_some(!self.can_trade)
    }
}

/// Returns whether the command has succeeded, or else why its result is wrong.
fn run(steps: &[Step], case: Case, level: u64) -> Result<bool, &'static str> {
    let mut run = Run {
        line: line(level, None),
        case,
        can_trade: false,
        status: "8",
        accepted: vec!["X"],
        replacements: Vec::new(),
        unread: Vec::new(),
        cancels_read: 0,
    };
    steps[..case.command_at].iter().for_each(|step| run.play(step));
    run.line.operate(case.action);
    let mut is_cancelled = false;
    for at in case.command_at.. {
        while run.verdict().is_none()
            && at >= case.read_at
            && run.unread.is_empty()
            && let Some(named) = run.next_cancel()
        {
            is_cancelled |= run.answer(&named);
        }
        match run.verdict() {
            Some(true) => return Ok(true),
            Some(false) => return Err("the order can trade after a success"),
            None => {}
        }
        // The firm sends no request after the command, so the scenario ends there.
        let Some(step) = steps.get(at).filter(|step| !step.is_request && !is_cancelled) else {
            break;
        };
        run.play(step);
    }
    // A `fix cancel` cannot follow the order to another id, and a reject does not say how long it lasts.
    let is_provable = !run.can_trade && run.unread.is_empty() && !matches!(run.status, "3" | "6");
    let is_simple = case.action == Action::Kill || steps.iter().all(|step| step.kind != "G");
    // A known limit: a kill fails if its cancel crosses one replace request while a second is pending.
    let is_overtaken = is_cancelled && run.accepted.len() > 1 && !run.replacements.is_empty();
    if is_provable && is_simple && !is_overtaken && case.habit != Habit::Refuses {
        return Err("the command fails although the venue has ended the order");
    }
    Ok(false)
}

fn cases(steps: &[Step]) -> Vec<Case> {
    let has_replace = steps.iter().any(|step| step.kind == "G");
    let mut cases = Vec::new();
    for command_at in 1..=steps.len() {
        let answers = steps[command_at..].iter().take_while(|step| !step.is_request).count();
        for read_at in command_at..=command_at + answers {
            let action = Action::Kill;
            let kill =
                Case { command_at, read_at, action, habit: Habit::Obeys, names_newest: false };
            cases.extend([kill, Case { habit: Habit::Refuses, ..kill }]);
            // A kill follows the order to its next id, so only `fix cancel` meets these.
            let cancel = Case { action: Action::Cancel, ..kill };
            if has_replace && read_at > command_at {
                cases.push(Case { habit: Habit::CallsReplacedCanceled, ..cancel });
                cases.push(Case { names_newest: true, ..cancel });
            }
        }
    }
    cases
}

#[test]
fn command_succeeds_exactly_when_the_standard_says_that_nothing_can_trade() {
    assert_all_scenarios_end_rightly(10);
}

#[test]
fn rules_of_level_9_pass_the_scenarios_too() {
    assert_all_scenarios_end_rightly(9);
}

fn assert_all_scenarios_end_rightly(level: u64) {
    let mut successes = 0;
    let mut faults = std::collections::BTreeMap::new();
    for (name, steps) in scenarios() {
        for case in cases(&steps) {
            match run(&steps, case, level) {
                Ok(has_succeeded) => successes += u32::from(has_succeeded),
                Err(fault) => _ = faults.insert((name, fault), case),
            }
        }
    }
    assert!(faults.is_empty(), "{faults:?}");
    assert!(successes > 300, "{successes}");
}

#[test]
fn rules_of_level_8_fail_the_scenarios_with_a_replacement_or_several_days() {
    for wanted in ["C.1.a", "H.1.a"] {
        let (_, steps) = scenarios().find(|(name, _)| *name == wanted).unwrap();
        let mut results = cases(&steps).into_iter().map(|case| run(&steps, case, 8));
        assert!(results.any(|it| it == Err("the order can trade after a success")), "{wanted}");
    }
}
