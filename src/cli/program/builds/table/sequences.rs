//! Runs the table through every short sequence of commands and failures on one host.

use std::collections::HashSet;

use super::{Build, Event, Facts, Kept, Slot};

const BUILDS: Build = 4;
const STEPS: usize = 7;
const BAD_BUILD_RETURNS: &str = "the printed roll-back installs a build that the node had given up";
const HALTED_BUILD_RETURNS: &str = "a start runs a build that has halted";

/// A planted fault, which the search must find.
#[derive(Clone, Copy, PartialEq)]
enum Flaw {
    InstallKeepsOutgoing,
    HaltIsForgotten,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Trial {
    Serves,
    Fails,
    Halts,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Install(Build),
    PutBack,
    RollBack,
    Restart(Trial),
    Start(Trial),
    /// The build that has served fails too, as it does on a log that has diverged.
    OldBuildFails,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Host {
    files: Facts,
    /// The installed file has halted the node, and no operator has asked for it since.
    is_unwanted: bool,
}

impl Host {
    fn select(&self, event: Event) -> Option<Build> {
        match self.files.select(event)? {
            Slot::Installed => self.files.installed,
            Slot::Serving => self.files.serving,
            Slot::Previous => self.files.previous,
            Slot::Replaced => self.files.replaced,
        }
    }

    /// The marks name a file, so a new file has none.
    fn write(&mut self, build: Option<Build>) {
        if build != self.files.installed {
            let unmarked =
                Facts { is_tried: false, has_halted: false, is_declined: false, ..self.files };
            *self = Self { files: Facts { installed: build, ..unmarked }, is_unwanted: false };
        }
    }

    fn install(&mut self, build: Build, flaw: Option<Flaw>) {
        let files = &mut self.files;
        match files.kept_by_install(build) {
            _ if files.installed == Some(build) => {}
            Kept::Incoming if flaw == Some(Flaw::InstallKeepsOutgoing) => {
                files.replaced =
                    files.installed.filter(|_| files.installed == files.serving).or(files.replaced);
            }
            Kept::Incoming => files.replaced = Some(build),
            Kept::Outgoing => files.replaced = files.installed,
            Kept::Unchanged => {}
        }
        self.write(Some(build));
    }

    fn run(&mut self, event: Event, trial: Trial, flaw: Option<Flaw>) {
        let next = self.select(event);
        if next == self.files.serving {
            return;
        }
        self.files.is_tried = true;
        self.files.has_halted |= trial == Trial::Halts && flaw != Some(Flaw::HaltIsForgotten);
        self.is_unwanted = trial == Trial::Halts;
        if trial == Trial::Serves {
            if next != self.files.previous {
                self.files.previous = self.files.serving;
            }
            self.files.serving = next;
        }
    }

    fn after(mut self, step: Step, flaw: Option<Flaw>) -> Self {
        match step {
            Step::Install(build) => self.install(build, flaw),
            Step::PutBack => self.write(self.files.replaced.or(self.files.installed)),
            Step::RollBack => {
                if let Some(build) = self.select(Event::RollBack) {
                    self.files.is_declined |= self.files.installed != Some(build);
                    self.files.serving = Some(build);
                }
            }
            Step::Restart(trial) => self.run(Event::Restart, trial, flaw),
            Step::Start(trial) => self.run(Event::Start, trial, flaw),
            Step::OldBuildFails => self.files.is_tried = false,
        }
        self
    }

    fn broken(self, flaw: Option<Flaw>) -> Option<&'static str> {
        if self.is_unwanted && self.select(Event::Start) != self.files.serving {
            return Some(HALTED_BUILD_RETURNS);
        }
        let target = self.select(Event::RollBack)?;
        let advised = self.after(Step::RollBack, flaw).after(Step::PutBack, flaw);
        let next = advised.select(Event::Restart);
        let has_left =
            next != Some(target) && [self.files.serving, self.files.installed].contains(&next);
        let is_installed = advised.files.installed != Some(target)
            && advised.files.installed == self.files.serving;
        (has_left || is_installed).then_some(BAD_BUILD_RETURNS)
    }
}

fn first_fault(flaw: Option<Flaw>) -> Option<(&'static str, Vec<Step>)> {
    let trials = [Trial::Serves, Trial::Fails, Trial::Halts];
    let mut steps = vec![Step::PutBack, Step::RollBack, Step::OldBuildFails];
    steps.extend((0..BUILDS).map(Step::Install));
    steps.extend(trials.map(Step::Restart).into_iter().chain(trials.map(Step::Start)));
    let files = Facts {
        installed: Some(0),
        replaced: None,
        serving: Some(0),
        previous: None,
        is_tried: false,
        has_halted: false,
        is_declined: false,
    };
    let mut seen = HashSet::new();
    let mut hosts = vec![(Host { files, is_unwanted: false }, Vec::new())];
    for _ in 0..STEPS {
        for (host, path) in core::mem::take(&mut hosts) {
            for step in &steps {
                let next = host.after(*step, flaw);
                let path = [path.as_slice(), &[*step]].concat();
                if let Some(fault) = next.broken(flaw) {
                    return Some((fault, path));
                }
                hosts.extend(seen.insert(next).then_some((next, path)));
            }
        }
    }
    None
}

#[test]
fn printed_roll_back_keeps_its_build_and_a_halted_build_stays_out() {
    let fault = first_fault(None);
    assert!(fault.is_none(), "{fault:?}");
}

#[test]
fn search_finds_the_planted_bugs() {
    let found = |flaw| first_fault(Some(flaw)).map(|(fault, _)| fault);
    assert_eq!(found(Flaw::InstallKeepsOutgoing), Some(BAD_BUILD_RETURNS));
    assert_eq!(found(Flaw::HaltIsForgotten), Some(HALTED_BUILD_RETURNS));
}
