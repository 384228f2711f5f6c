//! Opening a connection: TCP, TLS, API versions, the login, and the identity of the cluster and the broker.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use rustls::{ClientConfig, pki_types::ServerName};
use semel_kafka_wire::{
    ApiKey, ErrorCode,
    messages::{ApiVersionsRequest, MetadataResponse},
};
use semel_metadata::mirror::CLIENT_ID;
use tokio::{
    net::{TcpStream, lookup_host},
    time::timeout,
};
use tokio_rustls::TlsConnector;

use crate::kafka_client::{
    Connection, Endpoint, Error,
    connection::{ResponseLimits, Stream},
    credentials::{Credentials, tls},
    error::printable,
    metadata,
};

/// For everything up to the first response, and again for the login and the checks.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an attempt runs alone before the next address is tried as well.
const ATTEMPT_DELAY: Duration = Duration::from_millis(500);
/// The version of ApiVersions in which a client says which broker it expects (KIP-1242).
const IDENTITY_VERSION: i16 = 5;

/// Connects to `address`, and checks that it is `broker` if one is given.
pub(crate) async fn open(
    endpoint: &Arc<Endpoint>,
    credentials: &Credentials,
    address: &str,
    broker: Option<i32>,
) -> Result<Connection, Error> {
    let timed_out = |_| {
        Error::unavailable(format!(
            "cannot connect to {address}: no response within {} s",
            CONNECT_TIMEOUT.as_secs()
        ))
    };
    let connect = async {
        let stream = dial(address, credentials.tls.clone()).await?;
        let mut connection = Connection::new(stream, endpoint.clone(), address.to_owned());
        let hint = match credentials.tls {
            Some(_) => "the listener may require a client certificate that it trusts",
            None => {
                "if the listener uses TLS, set security.protocol to SSL or SASL_SSL in a credentials file"
            }
        };
        connection.negotiate().await.map_err(|error| error.hint_if_closed(hint))?;
        Ok::<_, Error>(connection)
    };
    let mut connection = timeout(CONNECT_TIMEOUT, connect).await.map_err(timed_out)??;
    let identify = async {
        if let Some(login) = &credentials.login {
            connection.log_in(login).await?;
            return connection.check_identity(broker).await;
        }
        let hint = "if the listener requires a login, set security.protocol to SASL_SSL or SASL_PLAINTEXT in a credentials file";
        connection.check_identity(broker).await.map_err(|error| error.hint_if_closed(hint))
    };
    timeout(CONNECT_TIMEOUT, identify).await.map_err(timed_out)??;
    Ok(connection)
}

/// The first attempt that succeeds. Each starts when an earlier one has failed or is slow, as in RFC 8305.
///
/// Errors: the first that needs an operator, or else the first.
pub(crate) async fn first_success<T>(
    attempts: Vec<impl Future<Output = Result<T, Error>>>,
) -> Result<T, Error> {
    let (mut waiting, mut running, mut errors) = (attempts.into_iter(), FuturesUnordered::new(), Vec::new());
    loop {
        running.extend(waiting.next());
        match timeout(ATTEMPT_DELAY, running.next()).await {
            Ok(Some(Ok(value))) => return Ok(value),
            Ok(Some(Err(error))) => errors.push(error),
            Ok(None) => break,
            Err(_) => {}
        }
    }
    let error = errors.into_iter().min_by_key(Error::is_retriable);
    Err(error.unwrap_or_else(|| Error::permanent("there is no address to connect to".to_owned())))
}

async fn dial(address: &str, config: Option<Arc<ClientConfig>>) -> Result<Box<dyn Stream>, Error> {
    let failed = |cause| Error::unavailable(format!("cannot connect to {address}: {cause}"));
    let attempts: Vec<_> = lookup_host(address)
        .await
        .map_err(failed)?
        .map(|ip| async move { TcpStream::connect(ip).await.map_err(failed) })
        .collect();
    let stream = first_success(attempts).await?;
    stream.set_nodelay(true).map_err(failed)?;
    let Some(config) = config else { return Ok(Box::new(stream)) };
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_owned())
        .map_err(|_| Error::permanent(format!("{address} has no valid host name for TLS")))?;
    let stream = TlsConnector::from(config).connect(name, stream).await.map_err(|cause| {
        tls::explain(address, &cause).unwrap_or_else(|| {
            Error::unavailable(format!(
                "the connection to {address} was closed during the TLS handshake; {}",
                tls::PLAINTEXT_HINT
            ))
        })
    })?;
    Ok(Box::new(stream))
}

/// Errors: the response is from another cluster than the endpoint's.
pub(crate) fn check_cluster_id(
    endpoint: &Endpoint,
    address: &str,
    response: &MetadataResponse,
) -> Result<(), Error> {
    let found = response.cluster_id.as_deref().unwrap_or_default();
    match &endpoint.cluster_id {
        Some(expected) if expected != found => Err(Error::permanent(format!(
            "{address} has the cluster id {:?}, but the mirror's source has {expected:?}; check the bootstrap servers",
            printable(found)
        ))),
        _ => Ok(()),
    }
}

impl Connection {
    async fn negotiate(&mut self) -> Result<(), Error> {
        // Every broker supports version 0, and later ones add nothing that is needed here.
        let response = self.exchange(ApiVersionsRequest::default(), 0, ResponseLimits::HANDSHAKE).await?;
        if !response.error_code.is_none() {
            return Err(Error::refused(
                &format!("{} refused the ApiVersions request", self.address),
                response.error_code,
            ));
        }
        let apis = response.api_keys.iter();
        self.versions = apis
            .filter_map(|api| Some((ApiKey::from_code(api.api_key)?, api.min_version..=api.max_version)))
            .collect();
        Ok(())
    }

    async fn check_identity(&mut self, broker: Option<i32>) -> Result<(), Error> {
        let version = self.version(ApiKey::Metadata, metadata::VERSIONS)?;
        let response =
            self.exchange(metadata::request(Some(&[])), version, ResponseLimits::HANDSHAKE).await?;
        check_cluster_id(&self.endpoint, &self.address, &response)?;
        let Some(broker) = broker else { return Ok(()) };
        let can_ask = self.version(ApiKey::ApiVersions, IDENTITY_VERSION..=IDENTITY_VERSION).is_ok();
        let is_another = if can_ask && response.cluster_id.is_some() {
            let request = ApiVersionsRequest {
                client_software_name: CLIENT_ID.into(),
                client_software_version: env!("CARGO_PKG_VERSION").into(),
                cluster_id: response.cluster_id,
                node_id: broker,
            };
            self.exchange(request, IDENTITY_VERSION, ResponseLimits::HANDSHAKE).await?.error_code
                == ErrorCode::RebootstrapRequired
        } else {
            let addresses = metadata::addresses(&response);
            addresses.get(&broker) != Some(&self.address)
                && addresses.values().any(|other| *other == self.address)
        };
        if is_another {
            return Err(Error::unavailable(format!(
                "{} is not broker {broker}; check the source's advertised.listeners",
                self.address
            )));
        }
        Ok(())
    }
}
