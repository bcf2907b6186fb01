//! A fake of the Kubernetes API: a store of objects behind the HTTP interface, as far as the controller uses it. It
//! records each request, and can refuse it, lose its response, or give none.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use futures_util::stream;
use http::{Method, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Bytes, Frame};
use kube::client::Body;
use serde_json::{Value, json};
use tokio::sync::watch;

/// A request, in the terms of a Role.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Call {
    pub verb: &'static str,
    pub group: String,
    /// With the subresource, as in `quorateclusters/status`.
    pub resource: String,
    pub namespace: String,
    pub name: String,
    /// The client.
    pub by: &'static str,
}

impl Call {
    pub fn is_write(&self) -> bool {
        !["get", "list", "watch"].contains(&self.verb)
    }
}

/// A fault that is injected into a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Refused(u16),
    /// It is carried out, but the response is lost.
    LostResponse,
    /// It is not carried out, and there is no response.
    Hang,
}

type Rule = Box<dyn FnMut(&Call) -> Option<Fault> + Send>;

/// Group, resource, namespace and name.
type Key = (String, String, String, String);

#[derive(Default)]
struct Store {
    objects: BTreeMap<Key, Value>,
    /// The time of creation of all objects that bring none, because the tests do not simulate the wall clock.
    began: String,
    version: u64,
    /// Every change, for watches.
    history: Vec<(u64, &'static str, Key, Value)>,
    calls: Vec<Call>,
    rule: Option<Rule>,
}

#[derive(Clone)]
pub struct FakeApi {
    store: Arc<Mutex<Store>>,
    changed: watch::Sender<u64>,
    by: &'static str,
}

pub fn seconds_ago(seconds: i64) -> String {
    format!(
        "{:.0}",
        jiff::Timestamp::now() - jiff::SignedDuration::from_secs(seconds)
    )
}

impl FakeApi {
    pub fn new() -> Self {
        Self {
            store: Arc::new(Mutex::new(Store {
                began: seconds_ago(0),
                ..Store::default()
            })),
            changed: watch::Sender::new(0),
            by: "",
        }
    }

    pub fn client(&self, by: &'static str) -> kube::Client {
        kube::Client::new(Self { by, ..self.clone() }, "quorate-system")
    }

    /// From now on, `rule` decides about each request.
    pub fn faults(&self, rule: impl FnMut(&Call) -> Option<Fault> + Send + 'static) {
        self.store.lock().unwrap().rule = Some(Box::new(rule));
    }

    pub fn heal(&self) {
        self.store.lock().unwrap().rule = None;
    }

    pub fn calls(&self) -> Vec<Call> {
        self.store.lock().unwrap().calls.clone()
    }

    /// Group, resource and verb of each kind of request so far.
    pub fn permissions(&self) -> BTreeSet<(String, String, &'static str)> {
        let calls = self.calls();
        calls
            .into_iter()
            .map(|call| (call.group, call.resource, call.verb))
            .collect()
    }

    pub fn get(&self, resource: &str, name: &str) -> Option<Value> {
        self.all(resource)
            .into_iter()
            .find(|object| object["metadata"]["name"] == name)
    }

    /// All objects of a resource, which is named without its group.
    pub fn all(&self, resource: &str) -> Vec<Value> {
        let store = self.store.lock().unwrap();
        let of = store.objects.iter().filter(|((_, found, ..), _)| found == resource);
        of.map(|(_, object)| object.clone()).collect()
    }

    /// Writes as a client called `manager` does, past all faults.
    pub fn put(&self, group: &str, resource: &str, manager: &str, object: Value) {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let meta = &object["metadata"];
        let key = (
            group.to_owned(),
            resource.to_owned(),
            text(&meta["namespace"]),
            text(&meta["name"]),
        );
        self.change(|store| store.write(key, object, manager));
    }

    /// Changes an object that exists, as a client called `manager` does.
    pub fn edit(&self, resource: &str, name: &str, manager: &str, edit: impl FnOnce(&mut Value)) {
        self.change(|store| {
            let found = store
                .objects
                .iter()
                .find(|((_, of, _, is), _)| of == resource && is == name);
            let (key, object) = found.unwrap_or_else(|| panic!("there is no {resource} {name}"));
            let key = key.clone();
            let mut object = object.clone();
            edit(&mut object);
            store.write(key, object, manager)
        });
    }

    pub fn remove(&self, resource: &str, name: &str) {
        self.change(|store| {
            let found = store
                .objects
                .keys()
                .find(|(_, of, _, is)| of == resource && is == name)
                .cloned();
            found.and_then(|key| store.remove(&key))
        });
    }

