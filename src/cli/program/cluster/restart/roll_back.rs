//! `quorate restart --roll-back`. It protects a quorum that exists, and waits for none that is lost.

use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_admin::group::{GroupStatus, MemberRow};
use quorate_admin::protocol::Request;
use quorate_admin::protocol::response::RestartCheck;
use quorate_admin::terminal::complain;
use quorate_base::error::EXIT_DONE;
use quorate_base::text::escape;
use quorate_data::node::lock::is_locked;
use serde_json::json;

use super::rows::{
    answers, build, instance, list, next, obstacle, row, serves, unsynced, without_install,
};
use super::{POLL_INTERVAL, REPORT_INTERVAL, Restart, SETTLE_TIMEOUT, Setback};
use crate::builds::file::checksum_text;
use crate::builds::offline;
use crate::failure::{Failure, Outcome, print_line};

/// A bad build may crash between its check and the request to restart.
const ATTEMPTS_MAX: usize = 3;

pub(super) fn run(restart: &Restart<'_>) -> Outcome {
    let done = restart.roll_back()?;
    restart.say(
        "to take back the command line, the backups, the gateways and the edges too, run \
         `quorate install --roll-back` on each host",
    );
    let result = json!({"restarted": done, "raised": {}});
    Ok(if restart.args.json { print_line(result) } else { EXIT_DONE })
}

fn build_name(row: &MemberRow) -> String {
    let Some(checksum) = build(row) else {
        return format!("release {}", row.version.as_deref().unwrap_or("unknown"));
    };
    match row.restart.as_ref().and_then(|it| it.build.version.as_ref()) {
        Some(version) => format!("build {checksum} ({version})"),
        None => format!("build {checksum}"),
    }
}

