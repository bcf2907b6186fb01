//! An object store in memory that has a fault at a chosen request.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::*;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    Fail,
    /// The request takes effect, and its response is lost.
    FailAfter,
    /// This request and all later ones hang, until the command is killed.
    Hang,
    /// The store acknowledges a write without keeping it, or has lost the object that is read.
    Lose,
}

#[derive(Clone, Debug, Default)]
pub struct FaultyStore {
    pub objects: Arc<InMemory>,
    /// The fault, and the number of requests before it.
    plan: Arc<Mutex<Option<(Fault, i64)>>>,
    /// The objects in an archive tier, until they are replaced.
    pub archived: Arc<Mutex<Vec<Path>>>,
}

impl FaultyStore {
    pub fn plan(&self, fault: Fault, request: i64) {
        *self.plan.lock().unwrap() = Some((fault, request));
    }

    /// Returns whether the planned fault has happened.
    pub fn heal(&self) -> bool {
        self.plan.lock().unwrap().take().is_some_and(|(_, left)| left < 0)
    }

    /// Oldest first.
    pub async fn paths(&self) -> Vec<Path> {
        let mut objects: Vec<_> = self.objects.list(None).try_collect().await.unwrap();
        objects.sort_by_key(|object| object.e_tag.as_ref().unwrap().trim_matches('"').parse::<u64>().unwrap());
        objects.into_iter().map(|object| object.location).collect()
    }

    async fn serve<T>(&self, path: Option<&Path>, request: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::time::sleep(Duration::from_millis(3)).await;
        let fault = self.plan.lock().unwrap().as_mut().and_then(|(fault, left)| {
            *left -= 1;
            (*left == -1 || *left < 0 && *fault == Fault::Hang).then_some(*fault)
        });
        let failure = || Error::Generic {
            store: "faulty",
            source: "a planned fault".into(),
        };
        match (fault, path) {
            (Some(Fault::Fail), _) => Err(failure()),
            (Some(Fault::FailAfter), _) => request.await.and(Err(failure())),
            (Some(Fault::Hang), _) => std::future::pending().await,
            (Some(Fault::Lose), Some(path)) => {
                self.objects.delete(path).await?;
                let response = request.await;
                self.objects.delete(path).await.and(response)
            }
            _ => request.await,
        }
    }
}

impl std::fmt::Display for FaultyStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("faulty")
    }
}

#[async_trait]
impl ObjectStore for FaultyStore {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let written = self
            .serve(Some(path), self.objects.put_opts(path, payload, options))
            .await?;
        self.archived.lock().unwrap().retain(|archived| archived != path);
        Ok(written)
    }

    async fn put_multipart_opts(&self, path: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        let inner = self.serve(None, self.objects.put_multipart(path)).await?;
        Ok(Box::new(Upload {
            store: self.clone(),
            path: path.clone(),
            inner,
        }))
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let object = self.serve(Some(path), self.objects.get_opts(path, options)).await?;
        if self.archived.lock().unwrap().contains(path) {
            return Err(Error::PermissionDenied {
                path: path.to_string(),
                source: "403 Forbidden: <Error><Code>InvalidObjectState</Code></Error>".into(),
            });
        }
        Ok(object)
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        let delete = move |path: Path| {
            let store = store.clone();
            async move { store.serve(None, store.objects.delete(&path)).await.map(|()| path) }
        };
        paths.and_then(delete).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let store = self.clone();
        let objects = self.objects.list(prefix);
        stream::once(async move { store.serve(None, async { Ok(objects) }).await })
            .try_flatten()
            .boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.serve(None, self.objects.list_with_delimiter(prefix)).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.serve(Some(to), self.objects.copy_opts(from, to, options)).await
    }
}

#[derive(Debug)]
struct Upload {
    store: FaultyStore,
    path: Path,
    inner: Box<dyn MultipartUpload>,
}

#[async_trait]
impl MultipartUpload for Upload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        let store = self.store.clone();
        let part = self.inner.put_part(data);
        async move { store.serve(None, part).await }.boxed()
    }

    async fn complete(&mut self) -> Result<PutResult> {
        self.store.serve(Some(&self.path), self.inner.complete()).await
    }

    async fn abort(&mut self) -> Result<()> {
        self.inner.abort().await
    }
}
