//! The keys of a running node: authenticates and encrypts the control port, reloads the keys of both ports, and reports refusals.

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crossbeam_channel::{Receiver, Sender, bounded};
use zerocopy::FromBytes;

use super::certificates::{CertificateError, CertificateHandler};
use super::encryption::{EncryptionSwitch, PeerMode};
use crate::node::answer::answer;
use quorate_admin::protocol::response::KeysInUse;
use quorate_admin::protocol::{Answer, Refusal, Response};
use quorate_admin::status::{self, Counts};
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_assembly::key_exchange::KeyStep;
use quorate_base::frame::levels::Capability;
use quorate_base::link::SharedWords;
use quorate_base::types::{GroupId, Nanos, NodeId};
use quorate_control::message::is_ours;
use quorate_io::net::cipher::{Cipher, Port, is_encrypted};
use quorate_sdk::config::Settings;
use quorate_sdk::environment::error::NodeError;
use quorate_sdk::security::key_file::{
    KeyFileError, NotWritable, behind_links, check_writable, first_number, first_probe_number,
    read_keys, write_keys,
};
use quorate_transport::auth::authenticator::{Authenticator, ControlMac, KeyRefusal, KeyRefusals};
use quorate_transport::auth::keys::{Encryption, KeyKind, Keyring};

/// Shortest time between two events about refused datagrams, ns.
const REPORT_NS: u64 = 60 * Nanos::SECOND;

const CANNOT_ENCRYPT: &str = "the key file turns encryption on, but this transport cannot encrypt; run \
     `quorate key encryption off`";

const NO_KEY_FILE: &str = "keys.file is not set; set it and restart the node";

