//! Decides the steps of a key rotation, which `quorate rotate start` begins on one node.
//!
//! A node's whole state is its key file: the keys, and a [`Rotation`] in a comment. No node
//! coordinates, so elections do not matter. Each node sends an [`offer`] to the members that are behind
//! it, learns their [`Progress`] from the answers, and enters the next [`Phase`] once all have reached
//! its own. The caller stores a change before it reports the new progress.
//!
//! # Invariants
//!
//! * Every member accepts the group, client and identity key that any member uses. If the first node of a
//!   rival rotation is removed meanwhile, a member may lack them until the next offer.
//! * No node leaves [`Phase::Waiting`] before an operator has told one of them to [`finish`].
//! * Of two rotations that begin at once, the one with the higher fingerprint replaces the other. Its
//!   first node never accepts the other one, so no node has begun to use those keys.
//! * A rotation that waits can be succeeded by another, which takes over its client and identity keys
//!   and retires them too. That is how an operator starts [`again`]. An [`abort`] is a successor whose
//!   new client and identity keys are the original ones.

// Only the runtime rotates keys.

mod custody;
pub mod outdated;
#[cfg(feature = "serde")]
mod serde_form;
#[cfg(test)]
mod tests;

use core::fmt;

pub use self::custody::{Custody, Nodes};
use super::keys::{Key, KeyFault, KeyKind, Keyring, SECRET_BYTES};

/// How far a node is in a rotation. After the last phase, its key file records no rotation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Phase {
    /// The node accepts the new keys.
    Accepting,
    /// It signs with the new group key, and derives credentials from the new identity key.
    Using,
    /// It has retired the old group key. It still signs with the old client key, because some
    /// clients have no other.
    Waiting,
    /// It signs with the new client key. It still accepts the old one, with which other members may
    /// sign the client traffic that they forward.
    Finishing,
}

impl Phase {
    #[must_use]
    pub fn of_name(name: &str) -> Option<Self> {
        let all = [Self::Accepting, Self::Using, Self::Waiting, Self::Finishing];
        all.into_iter().find(|phase| phase.name() == name)
    }

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Accepting => "accepting",
            Self::Using => "using",
            Self::Waiting => "waiting",
            Self::Finishing => "finishing",
        }
    }
}

/// The record of an unfinished rotation in a key file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rotation {
    pub phase: Phase,
    /// The fingerprint of the group key that it replaces.
    base: u64,
    /// The ids of the new keys.
    pub group: u8,
    pub client: u8,
    pub identity: Option<u8>,
}

impl Rotation {
    /// Reads what `Display` writes.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut words = text.split_ascii_whitespace();
        Some(Self {
            phase: Phase::of_name(words.next()?)?,
            base: u64::from_str_radix(words.next()?, 16).ok()?,
            group: words.next()?.parse().ok()?,
            client: words.next()?.parse().ok()?,
            identity: words.next().map(str::parse).transpose().ok()?,
        })
    }

    pub(super) fn has_its_keys(self, keys: &Keyring) -> bool {
        keys.find(KeyKind::Group, self.group).is_some()
            && keys.find(KeyKind::Client, self.client).is_some()
            && self.identity.is_none_or(|id| keys.identity().contains(id))
    }

    fn new_keys(self) -> [(KeyKind, u8); 2] {
        [(KeyKind::Group, self.group), (KeyKind::Client, self.client)]
    }
}

impl fmt::Display for Rotation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:016x} {} {}", self.phase.name(), self.base, self.group, self.client)?;
        self.identity.map_or(Ok(()), |id| write!(f, " {id}"))
    }
}

/// What a node tells the members about its keys. It holds no secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Progress {
    /// The fingerprint of the node's group key, or of the one that its rotation replaces.
    base: u64,
    /// The fingerprint of the new group key, which identifies the rotation, and the phase.
    rotation: Option<(u64, Phase)>,
}

