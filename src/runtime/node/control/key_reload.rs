//! The keys of a running node: authenticates the control port, reloads the keys of both ports, and reports refusals.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crossbeam_channel::{Sender, bounded};
use serde_json::{Value, json};

use super::certificate_reload::CertificateHandler;
use crate::link::SharedWords;
use crate::runtime::admin::commands::invalid;
use crate::runtime::admin::status::{self, Counts};
use crate::runtime::config::Settings;
use crate::runtime::environment::error::NodeError;
use crate::runtime::security::key_file::{first_number, first_probe_number, read_keys};
use crate::runtime::telemetry::event_sink::{EventCode, EventSink, Severity};
use crate::stream::guard::{Guard, KeyRefusal, KeyRefusals};
use crate::stream::keys::{KeyKind, Keyring};
use crate::types::Nanos;

/// Shortest time between two lines about refused datagrams, ns.
const REPORT_NS: u64 = 60 * Nanos::SECOND;

/// What control knows of the keys.
#[derive(Debug)]
pub(crate) struct KeyHandler {
    /// Where they are kept; none: the group has no keys.
    file: Option<PathBuf>,
    /// By which nodes know each other on connections.
    pub(crate) certificates: CertificateHandler,
    /// Of the control port.
    pub(crate) guard: Guard,
    /// Set from outside to have the key file read again.
    wanted: Arc<AtomicBool>,
    /// To the guard of the core.
    to_core: Sender<Keyring>,
    /// The number of refusals at the last report.
    reported: u64,
    report_at: Nanos,
}

impl KeyHandler {
    /// Reads the keys; returns the guard of the core too.
    ///
    /// # Errors
    /// The key file cannot be used, or the data directory cannot be written.
    pub(crate) fn open(
        settings: &Settings,
        wanted: &Arc<AtomicBool>,
    ) -> Result<(Self, Guard), NodeError> {
        Self::numbered(settings, wanted, first_number)
    }

    /// For polling the other members of a stopped node. See [`first_probe_number`].
    pub(crate) fn for_probe(settings: &Settings) -> Result<Self, NodeError> {
        Ok(Self::numbered(settings, &Arc::default(), first_probe_number)?.0)
    }

    fn numbered(
        settings: &Settings,
        wanted: &Arc<AtomicBool>,
        first_number: fn(&Path) -> std::io::Result<u64>,
    ) -> Result<(Self, Guard), NodeError> {
        let (group, file) = (settings.group.id, settings.keys.file.clone());
        let (keys, first) = match &file {
            None => (None, 0),
            Some(path) => {
                let keys = read_keys(path, &KeyKind::ALL).map_err(NodeError::Keys)?;
                let first = first_number(&settings.node.data_dir);
                let action = "reserving datagram counters";
                let first = first.map_err(|error| NodeError::Host { action, error })?;
                (Some(keys), first)
            }
        };
        let certificates = CertificateHandler::open(settings).map_err(NodeError::Certificates)?;
        let (to_core, core) = bounded(1);
        // Without keys none come later either, and the core is spared the look.
        let core = Guard::new(group, keys.clone(), first, keys.is_some().then_some(core));
        let guard = Guard::new(group, keys, first, None);
        let (wanted, report_at) = (Arc::clone(wanted), Nanos(0));
        Ok((Self { file, certificates, guard, wanted, to_core, reported: 0, report_at }, core))
    }

    /// Reads the key file again if that was wanted from outside.
    pub(crate) fn look(&mut self, events: &mut EventSink) {
        if self.wanted.swap(false, Ordering::AcqRel) {
            self.reload(events);
        }
    }

