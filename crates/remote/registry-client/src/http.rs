//! Connections, credentials, timeouts and failover between a registry's URLs.

use std::{
    fmt, io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use futures::future::BoxFuture;
use hyper::{
    Method, Request, Response,
    header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue, SERVER},
};
use parking_lot::Mutex;
use semel_http_client::{Client, ClientOptions, Endpoint, read_body};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{task::spawn_blocking, time::timeout};

use crate::{Error, ErrorKind};

const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
/// The `Server` header of every response from Semel's registry.
const SEMEL_SERVER: &str = "semel-registry";
const TIMEOUT: Duration = Duration::from_secs(10);
/// Enough for the names of 100,000 subjects of 255 bytes.
const RESPONSE_BYTES_MAX: usize = 32 << 20;
/// A larger response is parsed off the async threads.
const INLINE_BYTES_MAX: usize = 64 << 10;

/// A schema registry. Clones share their connections.
#[derive(Clone)]
pub struct Registry {
    instances: Arc<[Instance]>,
    /// The index of the instance to try first.
    preferred: Arc<AtomicUsize>,
    authorization: Option<Authorization>,
    header: Option<(&'static str, HeaderSource)>,
    ca_file: Option<Arc<Path>>,
    timeout: Duration,
    is_importing: bool,
}

type HeaderSource = Arc<dyn Fn() -> Option<String> + Send + Sync>;

/// The value of an `Authorization` header. `Debug` hides it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authorization(HeaderValue);

struct Instance {
    endpoint: Endpoint,
    /// Without a trailing slash.
    url: String,
    /// Replaces the TLS settings of `endpoint`.
    options: Option<ClientOptions>,
    pool: Mutex<Option<Arc<Client>>>,
}

impl Authorization {
    /// HTTP Basic authentication.
    pub fn basic(user: &str, password: &str) -> Self {
        let encoded = BASE64_STANDARD.encode(format!("{user}:{password}"));
        Self::header(&format!("Basic {encoded}")).expect("base64 is valid in a header")
    }

    /// A bearer token.
    pub fn bearer(token: &str) -> Result<Self, Error> {
        Self::header(&format!("Bearer {}", token.trim()))
    }

    /// A whole value, including its scheme.
    pub fn header(value: &str) -> Result<Self, Error> {
        let mut value = HeaderValue::from_str(value).map_err(|_| {
            Error::invalid("the registry's credentials contain a line break or a control character")
        })?;
        value.set_sensitive(true);
        Ok(Self(value))
    }
}

impl Registry {
    /// `urls` lists the instances of one registry, separated by commas. `ca_file` replaces the system's CAs. It does not connect.
    pub fn new(urls: &str, ca_file: Option<PathBuf>) -> Result<Self, Error> {
        let invalid =
            |cause: &dyn fmt::Display| Error::invalid(format!("invalid schema registry URL: {cause}"));
        // A password may contain a comma or a slash, and would then be shown as a host.
        if urls.contains('@') {
            return Err(invalid(&semel_http_client::InvalidUrl::Credentials));
        }
        if urls.contains(['?', '#']) {
            return Err(invalid(&"it must not contain a query or a fragment"));
        }
        let instance = |url| {
            let endpoint = Endpoint::parse(url, ca_file.clone()).map_err(|cause| invalid(&cause))?;
            let url = endpoint.to_string().trim_end_matches('/').to_owned();
            Ok(Instance { endpoint, url, options: None, pool: Mutex::default() })
        };
        let instances: Arc<[_]> =
            semel_model::input::list(urls).map(instance).collect::<Result<_, Error>>()?;
        if instances.is_empty() {
            return Err(invalid(&"it is empty"));
        }
        Ok(Self {
            instances,
            preferred: Arc::default(),
            authorization: None,
            header: None,
            ca_file: ca_file.map(Arc::from),
            timeout: TIMEOUT,
            is_importing: false,
        })
    }