impl Progress {
    #[must_use]
    pub fn of(keys: &Keyring) -> Self {
        let idle = Self { base: fingerprint(keys.signer(KeyKind::Group)), rotation: None };
        keys.rotation().map_or(idle, |own| Self {
            base: own.base,
            rotation: Some((fingerprint(keys.find(KeyKind::Group, own.group)), own.phase)),
        })
    }

    /// Reads what `Display` writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let number = |word| u64::from_str_radix(word, 16).ok();
        let (base, rotation) = match text.split(' ').collect::<Vec<_>>()[..] {
            [base] => (base, None),
            [base, id, phase] => (base, Some((number(id)?, Phase::of_name(phase)?))),
            _ => return None,
        };
        Some(Self { base: number(base)?, rotation })
    }

    /// Whether this node is in a rotation, and `member` is not known to have come as far in it.
    #[must_use]
    pub fn is_ahead_of(self, member: Option<Self>) -> bool {
        let Some((own, phase)) = self.rotation else { return false };
        member.is_none_or(|member| {
            // A member that has begun a successor may still sign with the old client key.
            let has_finished =
                member.base == own && (phase != Phase::Finishing || member.rotation.is_none());
            !has_finished && member.rotation.is_none_or(|other| other.0 != own || other.1 < phase)
        })
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.base)?;
        self.rotation.map_or(Ok(()), |(id, phase)| write!(f, " {id:016x} {}", phase.name()))
    }
}

fn fingerprint(key: Option<&Key>) -> u64 {
    key.map_or(0, |key| key.highway_hash(&[b"quorate rotation fingerprint"]))
}

/// Why a node cannot take part in a rotation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Obstacle {
    #[error(
        "the key file has several group or client keys; finish that manual rotation with \
         `quorate key use` and `quorate key remove`"
    )]
    Manual,
    #[error(
        "its group key is not the one that the rotation replaces; copy another member's key file"
    )]
    OtherBase,
    #[error("the new keys do not fit into the key file ({0}); finish or abort the rotation first")]
    NoRoom(KeyFault),
    #[error("the rotation is not waiting to switch to client key {0}")]
    NotWaiting(u32),
}

/// The secrets of the new keys.
#[derive(Clone, Copy)]
pub struct Secrets {
    pub group: [u8; SECRET_BYTES],
    pub client: [u8; SECRET_BYTES],
    pub identity: Option<[u8; SECRET_BYTES]>,
}

/// The keys with which a rotation begins. `None` if one is in progress. `removed` has the removed members.
pub fn begin(
    keys: &Keyring,
    secrets: &Secrets,
    removed: Nodes,
) -> Result<Option<Keyring>, Obstacle> {
    if keys.rotation().is_some() {
        return Ok(None);
    }
    if KeyKind::ALL.into_iter().any(|kind| keys.of(kind).count() != 1) {
        return Err(Obstacle::Manual);
    }
    with_drawn_keys(keys, secrets, removed).map(Some)
}

/// As [`begin`], in place of the waiting rotation whose group key has the id `group`. `None` if that one
/// does not wait. If it has an identity key, `secrets` must have one too.
pub fn again(
    keys: &Keyring,
    group: u32,
    secrets: &Secrets,
    removed: Nodes,
) -> Result<Option<Keyring>, Obstacle> {
    waiting(keys, group).map(|_| with_drawn_keys(keys, secrets, removed)).transpose()
}

/// As [`again`], but only the group key is new. Its finish retires the client and identity keys that the
/// waiting rotation has added.
pub fn abort(
    keys: &Keyring,
    group: u32,
    secret: [u8; SECRET_BYTES],
) -> Result<Option<Keyring>, Obstacle> {
    let (Some(aborted), Some(client)) = (waiting(keys, group), keys.signer(KeyKind::Client)) else {
        return Ok(None);
    };
    // Each rotation has put its identity key first.
    let identity = aborted.identity.and_then(|_| keys.identity().iter().last());
    let rotation = Rotation {
        phase: Phase::Accepting,
        base: fingerprint(keys.signer(KeyKind::Group)),
        group: id_after(aborted.group),
        client: client.id,
        identity: identity.map(|(id, _)| id),
    };
    let identity = identity.map(|(_, secret)| secret);
    let secrets = Secrets { group: secret, client: client.secret(), identity };
    with_new_keys(keys.clone(), rotation, &secrets, keys.custody().of_abort()).map(Some)
}

