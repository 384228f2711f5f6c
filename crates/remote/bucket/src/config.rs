//! The settings `semel.object.store.*`.

use std::{collections::BTreeMap, fmt, path::PathBuf, time::Duration};

use crate::{
    Error,
    location::{Location, Service},
};

/// The common beginning of the settings' names.
pub const SETTING_PREFIX: &str = "semel.object.store.";

/// The source of a cloud store's credentials. There is no fallback from one to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Authentication {
    /// The credentials file, or else the environment.
    Keys,
    /// A token file that Kubernetes mounts, which is exchanged for credentials.
    WorkloadIdentity,
    /// The metadata service of the virtual machine or container.
    InstanceMetadata,
}

/// The location of a store, and how to connect to it.
#[derive(Clone)]
pub struct BucketConfig {
    /// `s3://`, `gs://`, `az://` or `file://`.
    pub url: String,
    /// The server's URL, if it is not the cloud provider's own.
    pub endpoint: Option<String>,
    /// The region of an S3 bucket.
    pub region: Option<String>,
    /// Whether S3 requests name the bucket in the host instead of the path.
    pub is_virtual_hosted: bool,
    /// The KMS key with which S3 encrypts new objects.
    pub kms_key: Option<String>,
    /// The source of the credentials.
    pub authentication: Authentication,
    /// The file with the keys, which may change at any time.
    pub credentials_file: Option<PathBuf>,
    /// The CAs to trust instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// How long a request may make no progress, including retries.
    pub request_timeout: Duration,
    /// The cloud providers' environment variables.
    pub variables: BTreeMap<String, String>,
}

impl BucketConfig {
    /// The defaults, with this process's environment.
    pub fn new(url: impl Into<String>) -> Self {
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.to_str()?.trim().to_owned())))
            .filter(|(name, value)| {
                !value.is_empty()
                    && ["AWS_", "AZURE_", "GOOGLE_", "IDENTITY_"].iter().any(|start| name.starts_with(start))
            });
        Self {
            url: url.into(),
            endpoint: None,
            region: None,
            is_virtual_hosted: false,
            kms_key: None,
            authentication: Authentication::Keys,
            credentials_file: None,
            ca_file: None,
            request_timeout: Duration::from_secs(30),
            variables: variables.collect(),
        }
    }

    /// Applies a broker setting, given by its full name.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), Error> {
        let (short, value) = (name.strip_prefix(SETTING_PREFIX).unwrap_or_default(), value.trim());
        let given = (!value.is_empty()).then(|| value.to_owned());
        let expected = |what: &str| Error::setting(short, format!("expected {what}"));
        match (short, value.to_ascii_lowercase().as_str()) {
            ("url", _) => self.url = given.unwrap_or_default(),
            ("endpoint", _) => self.endpoint = given,
            ("region", _) => self.region = given,
            ("ca.file", _) => self.ca_file = given.map(PathBuf::from),
            ("credentials.file", _) => self.credentials_file = given.map(PathBuf::from),
            ("s3.addressing", style @ ("path" | "virtual")) => self.is_virtual_hosted = style == "virtual",
            ("s3.addressing", _) => return Err(expected("path or virtual")),
            ("s3.kms.key", key) if key.chars().all(|c| c.is_ascii_graphic()) => self.kms_key = given,
            ("s3.kms.key", _) => return Err(expected("a key's id, ARN or alias")),
            ("authentication", "keys") => self.authentication = Authentication::Keys,
            ("authentication", "workload-identity") => self.authentication = Authentication::WorkloadIdentity,
            ("authentication", "instance-metadata") => self.authentication = Authentication::InstanceMetadata,
            ("authentication", _) => return Err(expected("keys, workload-identity or instance-metadata")),
            ("request.timeout.ms", _) => {
                self.request_timeout = semel_model::input::duration(value, Duration::from_millis(1))
                    .ok()
                    .filter(|timeout| (100..1 << 31).contains(&timeout.as_millis()))
                    .ok_or_else(|| expected("a duration between 100ms and 24d"))?;
            }
            _ => {
                return Err(Error::new(format!(
                    "{name} is not an object store setting: expected {SETTING_PREFIX} followed by url, endpoint, region, \
                     s3.addressing, s3.kms.key, authentication, credentials.file, ca.file or request.timeout.ms"
                )));
            }
        }
        Ok(())
    }

    /// The directory of a valid `file://` URL.
    #[must_use]
    pub fn directory(&self) -> Option<PathBuf> {
        match Location::parse(&self.url) {
            Ok(Location::Directory(root)) => Some(root),
            _ => None,
        }
    }

    /// Parses the URL, and rejects the settings that would have no effect with it.
    pub(crate) fn location(&self) -> Result<Location, Error> {
        let location = Location::parse(&self.url)?;
        let cloud = (matches!(location, Location::Cloud { .. }), "s3://, gs:// and az:// URLs");
        let s3 = (matches!(location, Location::Cloud { service: Service::S3 { .. }, .. }), "s3:// URLs");
        let uses_keys = self.authentication == Authentication::Keys;
        for (name, is_set, (applies, scope)) in [
            ("endpoint", self.endpoint.is_some(), cloud),
            ("ca.file", self.ca_file.is_some(), cloud),
            ("authentication", !uses_keys, cloud),
            ("credentials.file", self.credentials_file.is_some(), cloud),
            ("credentials.file", self.credentials_file.is_some(), (uses_keys, "authentication with keys")),
            ("region", self.region.is_some(), s3),
            ("s3.addressing", self.is_virtual_hosted, s3),
            ("s3.kms.key", self.kms_key.is_some(), s3),
        ] {
            if is_set && !applies {
                return Err(Error::setting(name, format!("it applies only to {scope}")));
            }
        }
        Ok(location)
    }
}

/// The variables contain secrets, and so may URLs that have not been checked.
impl fmt::Debug for BucketConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BucketConfig").finish_non_exhaustive()
    }
}
