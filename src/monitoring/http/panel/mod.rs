//! The API for browser panels, on a node and on an edge, and the example page.

use std::time::Duration;

use hyper::StatusCode;
use hyper::header::{CONTENT_SECURITY_POLICY, HeaderValue, WWW_AUTHENTICATE};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use tokio::time::timeout;

use super::message::{Request, Response, json, respond};
use quorate_base::frame::locations::{RecordId, is_id};
use quorate_edge::api::requests::{ClientEnd, RequestEnd};
use quorate_edge::net::panels::{
    PanelCall, PanelPort, PanelReply, PanelRequest, REQUESTS_PER_SECOND,
};
use quorate_edge::net::secret::random_id;
use quorate_handoff::{Ask, Change, ClientHello, EdgeFrame, Side, is_task_text};
use quorate_io::clock::SystemClock;

pub(super) const API: &str = "/location/";
const WITHIN_MS_DEFAULT: u32 = 10_000;
/// With the grace, it is below the server's limit for a handler.
const WITHIN_MS_MAX: u32 = 25_000;
/// The owner times a call out. The server waits this much longer for that answer.
const GRACE: Duration = Duration::from_secs(2);
const POLICY: &str =
    "default-src 'self'; connect-src 'self' https:; base-uri 'none'; frame-ancestors 'none'";

