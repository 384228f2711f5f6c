//! What all stores have in common: prefixes, timeouts, threads and error messages.

use std::{
    fmt, io,
    ops::Range,
    path::Path,
    sync::{Arc, LazyLock},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use semel_model::Timestamp;
use tokio::{runtime::Runtime, time::Instant};
use tokio_util::task::AbortOnDropHandle;
use url::Url;

use crate::{
    BucketConfig, Error,
    cloud::CloudStore,
    directory::DirectoryStore,
    location::{Location, is_key, join},
};

/// The largest batch that every store accepts.
const DELETE_BATCH: usize = 256;
/// A recursive listing has many pages, so it may take this many request timeouts.
const LIST_TIMEOUTS: u32 = 20;

/// It is never shut down, so a mount or name server that hangs cannot delay the process's exit.
static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    let threads = std::thread::available_parallelism().map_or(1, |cores| cores.get().min(4));
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name("object-store")
        .enable_all()
        .build()
});

/// The objects under one prefix of a store. Cheap to clone. `Display` shows its URL.
///
/// A write or delete that has failed or was cancelled may still take effect.
#[derive(Clone)]
pub struct Bucket {
    store: Arc<dyn Store>,
    prefix: Arc<str>,
    url: Arc<str>,
    timeout: Duration,
    observer: Arc<dyn Fn(RequestOutcome<'_>) + Send + Sync>,
}

/// An entry of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Relative to the [`Bucket`] that listed it.
    pub key: String,
    /// In bytes.
    pub size: u64,
    /// By the store's clock.
    pub modified: Timestamp,
}

/// A finished request, for metrics.
pub struct RequestOutcome<'a> {
    /// `put`, `get`, `list` or `delete`.
    pub operation: &'static str,
    /// Including retries.
    pub elapsed: Duration,
    /// The bytes of the object that were transferred.
    pub result: Result<u64, &'a Error>,
}

/// A kind of store. Keys are valid and complete.
#[async_trait]
pub(crate) trait Store: Send + Sync {
    async fn put(&self, key: String, parts: Vec<Bytes>) -> Result<(), Error>;
    /// A range is cut short at the object's end.
    async fn get(&self, key: String, range: Option<Range<u64>>, max_bytes: u64) -> Result<Bytes, Error>;
    async fn list(&self, dir: String) -> Result<Vec<Listed>, Error>;
    async fn list_dirs(&self, dir: String) -> Result<Vec<String>, Error>;
    async fn delete(&self, keys: Vec<String>) -> Result<(), Error>;
    /// The store whose root is `dir`, if this one has real directories.
    fn rooted_at(&self, _dir: &str) -> Option<Arc<dyn Store>> {
        None
    }
}

impl Bucket {
    /// Checks the configuration and reads the credentials. It does not access the store.
    pub fn open(config: &BucketConfig) -> Result<Self, Error> {
        let (store, prefix): (Arc<dyn Store>, _) = match config.location()? {
            Location::Directory(root) => (Arc::new(DirectoryStore::new(&root)), String::new()),
            Location::Cloud { service, prefix } => (Arc::new(CloudStore::new(service, config)?), prefix),
        };
        let url = config.url.trim().trim_end_matches('/').into();
        Ok(Self {
            store,
            prefix: prefix.into(),
            url,
            timeout: config.request_timeout,
            observer: Arc::new(|_| ()),
        })
    }

    /// Opens the directory at an absolute path, with the default settings.
    pub fn directory(root: &Path) -> Result<Self, Error> {
        let url = Url::from_file_path(root)
            .map_err(|()| Error::new(format!("{} is not an absolute path", root.display())))?;
        Self::open(&BucketConfig::new(url))
    }

