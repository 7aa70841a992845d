//! The gateway's own tokens, which are signed with HS256, by a key from the identity's credential.

use std::time::Duration;

use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header};
use quorate_base::frame::output::IdentityName;
use serde_json::{Value, json};

use super::{Grant, TokenError, Unverified, now, signatures};

const STREAMS_SCOPE: &str = "streams";

pub fn issue(
    name: IdentityName,
    key: &[u8; 32],
    valid_for: Duration,
    is_streams_only: bool,
) -> String {
    // Rounded up, so that the token lasts at least as long as was asked.
    let mut claims = json!({ "sub": name.as_str(), "exp": (now() + valid_for).as_secs() + 1 });
    if is_streams_only {
        claims["scope"] = STREAMS_SCOPE.into();
    }
    sign(&claims, key)
}

fn sign(claims: &Value, key: &[u8; 32]) -> String {
    signatures::install();
    let key = EncodingKey::from_secret(key).expect("the key is long enough");
    jsonwebtoken::encode(&Header::new(Algorithm::HS256), claims, &key)
        .expect("the claims are text and numbers")
}

/// The identity that the token claims.
pub fn subject(token: &Unverified<'_>) -> Result<IdentityName, TokenError> {
    let name = token.claims.get("sub").and_then(Value::as_str);
    name.and_then(|name| name.parse().ok()).ok_or(TokenError::Malformed)
}

pub fn verify(
    token: &Unverified<'_>,
    key: &[u8; 32],
    audience: &str,
    now: Duration,
) -> Result<Grant, TokenError> {
    if !DecodingKey::from_secret(key).is_ok_and(|key| token.is_signed_by(Algorithm::HS256, &key)) {
        return Err(TokenError::Signature);
    }
    let is_streams_only = match token.claims.get("scope") {
        None | Some(Value::Null) => false,
        Some(scope) if scope == STREAMS_SCOPE => true,
        Some(_) => return Err(TokenError::Malformed),
    };
    if token.claims.contains_key("aud") {
        token.check_audience(audience)?;
    }
    Ok(Grant { is_streams_only, valid_for: token.time_left(now)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(token: &str) -> Result<Grant, TokenError> {
        let token = Unverified::parse(token)?;
        subject(&token)?;
        verify(&token, &[7; 32], "web", Duration::from_secs(1000))
    }

    fn signed(claims: &str, key: &[u8; 32]) -> String {
        sign(&claims.parse().expect("JSON"), key)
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
    fn token_for_another_audience_is_refused() {
        for audience in [r#""wiki""#, r#"["wiki","mail"]"#, "[]", "7"] {
            let claims = format!(r#"{{"sub":"a","exp":2000,"aud":{audience}}}"#);
            assert_eq!(check_claims(&claims), Err(TokenError::Audience), "{audience}");
        }
    }

    #[test]
    fn token_is_valid_only_between_its_times() {
        assert_eq!(check_claims(r#"{"sub":"a","exp":1000}"#), Err(TokenError::Expired));
        let early = r#"{"sub":"a","exp":2000,"nbf":1061}"#;
        assert_eq!(check_claims(early), Err(TokenError::NotYetValid));
        let endless = check_claims(r#"{"sub":"a","exp":1e300,"nbf":1060}"#);
        assert_eq!(endless, Ok(Grant { is_streams_only: false, valid_for: Duration::MAX }));
    }

    #[test]
    fn token_with_another_key_algorithm_or_scope_is_refused() {
        let claims = r#"{"sub":"a","exp":2000}"#;
        assert_eq!(check(&signed(claims, &[8; 32])), Err(TokenError::Signature));
        let valid = signed(claims, &[7; 32]);
        let (_, rest) = valid.split_once('.').expect("a header");
        // The algorithms `none` and `HS384`, and a critical extension.
        for (header, error) in [
            ("eyJhbGciOiJub25lIn0", TokenError::Malformed),
            ("eyJhbGciOiJIUzM4NCJ9", TokenError::Signature),
            ("eyJhbGciOiJIUzI1NiIsImNyaXQiOlsieCJdfQ", TokenError::Malformed),
        ] {
            assert_eq!(check(&format!("{header}.{rest}")), Err(error));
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
