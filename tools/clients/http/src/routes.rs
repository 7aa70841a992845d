//! The routes: what each reads from its request, and how it writes its result.

use std::sync::Arc;

use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{MatchedPath, Path, Query, Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, post, put};
use axum::{Router, body::Bytes};
use quorate_machine::service::Rejection;
use quorate_machine::typed::MACHINE_ERROR;
use quorate_sdk::openapi;
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;
use tower_http::cors::{AllowHeaders, CorsLayer};

use crate::attempts::Verdict;
use crate::call::{Call, Caller, Purpose};
use crate::gateway::Gateway;
use crate::problem::{Kind, Problem};
use crate::schemas::Part;
use crate::sessions::{self, NUMBER_MAX};
use crate::streams;

const SEQUENCE_HEADER: HeaderName = HeaderName::from_static("quorate-sequence");
const INCARNATION_HEADER: HeaderName = HeaderName::from_static("quorate-incarnation");
const LAST_EVENT_HEADER: HeaderName = HeaderName::from_static("last-event-id");
const JSON: [(HeaderName, HeaderValue); 1] =
    [(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))];

type Shared = State<Arc<Gateway>>;
type Segments<T> = Result<Path<T>, PathRejection>;
type Answer = Result<Response, Problem>;

pub fn router(gateway: &Arc<Gateway>) -> Router {
    let no_route = async || Kind::NoRoute.because("GET /openapi.json lists the routes");
    let no_method = async || Kind::Method.because("the header Allow lists the route's methods");
    let observed = from_fn_with_state(Arc::clone(gateway), observe);
    let router = Router::new()
        .route("/sessions", post(open_session))
        .route("/sessions/{id}", get(get_session).delete(end_session))
        .route("/sessions/{id}/commands/{n}", put(put_command))
        .route("/commands", post(post_command))
        .route("/queries", post(query))
        .route("/streams/{name}", get(follow_stream))
        .route("/openapi.json", get(describe))
        .route("/metrics", get(metrics))
        .fallback(no_route)
        .method_not_allowed_fallback(no_method)
        .layer(observed.clone());
    let router = match gateway.options.allow_origin.as_slice() {
        [] => router,
        origins => router.layer(cors(origins)),
    };
    // Some proxies probe with OPTIONS, which CORS would always answer with 200.
    router
        .route("/healthz", any(async || "ok\n").layer(observed.clone()))
        .route("/readyz", any(ready).layer(observed))
        .with_state(Arc::clone(gateway))
}

fn cors(origins: &[HeaderValue]) -> CorsLayer {
    CorsLayer::new()
        .allow_origin(origins.to_vec())
        .allow_methods([Method::GET, Method::POST, Method::PUT, Method::DELETE])
        // Libraries for tracing add headers of their own.
        .allow_headers(AllowHeaders::mirror_request())
        .expose_headers([
            header::LOCATION,
            header::RETRY_AFTER,
            SEQUENCE_HEADER,
            INCARNATION_HEADER,
        ])
        .max_age(std::time::Duration::from_secs(600))
}

/// Counts the response, and keeps it out of caches.
async fn observe(State(gateway): Shared, request: Request, next: Next) -> Response {
    let began = Instant::now();
    let route = request.extensions().get::<MatchedPath>().cloned();
    let mut response = next.run(request).await;
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    let route = route.as_ref().map_or("none", MatchedPath::as_str);
    gateway.metrics.count_response(route, response.status().as_u16(), began.elapsed());
    response
}

fn segments<T>(path: Segments<T>) -> Result<T, Problem> {
    path.map(|Path(segments)| segments).map_err(|error| Kind::Invalid.because(error))
}

fn session_json(state: sessions::State) -> impl IntoResponse {
    let sessions::State { id, next, incarnation } = state;
    let json =
        json!({ "id": id.to_string(), "next": next, "incarnation": incarnation.to_string() });
    (JSON, json.to_string())
}

async fn open_session(State(gateway): Shared, request: Request) -> Answer {
    let call = Call::accept(&gateway, Purpose::Change, request).await?;
    let state = sessions::open(&gateway, &call).await?;
    let location = [(header::LOCATION, format!("/sessions/{}", state.id))];
    Ok((StatusCode::CREATED, location, session_json(state)).into_response())
}

async fn get_session(State(gateway): Shared, path: Segments<String>, request: Request) -> Answer {
    let call = Call::accept(&gateway, Purpose::Change, request).await?;
    let id = segments(path)?.parse()?;
    Ok(session_json(sessions::state(&gateway, &call, id).await?).into_response())
}