    /// As `kubectl delete` does: an object with a finalizer stays.
    pub fn request_deletion(&self, resource: &str, name: &str) {
        self.edit(resource, name, "kubectl", |object| {
            object["metadata"]["deletionTimestamp"] = json!("2026-12-23T00:00:00Z");
        });
        if self
            .get(resource, name)
            .is_some_and(|object| object["metadata"]["finalizers"][0].is_null())
        {
            self.remove(resource, name);
        }
    }

    fn change<T>(&self, change: impl FnOnce(&mut Store) -> T) -> T {
        let mut store = self.store.lock().unwrap();
        let done = change(&mut store);
        self.changed.send_replace(store.version);
        done
    }
}

impl Store {
    /// Creates or replaces an object. An object that does not differ keeps its version.
    fn write(&mut self, key: Key, mut object: Value, manager: &str) -> Value {
        let old = self.objects.get(&key).cloned();
        let meta = object["metadata"].as_object_mut().unwrap();
        let before = |name: &str| {
            old.as_ref()
                .map(|old| old["metadata"][name].clone())
                .filter(|value| !value.is_null())
        };
        let uid = before("uid").unwrap_or_else(|| json!(format!("uid-{}", self.version + 1)));
        meta.insert("uid".to_owned(), uid);
        meta.insert(
            "resourceVersion".to_owned(),
            before("resourceVersion").unwrap_or_default(),
        );
        let created = before("creationTimestamp").or_else(|| meta.get("creationTimestamp").cloned());
        let created = created.unwrap_or_else(|| json!(self.began));
        meta.insert("creationTimestamp".to_owned(), created);
        let generation = before("generation")
            .and_then(|generation| generation.as_i64())
            .unwrap_or(0);
        let is_same_spec = old.as_ref().is_some_and(|old| old["spec"] == object["spec"]);
        object["metadata"]["generation"] = json!(if is_same_spec { generation } else { generation + 1 });
        let replicas = &object["spec"]["replicas"];
        if !replicas.is_null() && old.as_ref().is_none_or(|old| old["spec"]["replicas"] != *replicas) {
            object["metadata"]["managedFields"] =
                json!([{ "manager": manager, "fieldsV1": { "f:spec": { "f:replicas": {} } } }]);
        }
        if old.as_ref() == Some(&object) {
            return object;
        }
        self.version += 1;
        object["metadata"]["resourceVersion"] = json!(self.version.to_string());
        let kind = if old.is_some() { "MODIFIED" } else { "ADDED" };
        self.history.push((self.version, kind, key.clone(), object.clone()));
        self.objects.insert(key, object.clone());
        object
    }

    fn remove(&mut self, key: &Key) -> Option<Value> {
        let mut object = self.objects.remove(key)?;
        self.version += 1;
        object["metadata"]["resourceVersion"] = json!(self.version.to_string());
        self.history
            .push((self.version, "DELETED", key.clone(), object.clone()));
        // As the garbage collector does: an object goes with its last owner.
        let uid = object["metadata"]["uid"].clone();
        let is_owned = |object: &Value| {
            let owners = object["metadata"]["ownerReferences"].as_array().into_iter().flatten();
            let exists = |owner: &Value| {
                self.objects
                    .values()
                    .any(|found| found["metadata"]["uid"] == owner["uid"])
            };
            owners.clone().any(|owner| owner["uid"] == uid) && !owners.clone().any(exists)
        };
        let owned: Vec<Key> = self
            .objects
            .iter()
            .filter(|(_, object)| is_owned(object))
            .map(|(key, _)| key.clone())
            .collect();
        owned.iter().for_each(|key| drop(self.remove(key)));
        Some(object)
    }

