//! A client's credential, and its file.

use std::fmt;
use std::num::NonZeroU8;
use std::path::Path;

use ring::hmac;
use serde::Deserialize;

use super::key_file::{read_secret, toml_problem};
use quorate_base::frame::identities::lineage_of;
use quorate_base::frame::output::IdentityName;
use quorate_base::text::escape;
use quorate_base::types::GroupId;
use quorate_io::net::cipher::suite::credential_secret;
use quorate_transport::auth::identity_keys::IdentityKeys;
use quorate_transport::auth::keys::Keyring;
use quorate_transport::auth::proof::{Prover, Secret};

/// The sizes of the login fields of SoupBinTCP.
pub(super) const USER_BYTES: usize = 6;
pub(super) const PASSWORD_BYTES: usize = 10;
const DIGITS: &[u8; 36] = b"abcdefghijklmnopqrstuvwxyz0123456789";

/// Precedes the datagram key. It is a comment, so that earlier releases read the file.
const DATAGRAM_KEY: &str = "# datagram key:";

/// The secrets with which a client proves its identity. `quorate identity issue` writes the file.
///
/// `Debug` does not show the secrets.
#[derive(Clone)]
pub struct Credential {
    group: GroupId,
    name: IdentityName,
    id: u64,
    secret: Secret,
    user: String,
    password: String,
    /// The number of its identity key, and the secret that takes the place of the shared client key.
    datagram_key: Option<(NonZeroU8, [u8; 32])>,
}

/// Why a credential cannot be used. The message never quotes a secret.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct CredentialError(pub(crate) String);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Fields {
    group: String,
    name: String,
    id: String,
    secret: String,
    soup_user: String,
    soup_password: String,
}

impl Credential {
    /// Reads a credential file of at most 64 KiB.
    ///
    /// # Errors
    /// If the file is unreadable, accessible to all users, or invalid.
    pub fn load(path: impl AsRef<Path>) -> Result<Self, CredentialError> {
        let path = path.as_ref();
        let text = read_secret(path).map_err(|error| {
            let error = error.describe("credential file");
            CredentialError(escape::text(&error).into_owned())
        })?;
        text.parse().map_err(|error| {
            CredentialError(format!("credential file {}: {error}", escape::path(path)))
        })
    }

    /// Returns the name that the service sees.
    #[must_use]
    pub const fn name(&self) -> IdentityName {
        self.name
    }

    /// Tells the successive credentials of an identity apart.
    #[doc(hidden)]
    #[must_use]
    pub const fn id(&self) -> u64 {
        self.id
    }

    /// Returns the user name for a SoupBinTCP login: the identity's name if that has at most 6 bytes.
    #[must_use]
    pub fn soup_user(&self) -> &str {
        &self.user
    }

    /// Returns the password for a SoupBinTCP login. It cannot be used to send commands.
    #[must_use]
    pub fn soup_password(&self) -> &str {
        &self.password
    }

    /// The key that signs this credential's tokens for the HTTP gateway.
    #[doc(hidden)]
    #[must_use]
    pub fn http_token_key(&self) -> [u8; 32] {
        hmac_sha256(&self.secret.expose(), &[b"http-token"])
    }

    /// Derives a credential from an identity key.
    #[doc(hidden)]
    #[must_use]
    pub fn derive(key: &Secret, group: GroupId, name: IdentityName, id: u64) -> Self {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
        let secret = key.session_secret(group, name, id);
        let (user, password) = (soup_user(name, id), soup_password(key, group, name, id));
        Self {
            group,
            name,
            id,
            secret,
            user: text(&user),
            password: text(&password),
            datagram_key: None,
        }
    }

    /// Adds the datagram key, if the number of the identity key is given.
    #[doc(hidden)]
    #[must_use]
    pub fn with_datagram_key(self, key: &Secret, number: Option<u8>) -> Self {
        let secret = credential_secret(&key.expose(), self.group, self.id);
        Self {
            datagram_key: number.and_then(NonZeroU8::new).map(|number| (number, secret)),
            ..self
        }
    }

