//! The web console: embedded files, the state that they show, and the admin commands that they send.

mod assets;
mod events;
mod guard;
mod state;
mod streams;

use hyper::header::{
    ALLOW, CONTENT_SECURITY_POLICY, HeaderValue, REFERRER_POLICY, WWW_AUTHENTICATE,
};
use hyper::{Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

pub(crate) use self::state::ConsoleState;
use super::admin::{authenticate, caller, refuse};
use super::bridge::BridgeError;
use super::context::Context;
use super::message::{Request, Response, json, respond, text};
use quorate_admin::operators::Operator;
use quorate_admin::protocol::Refusal;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; \
                      frame-ancestors 'none'; require-trusted-types-for 'script'";

/// The body of a request for a command.
#[derive(Deserialize)]
struct CommandBody {
    line: String,
}

/// Why a request of the page fails.
struct Failure(StatusCode, String);

impl From<BridgeError> for Failure {
    fn from(error: BridgeError) -> Self {
        let status = match error {
            BridgeError::InvalidLine => StatusCode::BAD_REQUEST,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self(status, error.to_string())
    }
}

/// Serves `/` and all paths below `/console`.
pub(super) async fn serve(context: &Context, request: &Request) -> Response {
    let mut response = match guard::check_host(request, &guard::own_names(context)) {
        Ok(()) => route(context, request).await,
        Err(why) => text(StatusCode::FORBIDDEN, why),
    };
    if response.status() == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    let headers = response.headers_mut();
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("same-origin"));
    response
}

async fn route(context: &Context, request: &Request) -> Response {
    let name = request.path().strip_prefix("/console/api/");
    let changes = matches!(name, Some("login" | "command"));
    let (allowed, is_allowed) = if changes {
        ("POST", request.method == Method::POST)
    } else {
        ("GET, HEAD", request.method == Method::GET || request.method == Method::HEAD)
    };
    if !is_allowed {
        let mut response = text(StatusCode::METHOD_NOT_ALLOWED, format!("expected {allowed}"));
        response.headers_mut().insert(ALLOW, HeaderValue::from_static(allowed));
        return response;
    }
    match (name, assets::find(request.path())) {
        (Some(name), _) => match api(context, request, name).await {
            Ok(answer) => json(StatusCode::OK, &answer),
            Err(Failure(status, why)) => refuse(status, &Refusal::Invalid(why)),
        },
        (None, Some((content_type, body))) => respond(StatusCode::OK, content_type, body),
        (None, None) => text(StatusCode::NOT_FOUND, "not found"),
    }
}

async fn api(context: &Context, request: &Request, name: &str) -> Result<Value, Failure> {
    guard::check_origin(request).map_err(|why| Failure(StatusCode::FORBIDDEN, why.to_string()))?;
    let Context { console, bridge, settings, .. } = context;
    match name {
        "state" if !request.headers.contains_key("authorization") => {
            Ok(console.public(bridge).await?)
        }
        "state" => {
            let operator = log_in(context, request).await?;
            let mut state = console.full(bridge, &settings.node.data_dir).await?;
            state["operator"] = describe(&operator);
            Ok(state)
        }
        "login" => Ok(describe(&log_in(context, request).await?)),
        "command" => {
            let operator = log_in(context, request).await?;
            let CommandBody { line } = parse_body(request)?;
            Ok(bridge.ask_and_wait(&caller(&operator, request), &line).await?)
        }
        _ => Err(Failure(StatusCode::NOT_FOUND, "not found".to_owned())),
    }
}

/// Every request carries the secret, so a revocation takes effect at once.
async fn log_in(context: &Context, request: &Request) -> Result<Operator, Failure> {
    let unauthorized = |why: &str| Failure(StatusCode::UNAUTHORIZED, why.to_owned());
    if !request.tls && !request.peer.ip().is_loopback() {
        return Err(unauthorized("a login from another host needs HTTPS"));
    }
    authenticate(context, request).await.map_err(unauthorized)
}

fn describe(operator: &Operator) -> Value {
    json!({"name": operator.name.as_str(), "role": operator.role.to_string()})
}

fn parse_body(request: &Request) -> Result<CommandBody, Failure> {
    // An HTML form on another site cannot send this type.
    let content_type = request.header("content-type").and_then(|value| value.split(';').next());
    if content_type != Some("application/json") {
        let why = "expected Content-Type: application/json".to_owned();
        return Err(Failure(StatusCode::UNSUPPORTED_MEDIA_TYPE, why));
    }
    serde_json::from_slice(&request.body)
        .map_err(|error| Failure(StatusCode::BAD_REQUEST, format!("invalid request: {error}")))
}
