//! Calls to the API of Kubernetes, each with a deadline, and errors that say what a caller can do about them.

use std::fmt::Debug;
use std::time::Duration;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{self as core, Pod};
use kube::api::{
    ApiResource, DeleteParams, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams, PostParams,
    Preconditions,
};
use kube::{Api, Client, Resource};
use quorate_runtime::error_chain::with_causes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::objects::names::MANAGER;

/// How long one call may take. Watches have deadlines of their own.
const TIMEOUT: Duration = Duration::from_secs(10);

/// How many objects one response to a list may have.
const PAGE_SIZE: u32 = 200;

const SHORT_GRACE_PERIOD_SECS: u32 = 3;

/// The classes of errors that callers handle differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// Another client has changed, created or deleted the object since it was read. The next round decides again.
    Conflict,
    /// There is no such object, or no such kind.
    NotFound,
    /// The definition of a kind that the controller has to create is not installed.
    NoSuchKind,
    /// The controller lacks a permission, or a quota is used up.
    Forbidden,
    /// The object is wrong. It will still be wrong at the next attempt.
    Invalid,
    /// No response, or an inconclusive one. A write may have happened.
    Unavailable,
}

#[derive(Debug, thiserror::Error)]
#[error("{call}: {message}")]
pub struct Error {
    pub kind: ErrorKind,
    /// The request, such as `list pods`.
    pub call: String,
    pub message: String,
}

impl Error {
    fn new(call: &str, error: &kube::Error) -> Self {
        let (kind, message) = match error {
            kube::Error::Api(status) => {
                let kind = match status.code {
                    409 => ErrorKind::Conflict,
                    404 => ErrorKind::NotFound,
                    401 | 403 => ErrorKind::Forbidden,
                    400 | 405 | 413 | 415 | 422 => ErrorKind::Invalid,
                    _ => ErrorKind::Unavailable,
                };
                (kind, status.message.clone())
            }
            kube::Error::SerdeError(error) => (ErrorKind::Invalid, format!("the response can't be read: {error}")),
            error => (ErrorKind::Unavailable, with_causes(error)),
        };
        Self {
            kind,
            call: call.to_owned(),
            message,
        }
    }
}

/// A kind of object that belongs to a namespace.
pub trait Object:
    Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + Serialize + DeserializeOwned
{
}

impl<K> Object for K where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + Serialize + DeserializeOwned
{
}

/// The objects of one namespace.
#[derive(Clone)]
pub struct Namespace {
    client: Client,
    pub name: String,
}

impl Namespace {
    pub fn new(client: Client, name: impl Into<String>) -> Self {
        Self {
            client,
            name: name.into(),
        }
    }

