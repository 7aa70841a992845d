//! The demo's simulated devices. Each module logs when it starts and stops, on which side, and with
//! which token.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use quorate_handoff::Token;

/// Both sides' file of drivers, for a module that does nothing else.
const MODULE: &str = r#"
say() { echo "$SIDE $MODULE_ID $1 $(cat "$MODULE_TOKEN_FILE")" >> "$ACTS"; }
trap 'say stops; exit 0' TERM
say starts
echo "quorate: ready"
while :; do sleep 1 & wait $!; done
"#;

/// Writes the drivers of one side into the folder, and returns the file.
pub(super) fn drivers(folder: &Path, side: &str) -> io::Result<PathBuf> {
    let mut text = String::new();
    let acts = toml::Value::String(acts(folder).display().to_string());
    writeln!(text, "[device]\ncommand = [\"/bin/sh\", \"-c\", '''{MODULE}''']")
        .and_then(|()| writeln!(text, "environment = {{ SIDE = \"{side}\", ACTS = {acts} }}"))
        .map_err(io::Error::other)?;
    let file = folder.join(format!("{side}-drivers.toml"));
    fs::write(&file, text)?;
    Ok(file)
}

fn acts(folder: &Path) -> PathBuf {
    folder.join("devices")
}

/// Something that a module did.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Act {
    pub(super) side: String,
    pub(super) module: String,
    pub(super) starts: bool,
    pub(super) token: Token,
}

/// What was done to the devices so far.
#[derive(Debug, Default)]
pub(super) struct Devices {
    /// In order.
    pub(super) acts: Vec<Act>,
    /// Lines that were read.
    lines: usize,
}

impl Devices {
    /// What is new since the last time.
    pub(super) fn look(&mut self, folder: &Path) -> Vec<Act> {
        let text = fs::read_to_string(acts(folder)).unwrap_or_default();
        // The last line may not be whole yet.
        let whole = text.rsplit_once('\n').map_or("", |(whole, _)| whole);
        let new: Vec<_> = whole.lines().skip(self.lines).filter_map(act).collect();
        self.lines = whole.lines().count();
        self.acts.extend(new.iter().cloned());
        new
    }

    /// That side was killed: it had no time to write down that it stops.
    pub(super) fn forget(&mut self, side: &str) {
        self.acts.retain(|act| act.side != side);
    }

    /// Who drives each module, with which token: one side at most, except while they cannot talk.
    pub(super) fn drivers(&self) -> BTreeMap<(&str, &str), Token> {
        let mut drivers = BTreeMap::new();
        for act in &self.acts {
            let who = (&*act.module, &*act.side);
            if act.starts {
                drivers.insert(who, act.token);
            } else {
                drivers.remove(&who);
            }
        }
        drivers
    }

    /// Whether that side alone drives so many modules.
    pub(super) fn is_driven_by(&self, side: &str, modules: usize) -> bool {
        let drivers = self.drivers();
        drivers.len() == modules && drivers.keys().all(|(_, driver)| *driver == side)
    }
}

fn act(line: &str) -> Option<Act> {
    let mut words = line.split(' ');
    let (side, module) = (words.next()?.to_owned(), words.next()?.to_owned());
    let starts = words.next()? == "starts";
    Some(Act { side, module, starts, token: words.next()?.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_drives_a_device_is_whoever_started_and_has_not_stopped() {
        let mut devices = Devices::default();
        let lines = [
            "edge lamp starts 5.granted.1",
            "group lamp starts 5.failover.2",
            "edge lamp stops 5.autonomous.1",
            "group lamp stops 5.failover.2",
        ];
        let driven = lines.map(|line| {
            devices.acts.extend(act(line));
            ["edge", "group"].map(|side| devices.is_driven_by(side, 1))
        });
        assert_eq!(driven, [[true, false], [false, false], [false, true], [false, false]]);
        assert!(act("edge lamp starts ").is_none());
    }
}
