//! Bearer tokens: JSON Web Tokens that are signed with HS256, by a key from the identity's credential.

use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_base::frame::output::IdentityName;
use ring::hmac;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Number;

use crate::problem::{Kind, Problem};

const HEADER: &str = r#"{"alg":"HS256","typ":"JWT"}"#;

pub fn key(bytes: &[u8; 32]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, bytes)
}

#[derive(Deserialize)]
struct Header {
    alg: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Scope {
    Streams,
}

/// Times are in seconds since 1970, and may have a fraction.
#[derive(Debug, Serialize, Deserialize)]
pub struct Claims {
    sub: String,
    exp: Number,
    #[serde(skip_serializing_if = "Option::is_none")]
    nbf: Option<Number>,
    #[serde(skip_serializing_if = "Option::is_none")]
    scope: Option<Scope>,
}

impl Claims {
    pub fn new(name: IdentityName, valid_for: Duration, is_streams_only: bool) -> Self {
        // Rounded up, so that the token lasts at least as long as was asked.
        let exp = (now() + valid_for).as_secs() + 1;
        let scope = is_streams_only.then_some(Scope::Streams);
        Self { sub: name.to_string(), exp: exp.into(), nbf: None, scope }
    }

    pub fn sign(&self, key: &hmac::Key) -> String {
        sign(HEADER, &serde_json::to_string(self).expect("the claims are text and numbers"), key)
    }
}

fn sign(header: &str, claims: &str, key: &hmac::Key) -> String {
    let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(hmac::sign(key, signed.as_bytes())))
}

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
    /// Also stands for an unknown identity, so that a stranger cannot find out which ones exist.
    Signature,
    Expired,
    NotYetValid,
}

impl From<TokenError> for Problem {
    fn from(error: TokenError) -> Self {
        Kind::Unauthorized.because(match error {
            TokenError::Malformed => {
                "the token is not an HS256 JWT with an identity's name in `sub`, a time in `exp`, \
                 and no other `scope` than \"streams\"; `quorate-http token` prints one"
            }
            TokenError::Signature => {
                "the token is not signed with a credential that this gateway has"
            }
            TokenError::Expired => "the token has expired",
            TokenError::NotYetValid => "the token is not valid yet",
        })
    }
}

/// A token whose signature has not been checked.
pub struct Unverified<'a> {
    /// The identity that it claims.
    pub name: IdentityName,
    claims: Claims,
    signed: &'a str,
    signature: Vec<u8>,
}

impl<'a> Unverified<'a> {
    pub fn parse(token: &'a str) -> Result<Self, TokenError> {
        let parse = || {
            let (signed, signature) = token.rsplit_once('.')?;
            let (header, claims) = signed.split_once('.')?;
            decode::<Header>(header).filter(|header| header.alg == "HS256")?;
            let claims: Claims = decode(claims)?;
            let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
            Some(Self { name: claims.sub.parse().ok()?, claims, signed, signature })
        };
        parse().ok_or(TokenError::Malformed)
    }

    pub fn verify(&self, key: &hmac::Key, now: Duration) -> Result<Grant, TokenError> {
        hmac::verify(key, self.signed.as_bytes(), &self.signature)
            .map_err(|_| TokenError::Signature)?;
        let from_now = |time: &Number| time.as_f64().unwrap_or(0.0) - now.as_secs_f64();
        if self.claims.nbf.as_ref().is_some_and(|start| from_now(start) > 0.0) {
            return Err(TokenError::NotYetValid);
        }
        let left = from_now(&self.claims.exp);
        if left <= 0.0 {
            return Err(TokenError::Expired);
        }
        Ok(Grant {
            is_streams_only: self.claims.scope == Some(Scope::Streams),
            valid_for: Duration::try_from_secs_f64(left).unwrap_or(Duration::MAX),
        })
    }
}

fn decode<T: DeserializeOwned>(part: &str) -> Option<T> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(token: &str) -> Result<Grant, TokenError> {
        Unverified::parse(token)?.verify(&key(&[7; 32]), Duration::from_secs(1000))
    }

    fn check_claims(claims: &str) -> Result<Grant, TokenError> {
        check(&sign(HEADER, claims, &key(&[7; 32])))
    }

    /// The token is from Python's `hmac` and `base64`.
    #[test]
    fn token_of_another_implementation_is_accepted() {
        let token = "eyJhbGciOiAiSFMyNTYifQ.eyJzdWIiOiJhIiwiZXhwIjoxMDAwLjUsInNjb3BlIjoic3R\
                     yZWFtcyJ9.ws6womMg-H1t0FsGylc0-T4TzYoiAJ_DkoS7NReOgz0";
        let valid_for = Duration::from_millis(500);
        assert_eq!(check(token), Ok(Grant { is_streams_only: true, valid_for }));
    }

    #[test]
    fn token_is_valid_only_between_its_times() {
        assert_eq!(check_claims(r#"{"sub":"a","exp":1000}"#), Err(TokenError::Expired));
        let early = r#"{"sub":"a","exp":2000,"nbf":1001}"#;
        assert_eq!(check_claims(early), Err(TokenError::NotYetValid));
        let endless = check_claims(r#"{"sub":"a","exp":1e300,"nbf":1000}"#);
        assert_eq!(endless, Ok(Grant { is_streams_only: false, valid_for: Duration::MAX }));
    }

    #[test]
    fn token_with_another_key_algorithm_or_scope_is_refused() {
        let claims = r#"{"sub":"a","exp":2000}"#;
        assert_eq!(check(&sign(HEADER, claims, &key(&[8; 32]))), Err(TokenError::Signature));
        let unsigned = sign(r#"{"alg":"none"}"#, claims, &key(&[7; 32]));
        assert_eq!(check(&unsigned), Err(TokenError::Malformed));
        for wrong in [
            r#"{"sub":"a"}"#,
            r#"{"sub":"../a","exp":2000}"#,
            r#"{"sub":"a","exp":2000,"scope":"read"}"#,
        ] {
            assert_eq!(check_claims(wrong), Err(TokenError::Malformed), "{wrong}");
        }
    }
}