/// Why a node cannot reload or replace its keys.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyError {
    #[error("{NO_KEY_FILE}")]
    NotConfigured,
    #[error(transparent)]
    File(#[from] KeyFileError),
    #[error(transparent)]
    NotWritable(#[from] NotWritable),
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    #[error("{CANNOT_ENCRYPT}")]
    CannotEncrypt,
}

#[derive(Debug)]
pub(crate) struct KeyHandler {
    /// The setting `keys.file`. `None` if the cluster has no keys.
    file: Option<PathBuf>,
    pub(crate) certificates: CertificateHandler,
    /// Authenticates the datagrams of the control port.
    pub(crate) guard: Authenticator,
    group: GroupId,
    /// Encrypts the datagrams of the control port. `None` without keys.
    cipher: Option<Cipher>,
    switch: EncryptionSwitch,
    /// The core's network can encrypt.
    can_encrypt: bool,
    /// A custom transport may wrap that network, and would hide from the core which credential a datagram has.
    is_custom: bool,
    /// The feature level that the log uses. It is 0 until that is known.
    level: u64,
    /// Set from outside to have the key file read again.
    reload_requested: Arc<AtomicBool>,
    /// Carries reloaded keys to the core's authenticator.
    to_core: Sender<Keyring>,
    /// To withdraw keys that the core has not taken yet.
    untaken: Receiver<Keyring>,
    /// The number of refusals at the last report.
    reported: u64,
    report_at: Nanos,
}

impl KeyHandler {
    /// Reads the keys. Also returns the authenticator for the core's network.
    ///
    /// # Errors
    /// The key file cannot be used, or the data directory cannot be written.
    pub(crate) fn open(
        settings: &Settings,
        reload_requested: &Arc<AtomicBool>,
        can_encrypt: bool,
        is_custom: bool,
    ) -> Result<(Self, Authenticator), NodeError> {
        let (handler, core) = Self::numbered(settings, reload_requested, first_number)?;
        if handler.switch.configured && !can_encrypt {
            let error = io::Error::new(io::ErrorKind::Unsupported, CANNOT_ENCRYPT);
            return Err(NodeError::Host { action: "opening the network", error });
        }
        Ok((Self { can_encrypt, is_custom, ..handler }, core))
    }

    /// For polling the other members of a stopped node. See [`first_probe_number`].
    pub(crate) fn for_probe(settings: &Settings) -> Result<Self, NodeError> {
        Ok(Self::numbered(settings, &Arc::default(), first_probe_number)?.0)
    }

    fn numbered(
        settings: &Settings,
        reload_requested: &Arc<AtomicBool>,
        first_number: fn(&Path) -> io::Result<u64>,
    ) -> Result<(Self, Authenticator), NodeError> {
        let (group, file) = (settings.group.id, settings.keys.file.clone());
        let (keys, first) = match &file {
            None => (None, 0),
            Some(path) => {
                let keys = read_keys(path, &KeyKind::ALL).map_err(NodeError::Keys)?;
                let first = first_number(&settings.node.data_dir);
                let action = "reserving datagram counters in the data directory";
                let first = first.map_err(|error| NodeError::Host { action, error })?;
                (Some(keys), first)
            }
        };
        let certificates = CertificateHandler::open(settings).map_err(NodeError::Certificates)?;
        let (to_core, untaken) = bounded(1);
        // A node without keys cannot load any later, so its core need not poll the channel.
        let core =
            Authenticator::new(group, keys.clone(), first, keys.is_some().then(|| untaken.clone()));
        let port = Port::Control(settings.node.id);
        let handler = Self {
            file,
            certificates,
            group,
            cipher: keys.as_ref().map(|keys| Cipher::new(group, port, keys)),
            switch: EncryptionSwitch::new(
                keys.as_ref().map_or(Encryption::Off, Keyring::encryption),
            ),
            guard: Authenticator::new(group, keys, first, None),
            can_encrypt: false,
            is_custom: false,
            level: 0,
            reload_requested: Arc::clone(reload_requested),
            to_core,
            untaken,
            reported: 0,
            report_at: Nanos(0),
        };
        Ok((handler, core))
    }

    /// Adds the MAC to a control datagram of node `own`, and encrypts it if the mode says so.
    pub(crate) fn protect(&mut self, own: NodeId, datagram: &mut Vec<u8>) {
        self.guard.append(own, datagram);
        // A node that does not know the level yet must assume that its peers refuse plain datagrams.
        let encrypts =
            self.switch.mode() != Encryption::Off || (self.level == 0 && self.has_no_choice());
        if let Some(cipher) = &mut self.cipher
            && encrypts
        {
            cipher.set_configured(self.switch.configured);
            *datagram = cipher.encrypted(KeyKind::Group, datagram);
        }
    }

    /// Whether the feature level decides on encryption, because the key file does not.
    pub(crate) fn has_no_choice(&self) -> bool {
        self.guard.keys().is_some_and(|keys| keys.chosen_encryption().is_none())
    }

    /// Whether this node starts to encrypt at the newest feature level.
    pub(crate) fn encrypts_by_default(&self) -> bool {
        self.can_encrypt && self.has_no_choice()
    }

    pub(crate) const fn has_short_envelope(&self) -> bool {
        !self.is_custom && Capability::ShortEnvelope.is_enabled_at(self.level)
    }

    /// Writes the default into the key file, so that the tools and the client files that come from it encrypt from their
    /// first datagram on. A file that cannot be written is left alone, because the node encrypts all the same.
    fn record_default(&mut self) -> Option<()> {
        let path = behind_links(self.file.as_deref()?);
        let _lock = lock_directory(&path).ok()?;
        let mut stored = read_keys(&path, &KeyKind::ALL).ok()?;
        if stored.chosen_encryption().is_none() {
            self.check_writable().ok()?;
            stored.choose_encryption(true);
            write_keys(&path, &stored).ok()?;
        }
        // Other changes of the file wait for the operator's reload.
        let mut keys = self.guard.keys()?.clone();
        keys.choose_encryption(stored.chosen_encryption()?);
        self.guard.set_keys(keys);
        Some(())
    }

    /// Follows a change of the key file or of the feature level.
    fn configure(&mut self) {
        let chosen = self.guard.keys().map_or(Some(false), Keyring::chosen_encryption);
        let by_default = self.can_encrypt && Capability::ShortEnvelope.is_enabled_at(self.level);
        self.switch.configured = chosen.unwrap_or(by_default);
        self.send_to_core();
    }

    /// Undoes [`KeyHandler::protect`], or counts why the datagram is refused. See [`Authenticator::strip`].
    /// Only a member at its listed address influences the encryption mode.
    pub(crate) fn admit<'a>(
        &mut self,
        now: Nanos,
        datagram: &'a mut [u8],
        is_elsewhere: impl FnOnce(NodeId) -> bool,
        is_listed: impl FnOnce(NodeId) -> bool,
    ) -> Option<&'a [u8]> {
        let decrypted = self.decrypt(now, datagram);
        let (signed, mode) = decrypted.map_err(|why| self.guard.count_refusal(why)).ok()?;
        let group = self.group;
        let message = self.guard.strip(signed, |bytes| is_ours(bytes, group), is_elsewhere)?;
        if is_ours(message, group)
            && let Ok((_, tag)) = ControlMac::ref_from_suffix(signed)
            && self.guard.is_keyed()
            && is_listed(NodeId(tag.node.get()))
        {
            self.switch.hear(now, NodeId(tag.node.get()), mode);
        }
        Some(message)
    }

    fn decrypt<'a>(
        &mut self,
        now: Nanos,
        datagram: &'a mut [u8],
    ) -> Result<(&'a [u8], PeerMode), KeyRefusal> {
        if !is_encrypted(datagram) {
            let allowed = self.switch.mode() != Encryption::Required;
            return allowed.then_some((&*datagram, PeerMode::Plain)).ok_or(KeyRefusal::Untagged);
        }
        let cipher = self.cipher.as_mut().ok_or(KeyRefusal::UnknownKey)?;
        let decrypted = cipher.decrypt(datagram, || now)?;
        if decrypted.kind != KeyKind::Group {
            return Err(KeyRefusal::WrongTag);
        }
        let mode = if decrypted.configured { PeerMode::Configured } else { PeerMode::Following };
        Ok((&datagram[decrypted.plaintext], mode))
    }

    /// Reads the key file again if a signal asked for it, and advances a change of the
    /// encryption mode.
    pub(crate) fn advance(&mut self, now: Nanos, level: u64, events: &mut EventSink) {
        if core::mem::replace(&mut self.level, level) != level {
            if self.encrypts_by_default() && Capability::ShortEnvelope.is_enabled_at(level) {
                self.record_default();
            }
            self.configure();
        }
        if self.reload_requested.swap(false, Ordering::AcqRel) {
            let _ = self.reload(events); // it reports its result
        }
        if self.switch.update(now, self.can_encrypt) {
            self.send_to_core();
            let mode = self.switch.mode();
            let text = match mode {
                Encryption::Off => "encryption is off: datagrams carry a MAC and are not encrypted",
                Encryption::BetweenNodes if self.switch.configured => {
                    "encrypting between nodes; clients follow once every running member encrypts"
                }
                Encryption::BetweenNodes => {
                    "encrypting between nodes only: another member has turned encryption on, and this node has not"
                }
                Encryption::Required => "encryption is on: unencrypted datagrams are refused",
            };
            events.encryption_changed(mode.name(), text);
        }
    }

    /// Passes the keys and the current mode to the core.
    fn send_to_core(&self) {
        let Some(mut keys) = self.guard.keys().cloned() else { return };
        keys.set_encryption(self.switch.mode());
        keys.set_short_envelope(self.has_short_envelope());
        let _ = self.untaken.try_recv();
        let _ = self.to_core.try_send(keys); // the channel is empty, and has no other sender
    }

    /// Reloads the key and certificate files, reports the result, and returns the answer to `reload-keys`.
    pub(crate) fn reload(&mut self, events: &mut EventSink) -> Answer {
        if let Err(error) = self.renew() {
            let why = error.to_string();
            events.keys_not_reloaded(&why);
            return Err(Refusal::Invalid(why));
        }
        Ok(Response::KeysReloaded(self.report_keys(events)))
    }

    fn report_keys(&self, events: &mut EventSink) -> KeysInUse {
        let ([group, client], until) = (
            [KeyKind::Group, KeyKind::Client].map(|kind| self.ids(kind)),
            self.certificates.expiry(),
        );
        let encryption = if self.switch.configured { "on" } else { "off" };
        events.keys_reloaded(&group, &client, until.as_deref(), encryption);
        let encryption = Some(encryption.to_owned());
        KeysInUse { group, client, certificate_until: until, encryption }
    }

    /// Puts the keys and the certificate from the files into use. Nothing changes if either is unusable.
    fn renew(&mut self) -> Result<(), KeyError> {
        let path = self.file.as_deref().ok_or(KeyError::NotConfigured)?;
        let keys = read_keys(path, &KeyKind::ALL)?;
        let fresh = self.certificates.fresh()?;
        self.use_keys(keys)?;
        self.certificates.use_now(fresh);
        Ok(())
    }

    /// Checks that this node can take part in a rotation.
    pub(crate) fn check_writable(&self) -> Result<(), KeyError> {
        let path = self.file.as_deref().ok_or(KeyError::NotConfigured)?;
        Ok(check_writable(path, self.certificates.node)?)
    }

    /// Applies a step of a rotation to the key file, and then uses the result. The file may be ahead
    /// of the keys in use, because nodes on one host can share it.
    pub(crate) fn rotate(&mut self, step: KeyStep<'_>, events: &mut EventSink) -> Answer {
        let no_file = || Refusal::declined(NO_KEY_FILE);
        if step(self.guard.keys().ok_or_else(no_file)?).map_err(Refusal::declined)?.is_none() {
            return Ok(Response::Started);
        }
        let path = behind_links(self.file.as_deref().ok_or_else(no_file)?);
        let _lock = lock_directory(&path)?;
        let mut keys = read_keys(&path, &KeyKind::ALL).map_err(Refusal::declined)?;
        if let Some(changed) = step(&keys).map_err(Refusal::declined)? {
            self.check_writable().map_err(Refusal::declined)?;
            write_keys(&path, &changed).map_err(Refusal::declined)?;
            keys = changed;
        }
        self.use_keys(keys).map_err(Refusal::declined)?;
        self.report_keys(events);
        Ok(Response::Started)
    }

    fn use_keys(&mut self, keys: Keyring) -> Result<(), KeyError> {
        let encrypts = keys.encryption() == Encryption::Required;
        if encrypts && !self.can_encrypt {
            return Err(KeyError::CannotEncrypt);
        }

        if let Some(cipher) = &mut self.cipher {
            cipher.set_keys(&keys);
        }
        self.guard.set_keys(keys);
        self.configure();
        Ok(())
    }

    /// Numbers of the keys of a kind that are in use, the one that signs first.
    pub(crate) fn ids(&self, kind: KeyKind) -> Vec<u8> {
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
        let lacking =
            if self.switch.mode() == Encryption::Required { "encryption" } else { "a MAC" };
        let text = format!(
            "{} without {lacking}, {} with an unknown \
             key{no_keys}, {} with a wrong MAC, {} replayed",
            both[KeyRefusal::Untagged as usize],
            both[KeyRefusal::UnknownKey as usize],
            both[KeyRefusal::WrongTag as usize],
            both[KeyRefusal::Replayed as usize],
        );
        events.datagrams_unauthenticated(counts(both).into(), &text);
    }

    pub(crate) fn status(&self, words: &SharedWords) -> status::Keys {
        let [data, control] = self.refused(words).map(counts);
        let rotation = self.guard.keys().and_then(Keyring::rotation);
        answer!(status::Keys {
            keyed: self.guard.is_keyed(),
            group: self.ids(KeyKind::Group),
            client: self.ids(KeyKind::Client),
            refused: answer!(status::KeyRefusals { data, control }),
            certificate_until: self.certificates.expiry(),
            encryption: self.switch.mode().name().to_owned(),
            rotation: rotation.map(|rotation| rotation.phase.name().to_owned()),
        })
    }
}

/// Keeps another node from changing a shared file until the result is dropped.
pub(super) fn lock_directory(file: &Path) -> Result<File, Refusal> {
    let parent = file.parent().filter(|parent| !parent.as_os_str().is_empty());
    let parent = parent.unwrap_or(Path::new("."));
    let directory = File::open(parent)
        .map_err(|error| Refusal::Declined(format!("{}: {error}", parent.display())))?;
    match directory.try_lock() {
        Err(TryLockError::WouldBlock) => {
            let why = format!("another process has locked {}", parent.display());
            Err(Refusal::Unavailable { why, may_have_run: false })
        }
        // Some network file systems cannot lock a directory.
        _ => Ok(directory),
    }
}

fn counts(refusals: KeyRefusals) -> Counts {
    let counts = KeyRefusal::ALL.iter().zip(refusals);
    counts.map(|(why, count)| (why.name().to_owned(), count.into())).collect()
}
