//! Fencing tokens: every action on a device carries one, and guards compare them.

use core::fmt;
use core::str::FromStr;

/// A side that can own a location and run its modules.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Side {
    /// The edge agent at the location.
    Edge,
    /// The cluster, represented by its leader.
    Master,
}

impl Side {
    /// The name used in JSON and in files: `edge` or `group`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Edge => "edge",
            Self::Master => "group",
        }
    }

    /// The opposite side.
    #[must_use]
    pub const fn other(self) -> Self {
        match self {
            Self::Edge => Self::Master,
            Self::Master => Self::Edge,
        }
    }
}

/// The number of one assignment of a location. Only the leader offers a new epoch, and it takes
/// effect once both sides have persisted it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Epoch(pub u64);

impl Epoch {
    /// The following epoch.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// The basis on which a side owns a location, from weakest to strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Claim {
    /// Both sides agreed.
    Granted,
    /// The cluster acts alone because the edge is unreachable.
    Failover,
    /// The edge acts alone because the cluster is unreachable.
    Autonomous,
}

/// A fencing token, written `EPOCH.CLAIM.INCARNATION` and ordered by its fields in that order. A
/// guard rejects a token lower than the highest it has seen.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Token {
    /// The assignment under which the side acts.
    pub epoch: Epoch,
    /// Whether the side acts by agreement or alone.
    pub claim: Claim,
    /// Increases with each leadership term of the cluster, or each start of the edge.
    pub incarnation: u64,
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.epoch.0, self.claim.name(), self.incarnation)
    }
}

impl Claim {
    /// All claims, weakest first.
    pub const ALL: [Self; 3] = [Self::Granted, Self::Failover, Self::Autonomous];

    /// The name used in a token's text form.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Granted => "granted",
            Self::Failover => "failover",
            Self::Autonomous => "autonomous",
        }
    }
}

impl FromStr for Token {
    type Err = &'static str;

    /// Parses exactly the form that `Display` writes.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let read = || {
            let (epoch, rest) = text.split_once('.')?;
            let (claim, incarnation) = rest.split_once('.')?;
            Some(Self {
                epoch: Epoch(epoch.parse().ok()?),
                claim: Claim::ALL.into_iter().find(|known| known.name() == claim)?,
                incarnation: incarnation.parse().ok()?,
            })
        };
        read()
            .filter(|token| token.to_string() == text)
            .ok_or("invalid token: expected EPOCH.CLAIM.INCARNATION, such as 4.granted.1")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_parses_only_its_canonical_form() {
        for claim in Claim::ALL {
            let token = Token { epoch: Epoch(17), claim, incarnation: u64::MAX };
            assert_eq!(token.to_string().parse(), Ok(token));
        }
        for text in
            ["", "1", "1.granted", "01.granted.2", "1.Granted.2", "1.granted.+2", "1.granted.2 "]
        {
            assert!(text.parse::<Token>().is_err(), "{text:?}");
        }
    }
}
