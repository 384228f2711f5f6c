//! The stores that `object_store` implements.

mod clients;
mod credentials;
mod http;

use std::{ops::Range, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use object_store::{GetOptions, ObjectStore, PutOptions, path::Path};
use parking_lot::Mutex;
use semel_model::{Timestamp, causes};
use tokio::time::Instant;

use self::{clients::ClientFactory, http::ObjectBytesMax};
use crate::{
    BucketConfig, Error, Listed,
    bucket::{Store, within},
    location::Service,
};

/// How long the contents of the credentials file are used before it is read again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct CloudStore {
    factory: Arc<ClientFactory>,
    current: Mutex<Arc<LoadedClient>>,
    timeout: Duration,
}

struct LoadedClient {
    client: Arc<dyn ObjectStore>,
    /// The contents of the credentials file, if there is one.
    keys: Option<String>,
    read_at: Instant,
}

impl CloudStore {
    pub(crate) fn new(service: Service, config: &BucketConfig) -> Result<Self, Error> {
        let factory = Arc::new(ClientFactory::new(service, config)?);
        let current = Mutex::new(load(&factory, None)?);
        Ok(Self { factory, current, timeout: config.request_timeout })
    }

    async fn client(&self) -> Result<Arc<dyn ObjectStore>, Error> {
        let mut current = self.current.lock().clone();
        if current.keys.is_some() && current.read_at.elapsed() >= RELOAD_INTERVAL {
            let factory = self.factory.clone();
            current = tokio::task::spawn_blocking(move || load(&factory, Some(&current)))
                .await
                .map_err(Error::new)??;
            *self.current.lock() = current.clone();
        }
        Ok(current.client.clone())
    }
}

fn load(factory: &ClientFactory, previous: Option<&LoadedClient>) -> Result<Arc<LoadedClient>, Error> {
    let keys = factory.credentials_file().map(credentials::read).transpose()?;
    let client = match previous {
        Some(previous) if previous.keys == keys => previous.client.clone(),
        _ => factory.build(keys.as_deref())?,
    };
    Ok(Arc::new(LoadedClient { client, keys, read_at: Instant::now() }))
}

#[async_trait]
impl Store for CloudStore {
    async fn put(&self, key: String, parts: Vec<Bytes>) -> Result<(), Error> {
        let payload = parts.into_iter().collect();
        self.client()
            .await?
            .put_opts(&path(&key)?, payload, PutOptions::default())
            .await
            .map(drop)
            .map_err(describe)
    }

    async fn get(&self, key: String, range: Option<Range<u64>>, max_bytes: u64) -> Result<Bytes, Error> {
        let mut options = GetOptions { range: range.map(Into::into), ..GetOptions::default() };
        options.extensions.insert(ObjectBytesMax(max_bytes));
        let response = self.client().await?.get_opts(&path(&key)?, options).await.map_err(describe)?;
        response.bytes().await.map_err(describe)
    }

    async fn list(&self, dir: String) -> Result<Vec<Listed>, Error> {
        let (mut listing, mut objects) = (self.client().await?.list(Some(&path(&dir)?)), Vec::new());
        while let Some(object) = within(self.timeout, listing.next()).await? {
            let object = object.map_err(describe)?;
            let modified = Timestamp(object.last_modified.timestamp_millis());
            objects.push(Listed { key: object.location.into(), size: object.size, modified });
        }
        Ok(objects)
    }

    async fn list_dirs(&self, dir: String) -> Result<Vec<String>, Error> {
        let listing = self.client().await?.list_with_delimiter(Some(&path(&dir)?)).await.map_err(describe)?;
        Ok(listing.common_prefixes.iter().filter_map(Path::filename).map(str::to_owned).collect())
    }

    async fn delete(&self, keys: Vec<String>) -> Result<(), Error> {
        let paths = keys.iter().map(|key| path(key)).collect::<Result<Vec<_>, _>>()?;
        let paths = stream::iter(paths).map(Ok).boxed();
        let mut results = self.client().await?.delete_stream(paths);
        while let Some(result) = results.next().await {
            match result.map_err(describe) {
                Err(error) if !error.is_not_found() => return Err(error),
                _ => {}
            }
        }
        Ok(())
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
