//! Reads a provider's public keys, from a URL or a file.

use std::fmt;
use std::fs::File;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::http::Uri;
use jsonwebtoken::{Algorithm, DecodingKey};
use quorate_base::text::read_to_string;
use quorate_sdk::security::certificates::provider;
use serde_json::Value;
use ureq::Agent;
use ureq::tls::{Certificate, RootCerts, TlsConfig};

use crate::Fatal;

const BYTES_MAX: usize = 1 << 20;
const FETCH_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) struct Key {
    pub(super) id: Option<String>,
    pub(super) algorithm: Algorithm,
    pub(super) public: DecodingKey,
}

#[derive(Clone, Debug)]
pub enum Source {
    File(PathBuf),
    Url(Uri),
    /// The provider's description of itself, which names the key set.
    Discovery(Uri),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => path.display().fmt(f),
            Self::Url(url) | Self::Discovery(url) => url.fmt(f),
        }
    }
}

impl Source {
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.contains("://") { url(text).map(Self::Url) } else { Ok(Self::File(text.into())) }
    }

    pub(super) fn of_issuer(issuer: &str) -> Result<Self, String> {
        let base = issuer.trim_end_matches('/');
        url(&format!("{base}/.well-known/openid-configuration")).map(Self::Discovery)
    }

    /// Blocks.
    pub(super) fn read(&self) -> Result<Vec<Key>, Fatal> {
        let set = match self {
            Self::File(path) => read_to_string(File::open(path)?, BYTES_MAX)?.parse()?,
            Self::Url(url) => fetch(url)?,
            Self::Discovery(description) => {
                let description = fetch(description)?;
                let named = description["jwks_uri"].as_str().ok_or("it has no `jwks_uri`")?;
                let set = url(named).map_err(Fatal::from).and_then(|url| fetch(&url));
                set.map_err(|error| format!("{named:.200}: {error}"))?
            }
        };
        usable_keys(&set)
    }
}

/// An attacker who changes the key set in transit can act as any identity.
fn url(text: &str) -> Result<Uri, String> {
    let url: Uri = text.parse().map_err(|error| format!("expected a URL: {error}"))?;
    match url.scheme_str() {
        Some("https") => Ok(url),
        Some("http") if is_loopback(&url) => Ok(url),
        _ => Err("expected an https URL, or an http URL of a loopback address".to_owned()),
    }
}

fn is_loopback(url: &Uri) -> bool {
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback())
}

fn fetch(url: &Uri) -> Result<Value, Fatal> {
    let roots = rustls_native_certs::load_native_certs().certs;
    let roots: Vec<_> = roots.iter().map(|it| Certificate::from_der(it).to_owned()).collect();
    let tls = TlsConfig::builder()
        .unversioned_rustls_crypto_provider(Arc::new(provider()))
        .root_certs(RootCerts::new_with_certs(&roots));
    let mut config = Agent::config_builder()
        .tls_config(tls.build())
        .timeout_global(Some(FETCH_TIMEOUT))
        .https_only(url.scheme_str() == Some("https"));
    if is_loopback(url) {
        config = config.proxy(None).max_redirects(0);
    }
    let response = config.build().new_agent().get(url).call()?;
    Ok(read_to_string(response.into_body().into_reader(), BYTES_MAX)?.parse()?)
}

/// Leaves out the keys for encryption and for other algorithms, which many providers also list.
fn usable_keys(set: &Value) -> Result<Vec<Key>, Fatal> {
    let listed = set["keys"].as_array().ok_or("expected a JSON object with a list `keys`")?;
    let keys: Vec<_> = listed.iter().filter_map(usable_key).collect();
    if keys.is_empty() {
        return Err("it has no key for RS256 or ES256".into());
    }
    Ok(keys)
}

fn usable_key(listed: &Value) -> Option<Key> {
    let text = |name: &str| listed[name].as_str();
    let (algorithm, key) = match (text("kty")?, text("crv"), text("alg"), text("use")) {
        ("RSA", _, None | Some("RS256"), None | Some("sig")) => {
            (Algorithm::RS256, DecodingKey::from_rsa_components(text("n")?, text("e")?))
        }
        ("EC", Some("P-256"), None | Some("ES256"), None | Some("sig")) => {
            (Algorithm::ES256, DecodingKey::from_ec_components(text("x")?, text("y")?))
        }
        _ => return None,
    };
    Some(Key { id: text("kid").map(str::to_owned), algorithm, public: key.ok()? })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_come_only_over_a_protected_path() {
        for safe in ["https://id.example.com/keys", "http://127.0.0.1:9/k", "http://[::1]/k", "k"] {
            assert!(Source::parse(safe).is_ok(), "{safe}");
        }
        for exposed in ["http://id.example.com/keys", "http://localhost.example.com", "ftp://a/k"] {
            assert!(Source::parse(exposed).is_err(), "{exposed}");
        }
    }

    #[test]
    fn only_signing_keys_of_the_two_algorithms_are_used() {
        let unusable = [
            json!({ "kty": "RSA", "n": "AQAB", "e": "AQAB", "use": "enc" }),
            json!({ "kty": "RSA", "n": "AQAB", "e": "AQAB", "alg": "PS256" }),
            json!({ "kty": "EC", "crv": "P-384", "x": "AQAB", "y": "AQAB" }),
            json!({ "kty": "oct", "k": "AQAB" }),
            json!(7),
        ];
        assert!(usable_keys(&json!({ "keys": unusable })).is_err());
        let usable = json!({ "kty": "RSA", "n": "AQAB", "e": "AQAB", "kid": "a" });
        let keys = usable_keys(&json!({ "keys": [unusable[0], usable] })).unwrap();
        assert_eq!(keys.iter().map(|it| it.id.as_deref()).collect::<Vec<_>>(), [Some("a")]);
    }
}