    /// Reloads the key and certificate files, reports the result, and returns the answer to `reload-keys`.
    pub(crate) fn reload(&mut self, events: &mut EventSink) -> Value {
        if let Err(why) = self.renew() {
            let text = format!("cannot reload the keys, so the old ones stay in use: {why}");
            events.emit_as(Severity::Warning, EventCode::KEYS_RELOADED, text, invalid(&why));
            return invalid(why);
        }
        let ([group, client], until) = (
            [KeyKind::Group, KeyKind::Client].map(|kind| self.ids(kind)),
            self.certificates.expiry(),
        );
        let certificate = until.as_ref().map(|until| format!("; certificate valid until {until}"));
        let certificate = certificate.unwrap_or_default();
        let text = format!("reloaded the keys: group {group:?}, client {client:?}{certificate}");
        let in_use = json!({"group": group, "client": client, "certificate_until": until});
        events.emit(EventCode::KEYS_RELOADED, text, in_use.clone());
        in_use
    }

    /// Hands the keys of the file to both guards, and the certificate to the lane. Nothing changes when they cannot be used.
    fn renew(&mut self) -> Result<(), String> {
        let Some(path) = &self.file else {
            return Err("keys.file is not set; set it and restart the node".to_owned());
        };
        let keys = read_keys(path, &KeyKind::ALL).map_err(|error| error.to_string())?;
        let fresh = self.certificates.fresh()?;
        if self.to_core.try_send(keys.clone()).is_err() {
            return Err("the previous reload is still in progress; try again".to_owned());
        }
        self.guard.set_keys(keys);
        self.certificates.use_now(fresh);
        Ok(())
    }

    /// Numbers of the keys of a kind that are in use, the one that signs first.
    fn ids(&self, kind: KeyKind) -> Vec<u8> {
        let keys = self.guard.keys().into_iter();
        keys.flat_map(|keys| keys.of(kind)).map(|key| key.id).collect()
    }

    /// Datagrams that were refused at the data port and at the control port.
    fn refused(&self, words: &SharedWords) -> [KeyRefusals; 2] {
        let data = [
            &words.refused_untagged,
            &words.refused_unknown_key,
            &words.refused_wrong_tag,
            &words.refused_replayed,
        ];
        let mut data = data.map(|word| word.load(Ordering::Relaxed));
        data[KeyRefusal::Replayed as usize] += words.clients_replayed.load(Ordering::Relaxed);
        [data, self.guard.refusals()]
    }

    /// Reports new refusals: the first at once, later ones at most once a minute.
    pub(crate) fn report_refusals(
        &mut self,
        now: Nanos,
        words: &SharedWords,
        events: &mut EventSink,
    ) {
        let [data, control] = self.refused(words);
        let total = data.iter().chain(&control).sum();
        if total == self.reported || now < self.report_at {
            return;
        }
        (self.reported, self.report_at) = (total, now.plus(REPORT_NS));
        let both: KeyRefusals = core::array::from_fn(|why| data[why] + control[why]);
        let no_keys = if self.guard.is_keyed() { "" } else { " (this node has no keys)" };
        let text = format!(
            "refused unauthenticated datagrams: so far {} without a MAC, {} with an unknown \
             key{no_keys}, {} with a wrong MAC, {} replayed",
            both[KeyRefusal::Untagged as usize],
            both[KeyRefusal::UnknownKey as usize],
            both[KeyRefusal::WrongTag as usize],
            both[KeyRefusal::Replayed as usize],
        );
        events.emit(EventCode::UNAUTHENTICATED_DATAGRAMS, text, counts(both).into());
    }

    pub(crate) fn status(&self, words: &SharedWords) -> status::Keys {
        let [data, control] = self.refused(words).map(counts);
        status::Keys {
            keyed: self.guard.is_keyed(),
            group: self.ids(KeyKind::Group),
            client: self.ids(KeyKind::Client),
            refused: status::KeyRefusals { data, control },
            certificate_until: self.certificates.expiry(),
        }
    }
}

fn counts(refusals: KeyRefusals) -> Counts {
    let counts = KeyRefusal::ALL.iter().zip(refusals);
    counts.map(|(why, count)| (why.name().to_owned(), count.into())).collect()
}
