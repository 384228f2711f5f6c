//! Builds each provider's client.
//!
//! A builder without credentials falls back to the instance metadata service, so every other branch must supply them or fail.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use object_store::{
    ObjectStore, RetryConfig,
    aws::{AmazonS3Builder, AmazonS3ConfigKey as S3Key, Checksum},
    azure::{AzureConfigKey, MicrosoftAzureBuilder},
    gcp::GoogleCloudStorageBuilder,
};
use semel_http_client::Endpoint;
use url::Url;

use super::{credentials::Credentials, describe, http::Transport};
use crate::{
    Authentication, BucketConfig, Error,
    location::{Service, is_name},
};

const GOOGLE_KEY_FILE: &str = "GOOGLE_APPLICATION_CREDENTIALS";

type Built = Result<Arc<dyn ObjectStore>, Error>;

/// Forms of requests that some S3 stores require and others refuse. Each is tried once the usual form is refused.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Dialect {
    /// Object Lock requires a checksum header on uploads.
    pub(super) sends_checksums: bool,
    /// For a store without DeleteObjects.
    pub(super) deletes_singly: bool,
}

pub(super) struct ClientFactory {
    service: Service,
    config: BucketConfig,
    endpoint: Option<String>,
    transport: Transport,
}

impl ClientFactory {
    pub(super) fn new(service: Service, config: &BucketConfig) -> Result<Self, Error> {
        let variable = |names: &[&str]| names.iter().find_map(|name| config.variables.get(*name)).cloned();
        let mut config = config.clone();
        match service {
            Service::S3 { .. } => {
                config.endpoint =
                    config.endpoint.or_else(|| variable(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]));
                config.region = config.region.or_else(|| variable(&["AWS_REGION", "AWS_DEFAULT_REGION"]));
            }
            Service::Google { .. } if config.authentication == Authentication::Keys => {
                config.credentials_file =
                    config.credentials_file.or_else(|| variable(&[GOOGLE_KEY_FILE]).map(Into::into));
            }
            Service::Google { .. } | Service::Azure { .. } => {}
        }
        if matches!(service, Service::Google { .. })
            && config.authentication == Authentication::InstanceMetadata
            && let Some(path) = gcloud_file().filter(|path| path.exists())
        {
            let problem =
                format!("{} would be used instead of the metadata service: move it away", path.display());
            return Err(Error::setting("authentication", problem));
        }
        if !config.region.as_deref().is_none_or(is_name) {
            return Err(Error::setting("region", "expected a name such as eu-west-1"));
        }
        let endpoint =
            config.endpoint.as_deref().map(|text| parse_endpoint(text, &service, &config)).transpose()?;
        if config.ca_file.is_some() {
            check_ca_file(endpoint.as_ref(), &config)?;
        }
        let transport = Transport::new(&config);
        let endpoint = endpoint.map(|url| url.as_str().trim_end_matches('/').to_owned());
        Ok(Self { service, config, endpoint, transport })
    }

    pub(super) fn credentials_file(&self) -> Option<&Path> {
        self.config.credentials_file.as_deref()
    }

    pub(super) const fn has_dialects(&self) -> bool {
        matches!(self.service, Service::S3 { .. })
    }

    /// `keys` is the contents of the credentials file.
    pub(super) fn build(&self, keys: Option<&str>, dialect: Dialect) -> Built {
        let credentials = Credentials::new(keys, &self.config.variables);
        match &self.service {
            Service::S3 { bucket } => self.s3(bucket, &credentials, dialect),
            Service::Google { bucket } => {
                self.google(bucket, keys.ok_or_else(|| credentials.missing(GOOGLE_KEY_FILE)))
            }
            Service::Azure { account, container } => self.azure(account, container, &credentials),
        }
    }

    fn s3(&self, bucket: &str, credentials: &Credentials, dialect: Dialect) -> Built {
        let pod_identity = credentials.get("AWS_CONTAINER_CREDENTIALS_FULL_URI")?;
        let mut options = match self.config.authentication {
            Authentication::Keys => vec![
                (S3Key::AccessKeyId, Some(credentials.key("AWS_ACCESS_KEY_ID")?)),
                (S3Key::SecretAccessKey, Some(credentials.key("AWS_SECRET_ACCESS_KEY")?)),
                (S3Key::Token, credentials.get("AWS_SESSION_TOKEN")?),
            ],
            Authentication::WorkloadIdentity if pod_identity.is_some() => vec![
                (S3Key::ContainerCredentialsFullUri, pod_identity),
                (
                    S3Key::ContainerAuthorizationTokenFile,
                    Some(credentials.injected("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")?),
                ),
            ],
            Authentication::WorkloadIdentity => vec![
                (S3Key::WebIdentityTokenFile, Some(credentials.injected("AWS_WEB_IDENTITY_TOKEN_FILE")?)),
                (S3Key::RoleArn, Some(credentials.injected("AWS_ROLE_ARN")?)),
                (S3Key::RoleSessionName, credentials.get("AWS_ROLE_SESSION_NAME")?),
                (S3Key::StsEndpoint, credentials.get("AWS_ENDPOINT_URL_STS")?),
            ],
            Authentication::InstanceMetadata => vec![
                (
                    S3Key::ContainerCredentialsRelativeUri,
                    credentials.get("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")?,
                ),
                (
                    S3Key::MetadataEndpoint,
                    credentials
                        .get("AWS_EC2_METADATA_SERVICE_ENDPOINT")?
                        .map(|url| url.trim_end_matches('/')),
                ),
            ],
        };
        options.extend([
            (S3Key::Endpoint, self.endpoint.as_deref()),
            (S3Key::Region, self.config.region.as_deref()),
        ]);
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(bucket)
            .with_disable_bulk_delete(dialect.deletes_singly)
            .with_virtual_hosted_style_request(self.config.is_virtual_hosted)
            .with_http_connector(self.transport.clone())
            .with_retry(no_retries());
        if dialect.sends_checksums {
            // The signature needs this digest anyway.
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        if let Some(key) = &self.config.kms_key {
            builder = builder.with_sse_kms_encryption(key);
        }
        let builder = given(options).fold(builder, |builder, (key, value)| builder.with_config(key, value));
        Ok(Arc::new(builder.build().map_err(describe)?))
    }

    fn google(&self, bucket: &str, key: Result<&str, Error>) -> Built {
        // Batches belong to another API, which a custom endpoint may not serve.
        let mut builder = GoogleCloudStorageBuilder::new()
            .with_bucket_name(bucket)
            .with_disable_bulk_delete(true)
            .with_http_connector(self.transport.clone())
            .with_retry(no_retries());
        if let Some(endpoint) = &self.endpoint {
            builder = builder.with_base_url(endpoint);
        }
        Ok(Arc::new(match self.config.authentication {
            // The parser's message may quote the file.
            Authentication::Keys => builder
                .with_service_account_key(key?)
                .build()
                .map_err(|_| Error::setting("credentials.file", "expected a service account's JSON key"))?,
            Authentication::WorkloadIdentity => {
                return Err(Error::setting(
                    "authentication",
                    "use instance-metadata with gs://, also for GKE's Workload Identity",
                ));
            }
            Authentication::InstanceMetadata => builder.build().map_err(describe)?,
        }))
    }

    fn azure(&self, account: &str, container: &str, credentials: &Credentials) -> Built {
        let sas_token = credentials.get("AZURE_STORAGE_SAS_TOKEN")?;
        let (kind, mut options) = match self.config.authentication {
            Authentication::Keys if sas_token.is_some() => {
                ("sas_token", vec![(AzureConfigKey::SasKey, sas_token)])
            }
            Authentication::Keys => {
                let key = credentials
                    .key("AZURE_STORAGE_ACCOUNT_KEY")
                    .or_else(|_| credentials.key("AZURE_STORAGE_KEY"))?;
                ("access_key", vec![(AzureConfigKey::AccessKey, Some(key))])
            }
            Authentication::WorkloadIdentity => (
                "workload_identity",
                vec![
                    (
                        AzureConfigKey::FederatedTokenFile,
                        Some(credentials.injected("AZURE_FEDERATED_TOKEN_FILE")?),
                    ),
                    (AzureConfigKey::ClientId, Some(credentials.injected("AZURE_CLIENT_ID")?)),
                    (AzureConfigKey::AuthorityId, Some(credentials.injected("AZURE_TENANT_ID")?)),
                    (
                        AzureConfigKey::AuthorityHost,
                        credentials.get("AZURE_AUTHORITY_HOST")?.map(|url| url.trim_end_matches('/')),
                    ),
                ],
            ),
            Authentication::InstanceMetadata => (
                "managed_identity",
                vec![
                    (AzureConfigKey::ClientId, credentials.get("AZURE_CLIENT_ID")?),
                    (AzureConfigKey::MsiEndpoint, credentials.get("IDENTITY_ENDPOINT")?),
                ],
            ),
        };
        options.push((AzureConfigKey::Endpoint, self.endpoint.as_deref()));
        let builder = MicrosoftAzureBuilder::new()
            .with_account(account)
            .with_container_name(container)
            .with_credential_type(kind)
            .with_http_connector(self.transport.clone())
            .with_retry(no_retries());
        let builder = given(options).fold(builder, |builder, (key, value)| builder.with_config(key, value));
        Ok(Arc::new(
            builder
                .build()
                .map_err(|error| describe(error).context("the Azure credentials are not valid"))?,
        ))
    }
}

