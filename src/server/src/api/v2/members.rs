//! `/v2/members` and `/v2/machines`.

use std::fmt::Write;
use std::sync::Arc;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::header::CONTENT_TYPE;
use http::{Method, StatusCode};
use quorate_edge::http::RequestBody;
use quorate_edge::http::response::{only_methods, plain, plain_error};
use quorate_store::command::Principal;
use quorate_store::tables::v2::json::text;
use quorate_types::proto::etcdserverpb as pb;
use quorate_types::{Error, MemberId, Status, Url};
use serde_json::Value;

use super::body::read_json;
use super::{response, with_cluster_id};
use crate::access::v2::{V2Caller, V2Requirement};
use crate::member::Member;
use crate::member_changes;
use quorate_telemetry::activity::v2::with_details;

/// Longest body. A member has a few URLs.
const BODY_BYTES_MAX: usize = 64 << 10;

/// `path` is what follows `/v2/members`.
pub async fn handle(member: &Arc<Member>, caller: &V2Caller, path: &str, request: Request<RequestBody>) -> Response {
    let method = request.method().clone();
    if !matches!(method, Method::GET | Method::POST | Method::DELETE | Method::PUT) {
        return only_methods("GET,POST,DELETE,PUT");
    }
    let requirement = match method {
        Method::GET => V2Requirement::Nothing,
        _ => V2Requirement::Membership,
    };
    let principal = match caller.check(member, requirement).await {
        Ok(granted) => granted.principal,
        Err(refused) => return response::refused(refused),
    };
    let name = path.strip_prefix('/').unwrap_or(path);
    let result = match method {
        Method::GET => get(member, name),
        Method::POST => add(member, &principal, request).await,
        _ if name.is_empty() => Ok(plain_error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed")),
        _ => match u64::from_str_radix(name, 16) {
            Err(_) => Err(response::error(404, &format!("No such member: {name}"))),
            Ok(id) if method == Method::DELETE => remove(member, &principal, id).await,
            Ok(id) => update(member, &principal, id, request).await,
        },
    };
    with_cluster_id(result.unwrap_or_else(|refusal| refusal), member)
}

pub fn machines(member: &Member, method: &Method) -> Response {
    if method != Method::GET && method != Method::HEAD {
        return only_methods("GET,HEAD");
    }
    let members = member.store.members();
    let mut urls: Vec<_> = members
        .iter()
        .flat_map(|member| &member.client_ur_ls)
        .cloned()
        .collect();
    urls.sort();
    plain(StatusCode::OK, urls.join(", "))
}

/// A response, or a refusal.
type HandlerResult = Result<Response, Response>;

fn get(member: &Member, name: &str) -> HandlerResult {
    let mut body = String::new();
    match name {
        "" => {
            body.push_str(r#"{"members":"#);
            response::array(&mut body, member.store.members().iter(), show);
            body.push('}');
        }
        "leader" => {
            let leader = member.node.leader().and_then(|id| member.store.member(MemberId(id)));
            show(
                &mut body,
                &leader.ok_or_else(|| response::error(503, "During election"))?,
            );
        }
        _ => return Err(response::error(404, "Not found")),
    }
    body.push('\n');
    Ok(response::json(200, body))
}

fn show(out: &mut String, member: &pb::Member) {
    let _ = write!(out, r#"{{"id":"{:x}","name":"#, member.id);
    text(out, member.name.as_bytes());
    for (name, urls) in [("peerURLs", &member.peer_ur_ls), ("clientURLs", &member.client_ur_ls)] {
        let _ = write!(out, r#","{name}":"#);
        response::array(out, urls, |out, url| text(out, url.as_bytes()));
    }
    out.push('}');
}

async fn add(member: &Arc<Member>, principal: &Principal, request: Request<RequestBody>) -> HandlerResult {
    let peer_urls = read_urls(request).await?;
    let added = member_changes::add(member, principal, peer_urls, false).await;
    let added = added.map_err(refused)?.0;
    let mut body = String::new();
    show(&mut body, &added);
    body.push('\n');
    Ok(with_details(&member.activity, response::json(201, body), |line| {
        line.id("member", added.id);
        line.peer_urls(&added.peer_ur_ls);
    }))
}

async fn remove(member: &Arc<Member>, principal: &Principal, id: u64) -> HandlerResult {
    if member.store.is_removed(MemberId(id)) {
        let finished = member_changes::finish_removal(member, id).await;
        finished.map_err(|error| unknown_or_refused(id, error))?;
        return Err(response::error(410, &format!("Member permanently removed: {id:x}")));
    }
    let removed = member_changes::remove(member, principal, id).await;
    removed.map_err(|error| unknown_or_refused(id, error))?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn update(member: &Arc<Member>, principal: &Principal, id: u64, request: Request<RequestBody>) -> HandlerResult {
    let peer_urls = read_urls(request).await?;
    if member.store.is_removed(MemberId(id)) {
        return Err(response::error(500, "Internal Server Error"));
    }
    let updated = member_changes::update(member, principal, id, peer_urls.clone()).await;
    updated.map_err(|error| unknown_or_refused(id, error))?;
    let response = StatusCode::NO_CONTENT.into_response();
    Ok(with_details(&member.activity, response, |line| {
        line.peer_urls(&peer_urls);
    }))
}

fn unknown_or_refused(id: u64, error: Status) -> Response {
    if error.is(Error::MemberNotFound) {
        response::error(404, &format!("No such member: {id:x}"))
    } else {
        refused(error)
    }
}

fn refused(error: Status) -> Response {
    if error.is(Error::PeerUrlExists) {
        return response::error(409, "membership: peerURL exists");
    }
    if error.is(Error::MemberExists) {
        return response::error(409, "membership: ID exists");
    }
    tracing::warn!(%error, "refused a membership change of the v2 API");
    response::error(500, "Internal Server Error")
}

/// Reads `{"peerURLs":[…]}`.
async fn read_urls(request: Request<RequestBody>) -> Result<Vec<String>, Response> {
    let content_type = request
        .headers()
        .get(CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    let given = content_type.unwrap_or_default();
    let kind = match given.split_once(';') {
        Some((kind, _)) => kind.trim().to_ascii_lowercase(),
        None => given.to_owned(),
    };
    if kind != "application/json" {
        let text = format!("Bad Content-Type {kind}, accept application/json");
        return Err(response::error(415, &text));
    }
    let bad = |text: &str| response::error(400, text);
    let body = read_json(request.into_body(), BODY_BYTES_MAX).await?.bytes;
    let body: Value = serde_json::from_slice(&body).map_err(|error| bad(&go_error_text(&error, &body)))?;
    let urls = match body.get("peerURLs") {
        None | Some(Value::Null) => Vec::new(),
        Some(Value::Array(urls)) => {
            let urls = urls.iter().map(|url| url.as_str().map(str::to_owned).ok_or(url));
            urls.collect::<Result<Vec<_>, _>>()
                .map_err(|other| bad(&wrong_type(other, "string")))?
        }
        Some(other) => return Err(bad(&wrong_type(other, "[]string"))),
    };
    member_changes::stored_urls(&urls).map_err(|_| {
        let reason = urls.iter().find_map(|url| Url::parse(url).err());
        bad(&reason.unwrap_or_else(|| "no valid URLs given".to_owned()))
    })
}

fn wrong_type(found: &Value, expected: &str) -> String {
    let found = match found {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    format!("json: cannot unmarshal {found} into Go struct field .peerURLs of type {expected}")
}

fn go_error_text(error: &serde_json::Error, body: &[u8]) -> String {
    if error.is_eof() {
        return "unexpected end of JSON input".to_owned();
    }
    let mut lines = body.split(|byte| *byte == b'\n');
    let line = lines.nth(error.line().saturating_sub(1)).unwrap_or_default();
    match line.get(error.column().saturating_sub(1)) {
        Some(byte) => format!(
            "invalid character {:?} looking for beginning of value",
            char::from(*byte)
        ),
        None => error.to_string(),
    }
}
