//! The protocol of discovery.etcd.io.
//!
//! ```text
//! URL/_config/size     how many members found the cluster
//! URL/MEMBER-ID        a member's entry: name=peer-url, …
//! URL/_quorate/ID      marks a member of Quorate; etcd does not list names that begin with _
//! ```

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use serde::Deserialize;

use super::{Entry, Error, RequestError, Service, StoredEntry};

/// Longest wait for a response, except for a change of the entries.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Codes of etcd's v2 errors.
const KEY_NOT_FOUND: u32 = 100;
const KEY_EXISTS: u32 = 105;

/// A request to the service.
#[derive(Clone, Debug)]
pub struct WebRequest {
    /// Appended to the discovery URL.
    pub target: String,
    /// A PUT with this form; otherwise a GET.
    pub form: Option<String>,
    pub timeout: Duration,
}

#[derive(Clone, Debug)]
pub struct WebResponse {
    pub status: u16,
    /// `X-Etcd-Index`, or 0.
    pub index: u64,
    pub body: Bytes,
}

/// Sends a request and waits for the response. An error means that there was none.
pub trait Web {
    fn send(&self, web_request: &WebRequest) -> Result<WebResponse, String>;
}

pub struct UrlService<W> {
    /// `--discovery` for messages, without its token and password.
    pub url: String,
    pub web: W,
}

#[derive(Deserialize)]
struct Reply {
    node: Option<Node>,
    #[serde(rename = "errorCode")]
    error: Option<u32>,
}

#[derive(Default, Deserialize)]
struct Node {
    #[serde(default)]
    key: String,
    #[serde(default)]
    value: String,
    #[serde(default)]
    nodes: Vec<Node>,
    #[serde(rename = "createdIndex", default)]
    created: u64,
}

impl Node {
    fn name(&self) -> &str {
        self.key.rsplit('/').next().unwrap_or_default()
    }
}

impl<W: Web> UrlService<W> {
    fn get(&self, target: &str) -> Result<(Reply, u64), RequestError> {
        let (reply, index) = self.read(&WebRequest {
            target: target.to_owned(),
            form: None,
            timeout: TIMEOUT,
        })?;
        match reply.error {
            None | Some(KEY_NOT_FOUND) => Ok((reply, index)),
            Some(code) => Err(RequestError::Retry(format!("error {code} for {}{target}", self.url))),
        }
    }

    /// Sends a request. If the service is overloaded or has no leader, the caller retries as if it had not responded.
    fn send(&self, web_request: &WebRequest) -> Result<WebResponse, RequestError> {
        let response = self.web.send(web_request).map_err(RequestError::Retry)?;
        match response.status {
            429 | 500.. => Err(RequestError::Retry(format!("HTTP status {}", response.status))),
            _ => Ok(response),
        }
    }

    fn read(&self, web_request: &WebRequest) -> Result<(Reply, u64), RequestError> {
        let response = self.send(web_request)?;
        let reply = serde_json::from_slice::<Reply>(&response.body).ok();
        match reply.filter(|reply| reply.node.is_some() || reply.error.is_some()) {
            Some(reply) => Ok((reply, response.index)),
            None => Err(RequestError::Refused(Error::BadEndpoint {
                url: self.url.clone(),
                reason: match response.status {
                    status @ (401 | 403) => format!("HTTP status {status}: check the user and password in --discovery"),
                    status => format!("HTTP status {status} without a key"),
                },
            })),
        }
    }
}

fn put(target: String, value: &str) -> WebRequest {
    let mut form = url::form_urlencoded::Serializer::new(String::new());
    WebRequest {
        target,
        form: Some(form.append_pair("value", value).finish()),
        timeout: TIMEOUT,
    }
}

impl<W: Web> Service for UrlService<W> {
    fn location(&self) -> &str {
        &self.url
    }

    fn size(&self) -> Result<Option<String>, RequestError> {
        let (reply, _) = self.get("/_config/size")?;
        Ok(reply.node.map(|node| node.value))
    }

    fn entries(&self) -> Result<(Vec<StoredEntry>, u64), RequestError> {
        let (reply, index) = self.get("")?;
        let nodes = reply.node.unwrap_or_default().nodes;
        let entry = |node: &Node| StoredEntry {
            id: node.name().to_owned(),
            value: node.value.clone(),
            created: node.created,
        };
        let entries = nodes.iter().filter(|node| !node.name().starts_with('_')).map(entry);
        Ok((entries.collect(), index))
    }

