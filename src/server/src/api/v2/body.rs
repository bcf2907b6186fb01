//! Reads the bodies of v2 requests.

use axum::response::Response;
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use quorate_edge::admission::{self, Received};
use quorate_edge::http::RequestBody;
use quorate_store::tables::v2::json;
use quorate_types::Status;

use super::error::{KeyError, Refusal};
use super::form::is_form;
use super::response;

/// Longest form; etcd's value.
const FORM_BYTES_MAX: usize = 10 << 20;

/// A JSON text up to this length is part of the memory of its request, also when it is decoded.
const SMALL_JSON_BYTES: usize = 1 << 10;
/// How much larger a JSON text can get when it is decoded: three bytes in a list become a `String`.
const DECODED_PER_BYTE: usize = 16;

/// Reads the body of a PUT or POST, if it is a form.
pub async fn read_form(headers: &HeaderMap, body: RequestBody) -> Result<Received, KeyError> {
    let invalid = |cause: String| KeyError::new(Refusal::InvalidForm, cause);
    let content_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    if !is_form(content_type.unwrap_or_default()).map_err(invalid)? {
        return Ok(Received::default());
    }
    // A value is copied into its command, the log, the tree and the response.
    let limit = FORM_BYTES_MAX.min(body.ticket().body_bytes_max() / 3 * 2);
    body.collect(limit).await.map_err(|refusal| {
        let text = match refusal {
            admission::Refusal::TooLarge { limit: FORM_BYTES_MAX } => "http: POST too large".to_owned(),
            admission::Refusal::TooLarge { limit } => {
                format!("http: POST too large: the memory limit of this member allows forms of {limit} bytes")
            }
            other => return other.into(),
        };
        invalid(text).caused_by(refusal.into())
    })
}

/// Refuses a value whose JSON text would be longer than `limit`. Each response holds that text whole, and an escape
/// makes six bytes of one.
pub fn check_escaped_length(value: &[u8], limit: usize) -> Result<(), KeyError> {
    if value.len() <= limit / 6 {
        return Ok(());
    }
    let escaped = value.chunks(64 << 10).map(|part| {
        let mut text = String::new();
        json::text(&mut text, part);
        text.len()
    });
    if escaped.sum::<usize>() <= limit {
        return Ok(());
    }
    let cause = format!("http: POST too large: the memory limit of this member allows values of {limit} bytes as JSON");
    Err(KeyError::new(Refusal::InvalidForm, cause))
}

/// Reads the JSON text of a caller whose permission has been checked.
pub async fn read_json(body: RequestBody, limit: usize) -> Result<Received, Response> {
    let ticket = body.ticket().clone();
    ticket.authenticate(Ok(()));
    let read = async {
        let text = body.collect(limit).await?;
        if text.bytes.len() > SMALL_JSON_BYTES {
            ticket.keep_open(DECODED_PER_BYTE * text.bytes.len()).await?;
        }
        Ok(text)
    };
    read.await.map_err(|refusal: admission::Refusal| {
        let status = match refusal {
            admission::Refusal::TooLarge { .. } => 400,
            _ => refusal.http_status().as_u16(),
        };
        response::error(status, &Status::from(refusal).message)
    })
}