fn waiting(keys: &Keyring, group: u32) -> Option<Rotation> {
    keys.rotation().filter(|it| it.phase == Phase::Waiting && u32::from(it.group) == group)
}

/// Ids rise, so that a client that missed a rotation is not taken for one with the new key.
const fn id_after(id: u8) -> u8 {
    id % u8::MAX + 1
}

fn free_id(signer: Option<u8>, is_taken: impl Fn(u8) -> bool) -> u8 {
    let mut id = id_after(signer.unwrap_or(0));
    while is_taken(id) {
        id = id_after(id);
    }
    id
}

fn with_drawn_keys(keys: &Keyring, secrets: &Secrets, removed: Nodes) -> Result<Keyring, Obstacle> {
    let [group, client] = KeyKind::ALL.map(|kind| {
        free_id(keys.signer(kind).map(|key| key.id), |id| keys.find(kind, id).is_some())
    });
    let issuing = keys.identity().iter().next().map(|(id, _)| id);
    let identity = secrets.identity.map(|_| free_id(issuing, |id| keys.identity().contains(id)));
    let base = fingerprint(keys.signer(KeyKind::Group));
    let rotation = Rotation { phase: Phase::Accepting, base, group, client, identity };
    with_new_keys(keys.clone(), rotation, secrets, keys.custody().of_new_keys(removed))
}

/// The new keys and the phase, for a member that is behind. It is secret.
#[must_use]
pub fn offer(keys: &Keyring) -> Option<Keyring> {
    with_new_keys(Keyring::default(), keys.rotation()?, &new_secrets(keys)?, keys.custody()).ok()
}

/// The keys after a member's offer. `None` if it changes nothing.
pub fn accept(keys: &Keyring, offer: &Keyring) -> Result<Option<Keyring>, Obstacle> {
    let (own, other) = (Progress::of(keys), Progress::of(offer));
    let (Some(offered), Some((id, phase)), Some(secrets)) =
        (offer.rotation(), other.rotation, new_secrets(offer))
    else {
        return Ok(None);
    };
    let may_replace = match own.rotation {
        Some((finished, Phase::Waiting | Phase::Finishing)) if finished == other.base => {
            let rotation = Rotation { phase: Phase::Accepting, ..offered };
            return with_new_keys(keys.clone(), rotation, &secrets, offer.custody()).map(Some);
        }
        None if own.base != other.base && own.base != id => return Err(Obstacle::OtherBase),
        None => true,
        // A rotation that is in use wins too. That happens if the other one's first node was removed.
        Some((rival, Phase::Accepting)) => rival != id && (id > rival || phase > Phase::Accepting),
        Some(_) => false,
    };
    if own.base != other.base || !may_replace {
        return Ok(None);
    }
    let mut keys = keys.clone();
    if let Some(rival) = keys.rotation() {
        keys.remove(KeyKind::Group, rival.group);
        // An abort has added no other key.
        if !keys.custody().is_abort {
            keys.remove(KeyKind::Client, rival.client);
            if let Some(id) = rival.identity {
                keys.identity_mut().remove(id);
            }
        }
    }
    let rotation = Rotation { phase: Phase::Accepting, ..offered };
    with_new_keys(keys, rotation, &secrets, offer.custody()).map(Some)
}

