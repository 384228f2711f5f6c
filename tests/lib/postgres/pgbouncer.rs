//! A real PgBouncer, from the system's packages.

use std::net::TcpStream;
use std::path::Path;

use anyhow::{Context as _, Result};
use tempfile::TempDir;

use super::{LIMIT, directory, unprivileged, write_private};
use crate::node::{Process, free_port};
use crate::wait;

/// A pooler in front of a server's database.
#[derive(Debug)]
pub struct PgBouncer {
    _process: Process,
    port: u16,
    _dir: TempDir,
}

impl PgBouncer {
    /// Starts one for the server at this port, with its defaults and these lines of `pgbouncer.ini`.
    ///
    /// # Errors
    /// None is installed, or it does not listen.
    pub fn start(server: u16, settings: &[&str]) -> Result<Self> {
        let (dir, port) = (directory()?, free_port()?);
        let users = write_private(dir.path(), "users", "\"bank\" \"secret\"\n")?;
        let ini = format!(
            "[databases]\npostgres = host=127.0.0.1 port={server}\n\
             [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\nauth_file = {}\n{}\n",
            users.display(),
            settings.join("\n")
        );
        let mut serve = unprivileged(Path::new("/usr/sbin/pgbouncer"));
        serve.arg(write_private(dir.path(), "pgbouncer.ini", &ini)?);
        let process = Process::spawn("pgbouncer", serve, &dir.path().join("log"))?;
        wait::until("PgBouncer to listen", LIMIT, || Ok(TcpStream::connect(("127.0.0.1", port)).ok()))
            .with_context(|| process.tail())?;
        Ok(Self { _process: process, port, _dir: dir })
    }

    /// Of the database, through it.
    #[must_use]
    pub fn url(&self) -> String {
        format!("postgres://bank:secret@127.0.0.1:{}/postgres", self.port)
    }
}
