//! Reloads the gateway file on SIGHUP, and when it has changed.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use super::TICK;
use super::config::GatewayConfig;
use super::reload::GatewayHandle;
use quorate_base::text::escape;
use quorate_machine::fix::file::{GatewayError, read};

/// A change is read when the file has stayed the same for this long.
const SETTLE: Duration = Duration::from_secs(1);
/// A refused file is tried again this often, because the fault may be in a file that it names.
const RETRY: Duration = Duration::from_secs(5);

/// Differs after each change of a file.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Stamp {
    file: (u64, u64),
    bytes: u64,
    changed_at: (i64, i64),
}

impl Stamp {
    fn of(path: &Path) -> Option<Self> {
        let it = fs::metadata(path).ok()?;
        let (file, changed_at) = ((it.dev(), it.ino()), (it.ctime(), it.ctime_nsec()));
        Some(Self { file, bytes: it.len(), changed_at })
    }
}

/// What the gateway file contained at one time.
pub(super) struct Edition {
    stamp: Option<Stamp>,
    text: String,
    comp_ids: Vec<String>,
}

impl Edition {
    pub(super) fn load(path: &Path) -> Result<(Self, GatewayConfig), GatewayError> {
        let stamp = Stamp::of(path);
        let text = read(path, quorate_base::text::read_to_string)?;
        let config = GatewayConfig::parse(&text, path)?;
        let comp_ids = config.counterparties.iter().map(|party| party.comp_id.clone()).collect();
        Ok((Self { stamp, text, comp_ids }, config))
    }

    /// The first part of a TOML file is often valid too. A file that was renamed into place is whole.
    fn may_be_truncated(&self, earlier: &Self) -> bool {
        let (text, before) = (self.text.trim_end(), earlier.text.trim_end());
        let is_prefix = text.len() < before.len() && before.starts_with(text);
        let lacks_last = self.comp_ids.len() < earlier.comp_ids.len()
            && earlier.comp_ids.last().is_some_and(|last| !self.comp_ids.contains(last));
        self.stamp.map(|it| it.file) == earlier.stamp.map(|it| it.file) && (is_prefix || lacks_last)
    }
}

pub(super) struct Watcher<'a> {
    pub(super) path: &'a Path,
    pub(super) gateway: GatewayHandle,
    /// The edition that the gateway uses.
    pub(super) current: Edition,
}

impl Watcher<'_> {
    pub(super) fn run(mut self, hangup: &AtomicBool, stop: &AtomicBool) {
        let (mut seen, mut due) = (self.current.stamp, None);
        let mut problem = None;
        while !stop.load(Relaxed) {
            thread::sleep(2 * TICK);
            let (is_asked, stamp) = (hangup.swap(false, Relaxed), Stamp::of(self.path));
            if stamp != seen {
                (seen, due, problem) = (stamp, Some(Instant::now() + SETTLE), None);
            }
            if is_asked || due.is_some_and(|due| due <= Instant::now()) {
                let found = self.reload(seen, is_asked).err().map(|error| error.to_string());
                if let Some(why) = found.as_ref().filter(|_| is_asked || found != problem) {
                    self.gateway.report_failure(why);
                }
                (due, problem) = (found.is_some().then(|| Instant::now() + RETRY), found);
            }
        }
    }

    fn reload(&mut self, seen: Option<Stamp>, is_asked: bool) -> Result<(), GatewayError> {
        let wrong = |reason: &str| Err(GatewayError::new(escape::path(self.path), reason));
        let (edition, mut config) = Edition::load(self.path)?;
        if Stamp::of(self.path) != seen {
            return wrong("the file changed while it was read");
        }
        if !is_asked && edition.may_be_truncated(&self.current) {
            return wrong(
                "the end of the file is gone; if it is complete, send the gateway SIGHUP",
            );
        }
        let running = self.gateway.0.roster();
        (config.metrics, config.node) = (running.config.metrics, running.config.node);
        self.gateway.replace(config)?;
        self.current = edition;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word stands for a counterparty, and what follows its first letter for its keys.
    fn edition(text: &str, inode: u64) -> Edition {
        let stamp = Stamp { file: (1, inode), bytes: 0, changed_at: (0, 0) };
        let comp_ids = text.split_whitespace().map(|word| word[..1].to_owned()).collect();
        Edition { stamp: Some(stamp), text: text.to_owned(), comp_ids }
    }

    #[test]
    fn file_that_lost_its_end_in_place_is_suspected() {
        let before = edition("A=1 B=2 C=30\n", 7);
        for text in ["A=1 B=2 C=3", "A=1 B=2\n", "A=5 B=2", "A=1"] {
            assert!(edition(text, 7).may_be_truncated(&before), "{text}");
            assert!(!edition(text, 8).may_be_truncated(&before), "{text}");
        }
        for text in ["A=1 B=2 C=30", "A=1 C=30", "A=1 B=2 C=4", "A=1 B=2 D=30", "A=1 B=2 C=30 D"] {
            assert!(!edition(text, 7).may_be_truncated(&before), "{text}");
        }
    }
}
