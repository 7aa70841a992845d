//! The states of the installed build, and the build that each event selects.

/// Two files have the same number if they have the same content.
pub(super) type Build = usize;

/// A file that holds a build.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Slot {
    Installed,
    Serving,
    Previous,
    Replaced,
}

/// What has become of the installed build.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum State {
    /// The node's unit starts it.
    Serving,
    Staged,
    /// It has had its chance, or is having it now.
    Tried,
    /// An operator has rolled back from it.
    Declined,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    /// A start that may change the build, unlike that after a boot or a single crash.
    Start,
    Restart,
    RollBack,
}

/// The build that `install` keeps for `install --roll-back`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Kept {
    /// The one that it has kept before.
    Unchanged,
    /// The one that it replaces.
    Outgoing,
    /// The one that it installs.
    Incoming,
}

/// What the files say. `None` is a missing file.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Facts {
    pub(super) installed: Option<Build>,
    /// The program that `install` has replaced.
    pub(super) replaced: Option<Build>,
    pub(super) serving: Option<Build>,
    pub(super) previous: Option<Build>,
    pub(super) is_tried: bool,
    /// The installed build has halted its node during its trial.
    pub(super) has_halted: bool,
    pub(super) is_declined: bool,
}

impl Facts {
    pub(super) fn state(self) -> State {
        if self.is_declined && self.other().is_some() {
            State::Declined
        } else if self.serving.is_none() || self.serving == self.installed {
            State::Serving
        } else if self.is_tried || self.has_halted || self.installed.is_none() {
            State::Tried
        } else {
            State::Staged
        }
    }

    /// `None` if there is no build to go back to.
    pub(super) fn select(self, event: Event) -> Option<Slot> {
        match (event, self.state()) {
            (Event::Start, State::Staged)
            | (Event::Restart, State::Serving | State::Staged | State::Tried) => {
                Some(Slot::Installed)
            }
            (Event::Start, _) => Some(Slot::Serving),
            (Event::RollBack, _) if self.is_put_back() => Some(Slot::Installed),
            // A node with a new disk has kept no earlier build, but its host has.
            (Event::RollBack, _) => self.other().or(self.replaced.map(|_| Slot::Replaced)),
            (Event::Restart, State::Declined) => self.other(),
        }
    }

    /// `install --roll-back` must lead to the same build as a roll-back of the node.
    pub(super) fn kept_by_install(self, incoming: Build) -> Kept {
        let has_no_copy = self.serving.is_none() && self.replaced.is_none();
        if (Self { installed: Some(incoming), ..self }).is_put_back() {
            Kept::Incoming
        } else if self.serving == self.installed || has_no_copy {
            Kept::Outgoing
        } else {
            // A build that was only staged, or was rolled back, is none to go back to.
            Kept::Unchanged
        }
    }

    /// Whether root has installed the earlier build again. Going further back would undo two installations.
    fn is_put_back(self) -> bool {
        self.installed.is_some() && [self.previous, self.replaced].contains(&self.installed)
    }

    /// The newest kept build that is not the installed one.
    fn other(self) -> Option<Slot> {
        let kept = [(Slot::Serving, self.serving), (Slot::Previous, self.previous)];
        let found = kept.into_iter().find(|(_, build)| build.is_some() && *build != self.installed);
        found.map(|(slot, _)| slot)
    }
}

#[cfg(test)]
mod sequences;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_event_selects_its_build() {
        // The builds that are installed, replaced, serving and previous; then those for each event.
        for (case, files, mark, expected) in [
            ("first", "1-1-", "", "11-"),
            ("staged", "3221", "", "332"),
            ("failed", "3221", "tried", "232"),
            ("rolled out", "3232", "tried", "332"),
            ("half rolled back", "3232", "declined", "322"),
            ("rolled back", "3222", "declined", "222"),
            ("never taken", "3221", "declined", "222"),
            ("never taken, and put back", "2221", "", "222"),
            ("old build installed", "2332", "", "222"),
            ("new disk", "323-", "", "332"),
            ("new disk, rolled back", "322-", "declined", "222"),
            ("deleted", "--21", "", "2-2"),
        ] {
            let build = |index: usize| files[index..=index].parse().ok();
            let facts = Facts {
                installed: build(0),
                replaced: build(1),
                serving: build(2),
                previous: build(3),
                is_tried: mark == "tried",
                has_halted: false,
                is_declined: mark == "declined",
            };
            let select = |event| match facts.select(event) {
                Some(Slot::Installed) => &files[..1],
                Some(Slot::Replaced) => &files[1..2],
                Some(Slot::Serving) => &files[2..3],
                Some(Slot::Previous) => &files[3..],
                None => "-",
            };
            let selected = [Event::Start, Event::Restart, Event::RollBack].map(select);
            assert_eq!(selected.concat(), expected, "{case}");
        }
    }
}