    /// The keys of a client that has no shared key. `None` if the credential has no datagram key.
    #[doc(hidden)]
    #[must_use]
    pub fn keyring(&self) -> Option<Keyring> {
        self.datagram_key.map(|(number, secret)| Keyring::of_credential(self.id, number, secret))
    }

    /// See [`alias`].
    #[doc(hidden)]
    #[must_use]
    pub fn alias(&self) -> String {
        alias(self.id)
    }

    /// Whether the credential was derived from one of these identity keys.
    #[doc(hidden)]
    #[must_use]
    pub fn comes_from(&self, keys: &IdentityKeys) -> bool {
        keys.iter().any(|(_, key)| {
            let secret =
                Secret::new(key, hmac_sha256).session_secret(self.group, self.name, self.id);
            secret.expose() == self.secret.expose()
        })
    }

    /// The client's part of the handshake with `group`.
    pub(crate) fn prover(&self, group: GroupId) -> Result<Prover, CredentialError> {
        if group != self.group {
            return Err(CredentialError(format!(
                "the credential of {} is for cluster {:016x}, not {:016x}",
                self.name, self.group.0, group.0
            )));
        }
        Ok(Prover::new(self.name, self.id, self.secret))
    }

    /// The text of the credential file.
    #[doc(hidden)]
    #[must_use]
    pub fn to_toml(&self) -> String {
        let Self { group, name, id, user, password, .. } = self;
        let secret = hex::encode(self.secret.expose());
        let line = |(number, key)| format!("{DATAGRAM_KEY} {number} {}\n", hex::encode(key));
        let datagram_key = self.datagram_key.map(line).unwrap_or_default();
        format!(
            "# A Quorate client credential. Keep this file secret.\ngroup = \"{:016x}\"\n\
             name = \"{name}\"\nid = \"{id:016x}\"\nsecret = \"{secret}\"\n\
             soup_user = \"{user}\"\nsoup_password = \"{password}\"\n{datagram_key}",
            group.0
        )
    }
}

/// Parses the text of a credential file, for example one from a secret store.
impl std::str::FromStr for Credential {
    type Err = CredentialError;

    fn from_str(text: &str) -> Result<Self, CredentialError> {
        let fields: Fields = toml::from_str(text).map_err(|error| {
            let keys = ["group", "name", "id", "secret", "soup_user", "soup_password"];
            let why = toml_problem(text, &error, &keys);
            CredentialError(format!("{why}; `quorate identity issue` writes a credential file"))
        })?;
        let name = fields.name.trim().parse::<IdentityName>();
        Ok(Self {
            group: GroupId(u64::from_be_bytes(hex("group", &fields.group)?)),
            name: name.map_err(|why| CredentialError(format!("name: {why}")))?,
            id: u64::from_be_bytes(hex("id", &fields.id)?),
            secret: Secret::new(hex("secret", &fields.secret)?, hmac_sha256),
            datagram_key: datagram_key(text)?,
            user: login_field("soup_user", &fields.soup_user, 1..=USER_BYTES)?,
            password: login_field(
                "soup_password",
                &fields.soup_password,
                PASSWORD_BYTES..=PASSWORD_BYTES,
            )?,
        })
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential").field("name", &self.name).finish_non_exhaustive()
    }
}

fn hex<const N: usize>(key: &str, text: &str) -> Result<[u8; N], CredentialError> {
    let mut bytes = [0; N];
    hex::decode_to_slice(text.trim(), &mut bytes)
        .map_err(|_| CredentialError(format!("{key}: expected {} hexadecimal digits", 2 * N)))?;
    Ok(bytes)
}