    /// Errors: a URL names a context other than the default one, whose settings would pass for the whole registry's.
    pub fn require_whole(&self) -> Result<(), Error> {
        let mut named = self.instances.iter().filter_map(|instance| instance.url.rsplit_once("/contexts/"));
        named.find(|(_, context)| !matches!(*context, "." | ":.:")).map_or(Ok(()), |(whole, context)| {
            Err(Error::invalid(format!(
                "the URL names the context {context}, but all contexts are copied together: use {whole}"
            )))
        })
    }

    /// A copy that sends these credentials.
    #[must_use]
    pub fn with_authorization(&self, authorization: Option<Authorization>) -> Self {
        Self { authorization, ..self.clone() }
    }

    /// A copy that sends a header with a credential that expires. `value` is called for each request, and must not block.
    #[must_use]
    pub fn with_header(
        &self,
        name: &'static str,
        value: impl Fn() -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        Self { header: Some((name, Arc::new(value))), ..self.clone() }
    }

    /// A copy with its own connections, which also trusts the cluster's `ca.crt`. With `shows_certificate` it presents `tls.crt`, if that exists.
    #[must_use]
    pub fn with_cluster_tls(&self, settings: semel_tls::Settings, shows_certificate: bool) -> Self {
        let ca_file = self.ca_file.clone();
        let options = Some(ClientOptions::new(move || {
            crate::tls::load(&settings, ca_file.as_deref(), shows_certificate)
        }));
        let instance = |one: &Instance| Instance {
            endpoint: one.endpoint.clone(),
            url: one.url.clone(),
            options: options.clone(),
            pool: Mutex::default(),
        };
        Self { instances: self.instances.iter().map(instance).collect(), ..self.clone() }
    }

    /// A copy with this timeout for each request. The instances share it equally.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// A copy whose writes Semel's registry handles as in `IMPORT` mode, whatever its mode is.
    #[must_use]
    pub fn importing(&self) -> Self {
        Self { is_importing: true, ..self.clone() }
    }

    /// Whether a request could cross a network unencrypted.
    pub fn is_exposed(&self) -> bool {
        self.instances.iter().any(|instance| instance.endpoint.is_exposed())
    }

    /// Fails if CAs are needed and cannot be read. It blocks.
    pub fn check_roots(&self) -> io::Result<()> {
        let mut checked =
            self.instances.iter().filter(|instance| instance.options.is_none() || self.ca_file.is_some());
        checked.try_for_each(|instance| instance.endpoint.check_roots())
    }

    /// The host of each URL.
    pub fn hosts(&self) -> impl Iterator<Item = &str> {
        self.instances.iter().filter_map(|instance| instance.endpoint.uri().host())
    }

    /// Whether the server says that it is Semel's registry. The request has no credentials.
    pub async fn is_semel(&self) -> Result<bool, Error> {
        let anonymous = Self { authorization: None, header: None, ..self.clone() };
        let server = |_: &str, response: Response<Bytes>| {
            Ok(response.headers().get(SERVER).is_some_and(|name| name == SEMEL_SERVER))
        };
        Box::pin(anonymous.fail_over(Method::GET, "/schemas/types", Bytes::new(), server)).await
    }

    /// Reads any resource. `path` begins with a slash, is percent-encoded, and may have a query.
    pub async fn get<T: DeserializeOwned + Send + 'static>(&self, path: &str) -> Result<T, Error> {
        self.call(Method::GET, path, Bytes::new()).await
    }

