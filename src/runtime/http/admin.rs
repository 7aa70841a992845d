//! Remote administration: runs the admin commands of authenticated operators.

use hyper::header::{ALLOW, HeaderValue, WWW_AUTHENTICATE};
use hyper::{Method, StatusCode};

use super::bridge::{BridgeError, Caller};
use super::context::Context;
use super::message::{Request, Response, json};
use crate::runtime::admin::commands::{answer, invalid, refused};
use crate::runtime::admin::operators::{Operator, OperatorList};
use crate::runtime::telemetry::event_page::EventPage;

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
    let Some(operator) = authenticate(context, request).await else {
        let why = "this node does not accept the operator credential; check `quorate operator \
                   list` and event Q-1355 on the node";
        let mut response = json(StatusCode::UNAUTHORIZED, &refused(why));
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        return response;
    };
    let Ok(line) = core::str::from_utf8(&request.body).map(str::trim) else {
        return json(StatusCode::BAD_REQUEST, &invalid("the command is not UTF-8"));
    };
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
        Err(error) => json(StatusCode::SERVICE_UNAVAILABLE, &invalid(error)),
    }
}

/// The operator whose secret is the request's bearer token. A failure is reported as an event.
pub(super) async fn authenticate(context: &Context, request: &Request) -> Option<Operator> {
    let header = request.header("authorization").and_then(|value| value.split_once(' '));
    let found = match header.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")) {
        Some((_, secret)) => {
            let (list, secret) = (OperatorList::of(&context.settings), secret.to_owned());
            context.operator_reader.run(move || list.authenticate(&secret)).await
        }
        None => Err("the request has no bearer token".to_owned()),
    };
    let found = found.and_then(|found| found.ok_or_else(|| "unknown or revoked secret".to_owned()));
    found.map_err(|why| context.bridge.report_login(request.peer.ip(), why)).ok()
}

/// The operator as the audit trail names them. A Unix user's name has no `@`.
pub(super) fn caller(operator: &Operator, request: &Request) -> Caller {
    Caller { name: format!("{}@{}", operator.name, request.peer.ip()), role: operator.role }
}
