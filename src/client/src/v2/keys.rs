//! The paths and responses of `/v2/keys`.

use bytes::Bytes;
use http::{Method, Response};
use serde::Deserialize;
use url::form_urlencoded::Serializer;

use super::{Body, Client, Error, read};

/// A key or a directory, as the server describes it.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Node {
    pub key: String,
    pub dir: bool,
    pub value: String,
    pub nodes: Option<Vec<Node>>,
    pub created_index: u64,
    pub modified_index: u64,
    pub expiration: Option<String>,
    pub ttl: i64,
}

#[derive(Clone, Debug, Deserialize)]
pub struct KeysResponse {
    pub action: String,
    #[serde(default)]
    pub node: Node,
    #[serde(rename = "prevNode")]
    pub before: Option<Node>,
    /// The index of the store, from a header.
    #[serde(skip)]
    pub index: u64,
}

/// Text for the part after `?`, or for a form.
pub fn encoded(pairs: &[(&str, String)]) -> String {
    Serializer::new(String::new()).extend_pairs(pairs).finish()
}

/// The path of a request for a key. Surplus slashes are left out.
pub fn path(key: &str, query: &[(&str, String)]) -> String {
    let mut segments = Vec::new();
    for segment in key.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            segment => segments.push(escaped(segment)),
        }
    }
    let mut path = format!("/v2/keys/{}", segments.join("/"));
    if !query.is_empty() {
        path += "?";
        path += &encoded(query);
    }
    path
}

/// A segment of a path. Only forms write a blank as a plus sign.
pub fn escaped(segment: &str) -> String {
    let escaped: String = url::form_urlencoded::byte_serialize(segment.as_bytes()).collect();
    escaped.replace('+', "%20")
}

pub fn parse_response(response: &Response<Bytes>) -> Result<KeysResponse, Error> {
    let mut read: KeysResponse = read(response)?;
    let index = response
        .headers()
        .get("x-etcd-index")
        .and_then(|value| value.to_str().ok());
    read.index = index.and_then(|index| index.parse().ok()).unwrap_or_default();
    Ok(read)
}

/// Whether a cluster has v2 keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    Present,
    /// The client may not list them.
    Denied,
    /// Also if the cluster does not serve the v2 API, or does not respond.
    NotFound,
}

pub async fn presence(client: &Client) -> Presence {
    let response = client.send(Method::GET, &path("/", &[]), Body::None).await;
    match response.and_then(|response| parse_response(&response)) {
        Ok(root) if root.node.nodes.as_ref().is_some_and(|nodes| !nodes.is_empty()) => Presence::Present,
        Err(error) if error.is_unauthorized() => Presence::Denied,
        Ok(_) | Err(_) => Presence::NotFound,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_keep_the_text_of_the_key() {
        for (key, wanted) in [
            ("a", "/v2/keys/a"),
            ("//a/./b/", "/v2/keys/a/b"),
            ("/a/../b c+d?é", "/v2/keys/b%20c%2Bd%3F%C3%A9"),
            ("/", "/v2/keys/"),
        ] {
            assert_eq!(path(key, &[]), wanted);
        }
        let query = [("prevValue", "a b&c".to_owned())];
        assert_eq!(path("k", &query), "/v2/keys/k?prevValue=a+b%26c");
    }
}
