//! A directory as a store. `object_store` has one too, but it recreates a root that has been unmounted.

use std::{
    collections::BTreeSet,
    fs::{self, File, Metadata},
    io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _},
    ops::Range,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use async_trait::async_trait;
use bytes::Bytes;
use semel_model::Timestamp;
use tokio::sync::Semaphore;

use crate::{Error, Listed, bucket::Store, location::join};

/// Bounds the threads and buffers that a hung mount can hold.
const OPERATIONS_MAX: usize = 32;
const TEMPORARY: &str = ".upload-";
/// A temporary file that is this much older than the last change to its directory was left by a crash.
const ABANDONED_SECONDS: i64 = 3600;
/// A delete removes empty directories, including one that a put has just created.
const PUT_ATTEMPTS: usize = 8;

pub(crate) struct DirectoryStore {
    root: Arc<Path>,
    permits: Arc<Semaphore>,
}

impl DirectoryStore {
    pub(crate) fn new(root: &Path) -> Self {
        Self { root: root.into(), permits: Arc::new(Semaphore::new(OPERATIONS_MAX)) }
    }

    async fn run<T: Send + 'static>(
        &self,
        operation: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        let (root, permit) = (self.root.clone(), self.permits.clone().acquire_owned().await);
        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let check_root = || match if_exists(fs::metadata(&root))? {
                Some(_) => Ok(()),
                None => Err(io::Error::other(format!(
                    "the directory {} does not exist: create or mount it",
                    root.display()
                ))),
            };
            // Without the root, whether before or after, a missing file says nothing about the object.
            check_root()?;
            let result = operation(&root);
            check_root().and(result)
        });
        task.await.map_err(Error::new)?.map_err(Error::new)
    }
}

#[async_trait]
impl Store for DirectoryStore {
    async fn put(&self, key: String, parts: Vec<Bytes>) -> Result<(), Error> {
        self.run(move |root| {
            for _ in 1..PUT_ATTEMPTS {
                if if_exists(put(root, &key, &parts))?.is_some() {
                    return Ok(());
                }
            }
            put(root, &key, &parts)
        })
        .await
    }

    async fn get(&self, key: String, range: Option<Range<u64>>, max_bytes: u64) -> Result<Bytes, Error> {
        self.run(move |root| if_exists(get(&root.join(key), range, max_bytes)))
            .await?
            .ok_or_else(Error::not_found)
    }

    async fn list(&self, dir: String) -> Result<Vec<Listed>, Error> {
        self.run(move |root| {
            let (mut objects, mut pending) = (Vec::new(), vec![dir]);
            while let Some(dir) = pending.pop() {
                for (name, metadata) in entries(&root.join(&dir), |name| !name.starts_with('.'))? {
                    let key = join(&dir, &name);
                    if metadata.is_dir() {
                        pending.push(key);
                    } else {
                        let millis = metadata
                            .mtime()
                            .saturating_mul(1000)
                            .saturating_add(metadata.mtime_nsec() / 1_000_000);
                        objects.push(Listed { key, size: metadata.len(), modified: Timestamp(millis) });
                    }
                }
            }
            Ok(objects)
        })
        .await
    }

    async fn list_dirs(&self, dir: String) -> Result<Vec<String>, Error> {
        let all = self.run(move |root| entries(&root.join(dir), |name| !name.starts_with('.'))).await?;
        Ok(all.into_iter().filter(|(_, metadata)| metadata.is_dir()).map(|(name, _)| name).collect())
    }

    async fn delete(&self, keys: Vec<String>) -> Result<(), Error> {
        self.run(move |root| delete(root, &keys)).await
    }

    fn rooted_at(&self, dir: &str) -> Option<Arc<dyn Store>> {
        Some(Arc::new(Self { root: self.root.join(dir).into(), permits: self.permits.clone() }))
    }
}

fn put(root: &Path, key: &str, parts: &[Bytes]) -> io::Result<()> {
    for dir in parents(key) {
        match fs::create_dir(root.join(dir)) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    let id = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
    let temporary = staging_dir(root, key).join(format!("{TEMPORARY}{id:016x}"));
    let mut file = File::create_new(&temporary)?;
    parts
        .iter()
        .try_for_each(|part| file.write_all(part))
        .and_then(|()| file.sync_all())
        .and_then(|()| fs::rename(&temporary, root.join(key)))
        .inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    // All of them: another writer may have created one and not synced it yet.
    parents(key).chain([""]).try_for_each(|dir| File::open(root.join(dir))?.sync_all())
}

fn get(path: &Path, range: Option<Range<u64>>, max_bytes: u64) -> io::Result<Bytes> {
    let mut file = File::open(path)?;
    let size = file.metadata()?.len();
    let Range { start, end } = range.unwrap_or(0..size);
    let length = end.min(size).saturating_sub(start);
    if length > max_bytes {
        return Err(io::Error::other(Error::too_large(max_bytes)));
    }
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(usize::try_from(length).unwrap_or(usize::MAX))?;
    file.seek(SeekFrom::Start(start.min(size)))?;
    file.take(length).read_to_end(&mut bytes)?;
    Ok(bytes.into())
}

fn delete(root: &Path, keys: &[String]) -> io::Result<()> {
    for key in keys {
        if_exists(fs::remove_file(root.join(key)))?;
    }
    // A manifest must not reappear after a power failure, once the objects that it lists are gone.
    for dir in keys.iter().map(|key| parents(key).last().unwrap_or_default()).collect::<BTreeSet<_>>() {
        if_exists(File::open(root.join(dir)).and_then(|dir| dir.sync_all()))?;
    }
    for dir in keys.iter().map(|key| staging_dir(root, key)).collect::<BTreeSet<_>>() {
        if_exists(remove_abandoned(&dir))?;
    }
    for dir in keys.iter().flat_map(|key| parents(key)).collect::<BTreeSet<_>>().into_iter().rev() {
        // This fails unless it is empty.
        drop(fs::remove_dir(root.join(dir)));
    }
    Ok(())
}

fn remove_abandoned(dir: &Path) -> io::Result<()> {
    let limit = fs::metadata(dir)?.mtime().saturating_sub(ABANDONED_SECONDS);
    let temporary = entries(dir, |name| name.starts_with(TEMPORARY))?;
    temporary
        .iter()
        .filter(|(_, metadata)| metadata.mtime() < limit)
        .try_for_each(|(name, _)| fs::remove_file(dir.join(name)))
}

/// Temporary files are kept in a key's top directory, so that abandoned ones are found without a search.
fn staging_dir(root: &Path, key: &str) -> PathBuf {
    root.join(parents(key).next().unwrap_or_default())
}

/// `a` and `a/b` for `a/b/c`.
fn parents(key: &str) -> impl Iterator<Item = &str> {
    key.match_indices('/').map(|(at, _)| &key[..at])
}

fn entries(dir: &Path, is_wanted: fn(&str) -> bool) -> io::Result<Vec<(String, Metadata)>> {
    let mut found = Vec::new();
    for entry in if_exists(fs::read_dir(dir))?.into_iter().flatten() {
        let entry = entry?;
        // The root of a volume has `lost+found`, which only the superuser can read.
        if let Some(name) = entry.file_name().to_str().filter(|name| is_wanted(name) && *name != "lost+found")
        {
            found.extend(if_exists(entry.metadata())?.map(|metadata| (name.to_owned(), metadata)));
        }
    }
    Ok(found)
}

fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