impl Restart<'_> {
    /// The operator may have expected an earlier build.
    fn report_kept(&self, row: &MemberRow) {
        if self.revived.get() == Some(row.node) {
            return self.say(&format!("node {} has started with {}", row.node, build_name(row)));
        }
        complain(&format_args!(
            "warning: node {} keeps {}, because it has not taken the installed one or has gone back \
         already; to go further back, install the earlier build",
            row.node,
            escape::text(&build_name(row))
        ));
    }

    /// Returns the nodes that it has restarted.
    fn roll_back(&self) -> Result<Vec<u16>, Failure> {
        let table = match self.table() {
            Ok(table) => table,
            Err(silence) => match self.revive(silence)? {
                Some(table) => table,
                None => return Ok(Vec::new()),
            },
        };
        let mut left = self.involved(&table)?;
        for row in table.members.iter().filter(|row| left.contains(&row.node) && !answers(row)) {
            let node = row.node;
            self.say(&format!(
                "node {node} does not answer; if it is down, run this on its host too"
            ));
        }
        let mut done = Vec::new();
        self.take_all_back(&table, &mut left, &mut done).map_err(|failure| {
            failure.hint(format_args!("restarted: {}; not gone back: {}", list(&done), list(&left)))
        })?;
        if left.is_empty() {
            return Ok(done);
        }
        let missing = table.members.iter().filter(|row| left.contains(&row.node));
        let names: Vec<_> =
            missing.map(|row| format!("node {} ({})", row.node, row.name)).collect();
        Err(Failure::refused(format!(
            "not every member has gone back; repeat this command on the host of {}",
            names.join(", and of ")
        )))
    }

    /// Changes the build of the local node, which has not answered. Returns its table if it then
    /// starts, and `None` if nothing else is to be done.
    fn revive(&self, silence: Failure) -> Result<Option<GroupStatus>, Failure> {
        let Some(settings) = self.target.settings() else {
            return Err(silence.hint("to take back a node that is down, run this on its host"));
        };
        let node = settings.node.id.0;
        let unit = offline::roll_back(&self.args.node.config, self.args.keep_results)
            .map_err(|why| Failure::refused(silence).hint(why))?;
        self.say(&format!("node {node} does not answer; its unit now starts the previous build"));
        self.revived.set(Some(node));
        let is_finished = !self.args.cluster && !is_locked(&settings.node.data_dir);
        let start = format!("unless it starts by itself, run `systemctl restart {unit}`");
        if is_finished {
            self.say(&start);
            return Ok(None);
        }
        self.answering(node);
        self.table().map(Some).map_err(|_| {
            let others = if self.args.cluster { ", here or on the other hosts" } else { "" };
            Failure::refused(format!("node {node} has not started yet; {start}"))
                .hint(format_args!("then repeat this command{others}"))
        })
    }

    /// The nodes that do not answer stay in `left`.
    fn take_all_back(
        &self,
        table: &GroupStatus,
        left: &mut Vec<u16>,
        done: &mut Vec<u16>,
    ) -> Result<(), Failure> {
        // One refusal stops everything, because builds with different rules would diverge.
        let mut checks = Vec::new();
        for row in table.members.iter().filter(|row| left.contains(&row.node) && answers(row)) {
            match self.check_previous(row) {
                Ok(check) => checks.push((row.node, check)),
                Err(Setback::Silent(_)) => {}
                Err(Setback::Refused(failure)) => return Err(failure),
            }
        }
        for node in without_install(&checks, true) {
            complain(&format_args!(
                "warning: node {node} keeps its build, because the last `install` has missed its host"
            ));
            left.retain(|other| *other != node);
        }
        let mut untried = left.clone();
        // The silent members come one after the other, and share one wait.
        let mut has_waited = false;
        while !untried.is_empty() {
            let now = self.table().unwrap_or_else(|_| table.clone());
            let Some(node) = next(&now, &untried) else { break };
            untried.retain(|other| *other != node);
            let is_silent = !row(&now, node).is_ok_and(answers);
            if is_silent && has_waited {
                continue;
            }
            let result = self.take_back(node);
            has_waited = is_silent && result.is_err();
            match result {
                Ok(has_restarted) => {
                    left.retain(|other| *other != node);
                    done.extend(has_restarted.then_some(node));
                }
                Err(Setback::Silent(why)) => complain(&format_args!("warning: {why}")),
                Err(Setback::Refused(failure)) => return Err(failure),
            }
        }
        // The check of a later build begins at the second newest snapshot.
        for node in done.iter().filter(|_| self.args.keep_results) {
            if self.ask(*node, Request::CheckKeepResults).is_err() {
                self.say(&format!(
                    "before the next `install`, run `quorate snapshot` on node {node}"
                ));
            }
        }
        Ok(())
    }

    fn check_previous(&self, row: &MemberRow) -> Result<RestartCheck, Setback> {
        let node = row.node;
        if instance(row).is_none() {
            return Err(Setback::Refused(Failure::refused(format!(
                "node {node} keeps no builds, because it is embedded in a program; on each host, \
                 put the old program back, and restart without --roll-back"
            ))));
        }
        let keeps_results = self.args.keep_results;
        self.ask(
            node,
            if keeps_results { Request::CheckKeepResults } else { Request::CheckRollBack },
        )
    }

    /// The node's row. A node that has just crashed gets the time to start again.
    pub(super) fn answering(&self, node: u16) -> Option<MemberRow> {
        let begin = Instant::now();
        loop {
            let mut rows = self.table().into_iter().flat_map(|table| table.members);
            let found = rows.find(|row| row.node == node && answers(row));
            if found.is_some() || begin.elapsed() >= self.patience() {
                return found;
            }
            sleep(POLL_INTERVAL);
        }
    }

    /// Returns whether the node had to restart for it.
    pub(super) fn take_back(&self, node: u16) -> Result<bool, Setback> {
        let is_local = self.target.settings().is_some_and(|it| it.node.id.0 == node);
        match self.ask_to_go_back(node) {
            Err(Setback::Silent(why)) if is_local => match self.revive(why) {
                Ok(Some(_)) => self.ask_to_go_back(node),
                Ok(None) => Ok(false),
                Err(failure) => Err(Setback::Refused(failure)),
            },
            result => result,
        }
    }

    fn ask_to_go_back(&self, node: u16) -> Result<bool, Setback> {
        let silent = |why| Setback::Silent(Failure::refused(format!("node {node} {why}")));
        for _ in 0..ATTEMPTS_MAX {
            let before = self.answering(node).ok_or_else(|| silent("does not answer"))?;
            let check = self.check_previous(&before)?;
            if check.same_build && !self.gains_from_restart(&before) {
                self.report_kept(&before);
                return Ok(false);
            }
            let table = self.turn(node, true)?;
            self.say(&format!("restarting node {node} ({})", before.name));
            self.request(&before).map_err(Setback::Silent)?;
            let after = self.await_previous(&before, &table).map_err(Setback::Silent)?;
            if check.next.is_some_and(|next| build(&after) == Some(&checksum_text(next))) {
                if check.same_build {
                    self.report_kept(&after);
                } else {
                    self.say(&format!("node {node} has gone back to {}", build_name(&after)));
                }
                return Ok(true);
            }
        }
        Err(silent("starts the new build again"))
    }

    /// For a node that runs the previous build already. It reports a failed build until it restarts.
    fn gains_from_restart(&self, row: &MemberRow) -> bool {
        let has_failed = row.restart.as_ref().is_some_and(|it| it.failure.is_some());
        let is_safe = |table| obstacle(&table, &[row.node], true, false).is_none();
        has_failed && self.table().is_ok_and(is_safe)
    }

    /// Waits until a new process of the node answers, and is synced if the cluster serves.
    fn await_previous(
        &self,
        before: &MemberRow,
        earlier: &GroupStatus,
    ) -> Result<MemberRow, Failure> {
        let node = before.node;
        let begin = Instant::now();
        let mut served_at = serves(earlier).then_some(begin);
        let mut reports = 1;
        while begin.elapsed() < Duration::from_secs(self.args.wait) {
            // During an outage, a node that keeps crashing must not hold up the others.
            if !earlier.quorum && served_at.is_none() && begin.elapsed() >= SETTLE_TIMEOUT {
                return Err(Failure::refused(format!("node {node} has not come back yet")));
            }
            sleep(POLL_INTERVAL);
            if begin.elapsed() >= REPORT_INTERVAL * reports {
                reports += 1;
                self.say(&format!("waiting for node {node} to come back"));
            }
            let Ok(table) = self.table() else { continue };
            let now = row(&table, node)?;
            if serves(&table) {
                served_at = Some(Instant::now());
            }
            // An election is no lost quorum.
            let is_lost = served_at.is_none_or(|at| at.elapsed() >= SETTLE_TIMEOUT);
            let restart = now.restart.clone().unwrap_or_default();
            if !answers(now) {
                if let Some(why) = restart.failure {
                    return Err(super::not_restarted(node, &why));
                }
            } else if instance(now) == instance(before) {
                if !restart.under_way {
                    self.request(before)?;
                }
            } else if is_lost || (unsynced(now).is_none() && !restart.on_trial) {
                return Ok(now.clone());
            }
        }
        Err(Failure::refused(format!("node {node} has not come back within {} s", self.args.wait)))
    }
}
