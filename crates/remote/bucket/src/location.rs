//! A store's URL, and the syntax of keys.

use std::path::PathBuf;

use percent_encoding::percent_decode_str;
use url::Url;

use crate::Error;

const FORMS: &str =
    "expected s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://ACCOUNT/CONTAINER/PREFIX or file:///DIRECTORY";
/// S3's limit.
const KEY_BYTES_MAX: usize = 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Location {
    Directory(PathBuf),
    Cloud { service: Service, prefix: String },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Service {
    S3 { bucket: String },
    Google { bucket: String },
    Azure { account: String, container: String },
}

impl Location {
    /// Errors do not repeat the URL, because an invalid one may contain a secret.
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        let invalid = |problem: &str| Error::setting("url", problem);
        let (scheme, rest) = text.trim().split_once("://").ok_or_else(|| invalid(FORMS))?;
        let scheme = scheme.to_ascii_lowercase();
        if rest.contains(['?', '#']) || scheme != "file" && rest.contains('@') {
            return Err(invalid("it must not contain credentials, a query or a fragment"));
        }
        if scheme == "file" {
            let path = Url::parse(text).ok().and_then(|url| url.to_file_path().ok());
            return path.filter(|path| path.parent().is_some()).map(Self::Directory).ok_or_else(|| {
                invalid("expected three slashes and an absolute path, as in file:///mnt/shared/semel")
            });
        }
        let rest = percent_decode_str(rest).decode_utf8().map_err(|_| invalid(FORMS))?;
        let mut segments = rest.trim_end_matches('/').split('/');
        let use_endpoint =
            || invalid(&format!("{FORMS}; a server's address goes in semel.object.store.endpoint"));
        let mut name = || match segments.next() {
            Some(name) if is_name(name) => Ok(name.to_owned()),
            Some(name) if name.contains(':') => Err(use_endpoint()),
            _ => Err(invalid(FORMS)),
        };
        let service = match scheme.as_str() {
            "s3" => Service::S3 { bucket: name()? },
            "gs" => Service::Google { bucket: name()? },
            "az" => Service::Azure { account: name()?, container: name()? },
            "http" | "https" => return Err(use_endpoint()),
            _ => return Err(invalid(FORMS)),
        };
        let prefix = segments.collect::<Vec<_>>().join("/");
        if !prefix.is_empty() && (!is_key(&prefix) || prefix.len() > KEY_BYTES_MAX / 2) {
            return Err(invalid(
                "the prefix must have at most 512 bytes, and no part that is empty or begins with a dot",
            ));
        }
        Ok(Self::Cloud { service, prefix })
    }
}

/// Whether `name` can be part of a host name or path without escaping.
pub(crate) fn is_name(name: &str) -> bool {
    name.len() <= 255
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
}

/// Keys are also read from objects, so one must not be able to leave its prefix. Temporary files begin with a dot.
pub(crate) fn is_key(key: &str) -> bool {
    key.len() <= KEY_BYTES_MAX
        && !key.contains(char::is_control)
        && key.split('/').all(|segment| !segment.is_empty() && !segment.starts_with('.'))
}

/// Either part may be empty.
pub(crate) fn join(prefix: &str, rest: &str) -> String {
    let separator = if prefix.is_empty() || rest.is_empty() { "" } else { "/" };
    format!("{prefix}{separator}{rest}")
}
