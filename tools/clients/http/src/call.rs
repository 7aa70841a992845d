//! Checks who makes a request, and whether it may proceed.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, header};
use quorate_base::types::{Nanos, Timestamp};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::body;
use crate::gateway::Gateway;
use crate::identity::Identity;
use crate::problem::{Kind, Problem};
use crate::tokens::{self, Grant, TokenError, Unverified, own};

const DEADLINE_HEADER: &str = "quorate-deadline";
/// Go's client resends a request that has either.
const KEY_HEADERS: [&str; 2] = ["idempotency-key", "x-idempotency-key"];
const KEY_BYTES_MAX: usize = 255;
/// Anonymous callers share their keys, so those must be hard to guess.
const ANONYMOUS_KEY_BYTES_MIN: usize = 16;

pub struct Caller {
    pub identity: Arc<Identity>,
    pub grant: Grant,
}

impl Caller {
    /// `url_token` is the parameter `access_token`, on the route that has it.
    pub async fn of(
        gateway: &Gateway,
        headers: &HeaderMap,
        url_token: Option<&str>,
    ) -> Result<Self, Problem> {
        // CORS alone would hide the response from a foreign page, but still run its POST.
        if let Some(origin) = headers.get(header::ORIGIN)
            && !gateway.options.allow_origin.contains(origin)
        {
            let origin = String::from_utf8_lossy(origin.as_bytes());
            let detail = format!("the gateway was not started with --allow-origin {origin:.200}");
            return Err(Kind::OriginForbidden.because(detail));
        }
        // A password is meant for a proxy in front.
        let mut values = headers.get_all(header::AUTHORIZATION).into_iter();
        if let Some(value) = values.find(|value| parameter(value, "basic").is_none()) {
            return Self::with_token(gateway, parameter(value, "bearer").ok_or_else(no_token)?)
                .await;
        }
        if let Some(token) = url_token {
            let caller = Self::with_token(gateway, token).await?;
            if !caller.grant.is_streams_only {
                return Err(Kind::Scope.because(
                    "URLs end up in logs, so `access_token` must be from `quorate-http token \
                     --streams-only`",
                ));
            }
            return Ok(caller);
        }
        let identity = gateway.directory.anonymous().ok_or_else(no_token)?;
        Ok(Self { identity, grant: Grant { is_streams_only: false, valid_for: Duration::MAX } })
    }

    async fn with_token(gateway: &Gateway, token: &str) -> Result<Self, Problem> {
        let token = Unverified::parse(token)?;
        if token.is_own() {
            let found = gateway.directory.find(own::subject(&token)?);
            let (identity, key) = found.ok_or(TokenError::Signature)?;
            let grant = own::verify(&token, &key, gateway.options.audience(), tokens::now())?;
            return Ok(Self { identity, grant });
        }
        let provider = gateway.provider.as_ref().ok_or(TokenError::Algorithm)?;
        let (name, grant) = provider.verify(&token).await?;
        let (identity, _) = gateway.directory.find(name).ok_or_else(|| {
            Kind::Forbidden.because(format!("the gateway has no usable file {name}.credential"))
        })?;
        Ok(Self { identity, grant })
    }
}

/// What follows `scheme` in the header `Authorization`.
fn parameter<'a>(value: &'a HeaderValue, scheme: &str) -> Option<&'a str> {
    let parts = value.to_str().ok()?.split_once(' ')?;
    parts.0.eq_ignore_ascii_case(scheme).then(|| parts.1.trim())
}

fn no_token() -> Problem {
    Kind::Unauthorized.because("expected the header `Authorization: Bearer TOKEN`")
}

/// Commands cannot use up the places of queries, by which callers learn what has happened.
#[derive(Clone, Copy)]
pub enum Purpose {
    Change,
    Query,
}

/// A request for a session, a command or a query, which has arrived whole.
pub struct Call {
    pub identity: Arc<Identity>,
    headers: HeaderMap,
    pub body: Vec<u8>,
    /// When to stop waiting for the cluster.
    pub deadline: Instant,
    _in_progress: OwnedSemaphorePermit,
}

impl Call {
    pub async fn accept(
        gateway: &Gateway,
        purpose: Purpose,
        request: Request,
    ) -> Result<Self, Problem> {
        let (head, body) = request.into_parts();
        let admitted = Caller::of(gateway, &head.headers, None).await.and_then(|caller| {
            if caller.grant.is_streams_only {
                return Err(Kind::Scope.because("the token allows only reading streams"));
            }
            // A proxy then tries another gateway at once.
            gateway.schemas.check_reachable()?;
            let quota = match purpose {
                Purpose::Change => {
                    gateway.readiness.check_space()?;
                    &caller.identity.changes
                }
                Purpose::Query => {
                    // Opening a session needs room in the log.
                    if !caller.identity.querying.is_open() {
                        gateway.readiness.check_space()?;
                    }
                    &caller.identity.queries
                }
            };
            Ok((quota.try_take()?, caller.identity))
        });
        let (permit, identity) = match admitted {
            Ok(admitted) => admitted,
            Err(problem) => {
                body::discard(body).await;
                return Err(problem);
            }
        };
        let body = body::read(body).await?;
        let deadline = Instant::now() + gateway.options.timeout;
        Ok(Self { identity, headers: head.headers, body, deadline, _in_progress: permit })
    }

    /// The command's idempotency key. A browser always needs one, because it resends requests unasked.
    pub fn key(&self, is_optional: bool) -> Result<Option<&[u8]>, Problem> {
        let values = KEY_HEADERS.iter().flat_map(|name| self.headers.get_all(*name));
        let mut keys = values.map(|value| match value.as_bytes() {
            [b'"', quoted @ .., b'"'] => quoted,
            bare => bare,
        });
        let Some(key) = keys.next() else {
            if is_optional && !self.headers.contains_key(header::ORIGIN) {
                return Ok(None);
            }
            return Err(Kind::IdempotencyKey.because(
                "add the header Idempotency-Key, with a new text such as a random UUID for each \
                 command, and send the same text with each repeat",
            ));
        };
        if keys.any(|other| other != key) {
            return Err(Kind::IdempotencyKey.because("the request has two different keys"));
        }
        let shortest = if self.identity.name.is_some() { 1 } else { ANONYMOUS_KEY_BYTES_MIN };
        if !(shortest..=KEY_BYTES_MAX).contains(&key.len()) {
            return Err(Kind::IdempotencyKey.because(format!(
                "Idempotency-Key: expected {shortest} to {KEY_BYTES_MAX} bytes, found {}",
                key.len()
            )));
        }
        Ok(Some(key))
    }

    /// The latest time at which the command may enter the log.
    pub fn expires(&self) -> Result<Option<Timestamp>, Problem> {
        let Some(value) = self.headers.get(DEADLINE_HEADER) else { return Ok(None) };
        let text = String::from_utf8_lossy(value.as_bytes());
        let ns = text.parse::<u64>().ok().and_then(|ms| ms.checked_mul(Nanos::MILLISECOND));
        let ns = ns.ok_or_else(|| {
            Kind::Invalid.because(format!(
                "Quorate-Deadline: expected whole milliseconds since 1970, found {text:.40}"
            ))
        })?;
        Ok(Some(Timestamp(ns.max(1))))
    }
}