    /// Calls `observer` after each request.
    #[must_use]
    pub fn observed(self, observer: impl Fn(RequestOutcome<'_>) + Send + Sync + 'static) -> Self {
        Self { observer: Arc::new(observer), ..self }
    }

    /// The objects under `prefix`.
    #[must_use]
    pub fn under(&self, prefix: &str) -> Self {
        let prefix = prefix.trim_end_matches('/');
        Self {
            prefix: join(&self.prefix, prefix).into(),
            url: join(&self.url, prefix).into(),
            ..self.clone()
        }
    }

    /// The same objects, but the prefix's own directory must exist. This keeps writes out of an empty mount point.
    #[must_use]
    pub fn existing(self) -> Self {
        match self.store.rooted_at(&self.prefix).filter(|_| is_key(&self.prefix)) {
            Some(store) => Self { store, prefix: "".into(), ..self },
            None => self,
        }
    }

    /// Stores the concatenation of `parts` atomically and durably.
    pub async fn put(&self, key: &str, parts: Vec<Bytes>) -> Result<(), Error> {
        let (store, full) = (self.store.clone(), self.key(key)?);
        let size = parts.iter().map(|part| part.len() as u64).sum();
        self.run("put", key, 1, |()| size, Box::pin(async move { store.put(full, parts).await })).await
    }

    /// Reads a whole object. One that exceeds `max_bytes` is an error.
    pub async fn get(&self, key: &str, max_bytes: u64) -> Result<Bytes, Error> {
        let (store, full) = (self.store.clone(), self.key(key)?);
        let request = async move { store.get(full, None, max_bytes).await };
        self.run("get", key, 1, |bytes: &Bytes| bytes.len() as u64, Box::pin(request)).await
    }

    /// Reads exactly `range`. An empty range needs no request.
    pub async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, Error> {
        let (store, full, Range { start, end }) = (self.store.clone(), self.key(key)?, range);
        if start == end {
            return Ok(Bytes::new());
        }
        let request = async move {
            let outside = || Error::new(format!("the object does not contain bytes {start} to {end}"));
            let length = end.checked_sub(start).ok_or_else(outside)?;
            let bytes = store.get(full, Some(start..end), length).await?;
            if bytes.len() as u64 == length { Ok(bytes) } else { Err(outside()) }
        };
        self.run("get", key, 1, |_| end - start, Box::pin(request)).await
    }

    /// All objects under `dir` at any depth, sorted by key.
    pub async fn list(&self, dir: &str) -> Result<Vec<Listed>, Error> {
        let (store, full) = (self.store.clone(), self.dir(dir)?);
        let prefix = if self.prefix.is_empty() { String::new() } else { format!("{}/", self.prefix) };
        let request = async move {
            let relative = |one: Listed| {
                let key = one.key.strip_prefix(&prefix).filter(|key| is_key(key))?.to_owned();
                Some(Listed { key, ..one })
            };
            let mut all: Vec<_> = store.list(full).await?.into_iter().filter_map(relative).collect();
            all.sort_by(|a, b| a.key.cmp(&b.key));
            Ok(all)
        };
        self.run("list", dir, LIST_TIMEOUTS, |_| 0, Box::pin(request)).await
    }

    /// The sorted names of the directories directly under `dir`.
    pub async fn list_dirs(&self, dir: &str) -> Result<Vec<String>, Error> {
        let (store, full) = (self.store.clone(), self.dir(dir)?);
        let request = async move {
            let mut names = store.list_dirs(full).await?;
            names.retain(|name| is_key(name));
            names.sort();
            Ok(names)
        };
        self.run("list", dir, 1, |_| 0, Box::pin(request)).await
    }

    /// Deletes objects in no particular order. A missing one is not an error.
    pub async fn delete(&self, keys: &[String]) -> Result<(), Error> {
        for batch in keys.chunks(DELETE_BATCH) {
            let full = batch.iter().map(|key| self.key(key)).collect::<Result<_, _>>()?;
            let store = self.store.clone();
            self.run("delete", &batch[0], 1, |()| 0, Box::pin(async move { store.delete(full).await }))
                .await?;
        }
        Ok(())
    }

    fn key(&self, key: &str) -> Result<String, Error> {
        let full = join(&self.prefix, key);
        if key.is_empty() || !is_key(&full) {
            return Err(Error::new(format!("'{full:.200}' is not a valid object key")));
        }
        Ok(full)
    }

    fn dir(&self, dir: &str) -> Result<String, Error> {
        let full = join(&self.prefix, dir.trim_end_matches('/'));
        if !full.is_empty() && !is_key(&full) {
            return Err(Error::new(format!("'{full:.200}' is not a valid key prefix")));
        }
        Ok(full)
    }

    async fn run<T: Send + 'static>(
        &self,
        operation: &'static str,
        key: &str,
        timeouts: u32,
        size: impl FnOnce(&T) -> u64,
        request: BoxFuture<'static, Result<T, Error>>,
    ) -> Result<T, Error> {
        let runtime =
            RUNTIME.as_ref().map_err(|error| Error::new(format!("cannot start a thread: {error}")))?;
        let (start, timeout) = (Instant::now(), self.timeout.saturating_mul(timeouts));
        let task = runtime.spawn(async move { within(timeout, request).await? });
        let result = AbortOnDropHandle::new(task).await.unwrap_or_else(|error| Err(Error::new(error)));
        (self.observer)(RequestOutcome {
            operation,
            elapsed: start.elapsed(),
            result: result.as_ref().map(size),
        });
        result.map_err(|error| error.context(&format!("cannot {operation} {}", join(&self.url, key))))
    }
}

pub(crate) async fn within<F: Future>(timeout: Duration, future: F) -> Result<F::Output, Error> {
    tokio::time::timeout(timeout, future).await.map_err(|_| Error::timed_out(timeout))
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Bucket").field(&self.url).finish()
    }
}
