//! `semel.node.secret.file`, as it is now.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use parking_lot::{RwLock, RwLockReadGuard};
use semel_model::causes::one_line;
use semel_sasl::node::Secrets;

use super::IdentityError;

/// How often the file is read again.
const PERIOD: Duration = Duration::from_secs(1);
/// A device that is named by mistake is not read whole.
const BYTES_MAX: u64 = 64 << 10;

/// The last secrets that the file had and that made sense.
#[derive(Debug)]
pub(super) struct SecretFile {
    path: PathBuf,
    secrets: RwLock<Secrets>,
}

impl SecretFile {
    pub(super) fn read(path: PathBuf) -> Result<Self, IdentityError> {
        let (secrets, _) = read(&path)?;
        Ok(Self { path, secrets: RwLock::new(secrets) })
    }

    pub(super) fn now(&self) -> RwLockReadGuard<'_, Secrets> {
        self.secrets.read()
    }

    /// Follows the file on a thread of its own, so that no call waits for a disk.
    pub(super) fn watch(self: Arc<Self>) -> io::Result<()> {
        let mut seen = self.reload();
        let follow = move || {
            loop {
                std::thread::sleep(PERIOD);
                let (now, path) = (self.reload(), self.path.display());
                match &now {
                    _ if now == seen => {}
                    Ok(_) => tracing::info!(%path, "node secrets reloaded"),
                    Err(error) => {
                        tracing::warn!(error, "cannot reload the node secrets, keeping the previous ones")
                    }
                }
                seen = now;
            }
        };
        std::thread::Builder::new()
            .name("node-secret".to_owned())
            .spawn(semel_runtime::critical::thread(follow))
            .map(drop)
    }

    /// Returns the file's bytes, or why they were not taken.
    fn reload(&self) -> Result<Vec<u8>, String> {
        let (secrets, bytes) = read(&self.path).map_err(|error| one_line(&error))?;
        *self.secrets.write() = secrets;
        Ok(bytes)
    }
}

fn read(path: &Path) -> Result<(Secrets, Vec<u8>), IdentityError> {
    let read = File::open(path).and_then(|file| semel_model::input::read_bytes(file, BYTES_MAX));
    let bytes = read.map_err(|cause| IdentityError::Read { path: path.to_owned(), cause })?;
    let secrets =
        Secrets::parse(&bytes).map_err(|cause| IdentityError::Secrets { path: path.to_owned(), cause })?;
    Ok((secrets, bytes))
}

#[cfg(test)]
mod tests {
    use semel_model::Timestamp;

    use super::*;

    #[test]
    fn a_file_that_makes_no_sense_changes_nothing() {
        let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        std::fs::write(&path, "the first secret of all").unwrap();
        let file = SecretFile::read(path.to_path_buf()).unwrap();
        let first = file.now().prove(semel_sasl::node::Purpose::Node, Timestamp(0));
        std::fs::write(&path, "hunter2").unwrap();
        assert!(!file.reload().unwrap_err().contains("hunter2"));
        assert!(file.now().verify(semel_sasl::node::Purpose::Node, &first, Timestamp(0)));
        std::fs::write(&path, "the second secret of all").unwrap();
        assert!(
            file.reload().is_ok()
                && !file.now().verify(semel_sasl::node::Purpose::Node, &first, Timestamp(0))
        );
    }
}
