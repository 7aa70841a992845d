//! The keys of a running node: a guard for each of its sockets, new keys for both, and a word about what they refuse.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crossbeam_channel::{Sender, bounded};
use serde_json::{Value, json};

use super::certificate_reload::CertificateDesk;
use crate::link::SharedWords;
use crate::runtime::config::Settings;
use crate::runtime::node::NodeError;
use crate::runtime::security::key_file::{first_number, read_keys};
use crate::runtime::telemetry::event_sink::EventSink;
use crate::stream::guard::{Guard, KeyRefusal, KeyRefusals};
use crate::stream::keys::{KeyKind, Keyring};
use crate::types::Nanos;

/// Shortest time between two lines about refused datagrams, ns.
const TELL_NS: u64 = 60 * Nanos::SECOND;

/// What control knows of the keys.
#[derive(Debug)]
pub(crate) struct KeyDesk {
    /// Where they are kept; none: the group has no keys.
    file: Option<PathBuf>,
    /// By which nodes know each other on connections.
    pub(crate) certificates: CertificateDesk,
    /// Of the control port.
    pub(crate) guard: Guard,
    /// Set from outside to have the key file read again.
    wanted: Arc<AtomicBool>,
    /// To the guard of the core.
    to_core: Sender<Keyring>,
    /// How many refusals were told of.
    told: u64,
    tell_at: Nanos,
}

impl KeyDesk {
    /// Reads the keys; returns the guard of the core too.
    ///
    /// # Errors
    /// The key file cannot be used, or the data directory cannot be written.
    pub(crate) fn open(
        settings: &Settings,
        wanted: &Arc<AtomicBool>,
    ) -> Result<(Self, Guard), NodeError> {
        let (group, file) = (settings.group.id, settings.keys.file.clone());
        let (keys, first) = match &file {
            None => (None, 0),
            Some(path) => {
                let keys = read_keys(path, &KeyKind::ALL).map_err(NodeError::Keys)?;
                let first = first_number(&settings.node.data_dir);
                let action = "numbering datagrams";
                let first = first.map_err(|error| NodeError::Host { action, error })?;
                (Some(keys), first)
            }
        };
        let certificates = CertificateDesk::open(settings).map_err(NodeError::Certificates)?;
        let (to_core, core) = bounded(1);
        // Without keys none come later either, and the core is spared the look.
        let core = Guard::new(group, keys.clone(), first, keys.is_some().then_some(core));
        let guard = Guard::new(group, keys, first, None);
        let (wanted, tell_at) = (Arc::clone(wanted), Nanos(0));
        Ok((Self { file, certificates, guard, wanted, to_core, told: 0, tell_at }, core))
    }

    /// Reads the key file again if that was wanted from outside.
    pub(crate) fn look(&mut self, events: &mut EventSink) {
        if self.wanted.swap(false, Ordering::AcqRel) {
            self.reload(events);
        }
    }

    /// Reads the key file again, and says what came of it. The answer is for whoever asked.
    pub(crate) fn reload(&mut self, events: &mut EventSink) -> Value {
        match self.renew() {
            Ok(in_use) => {
                let [group, client] = KeyKind::ALL.map(|kind| &in_use[kind.name()]);
                let until = &in_use["certificate_until"];
                let text = format!(
                    "keys in use: group {group}, client {client}; certificate until {until}"
                );
                events.line(1195, &text);
                in_use
            }
            Err(why) => {
                events.line(1195, &format!("the keys stay as they are: {why}"));
                json!({"error": why})
            }
        }
    }

    /// Hands the keys of the file to both guards, and the certificate to the lane. Nothing changes when they cannot be used.
    fn renew(&mut self) -> Result<Value, String> {
        let Some(path) = &self.file else {
            return Err("keys.file is not set: turning keys on takes a restart".to_owned());
        };
        let keys = read_keys(path, &KeyKind::ALL).map_err(|error| error.to_string())?;
        let fresh = self.certificates.fresh()?;
        if self.to_core.try_send(keys.clone()).is_err() {
            return Err("the core has not taken the last keys yet: try again".to_owned());
        }
        self.guard.set_keys(keys);
        self.certificates.use_now(fresh);
        Ok(json!({
            "group": self.ids(KeyKind::Group), "client": self.ids(KeyKind::Client),
            "certificate_until": self.certificates.json(),
        }))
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

    /// A line about what was refused since the last one: at once for the first, then at most one a minute.
    pub(crate) fn line(&mut self, now: Nanos, words: &SharedWords) -> Option<String> {
        let [data, control] = self.refused(words);
        let all = data.iter().chain(&control).sum();
        if all == self.told || now < self.tell_at {
            return None;
        }
        (self.told, self.tell_at) = (all, now.plus(TELL_NS));
        let of = |refusal: KeyRefusal| data[refusal as usize] + control[refusal as usize];
        let known = if self.guard.is_keyed() { "" } else { " (this node has no keys)" };
        Some(format!(
            "datagrams are refused that no key of this group vouches for: so far {} without a tag, {} with an unknown key{known}, \
             {} with a wrong tag, {} sent again",
            of(KeyRefusal::Untagged),
            of(KeyRefusal::UnknownKey),
            of(KeyRefusal::WrongTag),
            of(KeyRefusal::Replayed),
        ))
    }

    /// For `quorate status`.
    pub(crate) fn json(&self, words: &SharedWords) -> Value {
        let [data, control] = self.refused(words).map(|refused| {
            let counts = KeyRefusal::ALL.iter().zip(refused);
            let counts = counts.map(|(refusal, count)| (refusal.name().to_owned(), count.into()));
            Value::Object(counts.collect())
        });
        json!({
            "keyed": self.guard.is_keyed(),
            "group": self.ids(KeyKind::Group), "client": self.ids(KeyKind::Client),
            "refused": {"data": data, "control": control},
            "certificate_until": self.certificates.json(),
        })
    }
}
