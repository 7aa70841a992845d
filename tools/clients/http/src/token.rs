//! Bearer tokens: JSON Web Tokens that are signed with HS256, by a key from the identity's credential.

use std::time::{Duration, SystemTime};

use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation, dangerous};
use quorate_base::frame::output::IdentityName;
use serde::{Deserialize, Serialize};
use serde_json::Number;

use crate::hs256;
use crate::problem::{Kind, Problem};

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

    pub fn sign(&self, key: &[u8; 32]) -> String {
        sign(self, key)
    }
}

fn sign(claims: &impl Serialize, key: &[u8; 32]) -> String {
    hs256::install();
    let key = EncodingKey::from_secret(key).expect("the key is long enough");
    jsonwebtoken::encode(&Header::new(Algorithm::HS256), claims, &key)
        .expect("the claims are text and numbers")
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
    token: &'a str,
}

impl<'a> Unverified<'a> {
    pub fn parse(token: &'a str) -> Result<Self, TokenError> {
        let parsed = dangerous::insecure_decode::<Claims>(token).ok();
        let parsed = parsed.filter(|parsed| parsed.header.alg == Algorithm::HS256);
        let claims = parsed.ok_or(TokenError::Malformed)?.claims;
        let name = claims.sub.parse().map_err(|_| TokenError::Malformed)?;
        Ok(Self { name, claims, token })
    }

    pub fn verify(&self, key: &[u8; 32], now: Duration) -> Result<Grant, TokenError> {
        hs256::install();
        let mut validation = Validation::new(Algorithm::HS256);
        // The library rounds times to seconds, so they are compared below.
        validation.required_spec_claims.clear();
        validation.validate_exp = false;
        validation.validate_aud = false;
        DecodingKey::from_secret(key)
            .and_then(|key| jsonwebtoken::decode::<Claims>(self.token, &key, &validation))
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

#[cfg(test)]
mod tests {
    use super::*;

    fn check(token: &str) -> Result<Grant, TokenError> {
        Unverified::parse(token)?.verify(&[7; 32], Duration::from_secs(1000))
    }

    fn signed(claims: &str, key: &[u8; 32]) -> String {
        sign(&claims.parse::<serde_json::Value>().expect("JSON"), key)
    }

    fn check_claims(claims: &str) -> Result<Grant, TokenError> {
        check(&signed(claims, &[7; 32]))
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
    fn other_claims_are_ignored() {
        let claims = r#"{"sub":"a","exp":1000.25,"aud":["web"],"iss":7,"iat":"now","x":{}}"#;
        let valid_for = Duration::from_millis(250);
        assert_eq!(check_claims(claims), Ok(Grant { is_streams_only: false, valid_for }));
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
        assert_eq!(check(&signed(claims, &[8; 32])), Err(TokenError::Signature));
        let valid = signed(claims, &[7; 32]);
        let (_, rest) = valid.split_once('.').expect("a header");
        // The algorithms `none` and `HS384`.
        for header in ["eyJhbGciOiJub25lIn0", "eyJhbGciOiJIUzM4NCJ9"] {
            assert_eq!(check(&format!("{header}.{rest}")), Err(TokenError::Malformed));
        }
        let (unsigned, _) = valid.rsplit_once('.').expect("a signature");
        assert_eq!(check(&format!("{unsigned}.")), Err(TokenError::Signature));
        for wrong in [
            r#"{"sub":"a"}"#,
            r#"{"sub":"a","exp":"2000"}"#,
            r#"{"sub":"a","exp":2000,"nbf":"1001"}"#,
            r#"{"sub":"../a","exp":2000}"#,
            r#"{"sub":"a","exp":2000,"scope":"read"}"#,
        ] {
            assert_eq!(check_claims(wrong), Err(TokenError::Malformed), "{wrong}");
        }
    }
}