async fn end_session(State(gateway): Shared, path: Segments<String>, request: Request) -> Answer {
    let call = Call::accept(&gateway, Purpose::Change, request).await?;
    sessions::end(&gateway, &call, segments(path)?.parse()?).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn put_command(
    State(gateway): Shared,
    path: Segments<(String, String)>,
    request: Request,
) -> Answer {
    let answer = async {
        let call = Call::accept(&gateway, Purpose::Change, request).await?;
        let (id, number) = segments(path)?;
        let id = id.parse()?;
        let command = sessions::Command {
            number: command_number(&number)?,
            expires: call.expires()?,
            bytes: gateway.schemas.encode(|it| &it.command, &call.body, call.deadline).await?,
        };
        let _admitted = gateway.commands.admit(call.identity.name)?;
        let (verdict, incarnation) = sessions::put(&gateway, &call, id, &command).await?;
        let answer = respond(&gateway, |it| &it.reply, verdict).await.map_err(Problem::numbered);
        Ok(([(INCARNATION_HEADER, HeaderValue::from(incarnation))], answer).into_response())
    };
    answer.await.map_err(Problem::numbered)
}

fn command_number(text: &str) -> Result<u64, Problem> {
    text.parse().ok().filter(|number| (1..=NUMBER_MAX).contains(number)).ok_or_else(|| {
        let detail =
            format!("expected a command's number from 1 to {NUMBER_MAX}, found {text:.40}");
        Kind::Invalid.because(detail)
    })
}

async fn post_command(State(gateway): Shared, request: Request) -> Answer {
    let call = Call::accept(&gateway, Purpose::Change, request).await?;
    let key = call.key(gateway.options.allow_commands_without_key)?;
    let expires = call.expires()?;
    let command = gateway.schemas.encode(|it| &it.command, &call.body, call.deadline).await?;
    let _admitted = gateway.commands.admit(call.identity.name)?;
    let verdict = call.identity.commanding.command(&command, key, expires, call.deadline).await?;
    respond(&gateway, |it| &it.reply, verdict).await
}

async fn query(State(gateway): Shared, request: Request) -> Answer {
    let call = Call::accept(&gateway, Purpose::Query, request).await?;
    // Generated clients send no body for `null`.
    let body = if call.body.is_empty() { &b"null"[..] } else { &call.body };
    let query = gateway.schemas.encode(|it| &it.query, body, call.deadline).await?;
    let _admitted = gateway.queries.admit(call.identity.name)?;
    let verdict = call.identity.querying.query(&query, call.deadline).await?;
    respond(&gateway, |it| &it.answer, verdict).await
}

async fn respond(gateway: &Gateway, part: Part, verdict: Verdict) -> Answer {
    // The verdict may have come at the request's deadline, and a newer schema is worth the wait.
    let deadline = Instant::now() + gateway.options.timeout;
    match verdict {
        Verdict::Applied(applied) => {
            let reply = gateway.schemas.decode(part, &applied.bytes, deadline).await;
            let reply = reply.ok_or_else(|| {
                let detail = "the reply does not fit the schema that the cluster has recorded";
                Kind::Undecodable.because(detail).with("bytes", hex::encode(&applied.bytes))
            })?;
            let mut response = (JSON, reply.to_string()).into_response();
            if applied.number.is_some() {
                response.headers_mut().insert(SEQUENCE_HEADER, applied.sequence.0.into());
            }
            Ok(response)
        }
        Verdict::Rejected(MACHINE_ERROR, payload) => {
            let problem = Kind::Rejected.because("nothing has changed; `error` has the reason");
            Err(match gateway.schemas.decode(|it| &it.error, &payload, deadline).await {
                Some(error) => problem.with("error", error),
                None => problem.with("bytes", hex::encode(payload)),
            })
        }
        Verdict::Rejected(code @ Rejection::KEY_REUSED, payload) => {
            Err(Kind::KeyReused.because(code.explain(&payload)))
        }
        Verdict::Rejected(code @ Rejection::EXPIRED, payload) => {
            Err(Kind::DeadlineMissed.because(code.explain(&payload)))
        }
        Verdict::Rejected(code, payload) => {
            Err(Kind::EngineRejected.because(code.explain(&payload)).with("rejection", code.0))
        }
    }
}

#[derive(Deserialize)]
struct StreamParameters {
    start: Option<String>,
    generation: Option<String>,
    access_token: Option<String>,
    heartbeat: Option<bool>,
}

async fn follow_stream(
    State(gateway): Shared,
    path: Segments<String>,
    parameters: Result<Query<StreamParameters>, QueryRejection>,
    headers: HeaderMap,
) -> Answer {
    let Query(parameters) = parameters.map_err(|error| Kind::Invalid.because(error))?;
    let caller = Caller::of(&gateway, &headers, parameters.access_token.as_deref()).await?;
    let last_event =
        headers.get(LAST_EVENT_HEADER).map(|id| String::from_utf8_lossy(id.as_bytes()));
    let cursor = streams::Cursor::parse(
        &segments(path)?,
        parameters.start.as_deref(),
        parameters.generation.as_deref(),
        last_event.as_deref(),
    )?;
    streams::serve(gateway, caller, cursor, parameters.heartbeat == Some(true)).await
}

async fn describe(State(gateway): Shared) -> Answer {
    let recorded = match gateway.schemas.current() {
        Some(recorded) if recorded.schema.is_some() => recorded,
        _ => gateway.schemas.refresh(Instant::now() + gateway.options.timeout).await?,
    };
    let schema = recorded.typed()?;
    let write = || Bytes::from(openapi::document(schema, gateway.options.anonymous).to_string());
    Ok((JSON, recorded.openapi.get_or_init(write).clone()).into_response())
}

async fn ready(State(gateway): Shared) -> Answer {
    gateway.readiness.check(&gateway).await.map(|()| "ok\n".into_response())
}

async fn metrics(State(gateway): Shared) -> Response {
    let sessions = gateway.directory.identities().iter().map(|it| it.sessions.count() as u64).sum();
    let content_type = [(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    (content_type, gateway.metrics.to_text(sessions)).into_response()
}
