//! A directory as a store. `object_store` has one too, but it recreates a root that has been unmounted.

use std::{
    collections::{BTreeSet, BinaryHeap},
    fs::{self, File},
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

use crate::{Error, Listed, bucket::Store, error::Kind, location::join, transfer::Progress};

/// Bounds the threads and buffers that a hung mount can hold.
const OPERATIONS_MAX: usize = 32;
const TEMPORARY: &str = ".upload-";
/// A temporary file that is this much older than the last change to its directory was left by a crash.
const ABANDONED_SECONDS: i64 = 3600;
/// A delete removes empty directories, including one that a put has just created.
const PUT_ATTEMPTS: usize = 8;
/// What is read or written between two signs of progress.
const PIECE_BYTES: usize = 1 << 20;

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
        operation: impl FnOnce(&Path, &Progress) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        let (root, permit) = (self.root.clone(), self.permits.clone().acquire_owned().await);
        let progress = Progress::current();
        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let check_root = || match if_exists(fs::metadata(&root)).map_err(Error::new)? {
                Some(_) => Ok(()),
                // A volume may be mounted again.
                None => Err(Error::of(
                    Kind::Unreachable,
                    format!("the directory {} does not exist: create or mount it", root.display()),
                )),
            };
            // Without the root, whether before or after, a missing file says nothing about the object.
            check_root()?;
            let result = operation(&root, &progress);
            check_root().and(result.map_err(Error::new))
        });
        task.await.map_err(Error::new)?
    }
}

#[async_trait]
impl Store for DirectoryStore {
    async fn put(&self, key: String, parts: Vec<Bytes>) -> Result<(), Error> {
        self.run(move |root, progress| {
            for _ in 1..PUT_ATTEMPTS {
                if if_exists(put(root, &key, &parts, progress))?.is_some() {
                    return Ok(());
                }
            }
            put(root, &key, &parts, progress)
        })
        .await
    }

    async fn get(&self, key: String, range: Option<Range<u64>>, max_bytes: u64) -> Result<Bytes, Error> {
        self.run(move |root, progress| if_exists(get(&root.join(key), range, max_bytes, progress)))
            .await?
            .ok_or_else(Error::not_found)
    }

    async fn list(&self, dir: String, after: String, len: usize) -> Result<Vec<Listed>, Error> {
        self.run(move |root, progress| list(root, &dir, after, len, progress)).await
    }

    /// Each page reads all names.
    fn page_len(&self) -> usize {
        usize::MAX
    }

    async fn list_dirs(&self, dir: String) -> Result<Vec<String>, Error> {
        self.run(move |root, _| {
            let mut names = Vec::new();
            visit(&root.join(dir), |name, is_dir| {
                names.extend((is_dir && !name.starts_with('.')).then(|| name.to_owned()));
            })?;
            Ok(names)
        })
        .await
    }

    async fn delete(&self, keys: Vec<String>) -> Result<(), Error> {
        self.run(move |root, progress| delete(root, &keys, progress)).await
    }

    fn rooted_at(&self, dir: &str) -> Option<Arc<dyn Store>> {
        Some(Arc::new(Self { root: self.root.join(dir).into(), permits: self.permits.clone() }))
    }
}

fn put(root: &Path, key: &str, parts: &[Bytes], progress: &Progress) -> io::Result<()> {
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
        .flat_map(|part| part.chunks(PIECE_BYTES))
        .try_for_each(|piece| file.write_all(piece).map(|()| progress.advance()))
        .and_then(|()| file.sync_all())
        .and_then(|()| fs::rename(&temporary, root.join(key)))
        .inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    // All of them: another writer may have created one and not synced it yet.
    parents(key).chain([""]).try_for_each(|dir| File::open(root.join(dir))?.sync_all())
}

fn get(path: &Path, range: Option<Range<u64>>, max_bytes: u64, progress: &Progress) -> io::Result<Bytes> {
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
    let mut rest = file.take(length);
    while rest.by_ref().take(PIECE_BYTES as u64).read_to_end(&mut bytes)? > 0 {
        progress.advance();
    }
    Ok(bytes.into())
}

fn list(
    root: &Path,
    dir: &str,
    mut after: String,
    len: usize,
    progress: &Progress,
) -> io::Result<Vec<Listed>> {
    let mut objects = Vec::new();
    // A page that is short of files which were deleted meanwhile would pass for the last.
    loop {
        let (wanted, mut first, mut pending) = (len - objects.len(), BinaryHeap::new(), vec![dir.to_owned()]);
        while let Some(dir) = pending.pop() {
            visit(&root.join(&dir), |name, is_dir| {
                progress.advance();
                match join(&dir, name) {
                    _ if name.starts_with('.') => {}
                    key if is_dir => pending.push(key),
                    key if key > after => first.push(key),
                    _ => {}
                }
                if first.len() > wanted {
                    first.pop();
                }
            })?;
        }
        let is_last = first.len() < wanted;
        for key in first.into_sorted_vec() {
            after.clone_from(&key);
            if let Some(file) = if_exists(fs::symlink_metadata(root.join(&key)))? {
                let millis = file.mtime().saturating_mul(1000).saturating_add(file.mtime_nsec() / 1_000_000);
                objects.push(Listed { key, size: file.len(), modified: Timestamp(millis) });
            }
            progress.advance();
        }
        if is_last || objects.len() == len {
            return Ok(objects);
        }
    }
}

fn delete(root: &Path, keys: &[String], progress: &Progress) -> io::Result<()> {
    for key in keys {
        if_exists(fs::remove_file(root.join(key)))?;
        progress.advance();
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
    let mut temporary = Vec::new();
    visit(dir, |name, _| temporary.extend(name.starts_with(TEMPORARY).then(|| dir.join(name))))?;
    let is_old = |path: &&PathBuf| fs::metadata(path).is_ok_and(|file| file.mtime() < limit);
    temporary.iter().filter(is_old).try_for_each(fs::remove_file)
}

/// Temporary files are kept in a key's top directory, so that abandoned ones are found without a search.
fn staging_dir(root: &Path, key: &str) -> PathBuf {
    root.join(parents(key).next().unwrap_or_default())
}

/// `a` and `a/b` for `a/b/c`.
fn parents(key: &str) -> impl Iterator<Item = &str> {
    key.match_indices('/').map(|(at, _)| &key[..at])
}

/// Calls `each` with the name of every entry, and whether it is a directory.
fn visit(dir: &Path, mut each: impl FnMut(&str, bool)) -> io::Result<()> {
    for entry in if_exists(fs::read_dir(dir))?.into_iter().flatten() {
        let entry = entry?;
        // The root of a volume has `lost+found`, which only the superuser can read.
        if let Some(name) = entry.file_name().to_str().filter(|name| *name != "lost+found")
            && let Some(kind) = if_exists(entry.file_type())?
        {
            each(name, kind.is_dir());
        }
    }
    Ok(())
}

fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
