//! The stores that `object_store` implements.

mod clients;
mod credentials;
mod http;

use std::{ops::Range, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt as _, future::BoxFuture, stream};
use object_store::{GetOptions, GetRange, ObjectStore, PutOptions, path::Path};
use parking_lot::Mutex;
use semel_model::{Timestamp, causes};
use tokio::time::Instant;

use self::{
    clients::{ClientFactory, Dialect},
    http::ObjectBytesMax,
};
use crate::{BucketConfig, Error, Listed, bucket::Store, error::Kind, location::Service, transfer::Progress};

/// How long the contents of the credentials file are used before it is read again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct CloudStore {
    factory: Arc<ClientFactory>,
    current: Mutex<Arc<LoadedClient>>,
}

struct LoadedClient {
    client: Arc<dyn ObjectStore>,
    /// The contents of the credentials file, if there is one.
    keys: Option<String>,
    dialect: Dialect,
    read_at: Instant,
}

impl CloudStore {
    pub(crate) fn new(service: Service, config: &BucketConfig) -> Result<Self, Error> {
        let factory = Arc::new(ClientFactory::new(service, config)?);
        let current = Mutex::new(load(&factory, None, Dialect::default())?);
        Ok(Self { factory, current })
    }

    async fn loaded(&self) -> Result<Arc<LoadedClient>, Error> {
        let mut current = self.current.lock().clone();
        if current.keys.is_some() && current.read_at.elapsed() >= RELOAD_INTERVAL {
            current = self.reload(current.dialect, current).await?;
            *self.current.lock() = current.clone();
        }
        Ok(current)
    }

    async fn client(&self) -> Result<Arc<dyn ObjectStore>, Error> {
        Ok(self.loaded().await?.client.clone())
    }

    async fn reload(
        &self,
        dialect: Dialect,
        previous: Arc<LoadedClient>,
    ) -> Result<Arc<LoadedClient>, Error> {
        let factory = self.factory.clone();
        tokio::task::spawn_blocking(move || load(&factory, Some(&previous), dialect))
            .await
            .map_err(Error::new)?
    }

    /// If the store refuses the request's form, sends it in the `other` dialect, and keeps to that if it works.
    async fn in_any_dialect<'a>(
        &self,
        other: fn(Dialect) -> Dialect,
        request: impl Fn(Arc<dyn ObjectStore>) -> BoxFuture<'a, Result<(), Error>>,
    ) -> Result<(), Error> {
        let current = self.loaded().await?;
        let (result, dialect) = (request(current.client.clone()).await, other(current.dialect));
        let is_refused = result.as_ref().is_err_and(|error| error.kind == Kind::Unsupported);
        if !is_refused || dialect == current.dialect || !self.factory.has_dialects() {
            return result;
        }
        let next = self.reload(dialect, current).await?;
        request(next.client.clone()).await?;
        *self.current.lock() = next;
        Ok(())
    }
}

fn load(
    factory: &ClientFactory,
    previous: Option<&LoadedClient>,
    dialect: Dialect,
) -> Result<Arc<LoadedClient>, Error> {
    let keys = factory.credentials_file().map(credentials::read).transpose()?;
    let client = match previous {
        Some(previous) if previous.keys == keys && previous.dialect == dialect => previous.client.clone(),
        _ => factory.build(keys.as_deref(), dialect)?,
    };
    Ok(Arc::new(LoadedClient { client, keys, dialect, read_at: Instant::now() }))
}

#[async_trait]
impl Store for CloudStore {
    async fn put(&self, key: String, parts: Vec<Bytes>) -> Result<(), Error> {
        let (path, parts) = (&path(&key)?, &parts);
        let put = |client: Arc<dyn ObjectStore>| -> BoxFuture<'_, _> {
            Box::pin(async move {
                let payload = parts.iter().cloned().collect();
                client.put_opts(path, payload, PutOptions::default()).await.map(drop).map_err(describe)
            })
        };
        self.in_any_dialect(|dialect| Dialect { sends_checksums: true, ..dialect }, put).await
    }

    async fn get(&self, key: String, range: Option<Range<u64>>, max_bytes: u64) -> Result<Bytes, Error> {
        let progress = Progress::current();
        let had = {
            let mut received = progress.received.lock();
            // The rest must not be empty.
            received.pop();
            received.len() as u64
        };
        let range = match range {
            Some(Range { start, end }) => Some((start + had..end).into()),
            None => (had > 0).then_some(GetRange::Offset(had)),
        };
        let mut options = GetOptions { range, ..GetOptions::default() };
        options.extensions.insert(ObjectBytesMax(max_bytes.saturating_sub(had)));
        let response = self.client().await?.get_opts(&path(&key)?, options).await.map_err(describe)?;
        let rest = response.bytes().await.map_err(describe)?;
        Ok(if had == 0 { rest } else { [&progress.received.lock()[..], &rest].concat().into() })
    }

    async fn list(&self, dir: String, after: String, len: usize) -> Result<Vec<Listed>, Error> {
        let (client, dir, mut objects) = (self.client().await?, path(&dir)?, Vec::<Listed>::new());
        let mut listing = match after.as_str() {
            "" => client.list(Some(&dir)),
            after => client.list_with_offset(Some(&dir), &path(after)?),
        };
        while objects.len() < len
            && let Some(object) = listing.next().await
        {
            let object = object.map_err(describe)?;
            let (key, modified) =
                (String::from(object.location), Timestamp(object.last_modified.timestamp_millis()));
            if objects.last().is_some_and(|last| last.key > key) {
                return Err(Error::new("the store does not list objects in the order of their keys"));
            }
            // Azure's emulator always lists from the start. A console may have made an object for the folder itself.
            if key > after && key != dir.as_ref() {
                objects.push(Listed { key, size: object.size, modified });
            }
        }
        Ok(objects)
    }

    async fn list_dirs(&self, dir: String) -> Result<Vec<String>, Error> {
        let listing = self.client().await?.list_with_delimiter(Some(&path(&dir)?)).await.map_err(describe)?;
        Ok(listing.common_prefixes.iter().filter_map(Path::filename).map(str::to_owned).collect())
    }

    async fn delete(&self, keys: Vec<String>) -> Result<(), Error> {
        let paths = &keys.iter().map(|key| path(key)).collect::<Result<Vec<_>, _>>()?;
        let delete = |client: Arc<dyn ObjectStore>| -> BoxFuture<'_, _> {
            Box::pin(async move {
                let mut results = client.delete_stream(stream::iter(paths.clone()).map(Ok).boxed());
                while let Some(result) = results.next().await {
                    match result.map_err(describe) {
                        Err(error) if !error.is_not_found() => return Err(error),
                        _ => {}
                    }
                }
                Ok(())
            })
        };
        self.in_any_dialect(|dialect| Dialect { deletes_singly: true, ..dialect }, delete).await
    }
}

fn path(key: &str) -> Result<Path, Error> {
    Path::parse(key).map_err(Error::new)
}

/// Uses only the innermost cause. The outer ones contain the request's URL, which may have a token.
fn describe(error: object_store::Error) -> Error {
    let innermost = causes::chain(&error).last().unwrap_or(&error);
    match innermost.downcast_ref::<Error>() {
        Some(own) => own.clone(),
        None if matches!(error, object_store::Error::NotFound { .. }) => Error::not_found(),
        None => Error::new(format!("{:.300}", innermost.to_string())),
    }
}