const HEADERS: [(&str, &str); 5] = [
    // A page may come from anywhere. No browser adds a bearer token by itself, so other sites gain nothing.
    ("access-control-allow-origin", "*"),
    ("access-control-allow-headers", "authorization, content-type"),
    ("access-control-allow-private-network", "true"),
    ("access-control-max-age", "7200"),
    // A browser resends a POST if a reused connection breaks, and idle panels would use up the connections.
    ("connection", "close"),
];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Exec {
    module: String,
    method: String,
    #[serde(default)]
    text: String,
    within_ms: Option<u32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Set {
    module: String,
    fields: Map<String, Value>,
}

/// Why a request was not executed.
struct Failure(StatusCode, String);

impl Failure {
    fn invalid(why: String) -> Self {
        Self(StatusCode::BAD_REQUEST, why)
    }

    fn rejected() -> Self {
        let why =
            "the bearer token is missing, invalid, expired or revoked; see `quorate client token`";
        Self(StatusCode::UNAUTHORIZED, why.into())
    }
}

/// A file of the example page.
pub(super) fn example(path: &str) -> Option<Response> {
    const SCRIPT: &str = "text/javascript; charset=utf-8";
    let (kind, body) = match path {
        "/panel/" => ("text/html; charset=utf-8", include_str!("web/index.html")),
        "/panel/panel.js" => (SCRIPT, include_str!("web/panel.js")),
        "/panel/worker.js" => (SCRIPT, include_str!("web/worker.js")),
        _ => return None,
    };
    let mut response = respond(StatusCode::OK, kind, body);
    response.headers_mut().insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    Some(response)
}

pub(super) async fn serve(port: &PanelPort, request: &Request) -> Response {
    let mut response = match answer(port, request).await {
        Ok(answer) => json(StatusCode::OK, &answer),
        Err(Failure(status, why)) => json(status, &RequestEnd::NotDone(why).json()),
    };
    if response.status() == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

async fn answer(port: &PanelPort, request: &Request) -> Result<Value, Failure> {
    if !request.tls {
        return Err(Failure(StatusCode::FORBIDDEN, "panels need HTTPS".into()));
    }
    let hello = credential(request).ok_or_else(Failure::rejected);
    match (request.method.as_str(), request.path().strip_prefix(API)) {
        ("OPTIONS", Some(_)) => Ok(json!({})),
        ("GET", Some("status")) => submit(port, request, &hello?, None, 0).await,
        ("POST", Some("exec")) => {
            let hello = hello?;
            let Exec { module, method, text, within_ms } = body(request)?;
            let within_ms = within_ms.unwrap_or(WITHIN_MS_DEFAULT);
            if !(1..=WITHIN_MS_MAX).contains(&within_ms) {
                return Err(Failure::invalid(format!(
                    "within_ms must be 1 to {WITHIN_MS_MAX}, not {within_ms}"
                )));
            }
            let ask = Ask {
                id: 1,
                target: id("module", &module)?,
                method: id("method", &method)?,
                text: line("text", text)?,
                within_ms,
                pass_on: true,
            };
            submit(port, request, &hello, Some(PanelCall::Exec(ask)), within_ms).await
        }
        ("POST", Some("set")) => {
            let hello = hello?;
            let Set { module, fields } = body(request)?;
            let change = Change {
                order: random_id(),
                target: id("module", &module)?,
                by: hello.name,
                base: 0,
                fields: line("fields", Value::from(fields).to_string())?,
            };
            submit(port, request, &hello, Some(PanelCall::Set(change)), WITHIN_MS_DEFAULT).await
        }
        _ => {
            let why = "expected GET /location/status, POST /location/exec or POST /location/set";
            Err(Failure(StatusCode::NOT_FOUND, why.into()))
        }
    }
}

async fn submit(
    port: &PanelPort,
    request: &Request,
    hello: &ClientHello,
    call: Option<PanelCall>,
    within_ms: u32,
) -> Result<Value, Failure> {
    let unavailable =
        || Failure(StatusCode::SERVICE_UNAVAILABLE, "this server is not ready; ask another".into());
    let is_call = call.is_some();
    let (reply, replied) = oneshot::channel();
    if !port.send(PanelRequest { hello: *hello, from: request.peer.ip(), call, reply }) {
        return Err(unavailable());
    }
    match timeout(Duration::from_millis(within_ms.into()) + GRACE, replied).await {
        Ok(Ok(PanelReply::Served(view, end))) => {
            let name = |side| if side == Side::Edge { "edge" } else { "cluster" };
            let mut answer = end.map_or_else(|| json!({}), |end| end.json());
            answer["location"] = hello.location.as_str().into();
            answer["side"] = name(view.side).into();
            answer["owner"] = view.owner.map(name).into();
            answer["reaches_owner"] = view.reaches_owner().into();
            if let Some(system) = system(request).filter(|_| view.is_owner && !is_call) {
                let states = view.states.unwrap_or_default();
                answer["states"] =
                    states.of_system(SystemClock.now(), hello.location.as_str(), system).into();
            }
            Ok(answer)
        }
        Ok(Ok(PanelReply::Rejected)) => Err(Failure::rejected()),
        Ok(Ok(PanelReply::Busy)) => {
            let why = format!(
                "too many requests are in progress, or over {REQUESTS_PER_SECOND} a second"
            );
            Err(Failure(StatusCode::TOO_MANY_REQUESTS, why))
        }
        _ if is_call => Ok(ClientEnd::from(None).json()),
        _ => Err(unavailable()),
    }
}

/// The system whose states are requested. An ID has no character that a URL would escape.
fn system(request: &Request) -> Option<&str> {
    request.uri.query()?.split('&').find_map(|pair| pair.strip_prefix("system="))
}

/// What the bearer token claims. The listener verifies it.
fn credential(request: &Request) -> Option<ClientHello> {
    let (scheme, token) = request.header("authorization")?.split_once(' ')?;
    let bytes = hex::decode(token.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("bearer"))?;
    match EdgeFrame::read(&bytes).ok()?? {
        (EdgeFrame::Hail(hello), length) if length == bytes.len() => Some(*hello),
        _ => None,
    }
}

fn body<T: DeserializeOwned>(request: &Request) -> Result<T, Failure> {
    serde_json::from_slice(&request.body)
        .map_err(|error| Failure::invalid(format!("invalid request: {error}")))
}

fn id(key: &str, text: &str) -> Result<RecordId, Failure> {
    let rule = "1 to 32 lowercase letters, digits, `-`, `_` or `.`";
    RecordId::new(text)
        .filter(is_id)
        .ok_or_else(|| Failure::invalid(format!("{key} must be {rule}, not {text:?}")))
}

fn line(key: &str, text: String) -> Result<String, Failure> {
    is_task_text(&text)
        .then_some(text)
        .ok_or_else(|| Failure::invalid(format!("{key} must be one line of at most 2,048 bytes")))
}