    fn execute(&mut self, call: &Call, query: &BTreeMap<String, String>, body: Value) -> (u16, Value) {
        let (resource, subresource) = call.resource.split_once('/').unwrap_or((&call.resource, ""));
        let key = (
            call.group.clone(),
            resource.to_owned(),
            call.namespace.clone(),
            call.name.clone(),
        );
        let manager = query.get("fieldManager").map_or("unknown", String::as_str);
        let old = self.objects.get(&key).cloned();
        match (call.verb, old) {
            ("get", Some(old)) => (200, old),
            ("list", _) => {
                let items: Vec<_> = self
                    .objects
                    .iter()
                    .filter(|(key, object)| matches(call, query, key, object))
                    .collect();
                let number = |name: &str| query.get(name).map(|number| number.parse::<usize>().unwrap());
                let from = number("continue").unwrap_or(0);
                let to = number("limit").map_or(items.len(), |limit| items.len().min(from + limit));
                let next = (to < items.len()).then(|| to.to_string());
                let items: Vec<_> = items[from..to].iter().map(|(_, object)| object).collect();
                let meta = json!({ "resourceVersion": self.version.to_string(), "continue": next });
                (200, json!({ "metadata": meta, "items": items }))
            }
            ("create", _) => {
                let name = body["metadata"]["name"].as_str().unwrap_or_default().to_owned();
                let key = (key.0, key.1, key.2, name);
                if self.objects.contains_key(&key) {
                    refusal(409, "AlreadyExists")
                } else {
                    let mut body = body;
                    body["metadata"]["namespace"] = json!(call.namespace);
                    (201, self.write(key, body, manager))
                }
            }
            ("patch", None) if query.contains_key("force") && subresource.is_empty() => {
                let mut body = body;
                body["metadata"]["namespace"] = json!(call.namespace);
                (201, self.write(key, body, manager))
            }
            (_, None) => refusal(404, "NotFound"),
            (verb, Some(old)) => {
                let (requested, has) = match verb {
                    "delete" => (&body["preconditions"], &old["metadata"]),
                    _ => (&body["metadata"], &old["metadata"]),
                };
                let differs = |field: &str| !requested[field].is_null() && requested[field] != has[field];
                if differs("uid") || differs("resourceVersion") {
                    return refusal(409, "Conflict");
                }
                match verb {
                    // The kubelet of the test ends pods that have a time of deletion.
                    "delete" if resource == "pods" => {
                        let mut leaving = old;
                        leaving["metadata"]["deletionTimestamp"] = json!("2026-12-23T00:00:00Z");
                        (200, self.write(key, leaving, manager))
                    }
                    "delete" if body["propagationPolicy"] == "Orphan" => {
                        for (key, mut object) in self.objects.clone() {
                            if object["metadata"]["ownerReferences"][0]["uid"] == old["metadata"]["uid"] {
                                object["metadata"]["ownerReferences"] = json!([]);
                                self.write(key, object, "kube");
                            }
                        }
                        (200, self.remove(&key).unwrap_or_default())
                    }
                    "delete" => (200, self.remove(&key).unwrap_or_default()),
                    "update" => (200, self.write(key, body, manager)),
                    _ if subresource == "status" => {
                        let mut new = old;
                        new["status"] = body["status"].clone();
                        (200, self.write(key, new, manager))
                    }
                    _ => {
                        let mut new = old;
                        merge(&mut new, body);
                        let new = self.write(key.clone(), new, manager);
                        let meta = &new["metadata"];
                        if meta["deletionTimestamp"].is_string() && meta["finalizers"] == json!([]) {
                            self.remove(&key);
                        }
                        (200, new)
                    }
                }
            }
        }
    }
}

/// RFC 7396. A server-side apply does the same here, because the tests never remove a field by it.
pub fn merge(target: &mut Value, patch: Value) {
    match patch {
        Value::Object(fields) => {
            if !target.is_object() {
                *target = json!({});
            }
            for (name, value) in fields {
                match value {
                    Value::Null => drop(target.as_object_mut().unwrap().remove(&name)),
                    value => merge(&mut target[name], value),
                }
            }
        }
        value => *target = value,
    }
}

fn refusal(code: u16, reason: &str) -> (u16, Value) {
    let message = format!("the double says {reason}");
    (
        code,
        json!({ "kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code, "reason": reason, "message": message }),
    )
}

fn matches(call: &Call, query: &BTreeMap<String, String>, key: &Key, object: &Value) -> bool {
    let labels = query.get("labelSelector").map_or("", String::as_str);
    let mut labels = labels.split(',').filter_map(|label| label.split_once('='));
    let fields = query.get("fieldSelector").map_or("", String::as_str);
    let name = fields.strip_prefix("metadata.name=");
    (&key.0, &key.1) == (&call.group, &call.resource)
        && (call.namespace.is_empty() || call.namespace == key.2)
        && labels.all(|(label, value)| object["metadata"]["labels"][label] == value)
        && name.is_none_or(|name| name == key.3)
}

fn parse(request: &Request<Body>) -> (Call, BTreeMap<String, String>) {
    let query = request.uri().query().unwrap_or_default();
    let query: BTreeMap<_, _> = url::form_urlencoded::parse(query.as_bytes()).into_owned().collect();
    let parts: Vec<&str> = request.uri().path().trim_matches('/').split('/').collect();
    let (group, rest) = match parts.as_slice() {
        ["api", _, rest @ ..] => ("", rest),
        ["apis", group, _, rest @ ..] => (*group, rest),
        other => panic!("unknown path {other:?}"),
    };
    let (namespace, rest) = match rest {
        ["namespaces", namespace, rest @ ..] if !rest.is_empty() => (*namespace, rest),
        rest => ("", rest),
    };
    let (resource, name) = match rest {
        [resource] => ((*resource).to_owned(), ""),
        [resource, name] => ((*resource).to_owned(), *name),
        [resource, name, subresource] => (format!("{resource}/{subresource}"), *name),
        other => panic!("unknown path {other:?}"),
    };
    let verb = match *request.method() {
        Method::GET if query.contains_key("watch") => "watch",
        Method::GET if name.is_empty() => "list",
        Method::GET => "get",
        Method::POST => "create",
        Method::PUT => "update",
        Method::PATCH => "patch",
        Method::DELETE => "delete",
        ref other => panic!("unknown method {other}"),
    };
    let call = Call {
        verb,
        group: group.to_owned(),
        resource,
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        by: "",
    };
    (call, query)
}

type HttpResponse = Response<UnsyncBoxBody<Bytes, !>>;

impl tower_service::Service<Request<Body>> for FakeApi {
    type Response = HttpResponse;
    type Error = std::io::Error;
    type Future = Pin<Box<dyn Future<Output = Result<HttpResponse, Self::Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let fake = self.clone();
        Box::pin(async move { fake.respond(request).await })
    }
}

impl FakeApi {
    async fn respond(&self, request: Request<Body>) -> Result<HttpResponse, std::io::Error> {
        if request.uri().path() == "/apis/security.openshift.io/v1" {
            let (code, body) = refusal(404, "NotFound");
            return Ok(whole(code, &body));
        }
        let (mut call, query) = parse(&request);
        call.by = self.by;
        let is_meta = request
            .headers()
            .get(http::header::ACCEPT)
            .is_some_and(|accept| accept.to_str().unwrap().contains("PartialObjectMetadata"));
        let body = request
            .into_body()
            .collect()
            .await
            .map_err(std::io::Error::other)?
            .to_bytes();
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        let fault = {
            let mut store = self.store.lock().unwrap();
            store.calls.push(call.clone());
            // Kubernetes requires both permissions if an apply creates the object.
            let key = (
                call.group.clone(),
                call.resource.clone(),
                call.namespace.clone(),
                call.name.clone(),
            );
            if call.verb == "patch"
                && query.contains_key("force")
                && !call.resource.contains('/')
                && !store.objects.contains_key(&key)
            {
                store.calls.push(Call {
                    verb: "create",
                    ..call.clone()
                });
            }
            store.rule.as_mut().and_then(|rule| rule(&call))
        };
        match fault {
            Some(Fault::Refused(code)) => {
                let (code, body) = refusal(code, "Scripted");
                return Ok(whole(code, &body));
            }
            Some(Fault::Hang) => return std::future::pending().await,
            _ if call.verb == "watch" => return Ok(self.watch(call, query, is_meta)),
            _ => {}
        }
        let (code, mut reply) = self.change(|store| store.execute(&call, &query, body));
        if fault == Some(Fault::LostResponse) {
            return Err(std::io::ErrorKind::ConnectionReset.into());
        }
        if is_meta && code == 200 {
            reply["items"].as_array_mut().into_iter().flatten().for_each(only_meta);
        }
        Ok(whole(code, &reply))
    }

    fn watch(&self, call: Call, query: BTreeMap<String, String>, is_meta: bool) -> HttpResponse {
        let from: u64 = query
            .get("resourceVersion")
            .and_then(|version| version.parse().ok())
            .unwrap_or(0);
        let state = (self.clone(), self.changed.subscribe(), from);
        let call = Call { verb: "list", ..call };
        let lines = stream::unfold(state, move |(fake, mut changed, mut at)| {
            let call = call.clone();
            let query = query.clone();
            async move {
                loop {
                    let found = {
                        let store = fake.store.lock().unwrap();
                        let mut later = store.history.iter().filter(|(version, ..)| *version > at);
                        later
                            .find(|(_, _, key, object)| matches(&call, &query, key, object))
                            .cloned()
                    };
                    if let Some((version, kind, _, mut object)) = found {
                        at = version;
                        if is_meta {
                            only_meta(&mut object);
                        }
                        let line = json!({ "type": kind, "object": object }).to_string() + "\n";
                        let frame = Ok::<_, !>(Frame::data(Bytes::from(line)));
                        return Some((frame, (fake, changed, at)));
                    }
                    changed.changed().await.ok()?;
                }
            }
        });
        Response::new(StreamBody::new(lines).boxed_unsync())
    }
}

fn only_meta(object: &mut Value) {
    let meta = object["metadata"].take();
    *object = json!({ "apiVersion": "meta.k8s.io/v1", "kind": "PartialObjectMetadata", "metadata": meta });
}

fn whole(code: u16, body: &Value) -> HttpResponse {
    let mut reply = Response::new(Full::new(Bytes::from(body.to_string())).boxed_unsync());
    *reply.status_mut() = StatusCode::from_u16(code).unwrap();
    reply
}
