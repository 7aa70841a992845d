//! Bearer tokens, which are JSON Web Tokens: the rules that the gateway's own and a provider's share.

mod key_set;
pub mod own;
mod provider;
mod signatures;

use std::time::{Duration, SystemTime};

use jsonwebtoken::{Algorithm, DecodingKey, Header, crypto, dangerous};
use serde_json::{Map, Value};

pub use self::key_set::Source;
pub use self::provider::Provider;
use crate::problem::{Kind, Problem};

/// How far the issuer's clock may be ahead, in seconds.
const START_LEEWAY_S: f64 = 60.0;

/// The time since 1970.
pub fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// What a valid token allows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Grant {
    pub is_streams_only: bool,
    pub valid_for: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TokenError {
    Malformed,
    Algorithm,
    /// Also stands for an unknown identity, so that a stranger cannot find out which ones exist.
    Signature,
    ProviderSignature,
    Issuer,
    Audience,
    Expired,
    NotYetValid,
}

impl From<TokenError> for Problem {
    fn from(error: TokenError) -> Self {
        Kind::Unauthorized.because(match error {
            TokenError::Malformed => {
                "the token is not a JWT with a time in `exp` and without `crit`. An HS256 token also \
                 needs an identity's name in `sub`, and no other `scope` than \"streams\"; \
                 `quorate-http token` prints one"
            }
            TokenError::Algorithm => {
                "the token's algorithm is not HS256, nor RS256 or ES256 at a gateway with --issuer"
            }
            TokenError::Signature => {
                "the token is not signed with a credential that this gateway has"
            }
            TokenError::ProviderSignature => "the token is not signed with a key of the provider",
            TokenError::Issuer => "the token's `iss` is not exactly the gateway's --issuer",
            TokenError::Audience => "the token's `aud` lacks the gateway's --audience",
            TokenError::Expired => "the token has expired",
            TokenError::NotYetValid => "the token is not valid yet",
        })
    }
}

/// A token whose signature has not been checked.
pub struct Unverified<'a> {
    header: Header,
    claims: Map<String, Value>,
    text: &'a str,
}

impl<'a> Unverified<'a> {
    pub fn parse(text: &'a str) -> Result<Self, TokenError> {
        let parsed = dangerous::insecure_decode(text).map_err(|_| TokenError::Malformed)?;
        if parsed.header.crit.is_some() {
            return Err(TokenError::Malformed);
        }
        Ok(Self { header: parsed.header, claims: parsed.claims, text })
    }

    pub fn is_own(&self) -> bool {
        self.header.alg == Algorithm::HS256
    }

    /// The library's `decode` would parse the claims twice more, and round their times to seconds.
    fn is_signed_by(&self, algorithm: Algorithm, key: &DecodingKey) -> bool {
        signatures::install();
        let Some((message, signature)) = self.text.rsplit_once('.') else { return false };
        self.header.alg == algorithm
            && crypto::verify(signature, message.as_bytes(), key, algorithm).unwrap_or(false)
    }

    /// The texts of a claim that is a text or a list.
    fn texts(&self, claim: &str) -> impl Iterator<Item = &str> {
        let values = match self.claims.get(claim) {
            Some(Value::Array(values)) => values.as_slice(),
            other => other.map(std::slice::from_ref).unwrap_or_default(),
        };
        values.iter().filter_map(Value::as_str)
    }

    fn check_audience(&self, audience: &str) -> Result<(), TokenError> {
        self.texts("aud").any(|it| it == audience).then_some(()).ok_or(TokenError::Audience)
    }

    /// Times are in seconds since 1970, and may have a fraction.
    fn time_left(&self, now: Duration) -> Result<Duration, TokenError> {
        let from_now = |time: &Value| {
            time.as_f64().map(|it| it - now.as_secs_f64()).ok_or(TokenError::Malformed)
        };
        let start = self.claims.get("nbf").filter(|it| !it.is_null()).map(from_now).transpose()?;
        let left = from_now(self.claims.get("exp").ok_or(TokenError::Malformed)?)?;
        if start.is_some_and(|start| start > START_LEEWAY_S) {
            return Err(TokenError::NotYetValid);
        }
        if left <= 0.0 {
            return Err(TokenError::Expired);
        }
        Ok(Duration::try_from_secs_f64(left).unwrap_or(Duration::MAX))
    }
}
