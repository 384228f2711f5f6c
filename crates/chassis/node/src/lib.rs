//! What makes a process a node of a cluster: its configuration and credentials, its listeners and channels, the check of its callers,
//! and its client of the controllers.

pub mod access;
pub mod config;
pub mod controller_client;
pub mod exposure;
pub mod identity;
pub mod transport;

/// Closes a data directory to the machine's other users. One that cannot be changed, such as a volume of another owner, is still used.
pub fn close_to_other_users(dir: &std::path::Path) {
    let directory = dir.display();
    match semel_env::make_private(dir) {
        Ok(false) => {}
        Ok(true) => tracing::info!(%directory, "removed other users' access to the directory"),
        Err(error) => {
            tracing::debug!(%directory, %error, "cannot remove other users' access to the directory")
        }
    }
}
