//! What all stores have in common: prefixes, pages, threads and error messages.

use std::{
    fmt, io,
    ops::Range,
    path::Path,
    sync::{Arc, LazyLock},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use semel_model::Timestamp;
use tokio::{runtime::Runtime, time::Instant};
use tokio_util::task::AbortOnDropHandle;
use url::Url;

use crate::{
    BucketConfig, Error,
    cloud::CloudStore,
    directory::DirectoryStore,
    location::{Location, is_key, join},
    transfer::{Attempt, Policy},
};

/// The largest batch that every store accepts.
const DELETE_BATCH: usize = 256;
/// The objects in a full page of a listing, which takes one request on S3.
pub const PAGE_LEN: usize = 1000;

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
    policy: Policy,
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
    /// Relative to the [`Bucket`].
    pub key: &'a str,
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
    /// The first `len` objects under `dir` whose keys follow `after`, in order.
    async fn list(&self, dir: String, after: String, len: usize) -> Result<Vec<Listed>, Error>;
    /// The best length of a page for a listing of everything.
    fn page_len(&self) -> usize {
        PAGE_LEN
    }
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
            policy: Policy::new(config.request_timeout),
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

    /// Repeats requests for up to `patience` while the store is unavailable, and calls `on_wait` before each pause.
    #[must_use]
    pub fn patient(mut self, patience: Duration, on_wait: impl Fn(&Error) + Send + Sync + 'static) -> Self {
        self.policy.patience = Some((patience, Arc::new(on_wait)));
        self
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
        let (full, size) = (self.key(key)?, parts.iter().map(|part| part.len() as u64).sum());
        let attempt = move |store: Arc<dyn Store>| -> Attempt<()> {
            let (full, parts) = (full.clone(), parts.clone());
            Box::pin(async move { store.put(full, parts).await })
        };
        self.run("put", key, size, |()| size, attempt).await
    }

    /// Reads a whole object. One that exceeds `max_bytes` is an error.
    pub async fn get(&self, key: &str, max_bytes: u64) -> Result<Bytes, Error> {
        self.read(key, None, max_bytes).await
    }

    /// Reads exactly `range`. An empty range needs no request.
    pub async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, Error> {
        let Range { start, end } = range;
        let bytes = match end.saturating_sub(start) {
            0 => Bytes::new(),
            length => self.read(key, Some(range), length).await?,
        };
        if end.checked_sub(start) == Some(bytes.len() as u64) {
            return Ok(bytes);
        }
        let error = Error::new(format!("the object does not contain bytes {start} to {end}"));
        Err(error.context(&format!("cannot get {}", join(&self.url, key))))
    }

    async fn read(&self, key: &str, range: Option<Range<u64>>, max_bytes: u64) -> Result<Bytes, Error> {
        let full = self.key(key)?;
        let attempt = move |store: Arc<dyn Store>| -> Attempt<Bytes> {
            let (full, range) = (full.clone(), range.clone());
            Box::pin(async move { store.get(full, range, max_bytes).await })
        };
        self.run("get", key, 0, |bytes: &Bytes| bytes.len() as u64, attempt).await
    }

    /// All objects under `dir` at any depth, sorted by key.
    pub async fn list(&self, dir: &str) -> Result<Vec<Listed>, Error> {
        let (mut all, len) = (Vec::<Listed>::new(), self.store.page_len());
        loop {
            let page = self.page(dir, all.last().map_or("", |last| &last.key), len).await?;
            let is_last = page.len() < len;
            all.extend(page);
            if is_last {
                all.retain(|one| is_key(&one.key));
                return Ok(all);
            }
        }
    }

    /// The first [`PAGE_LEN`] objects under `dir` whose keys follow `after`, sorted by key. If there are fewer, they are the last.
    pub async fn list_page(&self, dir: &str, after: &str) -> Result<Vec<Listed>, Error> {
        self.page(dir, after, PAGE_LEN).await
    }

    async fn page(&self, dir: &str, after: &str, len: usize) -> Result<Vec<Listed>, Error> {
        let prefix = if self.prefix.is_empty() { String::new() } else { format!("{}/", self.prefix) };
        let (full, after) =
            (self.dir(dir)?, if after.is_empty() { String::new() } else { format!("{prefix}{after}") });
        let attempt = move |store: Arc<dyn Store>| -> Attempt<Vec<Listed>> {
            let (full, after) = (full.clone(), after.clone());
            Box::pin(async move { store.list(full, after, len).await })
        };
        let page = self.run("list", dir, 0, |_| 0, attempt).await?;
        let relative = |one: Listed| Some(Listed { key: one.key.strip_prefix(&prefix)?.to_owned(), ..one });
        Ok(page.into_iter().filter_map(relative).collect())
    }

    /// One of the sorted `keys`, all under `dir`, that does not exist. It lists only the pages in which they are.
    pub async fn find_missing(
        &self,
        dir: &str,
        keys: impl Iterator<Item = String>,
    ) -> Result<Option<String>, Error> {
        let mut page = Vec::<Listed>::new();
        for key in keys {
            if page.last().is_none_or(|last| last.key < key) {
                let before = key.char_indices().next_back().map_or("", |(at, _)| &key[..at]);
                page = self.list_page(dir, before).await?;
            }
            if page.binary_search_by(|one| one.key.cmp(&key)).is_err() {
                return Ok(Some(key));
            }
        }
        Ok(None)
    }

    /// The sorted names of the directories directly under `dir`.
    pub async fn list_dirs(&self, dir: &str) -> Result<Vec<String>, Error> {
        let full = self.dir(dir)?;
        let attempt = move |store: Arc<dyn Store>| -> Attempt<Vec<String>> {
            let full = full.clone();
            Box::pin(async move { store.list_dirs(full).await })
        };
        let mut names = self.run("list", dir, 0, |_| 0, attempt).await?;
        names.retain(|name| is_key(name));
        names.sort();
        Ok(names)
    }

    /// Deletes objects in no particular order. A missing one is not an error.
    pub async fn delete(&self, keys: &[String]) -> Result<(), Error> {
        for batch in keys.chunks(DELETE_BATCH) {
            let full: Vec<_> = batch.iter().map(|key| self.key(key)).collect::<Result<_, _>>()?;
            let attempt = move |store: Arc<dyn Store>| -> Attempt<()> {
                let full = full.clone();
                Box::pin(async move { store.delete(full).await })
            };
            self.run("delete", &batch[0], 0, |()| 0, attempt).await?;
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
        sent_bytes: u64,
        size: impl FnOnce(&T) -> u64,
        attempt: impl Fn(Arc<dyn Store>) -> Attempt<T> + Send + Sync + 'static,
    ) -> Result<T, Error> {
        let runtime =
            RUNTIME.as_ref().map_err(|error| Error::new(format!("cannot start a thread: {error}")))?;
        let (start, store) = (Instant::now(), self.store.clone());
        let attempt: Box<dyn Fn() -> Attempt<T> + Send + Sync> = Box::new(move || attempt(store.clone()));
        let task = runtime.spawn(self.policy.clone().run(sent_bytes, attempt));
        let result = AbortOnDropHandle::new(task).await.unwrap_or_else(|error| Err(Error::new(error)));
        (self.observer)(RequestOutcome {
            operation,
            key,
            elapsed: start.elapsed(),
            result: result.as_ref().map(size),
        });
        result.map_err(|error| error.context(&format!("cannot {operation} {}", join(&self.url, key))))
    }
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
