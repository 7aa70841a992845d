//! Errors as `application/problem+json`. Each says what the caller does next.

use std::fmt::Display;

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Invalid,
    IdempotencyKey,
    Unauthorized,
    Revoked,
    Forbidden,
    Scope,
    OriginForbidden,
    NoSession,
    NoStream,
    NoRoute,
    Method,
    SlowBody,
    OtherCommand,
    Gap,
    Cut,
    ReplyGone,
    TooOld,
    TooLong,
    KeyReused,
    Rejected,
    EngineRejected,
    DeadlineMissed,
    Limit,
    Unsupported,
    Undecodable,
    Unavailable,
    UnknownOutcome,
}

/// What all problems of one kind say.
struct Row {
    kind: Kind,
    status: u16,
    code: &'static str,
    action: &'static str,
    /// Whether the command's number is used.
    number: &'static str,
    title: &'static str,
}

const fn row(
    kind: Kind,
    status: u16,
    [code, action, number]: [&'static str; 3],
    title: &'static str,
) -> Row {
    Row { kind, status, code, action, number, title }
}

/// In the order of [`Kind`]. A problem that arises before the cluster was asked says nothing about an
/// earlier attempt, so its number is unknown, unless no attempt with this body can have been sent.
#[rustfmt::skip]
const ROWS: [Row; 27] = [
    row(Kind::Invalid, 400, ["invalid", "correct", "unused"], "The request is invalid"),
    row(Kind::IdempotencyKey, 400, ["idempotency-key", "correct", "unused"], "The command has no valid idempotency key"),
    row(Kind::Unauthorized, 401, ["unauthorized", "stop", "unknown"], "The request has no valid token"),
    row(Kind::Revoked, 401, ["revoked", "stop", "unknown"], "The credential is no longer valid"),
    row(Kind::Forbidden, 403, ["forbidden", "stop", "unknown"], "The caller lacks the right"),
    row(Kind::Scope, 403, ["scope", "stop", "unknown"], "The token has the wrong scope"),
    row(Kind::OriginForbidden, 403, ["origin-forbidden", "stop", "unknown"], "The page's origin is not allowed"),
    row(Kind::NoSession, 404, ["no-session", "reconcile", "unknown"], "The session has ended or is lost"),
    row(Kind::NoStream, 404, ["no-stream", "correct", "unused"], "There is no such stream"),
    row(Kind::NoRoute, 404, ["no-route", "correct", "unused"], "There is no such route"),
    row(Kind::Method, 405, ["method", "correct", "unused"], "The route does not have this method"),
    row(Kind::SlowBody, 408, ["slow-body", "repeat", "unknown"], "The body did not arrive"),
    row(Kind::OtherCommand, 409, ["other-command", "stop", "used"], "Another command has this number"),
    row(Kind::Gap, 409, ["gap", "reconcile", "unused"], "The number is beyond the next one"),
    row(Kind::Cut, 409, ["cut", "reconcile", "unknown"], "The cluster has lost messages that were read"),
    row(Kind::ReplyGone, 410, ["reply-gone", "reconcile", "used"], "The reply is no longer stored"),
    row(Kind::TooOld, 410, ["too-old", "reconcile", "unknown"], "The message is no longer stored"),
    row(Kind::TooLong, 413, ["too-long", "correct", "unused"], "The request is too long"),
    row(Kind::KeyReused, 422, ["key-reused", "stop", "unused"], "Another command has this idempotency key"),
    row(Kind::Rejected, 422, ["rejected", "continue", "used"], "The service rejected the request"),
    row(Kind::EngineRejected, 422, ["engine-rejected", "continue", "used"], "The engine rejected the request"),
    row(Kind::DeadlineMissed, 422, ["deadline-missed", "continue", "used"], "The command missed its deadline"),
    row(Kind::Limit, 429, ["limit", "repeat", "unknown"], "A limit is reached"),
    row(Kind::Unsupported, 501, ["unsupported", "stop", "unknown"], "The cluster does not support the request"),
    row(Kind::Undecodable, 502, ["undecodable", "continue", "used"], "The request succeeded, but its reply cannot be decoded"),
    row(Kind::Unavailable, 503, ["unavailable", "repeat", "unknown"], "The cluster is unavailable"),
    row(Kind::UnknownOutcome, 504, ["unknown-outcome", "repeat", "unknown"], "The outcome is unknown"),
];

impl Kind {
    pub fn because(self, detail: impl Display) -> Problem {
        Problem { kind: self, detail: detail.to_string(), members: Vec::new() }
    }

    fn row(self) -> &'static Row {
        ROWS.iter().find(|row| row.kind == self).expect("a test finds each kind's row")
    }
}

#[derive(Clone, Debug)]
pub struct Problem {
    pub kind: Kind,
    detail: String,
    /// They are added to those of the kind, or replace them.
    members: Vec<(&'static str, Value)>,
}

impl Problem {
    pub fn with(mut self, name: &'static str, value: impl Into<Value>) -> Self {
        self.members.push((name, value.into()));
        self
    }

    /// For a request that has a number: adds whether that is used.
    pub fn numbered(self) -> Self {
        let number = self.kind.row().number;
        self.with("number", number)
    }

    pub fn into_json(self) -> String {
        let Row { status, code, action, title, .. } = self.kind.row();
        let mut object = json!({
            "type": format!("urn:quorate:problem:{code}"),
            "code": code,
            "title": title,
            "status": status,
            "detail": self.detail,
            "action": action,
        });
        for (name, value) in self.members {
            object[name] = value;
        }
        object.to_string()
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.kind.row().status).expect("it has three digits");
        let content_type = [(header::CONTENT_TYPE, "application/problem+json")];
        let mut response = (status, content_type, self.into_json()).into_response();
        let (name, value) = match status.as_u16() {
            401 => (header::WWW_AUTHENTICATE, "Bearer"),
            429 | 503 => (header::RETRY_AFTER, "1"),
            _ => return response,
        };
        response.headers_mut().insert(name, HeaderValue::from_static(value));
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_has_its_own_row() {
        for (index, row) in ROWS.iter().enumerate() {
            assert_eq!(row.kind as usize, index, "{}", row.code);
        }
        assert_eq!(Kind::UnknownOutcome as usize + 1, ROWS.len());
    }

    #[test]
    fn openapi_document_lists_every_code() {
        let document =
            quorate_sdk::openapi::document(&quorate_machine::typed::Schema::default(), false);
        let listed = &document["components"]["schemas"]["quorate.Problem"]["properties"]["code"];
        assert_eq!(listed["enum"], json!(ROWS.map(|row| row.code)));
    }
}
