//! Checks who makes a request, and whether it may proceed.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::http::{HeaderMap, header};
use quorate_base::types::{Nanos, Timestamp};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::body;
use crate::gateway::Gateway;
use crate::identity::Identity;
use crate::problem::{Kind, Problem};
use crate::token::{self, Grant, TokenError, Unverified};

pub const DEADLINE_HEADER: &str = "quorate-deadline";

pub struct Caller {
    pub identity: Arc<Identity>,
    pub grant: Grant,
}

impl Caller {
    /// `url_token` is the parameter `access_token`, on the route that has it.
    pub fn of(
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
        if let Some(value) = headers.get(header::AUTHORIZATION) {
            let parts = value.to_str().ok().and_then(|text| text.split_once(' '));
            let bearer = parts.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
            let (_, token) = bearer.ok_or_else(no_token)?;
            return Self::with_token(gateway, token.trim());
        }
        if let Some(token) = url_token {
            let caller = Self::with_token(gateway, token)?;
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

    fn with_token(gateway: &Gateway, token: &str) -> Result<Self, Problem> {
        let token = Unverified::parse(token)?;
        let (identity, key) = gateway.directory.find(token.name).ok_or(TokenError::Signature)?;
        Ok(Self { identity, grant: token.verify(&key, token::now())? })
    }
}

fn no_token() -> Problem {
    Kind::Unauthorized.because("expected the header `Authorization: Bearer TOKEN`")
}

/// A request for a session, a command or a query, which has arrived whole.
pub struct Call {
    pub identity: Arc<Identity>,
    pub headers: HeaderMap,
    pub body: Vec<u8>,
    /// When to stop waiting for the cluster.
    pub deadline: Instant,
    _in_progress: OwnedSemaphorePermit,
}

impl Call {
    pub async fn accept(gateway: &Gateway, request: Request) -> Result<Self, Problem> {
        let (head, body) = request.into_parts();
        let admitted = Caller::of(gateway, &head.headers, None).and_then(|caller| {
            if caller.grant.is_streams_only {
                return Err(Kind::Scope.because("the token allows only reading streams"));
            }
            Ok((caller.identity.requests.try_take()?, caller.identity))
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
