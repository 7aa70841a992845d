//! The edge's side of the ledger. It is saved before the edge acts alone and sent to the leader
//! whenever they are connected.

use std::fs;
use std::io::ErrorKind;

use super::{EdgeAgent, EdgeOptions};
use crate::api::fields::ledger_in;
use quorate_base::frame::crc::crc32c;
use quorate_base::frame::locations::{Body, LedgerRecord, Ordered, Record};
use quorate_base::types::Nanos;
use quorate_handoff::{EdgeFrame, Ledger, Side, Token};
use quorate_io::clock::wall_time;
use quorate_sdk::security::key_file::replace;

/// The ledger file in the edge's data directory: a log record in hexadecimal, and its checksum.
const NAME: &str = "edge.ledger";

fn text(record: &Record) -> String {
    format!("{} {:08x}\n", hex::encode(record.payload()), crc32c(0, record.payload()))
}

fn parse(found: &str) -> Option<LedgerRecord> {
    let record = Record::read(&hex::decode(found.split_once(' ')?.0).ok()?).ok()?;
    ledger_in(&record).copied().filter(|_| text(&record) == found)
}

/// Reads the saved ledger, or starts a new one. No decision depends on it, so it may be missing.
pub(super) fn read_ledger(options: &EdgeOptions, tell: &mut dyn FnMut(&str)) -> Ledger {
    let path = options.data_dir.join(NAME);
    let found = fs::read_to_string(&path);
    let record = found.as_deref().ok().and_then(parse);
    if record.is_none() && !found.is_err_and(|error| error.kind() == ErrorKind::NotFound) {
        tell(&format!("cannot read {}; starting a new ledger", path.display()));
    }
    Ledger::new(Side::Edge, record)
}

impl EdgeAgent<'_> {
    /// Records in the ledger that the modules run with this token, or are about to.
    pub(super) fn note(&mut self, now: Nanos, token: Option<Token>) {
        if !self.ledger.acts(wall_time(), token) {
            return;
        }
        let path = self.options.data_dir.join(NAME);
        // The state file already records that the edge acts alone. The ledger only adds the times,
        // so a failure to save it must not hold up the modules.
        if let Err(error) =
            replace(&path.with_extension("new"), &path, &text(&self.ledger_record()))
        {
            (self.tell)(&format!("{}: {error}", path.display()));
        }
        self.tell_ledger(now);
    }

    pub(super) fn tell_ledger(&mut self, now: Nanos) {
        let frame = EdgeFrame::Record(Box::new(self.ledger_record()));
        if let Some((_, line)) = &mut self.link
            && let Err(error) = line.say(&frame)
        {
            self.lost(now, &error);
        }
    }

    fn ledger_record(&self) -> Record {
        let body = Body::Ledger(self.ledger.record());
        Record::new(self.options.location, Ordered::default(), &body).expect("it has an id")
    }
}
