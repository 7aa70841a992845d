//! The tokens of an identity provider, whose keys may change at any time.

use std::sync::Arc;
use std::time::Duration;

use jsonwebtoken::Algorithm;
use quorate_base::frame::output::IdentityName;
use serde_json::Value;
use tokio::sync::{Notify, watch};
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep, timeout};

use super::key_set::{Key, Source};
use super::{Grant, TokenError, Unverified, now};
use crate::options::ServeOptions;
use crate::problem::{Kind, Problem};
use crate::{Fatal, report};

/// A key that the provider has removed stays valid for at most this long.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// Bounds the load that forged tokens put on the provider.
const REFRESH_PAUSE: Duration = Duration::from_secs(2);
const REFRESH_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
struct State {
    /// The last good set.
    keys: Vec<Key>,
    /// When the last finished read began.
    asked_at: Option<Instant>,
    has_failed: bool,
}

impl State {
    fn verifies(&self, token: &Unverified<'_>) -> bool {
        self.candidates(token).any(|it| token.is_signed_by(it.algorithm, &it.public))
    }

    fn candidates(&self, token: &Unverified<'_>) -> impl Iterator<Item = &Key> {
        self.keys.iter().filter(|key| {
            let ids = key.id.as_ref().zip(token.header.kid.as_ref());
            key.algorithm == token.header.alg && ids.is_none_or(|(own, wanted)| own == wanted)
        })
    }
}

pub struct Provider {
    issuer: String,
    audience: String,
    claim: String,
    state: watch::Receiver<State>,
    wanted: Arc<Notify>,
}

impl Provider {
    /// Starts a task that keeps the keys current. Only a file must be readable now.
    pub fn start(options: &ServeOptions) -> Result<Option<Self>, Fatal> {
        let Some(issuer) = options.issuer.clone() else { return Ok(None) };
        let source = options.key_set.clone().map_or_else(|| Source::of_issuer(&issuer), Ok);
        let source = source.map_err(|error| format!("--issuer without --key-set: {error}"))?;
        if let Source::File(_) = source {
            source.read().map_err(|error| format!("--key-set {source}: {error}"))?;
        }
        let sender = watch::Sender::default();
        let provider = Self {
            issuer,
            audience: options.audience().to_owned(),
            claim: options.identity_claim.clone().unwrap_or_default(),
            state: sender.subscribe(),
            wanted: Arc::default(),
        };
        tokio::spawn(follow(source, sender, Arc::clone(&provider.wanted)));
        Ok(Some(provider))
    }

    pub async fn verify(&self, token: &Unverified<'_>) -> Result<(IdentityName, Grant), Problem> {
        if !matches!(token.header.alg, Algorithm::RS256 | Algorithm::ES256) {
            return Err(TokenError::Algorithm.into());
        }
        if token.claims.get("iss").and_then(Value::as_str) != Some(&self.issuer) {
            return Err(TokenError::Issuer.into());
        }
        token.check_audience(&self.audience)?;
        let valid_for = token.time_left(now())?;
        if !self.state.borrow().verifies(token) {
            self.verify_with_fresh_keys(token).await?;
        }
        Ok((self.identity(token)?, Grant { is_streams_only: false, valid_for }))
    }

    /// Waits for a read that begins after this call. Concurrent calls share it.
    async fn verify_with_fresh_keys(&self, token: &Unverified<'_>) -> Result<(), Problem> {
        let now = Some(Instant::now());
        self.wanted.notify_one();
        let mut state = self.state.clone();
        let is_fresh =
            timeout(REFRESH_TIMEOUT, state.wait_for(|it| it.asked_at >= now)).await.is_ok();
        let state = state.borrow();
        if state.verifies(token) {
            Ok(())
        } else if is_fresh && !state.has_failed || state.candidates(token).next().is_some() {
            Err(TokenError::ProviderSignature.into())
        } else {
            Err(Kind::Unavailable.because("the gateway cannot read the identity provider's keys"))
        }
    }

    fn identity(&self, token: &Unverified<'_>) -> Result<IdentityName, Problem> {
        let claim = &self.claim;
        let name = match token.texts(claim).collect::<Vec<_>>()[..] {
            [text] => text.parse().map_err(|error| format!("{error}")),
            ref texts => Err(format!("expected one text, found {}", texts.len())),
        };
        name.map_err(|why| {
            Kind::Forbidden.because(format!("the token's claim `{claim}` names no identity: {why}"))
        })
    }
}

async fn follow(source: Source, state: watch::Sender<State>, wanted: Arc<Notify>) {
    loop {
        let asked_at = Instant::now();
        let read = block_in_place(|| source.read().map_err(|error| error.to_string()));
        let had_failed = state.borrow().has_failed;
        match &read {
            Err(error) if !had_failed => {
                report("warning", format!("cannot read the provider's keys: {source}: {error}"));
            }
            Ok(_) if had_failed => report("note", "the provider's keys can be read again"),
            _ => {}
        }
        let pause = if read.is_ok() { REFRESH_INTERVAL } else { REFRESH_TIMEOUT };
        state.send_modify(|state| {
            state.asked_at = Some(asked_at);
            state.has_failed = read.map(|keys| state.keys = keys).is_err();
        });
        sleep(REFRESH_PAUSE).await;
        let _ = timeout(pause, wanted.notified()).await;
    }
}