    fn register(&self, ours: &Entry) -> Result<(), RequestError> {
        // The mark comes first, so that a member with an entry has one. A service that keeps no marks refuses it.
        self.send(&put(format!("/_quorate/{}", ours.id), ""))?;
        let (reply, _) = self.read(&put(format!("/{}?prevExist=false", ours.id), &ours.value))?;
        match reply.error {
            // An earlier attempt whose response was lost has added it.
            None | Some(KEY_EXISTS) => Ok(()),
            Some(code) => Err(RequestError::Retry(format!(
                "error {code} for the entry of this member"
            ))),
        }
    }

    fn marked(&self) -> Result<BTreeSet<String>, RequestError> {
        match self.get("/_quorate") {
            Ok((reply, _)) => {
                let nodes = reply.node.unwrap_or_default().nodes;
                Ok(nodes.iter().map(|node| node.name().to_owned()).collect())
            }
            Err(RequestError::Refused(_)) => Ok(BTreeSet::new()),
            Err(failed) => Err(failed),
        }
    }

    fn wait(&self, index: u64, timeout: Duration) -> Result<(), RequestError> {
        let changed = self.web.send(&WebRequest {
            target: format!("?recursive=true&wait=true&waitIndex={}", index + 1),
            form: None,
            timeout,
        });
        // A service that does not wait must not be queried without a pause.
        if !changed.is_ok_and(|response| response.status == 200) {
            self.pause(super::BACKOFF.peek());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Always gives the same response.
    struct Page(u16, &'static str);

    impl Web for Page {
        fn send(&self, _: &WebRequest) -> Result<WebResponse, String> {
            Ok(WebResponse {
                status: self.0,
                index: 7,
                body: self.1.into(),
            })
        }
    }

    fn service(status: u16, body: &'static str) -> UrlService<Page> {
        UrlService {
            url: "http://discovery/token".to_owned(),
            web: Page(status, body),
        }
    }

    #[test]
    fn keys_that_begin_with_an_underscore_are_no_entries() {
        let body = r#"{"action":"get","node":{"key":"/t","dir":true,"nodes":[
            {"key":"/t/_config","dir":true},
            {"key":"/t/a1","value":"m=http://m:1","modifiedIndex":4,"createdIndex":3}]}}"#;
        let (entries, index) = service(200, body).entries().unwrap();
        assert_eq!(index, 7);
        let expected = StoredEntry {
            id: "a1".to_owned(),
            value: "m=http://m:1".to_owned(),
            created: 3,
        };
        assert_eq!(entries, [expected]);
    }

    #[test]
    fn a_page_that_is_no_discovery_service_is_named() {
        let failed = |status| service(status, "<html>").size().unwrap_err();
        let RequestError::Refused(error) = failed(404) else {
            panic!("asking again does not help")
        };
        let text = error.to_string();
        assert!(
            text.contains("bad discovery endpoint: http://discovery/token does not respond"),
            "{text}"
        );
        assert!(matches!(failed(502), RequestError::Retry(_)));
        assert!(matches!(failed(429), RequestError::Retry(_)));
        let missing = r#"{"errorCode":100,"message":"Key not found","cause":"/t","index":7}"#;
        assert_eq!(service(404, missing).size().unwrap(), None);
    }

    /// Without its mark, a member would look like one of etcd to the others.
    #[test]
    fn no_entry_is_added_before_its_mark() {
        struct Busy(std::cell::RefCell<Vec<String>>);
        impl Web for Busy {
            fn send(&self, web_request: &WebRequest) -> Result<WebResponse, String> {
                self.0.borrow_mut().push(web_request.target.clone());
                Page(503, "").send(web_request)
            }
        }
        let service = UrlService {
            url: "http://discovery/token".to_owned(),
            web: Busy(Default::default()),
        };
        let ours = Entry {
            id: quorate_types::MemberId(0xa),
            value: "m=http://m:1".to_owned(),
        };
        assert!(matches!(service.register(&ours), Err(RequestError::Retry(_))));
        assert_eq!(*service.web.0.borrow(), ["/_quorate/a"]);
    }
}
