//! Remote administration: runs the admin commands of authenticated operators.

use hyper::header::{ALLOW, HeaderValue, WWW_AUTHENTICATE};
use hyper::{Method, StatusCode};
use zerocopy::IntoBytes;

use super::bridge::{BridgeError, Caller};
use super::context::Context;
use super::message::{Request, Response, json};
use quorate_admin::operators::{Operator, OperatorList};
use quorate_admin::protocol::response::{Exported, Outage};
use quorate_admin::protocol::{self, Refusal, codec};
use quorate_admin::telemetry::event_page::EventPage;
use quorate_admin::telemetry::slow_files::SlowRecord;

const REJECTED: &str = "this node does not accept the operator credential: its secret is unknown \
                        or revoked; check `quorate operator list` on the node";
const NO_LIST: &str = "this node does not accept the operator credential, because it cannot read \
                       its operator list; see `quorate config check` and event Q-1355 there";

/// `POST /admin`. The body is one line of the admin protocol.
pub(super) async fn serve(context: &Context, request: &Request) -> Response {
    if !request.tls {
        return refuse(
            StatusCode::FORBIDDEN,
            &Refusal::declined("remote administration needs TLS"),
        );
    }
    if request.method != Method::POST {
        let mut response =
            refuse(StatusCode::METHOD_NOT_ALLOWED, &Refusal::invalid("expected POST"));
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("POST"));
        return response;
    }
    let operator = match authenticate(context, request).await {
        Ok(operator) => operator,
        Err(why) => {
            let mut response = refuse(StatusCode::UNAUTHORIZED, &Refusal::declined(why));
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            return response;
        }
    };
    let Ok(line) = core::str::from_utf8(&request.body).map(str::trim) else {
        return refuse(StatusCode::BAD_REQUEST, &Refusal::invalid("the command is not UTF-8"));
    };
    let parsed = line.parse();
    if parsed == Ok(protocol::Request::Outage) {
        let health = context.bridge.vitals.read().outage();
        return json(StatusCode::OK, &codec::to_json(&Outage { health }));
    }
    // Read here, so that the control thread does not wait for the disk. Every role may view.
    let directory = context.settings.node.data_dir.clone();
    if let Ok(protocol::Request::Events(cursor)) = parsed {
        let read = move || EventPage::read(&directory, &cursor.unwrap_or_default());
        return from_files(context, "events", read).await;
    }
    if let Ok(protocol::Request::Slow(since_ns, until_ns)) = parsed {
        let read = move || {
            let records = SlowRecord::read_current(&directory, &(since_ns..until_ns))?;
            Ok(Exported { text: Some(hex::encode(records.as_bytes())) })
        };
        return from_files(context, "slow batches", read).await;
    }
    match context.bridge.ask(&caller(&operator, request), line).await {
        Ok(answer) => json(StatusCode::OK, &answer),
        Err(error @ BridgeError::InvalidLine) => {
            refuse(StatusCode::BAD_REQUEST, &Refusal::invalid(error))
        }
        Err(error) => {
            let may_have_run = !matches!(error, BridgeError::Busy | BridgeError::Unavailable(_));
            let refusal = Refusal::Unavailable { why: error.to_string(), may_have_run };
            refuse(StatusCode::SERVICE_UNAVAILABLE, &refusal)
        }
    }
}

async fn from_files<T: serde::Serialize + Send + 'static>(
    context: &Context,
    what: &'static str,
    read: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Response {
    let read = move || read().map_err(|error| format!("cannot read the {what}: {error}"));
    match context.event_reader.run(read).await {
        Ok(answer) => json(StatusCode::OK, &codec::to_json(&answer)),
        Err(why) => refuse(StatusCode::OK, &Refusal::invalid(why)),
    }
}

pub(super) fn refuse(status: StatusCode, refusal: &Refusal) -> Response {
    json(status, &codec::encode_refusal(refusal))
}

/// The operator whose secret is the request's bearer token. A failure is reported as an event.
pub(super) async fn authenticate(
    context: &Context,
    request: &Request,
) -> Result<Operator, &'static str> {
    let fail = |cause: &str, answer| {
        context.bridge.report_login(request.peer.ip(), cause.to_owned());
        answer
    };
    let header = request.header("authorization").and_then(|value| value.split_once(' '));
    let header = header.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    let (_, secret) = header.ok_or_else(|| fail("the request has no bearer token", REJECTED))?;
    let (list, secret) = (OperatorList::of(&context.settings), secret.to_owned());
    let revoked = context.bridge.login_rules().await.revoked;
    let found = context.operator_reader.run(move || list.authenticate(&secret)).await;
    found
        .map_err(|why| fail(&why.to_string(), NO_LIST))?
        .filter(|operator| !revoked.contains(&operator.fingerprint()))
        .ok_or_else(|| fail("unknown or revoked secret", REJECTED))
}

/// The operator as the audit trail names them. A Unix user's name has no `@`.
pub(super) fn caller(operator: &Operator, request: &Request) -> Caller {
    Caller { name: format!("{}@{}", operator.name, request.peer.ip()), role: operator.role }
}