fn datagram_key(text: &str) -> Result<Option<(NonZeroU8, [u8; 32])>, CredentialError> {
    let line = text.lines().find_map(|line| line.trim().strip_prefix(DATAGRAM_KEY));
    let Some(line) = line else { return Ok(None) };
    let parts = line.trim().split_once(char::is_whitespace);
    let parts = parts.and_then(|(number, secret)| Some((number.parse().ok()?, secret)));
    let malformed = || {
        CredentialError("datagram key: expected a number from 1 to 255, and a secret".to_owned())
    };
    let (number, secret) = parts.ok_or_else(malformed)?;
    Ok(Some((number, hex("datagram key", secret)?)))
}

/// Stands for an identity where strangers can read it. It is the start of its credential's id, which a renewal keeps.
#[must_use]
pub fn alias(id: u64) -> String {
    format!("id-{:08x}", lineage_of(id))
}

fn login_field(
    key: &str,
    text: &str,
    bytes: core::ops::RangeInclusive<usize>,
) -> Result<String, CredentialError> {
    let text = text.trim();
    if bytes.contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(text.to_owned());
    }
    let at_most = if bytes.start() == bytes.end() { "" } else { "1 to " };
    Err(CredentialError(format!("{key}: expected {at_most}{} ASCII characters", bytes.end())))
}

#[must_use]
pub fn hmac_sha256(key: &[u8; 32], parts: &[&[u8]]) -> [u8; 32] {
    let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    for part in parts {
        context.update(part);
    }
    let tag = context.sign();
    core::array::from_fn(|n| tag.as_ref()[n])
}

/// The name padded with spaces, or characters from the id if the name is too long. Two credentials
/// may have the same user; the password tells them apart.
#[must_use]
pub fn soup_user(name: IdentityName, id: u64) -> [u8; USER_BYTES] {
    let name = name.to_bytes();
    if name[USER_BYTES] == 0 {
        core::array::from_fn(|n| name[n].max(b' '))
    } else {
        core::array::from_fn(|n| DIGITS[(id >> (5 * n)) as usize % 32])
    }
}

/// Ten letters and digits: 51 bits.
pub(super) fn soup_password(
    key: &Secret,
    group: GroupId,
    name: IdentityName,
    id: u64,
) -> [u8; PASSWORD_BYTES] {
    let bytes = key.password(group, name, id);
    let number = u128::from_le_bytes(core::array::from_fn(|n| bytes[n]));
    core::array::from_fn(|n| DIGITS[(number / 36_u128.pow(n as u32) % 36) as usize])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file() -> String {
        let key = Secret::new([7; 32], hmac_sha256);
        Credential::derive(&key, GroupId(1), "alice".parse().unwrap(), 2).to_toml()
    }

    /// Issued credentials must stay valid in later releases. The values are from Python's `hmac`.
    #[test]
    fn derivation_is_stable() {
        let credential: Credential = file().parse().unwrap();
        assert!(credential.to_toml().contains("7946b33e1cedb6f86fb21c41409c2e13"));
        assert_eq!((credential.soup_user(), credential.soup_password()), ("alice", "jeseuhtnoq"));
        assert_eq!(
            hex::encode(&credential.http_token_key()[..16]),
            "8dc575fbf6b293f63f9394423800660f"
        );
    }

    #[test]
    fn errors_name_the_place_and_quote_no_secret() {
        let secret = file().lines().nth(4).unwrap()[10..40].to_owned();
        for (old, new, expected) in [
            ("secret = \"", "secret = ", "line 5: expected KEY"),
            ("secret = \"", "secret = \"0", "secret: expected 64 hexadecimal digits"),
            ("id = ", "#id = ", "missing field `id`"),
            ("name = \"alice", "name = \"a b", "name: "),
            ("soup_password = \"", "soup_password = \"x", "soup_password: expected 10 ASCII"),
        ] {
            let error = file().replace(old, new).parse::<Credential>().unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains(&secret), "{error}");
        }
    }
}
