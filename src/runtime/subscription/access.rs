//! Authenticates subscribers, and decides which streams each may read.

use core::hint::black_box;

use quorate_base::frame::output::{IdentityName, StreamName};
use quorate_base::types::Sequence;
use quorate_journal::output::OutputReader;
use quorate_sdk::client::output_port::{Password, key_password, key_user};
use quorate_sdk::security::directory::{Directory, Login};
use quorate_subscription::delivery::Rights;
use quorate_subscription::history::Claim;
use quorate_subscription::notice::{Reason, Refusal};
use quorate_subscription::server::{Connection, Request};
use quorate_subscription::sessions::{self, Reader};
use quorate_subscription::soup::PASSWORD_BYTES;
use quorate_transport::auth::keys::{KeyKind, Keyring};

/// The passwords of a node's keys. `None` if the group has no keys, and so trusts its network.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct KeyPasswords(Option<Vec<(KeyKind, Password)>>);

impl KeyPasswords {
    pub(crate) fn of(keys: Option<&Keyring>) -> Self {
        Self(keys.map(|keys| {
            let all = KeyKind::ALL.into_iter().flat_map(|kind| keys.of(kind));
            all.map(|key| (key.kind, key_password(key))).collect()
        }))
    }

    fn accept(&self, kind: KeyKind, password: &[u8]) -> bool {
        let Some(known) = &self.0 else { return true };
        let differences = |own: &Password| {
            let pairs = own.iter().zip(password);
            pairs.fold(0, |sum, (own, other)| black_box(sum | (own ^ other.to_ascii_lowercase())))
        };
        password.len() == PASSWORD_BYTES
            && known.iter().any(|(of, own)| *of == kind && differences(own) == 0)
    }
}

/// An authenticated subscriber.
#[derive(Clone, Copy)]
pub(super) enum User {
    Key(KeyKind),
    Identity(Login),
}

impl User {
    pub(super) fn identity(self) -> Option<IdentityName> {
        if let Self::Identity(login) = self { Some(login.name()) } else { None }
    }
}

pub(super) struct Access {
    pub(super) keys: KeyPasswords,
    pub(super) identities: Directory,
    /// The last change of the identities against which all subscribers were checked.
    pub(super) checked: Sequence,
}

impl Rights for Access {
    type User = User;

    fn may_read(&self, user: &User, stream: StreamName) -> bool {
        match user {
            User::Key(kind) if stream == StreamName::LOG => *kind == KeyKind::Group,
            User::Key(_) => !stream.is_private(),
            User::Identity(login) => self.identities.may_read(login, stream),
        }
    }

    fn checked(&self) -> Sequence {
        self.checked
    }

    fn last_applied(&self) -> Sequence {
        self.identities.last_applied()
    }
}

impl Access {
    /// Returns who has sent a login request.
    pub(super) fn authenticate(&self, request: &Request) -> Result<User, Refusal> {
        let name = if request.user.is_empty() { key_user(KeyKind::Client) } else { &request.user };
        let kind = KeyKind::ALL.into_iter().find(|&kind| name.eq_ignore_ascii_case(key_user(kind)));
        let user = match kind {
            Some(kind) => self.keys.accept(kind, &request.password).then_some(User::Key(kind)),
            None => self.identities.login(name, &request.password).map(User::Identity),
        };
        let text = "wrong user or password, or the credential was revoked";
        user.ok_or_else(|| Refusal::new(Reason::Denied, text))
    }

    /// Authenticates a login request, and returns the stream and the claim that it names.
    pub(super) fn admit(
        &self,
        (connection, request): (&Connection, &Request),
        output: &OutputReader,
    ) -> Result<(User, StreamName, Claim), Refusal> {
        let user = self.authenticate(request)?;
        let reader = Applicant { access: self, output, user, request };
        let (stream, claim) = sessions::requested(connection, request, &reader)?;
        self.check(user, request, stream).map(|()| (user, stream, claim))
    }

    /// Checks that `user`, who logged in with `request`, may read `stream` now.
    pub(super) fn check(
        &self,
        user: User,
        request: &Request,
        stream: StreamName,
    ) -> Result<(), Refusal> {
        let is_log = stream == StreamName::LOG;
        let valid = match user {
            User::Key(kind) => self.keys.accept(kind, &request.password),
            User::Identity(login) => self.identities.is_valid(&login),
        };
        let text = match (valid, self.may_read(&user, stream)) {
            (true, true) => return Ok(()),
            (false, _) => "the credential was revoked".to_owned(),
            _ if is_log => {
                "the log needs the group key, or a credential that may read all streams".to_owned()
            }
            _ => format!("{stream} needs its owner's credential, or one that was granted access"),
        };
        Err(Refusal::new(Reason::Denied, text))
    }
}

/// An authenticated login whose stream is not known yet.
struct Applicant<'a> {
    access: &'a Access,
    output: &'a OutputReader,
    user: User,
    request: &'a Request,
}

impl Reader for Applicant<'_> {
    fn identity(&self) -> Option<IdentityName> {
        self.user.identity()
    }

    fn may_read(&self, stream: StreamName) -> bool {
        self.access.check(self.user, self.request, stream).is_ok()
    }

    fn is_in_use(&self, stream: StreamName) -> bool {
        let (contents, prefix) = (self.access.identities.read(), &stream.as_str()[1..]);
        let mut issued = contents.registry.credentials().iter();
        issued.any(|it| it.name.as_str().starts_with(prefix)) || self.output.next(stream) > 1
    }

    fn had_session(&self, stream: StreamName, name: &[u8]) -> bool {
        let ((current, cuts), (lineage, _)) = (self.output.history(stream), self.output.lineage());
        let mut generations = cuts.iter().map(|&(generation, _)| generation).chain([current]);
        generations.any(|generation| sessions::name(stream, generation, &lineage) == name)
    }
}