    fn api<K: Object>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), &self.name)
    }

    /// Whether Kubernetes serves this `GROUP/VERSION`. Every client may ask that.
    pub async fn has_api(&self, api_version: &str) -> Result<bool, Error> {
        let resources = with_timeout(
            &format!("look for {api_version}"),
            self.client.list_api_group_resources(api_version),
        )
        .await;
        or_default(resources.map(|_| true))
    }

    /// Whether the namespace is being deleted. A Role in it is enough to ask that.
    pub async fn is_terminating(&self) -> Result<bool, Error> {
        let api = Api::<core::Namespace>::all(self.client.clone());
        let found = with_timeout(&format!("read Namespace {}", self.name), api.get_opt(&self.name)).await?;
        Ok(found.is_some_and(|namespace| namespace.metadata.deletion_timestamp.is_some()))
    }

    /// `None` if there is no such object.
    pub async fn get<K: Object>(&self, name: &str) -> Result<Option<K>, Error> {
        let call = format!("read {} {name}", K::kind(&()));
        with_timeout(&call, self.api::<K>().get_opt(name)).await
    }

    /// `labels` is a selector, such as `a=b,c=d`. Reads page by page, so that only the objects to `keep` cost memory.
    pub async fn list<K: Object>(&self, labels: &str, keep: impl Fn(&K) -> bool) -> Result<Vec<K>, Error> {
        self.list_by(ListParams::default().labels(labels), keep).await
    }

    pub async fn list_by<K: Object>(&self, params: ListParams, keep: impl Fn(&K) -> bool) -> Result<Vec<K>, Error> {
        let call = format!("list {}", K::plural(&()));
        let mut params = params.limit(PAGE_SIZE);
        let mut kept = Vec::new();
        loop {
            let page = with_timeout(&call, self.api::<K>().list(&params)).await?;
            kept.extend(page.items.into_iter().filter(&keep));
            params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if params.continue_token.is_none() {
                return Ok(kept);
            }
        }
    }

    /// Creates the object. Fails if there is one with this name.
    pub async fn create<K: Object>(&self, object: &K) -> Result<K, Error> {
        let name = object.meta().name.as_deref().unwrap_or_default();
        let call = format!("create {} {name}", K::kind(&()));
        let params = PostParams {
            field_manager: Some(MANAGER.to_owned()),
            ..PostParams::default()
        };
        with_timeout(&call, self.api::<K>().create(&params, object)).await
    }

    /// Whether Kubernetes would accept this object once its namesake is gone. It checks the name last.
    pub async fn check_creation<K: Object>(&self, object: &K) -> Result<(), Error> {
        let name = object.meta().name.as_deref().unwrap_or_default();
        let call = format!("create {} {name}", K::kind(&()));
        let params = PostParams {
            dry_run: true,
            field_manager: Some(MANAGER.to_owned()),
        };
        match with_timeout(&call, self.api::<K>().create(&params, object)).await {
            Err(error) if error.kind != ErrorKind::Conflict => Err(error),
            _ => Ok(()),
        }
    }

    /// Replaces the object, unless it has changed since it was read.
    pub async fn replace<K: Object>(&self, name: &str, object: &K) -> Result<K, Error> {
        let call = format!("replace {} {name}", K::kind(&()));
        let params = PostParams {
            field_manager: Some(MANAGER.to_owned()),
            ..PostParams::default()
        };
        with_timeout(&call, self.api::<K>().replace(name, &params, object)).await
    }

    /// Creates the object as it is given here, or changes those of its fields that differ. Fields that others set stay.
    pub async fn apply<K: Object>(&self, object: &K) -> Result<K, Error> {
        let name = object.meta().name.as_deref().unwrap_or_default();
        let call = format!("apply {} {name}", K::kind(&()));
        let params = PatchParams::apply(MANAGER).force();
        with_timeout(&call, self.api::<K>().patch(name, &params, &Patch::Apply(object))).await
    }

    /// The API for the kind of `object`, and the name of that kind.
    fn dynamic_api(&self, object: &DynamicObject) -> (Api<DynamicObject>, String) {
        let types = object.types.clone().unwrap_or_default();
        let (group, version) = types.api_version.split_once('/').unwrap_or(("", &types.api_version));
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, &types.kind));
        (
            Api::namespaced_with(self.client.clone(), &self.name, &resource),
            resource.kind,
        )
    }

    /// The existing object with the kind and name of `object`.
    pub async fn get_dynamic(&self, object: &DynamicObject) -> Result<Option<DynamicObject>, Error> {
        let (api, kind) = self.dynamic_api(object);
        let name = object.metadata.name.as_deref().unwrap_or_default();
        or_default(with_timeout(&format!("read {kind} {name}"), api.get_opt(name)).await)
    }

    /// Deletes an object that [`Self::get_dynamic`] has returned.
    pub async fn delete_dynamic(&self, object: &DynamicObject) -> Result<(), Error> {
        let (api, kind) = self.dynamic_api(object);
        let name = object.metadata.name.as_deref().unwrap_or_default();
        let params = delete_params(object.metadata.uid.as_deref().unwrap_or_default(), None);
        with_timeout(&format!("delete {kind} {name}"), api.delete(name, &params))
            .await
            .map(drop)
    }

    /// Like [`Self::apply`], for a kind that this package has no type for.
    pub async fn apply_dynamic(&self, object: &DynamicObject) -> Result<(), Error> {
        let (api, kind) = self.dynamic_api(object);
        let name = object.metadata.name.as_deref().unwrap_or_default();
        let call = format!("apply {kind} {name}");
        let params = PatchParams::apply(MANAGER).force();
        match with_timeout(&call, api.patch(name, &params, &Patch::Apply(object))).await {
            // An apply creates what is missing, so the kind is.
            Err(error) if error.kind == ErrorKind::NotFound => Err(Error {
                kind: ErrorKind::NoSuchKind,
                message: format!("Kubernetes does not know the kind {kind}"),
                ..error
            }),
            applied => applied.map(drop),
        }
    }

    /// Changes some fields. With `metadata.resourceVersion` in the patch, it fails if the object has changed since it
    /// was read.
    pub async fn merge<K: Object>(&self, name: &str, patch: &serde_json::Value) -> Result<K, Error> {
        let call = format!("change {} {name}", K::kind(&()));
        let params = PatchParams {
            field_manager: Some(MANAGER.to_owned()),
            ..PatchParams::default()
        };
        with_timeout(&call, self.api::<K>().patch(name, &params, &Patch::Merge(patch))).await
    }

    /// Makes the status as it is given here. `status` is a whole object without its specification.
    pub async fn apply_status<K: Object>(&self, name: &str, status: &serde_json::Value) -> Result<K, Error> {
        let call = format!("change the status of {} {name}", K::kind(&()));
        let params = PatchParams::apply(MANAGER).force();
        with_timeout(
            &call,
            self.api::<K>().patch_status(name, &params, &Patch::Apply(status)),
        )
        .await
    }

    /// Deletes the object with this uid, and none that has taken its name since. With a `version`, it fails if the
    /// object has changed.
    pub async fn delete<K: Object>(&self, name: &str, uid: &str, version: Option<String>) -> Result<(), Error> {
        let call = format!("delete {} {name}", K::kind(&()));
        with_timeout(&call, self.api::<K>().delete(name, &delete_params(uid, version)))
            .await
            .map(drop)
    }

    /// As `--cascade=orphan` does. Fails if the object has changed since it was read.
    pub async fn delete_without_dependents<K: Object>(&self, object: &K) -> Result<(), Error> {
        let meta = object.meta();
        let name = meta.name.as_deref().unwrap_or_default();
        let params = DeleteParams::orphan().preconditions(Preconditions {
            uid: meta.uid.clone(),
            resource_version: meta.resource_version.clone(),
        });
        let call = format!("delete {} {name}", K::kind(&()));
        with_timeout(&call, self.api::<K>().delete(name, &params))
            .await
            .map(drop)
    }

    /// Like [`Self::delete`], for a pod whose member need not wait for the others.
    pub async fn delete_pod_soon(&self, name: &str, uid: &str) -> Result<(), Error> {
        let params = delete_params(uid, None).grace_period(SHORT_GRACE_PERIOD_SECS);
        let call = format!("delete Pod {name}");
        or_default(
            with_timeout(&call, self.api::<Pod>().delete(name, &params))
                .await
                .map(drop),
        )
    }
}

fn delete_params(uid: &str, resource_version: Option<String>) -> DeleteParams {
    DeleteParams::background().preconditions(Preconditions {
        uid: Some(uid.to_owned()),
        resource_version,
    })
}

/// Takes a missing object or kind for an empty result.
pub fn or_default<T: Default>(result: Result<T, Error>) -> Result<T, Error> {
    match result {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(T::default()),
        result => result,
    }
}

/// Runs one call with the deadline.
pub async fn with_timeout<T>(call: &str, future: impl Future<Output = kube::Result<T>>) -> Result<T, Error> {
    match tokio::time::timeout(TIMEOUT, future).await {
        Ok(result) => result.map_err(|error| Error::new(call, &error)),
        Err(_) => Err(Error {
            kind: ErrorKind::Unavailable,
            call: call.to_owned(),
            message: format!("no response from Kubernetes within {TIMEOUT:?}"),
        }),
    }
}