/// The keys of the next phase, if it may begin. `members` has the last report of each other member.
#[must_use]
pub fn advance(keys: &Keyring, members: &[Option<Progress>]) -> Option<Keyring> {
    let (rotation, own) = (keys.rotation()?, Progress::of(keys));
    let is_due = if rotation.phase == Phase::Waiting {
        let finishing = own.rotation.map(|(id, _)| (id, Phase::Finishing));
        let finished = finishing.map(|(base, _)| Progress { base, rotation: None });
        members.iter().flatten().any(|it| it.rotation == finishing || Some(*it) == finished)
    } else {
        !members.iter().any(|member| own.is_ahead_of(*member))
    };
    is_due.then(|| next_phase(keys, rotation))
}

/// The keys after an operator has allowed the switch to the client key with this id. `None` if the
/// node has already switched.
pub fn finish(keys: &Keyring, client: u32) -> Result<Option<Keyring>, Obstacle> {
    let is_new = |id: u8| u32::from(id) == client;
    match keys.rotation() {
        Some(own) if own.phase == Phase::Waiting && is_new(own.client) => {
            Ok(Some(next_phase(keys, own)))
        }
        _ if keys.signer(KeyKind::Client).is_some_and(|key| is_new(key.id)) => Ok(None),
        _ => Err(Obstacle::NotWaiting(client)),
    }
}

fn next_phase(before: &Keyring, rotation: Rotation) -> Keyring {
    let mut keys = before.clone();
    let mut retire = |kind, kept: u8| {
        for old in before.of(kind).filter(|key| key.id != kept) {
            keys.remove(kind, old.id);
        }
    };
    let phase = match rotation.phase {
        Phase::Accepting => {
            keys.put_first(KeyKind::Group, rotation.group);
            if let Some(id) = rotation.identity {
                keys.identity_mut().put_first(id);
            }
            Some(Phase::Using)
        }
        Phase::Using => {
            retire(KeyKind::Group, rotation.group);
            Some(Phase::Waiting)
        }
        Phase::Waiting => {
            keys.put_first(KeyKind::Client, rotation.client);
            Some(Phase::Finishing)
        }
        Phase::Finishing => {
            retire(KeyKind::Client, rotation.client);
            for (id, _) in before.identity().iter() {
                if rotation.identity.is_some_and(|kept| kept != id) {
                    keys.identity_mut().remove(id);
                }
            }
            keys.set_custody(before.custody().finished(rotation.identity.is_some()));
            None
        }
    };
    keys.set_rotation(phase.map(|phase| Rotation { phase, ..rotation }));
    keys
}

fn new_secrets(keys: &Keyring) -> Option<Secrets> {
    let rotation = keys.rotation()?;
    let [group, client] = rotation.new_keys().map(|(kind, id)| keys.find(kind, id));
    let identity = keys.identity().iter().find(|(id, _)| Some(*id) == rotation.identity);
    let identity = identity.map(|(_, secret)| secret);
    Some(Secrets { group: group?.secret(), client: client?.secret(), identity })
}

fn with_new_keys(
    before: Keyring,
    rotation: Rotation,
    secrets: &Secrets,
    custody: Custody,
) -> Result<Keyring, Obstacle> {
    // A removed key leaves a gap, and a key that filled the first one would sign at once.
    let mut keys = before.without_gaps();
    for ((kind, id), secret) in rotation.new_keys().into_iter().zip([secrets.group, secrets.client])
    {
        // An abort returns to keys that the file still has.
        if keys.find(kind, id).is_none_or(|key| key.secret() != secret) {
            keys.add(Key::new(kind, id, secret)).map_err(Obstacle::NoRoom)?;
        }
    }
    if let Some((id, secret)) = rotation.identity.zip(secrets.identity)
        && !keys.identity().iter().any(|key| key == (id, secret))
    {
        keys.identity_mut().add(id, secret).map_err(Obstacle::NoRoom)?;
    }
    keys.set_next_client_key(rotation.client);
    keys.set_rotation(Some(rotation));
    keys.set_custody(custody.replacing(keys.custody()));
    Ok(keys)
}
