//! Who has sent a command, and whose commands count for a value.

/// Whose a command or a message is.
#[derive(Clone, Copy)]
pub(super) enum Party<'a> {
    /// Matches every sender.
    Anyone,
    /// A timer or the result of a call, which no client has sent. It matches no sender.
    Nobody,
    Identity(&'a str),
    /// A session without a known identity, and its client's name if the log has that.
    Session(u64, Option<&'a str>),
}

impl<'a> Party<'a> {
    pub(super) fn or_anyone(identity: Option<&'a str>) -> Self {
        identity.map_or(Self::Anyone, Self::Identity)
    }

    pub(super) fn of(session: u64, identity: Option<&'a str>, name: Option<&'a str>) -> Self {
        identity.map_or(Self::Session(session, name), Self::Identity)
    }

    /// `client` is a name, and whether that is an identity.
    pub(super) fn of_client(session: u64, client: Option<&'a (String, bool)>) -> Self {
        match client {
            Some((name, true)) => Self::Identity(name),
            _ => Self::Session(session, client.map(|(name, _)| &**name)),
        }
    }
}

/// The parties for which a value means the same.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Scope {
    All,
    /// The identity or client name of `--sender`.
    Named(String),
    Identity(String),
    /// Many clients share a name, so only its session identifies an anonymous sender.
    Session(u64),
    Anonymous,
}

impl Scope {
    pub(super) fn of(party: Party<'_>) -> Self {
        match party {
            Party::Anyone | Party::Nobody => Self::All,
            Party::Identity(name) => Self::Identity(name.to_owned()),
            Party::Session(session, _) => Self::Session(session),
        }
    }

    pub(super) fn admits(&self, party: Party<'_>) -> bool {
        match (self, party) {
            (Self::All, _) | (_, Party::Anyone) | (Self::Anonymous, Party::Session(..)) => true,
            (Self::Named(wanted), Party::Identity(name) | Party::Session(_, Some(name))) => {
                wanted.eq_ignore_ascii_case(name)
            }
            (Self::Identity(wanted), Party::Identity(name)) => wanted == name,
            (Self::Session(wanted), Party::Session(session, _)) => *wanted == session,
            _ => false,
        }
    }

    /// Whether the log leaves open that a party which is not admitted is the same sender.
    pub(super) fn doubts(&self, party: Party<'_>) -> bool {
        matches!(
            (self, party),
            (_, Party::Session(_, None)) | (Self::Session(_), Party::Session(..))
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_name_counts_only_if_the_user_names_it() {
        let parties = [
            Party::Identity("alice"),
            Party::Session(1, Some("alice")),
            Party::Session(2, Some("alice")),
            Party::Session(3, None),
            Party::Anyone,
        ];
        let admitted = |scope: Scope| parties.map(|party| scope.admits(party));
        assert_eq!(admitted(Scope::of(parties[0])), [true, false, false, false, true]);
        assert_eq!(admitted(Scope::of(parties[1])), [false, true, false, false, true]);
        assert_eq!(admitted(Scope::Named("ALICE".to_owned())), [true, true, true, false, true]);
    }
}