fn given<K>(options: Vec<(K, Option<&str>)>) -> impl Iterator<Item = (K, &str)> {
    options.into_iter().filter_map(|(key, value)| Some((key, value?)))
}

/// The library prefers this file to the metadata service, and cannot be told otherwise.
fn gcloud_file() -> Option<PathBuf> {
    Some(Path::new(&std::env::var_os("HOME")?).join(".config/gcloud/application_default_credentials.json"))
}

/// [`crate::transfer`] retries instead. The library would log every attempt, and would not repeat a truncated listing.
fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

fn parse_endpoint(text: &str, service: &Service, config: &BucketConfig) -> Result<Url, Error> {
    if text.contains(['@', '?', '#']) {
        return Err(Error::setting("endpoint", "it must not contain credentials, a query or a fragment"));
    }
    let url = Endpoint::parse(text, None).ok().and_then(|_| Url::parse(text).ok());
    let mut url =
        url.ok_or_else(|| Error::setting("endpoint", "expected https://HOST[:PORT] or http://HOST[:PORT]"))?;
    if let (Service::S3 { bucket }, true) = (service, config.is_virtual_hosted) {
        let host = url.domain().map(|domain| format!("{bucket}.{domain}"));
        host.and_then(|host| url.set_host(Some(&host)).ok()).ok_or_else(|| {
            Error::setting("s3.addressing", "virtual requires an endpoint with a host name")
        })?;
    }
    Ok(url)
}

fn check_ca_file(endpoint: Option<&Url>, config: &BucketConfig) -> Result<(), Error> {
    // Only the scheme matters here, and every provider's own endpoint has TLS.
    let endpoint =
        Endpoint::parse(endpoint.map_or("https://provider.invalid", Url::as_str), config.ca_file.clone())
            .ok();
    let endpoint = endpoint.filter(Endpoint::is_encrypted);
    let endpoint = endpoint.ok_or_else(|| {
        Error::setting("ca.file", "it requires an https:// URL in semel.object.store.endpoint")
    })?;
    endpoint.check_roots().map_err(|error| Error::setting("ca.file", error))
}
