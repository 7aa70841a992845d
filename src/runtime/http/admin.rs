//! Remote administration: runs the admin commands of authenticated operators.

use hyper::header::{ALLOW, HeaderValue, WWW_AUTHENTICATE};
use hyper::{Method, StatusCode};

use super::bridge::{BridgeError, Caller};
use super::context::Context;
use super::message::{Request, Response, json};
use crate::runtime::admin::commands::{answer, invalid, refused};
use crate::runtime::admin::operators::{Operator, OperatorList};
use crate::runtime::telemetry::event_page::EventPage;

const REJECTED: &str = "this node does not accept the operator credential: its secret is unknown \
                        or revoked; check `quorate operator list` on the node";
const NO_LIST: &str = "this node does not accept the operator credential, because it cannot read \
                       its operator list; see `quorate config check` and event Q-1355 there";

/// `POST /admin`. The body is one line of the admin protocol.
pub(super) async fn serve(context: &Context, request: &Request) -> Response {
    if !request.tls {
        return json(StatusCode::FORBIDDEN, &refused("remote administration needs TLS"));
    }
    if request.method != Method::POST {
        let mut response = json(StatusCode::METHOD_NOT_ALLOWED, &invalid("expected POST"));
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("POST"));
        return response;
    }
    let operator = match authenticate(context, request).await {
        Ok(operator) => operator,
        Err(why) => {
            let mut response = json(StatusCode::UNAUTHORIZED, &refused(why));
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            return response;
        }
    };
    let Ok(line) = core::str::from_utf8(&request.body).map(str::trim) else {
        return json(StatusCode::BAD_REQUEST, &invalid("the command is not UTF-8"));
    };
    if line == "outage" {
        let health = context.bridge.vitals.read().outage();
        return json(StatusCode::OK, &serde_json::json!({"health": health}));
    }
    // Read here, so that the control thread does not wait for the disk. Every role may view.
    if let ("events", cursor) = line.split_once(' ').unwrap_or((line, "")) {
        let (directory, cursor) = (context.settings.node.data_dir.clone(), cursor.to_owned());
        let read = move || {
            let page = EventPage::read(&directory, &cursor);
            page.map_err(|error| format!("cannot read the events: {error}"))
        };
        let page = context.event_reader.run(read).await;
        return json(StatusCode::OK, &page.map_or_else(invalid, |page| answer(&page)));
    }
    match context.bridge.ask(&caller(&operator, request), line).await {
        Ok(answer) => json(StatusCode::OK, &answer),
        Err(error @ BridgeError::InvalidLine) => json(StatusCode::BAD_REQUEST, &invalid(error)),
        Err(error) => {
            let mut answer = invalid(&error);
            answer["not_run"] =
                matches!(error, BridgeError::Busy | BridgeError::Unavailable(_)).into();
            json(StatusCode::SERVICE_UNAVAILABLE, &answer)
        }
    }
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
    let found = context.operator_reader.run(move || list.authenticate(&secret)).await;
    found
        .map_err(|why| fail(&why, NO_LIST))?
        .ok_or_else(|| fail("unknown or revoked secret", REJECTED))
}

/// The operator as the audit trail names them. A Unix user's name has no `@`.
pub(super) fn caller(operator: &Operator, request: &Request) -> Caller {
    Caller { name: format!("{}@{}", operator.name, request.peer.ip()), role: operator.role }
}
