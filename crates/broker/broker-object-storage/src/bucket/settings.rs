//! Opens the store that a broker's own file names.

use std::{
    path::{Path, PathBuf},
    sync::mpsc,
    time::Duration,
};

use semel_bucket::{Bucket, BucketConfig, SETTING_PREFIX};
use semel_metadata::config::{StaticConfigs, broker::SEMEL_OBJECT_STORE_URL as URL, broker_setting};

/// How long a start waits for a mount that may hang.
const RESOLVE_TIMEOUT: Duration = Duration::from_millis(250);

/// `None` if no store is configured. The store need not be reachable.
pub fn open(settings: &StaticConfigs, log_dirs: &[PathBuf]) -> Result<Option<Bucket>, String> {
    let mut given = settings.iter().filter(|(name, value)| {
        name.starts_with(SETTING_PREFIX) && broker_setting(name).is_none_or(|one| one.def.default != **value)
    });
    let Some(url) = settings.get(URL.name()).filter(|url| !url.is_empty()) else {
        return given.next().map_or(Ok(None), |(name, _)| Err(format!("{name} requires {}", URL.name())));
    };
    let mut config = BucketConfig::new(url);
    given.try_for_each(|(name, value)| config.set(name, value)).map_err(|error| error.to_string())?;
    if let Some(root) = config.directory() {
        let root = resolve_in_time(root);
        if let Some(dir) = log_dirs.iter().find(|dir| root.starts_with(resolve(dir))) {
            return Err(format!(
                "{}: choose a directory outside the log directory {}",
                URL.name(),
                dir.display()
            ));
        }
    }
    Bucket::open(&config).map(Some).map_err(|error| error.to_string())
}

/// The directory of a `file://` store.
#[must_use]
pub fn directory(settings: &StaticConfigs) -> Option<PathBuf> {
    BucketConfig::new(settings.get(URL.name())?).directory()
}

fn resolve_in_time(path: PathBuf) -> PathBuf {
    let ((sender, resolved), copy) = (mpsc::channel(), path.clone());
    drop(std::thread::Builder::new().spawn(move || sender.send(resolve(&copy))));
    resolved.recv_timeout(RESOLVE_TIMEOUT).unwrap_or(path)
}

/// Follows the symbolic links in the part of `path` that exists.
fn resolve(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let resolved =
        path.ancestors().find_map(|base| Some(base.canonicalize().ok()?.join(path.strip_prefix(base).ok()?)));
    resolved.unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_inside_a_log_directory_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(dir.path(), dir.path().join("link")).unwrap();
        let at = |root: &str| {
            let url = format!("file://{}/{root}", dir.path().display());
            open(&[(URL.name().to_owned(), url)].into(), &[dir.path().join("log")])
        };
        for inside in ["log", "log/bucket", "link/log/bucket", "other/../log/x"] {
            assert!(at(inside).unwrap_err().contains("outside the log directory"), "{inside}");
        }
        assert!(at("log-bucket").unwrap().is_some());
    }

    #[test]
    fn other_settings_require_the_url() {
        let with = |name: &str, value: &str| {
            open(&[(format!("{SETTING_PREFIX}{name}"), value.to_owned())].into(), &[])
        };
        assert!(with("region", "eu-west-1").unwrap_err().ends_with("requires semel.object.store.url"));
        assert!(with("authentication", "keys").unwrap().is_none());
        assert!(with("url", "").unwrap().is_none());
    }
}
