//! Signs the Logon for three venues, with the `logon_secret` of the gateway file.

use base64::prelude::{BASE64_STANDARD, Engine};
use quorate::fix::{Logon, LogonError, tag};
use ring::signature::Ed25519KeyPair;
use ring::{digest, hmac};

pub(crate) fn sign(logon: &mut Logon) -> Result<(), LogonError> {
    let Some(secret) = logon.secret() else { return Ok(()) };
    match logon.get(tag::TARGET_COMP_ID).unwrap_or_default() {
        // Binance. The secret is an Ed25519 private key in PEM form.
        "SPOT" => {
            let lines = secret.lines().map(str::trim).filter(|line| !line.starts_with('-'));
            let key = decode(&lines.collect::<String>())?;
            let key = Ed25519KeyPair::from_pkcs8_maybe_unchecked(&key)
                .or(Err("logon_secret is not an Ed25519 private key"))?;
            let text = values(logon, &[35, 49, 56, 34, 52])?.join("\x01");
            logon.set(tag::RAW_DATA, BASE64_STANDARD.encode(key.sign(text.as_bytes())));
        }
        // Coinbase Prime. Tag 9407 has the API key, and the password is its passphrase.
        "COIN" => {
            let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
            let text = values(logon, &[52, 35, 34, 9407, 56, 554])?.concat();
            logon.set(tag::RAW_DATA, BASE64_STANDARD.encode(hmac::sign(&key, text.as_bytes())));
        }
        "KRAKEN-TRD" => {
            let nonce = (logon.time().ok_or("the Logon has no time")?.0 / 1_000_000).to_string();
            let tags = [35, 34, 49, 56, 553];
            let fields = tags.iter().zip(values(logon, &tags)?);
            let fields: Vec<_> = fields.map(|(tag, value)| format!("{tag}={value}\x01")).collect();
            let password = kraken_signature(secret, "", &(fields.concat() + &nonce))?;
            logon.set(tag::PASSWORD, password).set(5025, nonce);
        }
        other => return Err(format!("the router cannot sign a Logon for {other}").into()),
    }
    Ok(())
}

/// Kraken signs a REST request in the same way as a Logon, which has no `path`.
pub(crate) fn kraken_signature(secret: &str, path: &str, text: &str) -> Result<String, LogonError> {
    let key = hmac::Key::new(hmac::HMAC_SHA512, &decode(secret)?);
    let hash = digest::digest(&digest::SHA256, text.as_bytes());
    Ok(BASE64_STANDARD.encode(hmac::sign(&key, &[path.as_bytes(), hash.as_ref()].concat())))
}

/// The decoder's own error would quote a part of the secret.
fn decode(secret: &str) -> Result<Vec<u8>, LogonError> {
    BASE64_STANDARD.decode(secret).map_err(|_| "logon_secret is not Base64".into())
}

fn values<'a>(logon: &'a Logon, tags: &[u32]) -> Result<Vec<&'a str>, LogonError> {
    let value = |&tag| logon.get(tag).ok_or_else(|| format!("the Logon lacks tag {tag}").into());
    tags.iter().map(value).collect()
}