    pub(crate) async fn delete<T: DeserializeOwned + Send + 'static>(&self, path: &str) -> Result<T, Error> {
        self.call(Method::DELETE, path, Bytes::new()).await
    }

    pub(crate) async fn send<T: DeserializeOwned + Send + 'static>(
        &self,
        method: Method,
        path: &str,
        body: &(impl Serialize + Sync),
    ) -> Result<T, Error> {
        self.call(method, path, serde_json::to_vec(body).map_err(Error::invalid)?.into()).await
    }

    async fn call<T: DeserializeOwned + Send + 'static>(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<T, Error> {
        let successful = |url: &str, response: Response<Bytes>| match response.status() {
            status if status.is_success() => Ok((url.to_owned(), response.into_body())),
            status => Err(Error::from_response(url, status, response.body())),
        };
        let mut path = path.to_owned();
        if self.is_importing && method != Method::GET {
            path.push(if path.contains('?') { '&' } else { '?' });
            path.push_str("semelImport=true");
        }
        let (url, body) = Box::pin(self.fail_over(method, &path, body, successful)).await?;
        let parsed = if body.len() <= INLINE_BYTES_MAX {
            serde_json::from_slice(&body)
        } else {
            spawn_blocking(move || serde_json::from_slice(&body))
                .await
                .map_err(|cause| Error::unavailable(&url, cause))?
        };
        parsed.map_err(|cause| {
            Error::unavailable(
                &url,
                format!("its response is not a schema registry's: {:.200}", cause.to_string()),
            )
        })
    }

    /// Tries each instance until one is available. `read` gets its URL and its response.
    async fn fail_over<T>(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        read: fn(&str, Response<Bytes>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let count = self.instances.len();
        let share = self.timeout / count as u32;
        let first = self.preferred.load(Ordering::Relaxed);
        let mut at = first;
        loop {
            let instance = &self.instances[at];
            let url = &instance.url;
            let mut request = Request::builder().method(&method).uri(format!("{url}{path}"));
            request = request.header(ACCEPT, "application/vnd.schemaregistry.v1+json, application/json");
            if method != Method::GET {
                request = request.header(CONTENT_TYPE, MEDIA_TYPE);
            }
            if let Some(Authorization(value)) = &self.authorization {
                request = request.header(AUTHORIZATION, value);
            }
            if let Some((name, value)) = &self.header
                && let Some(value) = value()
            {
                request = request.header(*name, Authorization::header(&value)?.0);
            }
            let request = request.body(body.clone()).map_err(Error::invalid)?;
            let error = match timeout(share, instance.exchange(request)).await {
                Ok(Ok(response)) => match read(url, response) {
                    Err(error) if error.kind == ErrorKind::Unavailable => error,
                    result => return result,
                },
                Ok(Err(cause)) => Error::unavailable(url, cause),
                Err(_) => Error::unavailable(url, format!("no response within {share:.1?}")),
            };

            at = (at + 1) % count;
            self.preferred.store(at, Ordering::Relaxed);
            if at == first {
                return Err(error);
            }
        }
    }
}

impl Instance {
    fn exchange(&self, request: Request<Bytes>) -> BoxFuture<'_, io::Result<Response<Bytes>>> {
        Box::pin(async move {
            let existing = self.pool.lock().clone();
            let pool = match existing {
                Some(pool) => pool,
                None => {
                    let pool = Arc::new(match &self.options {
                        Some(options) => Client::new(self.endpoint.uri(), options.clone()).await?,
                        None => self.endpoint.client().await?,
                    });
                    self.pool.lock().get_or_insert(pool).clone()
                }
            };
            // After a failure the certificates are read again: they may have been renewed.
            let response = pool.send(request).await.inspect_err(|_| drop(self.pool.lock().take()))?;
            let (head, body) = response.into_parts();
            match read_body(body, RESPONSE_BYTES_MAX).await {
                Ok(body) => Ok(Response::from_parts(head, body.to_bytes())),
                Err(semel_http_client::Error::TooLarge) => {
                    Err(io::Error::other(format!("its response is larger than {RESPONSE_BYTES_MAX} bytes")))
                }
                Err(cause) => Err(io::Error::other(cause)),
            }
        })
    }
}

impl fmt::Display for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            &self.instances.iter().map(|instance| instance.url.as_str()).collect::<Vec<_>>().join(","),
        )
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Registry({self})")
    }
}
