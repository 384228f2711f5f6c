//! A Unix socket that serves only this process, and connects sqlx to the server that libpq would choose.
//!
//! sqlx 0.8 knows one host, trusts the system's CAs in addition to `sslrootcert`, does not normalize SCRAM passwords, and takes neither
//! a verifier nor a socket from its caller. So the tunnel connects and logs in, and after that only forwards bytes.

use std::{
    collections::VecDeque,
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;
use semel_env::{Entropy as _, RealEntropy};
use tokio::{
    io::{AsyncWriteExt as _, copy, split},
    net::{UnixListener, UnixStream},
    task::JoinHandle,
    time::sleep,
};

use super::{
    ConnectFailureKind,
    connector::Connector,
    hosts::socket_name,
    login::{self, Startup},
    message::{self, AUTHENTICATION, Message},
    startup::StartupOverrides,
};
use crate::session::RETRY;

/// How many tunnels may outlive their pools.
const RETAINED_MAX: usize = 16;
/// Linux has sockets without a file: they need no writable directory, and a kill leaves nothing behind.
const IS_ABSTRACT: bool = cfg!(target_os = "linux");

/// Takes connections until it is dropped.
pub(super) struct Tunnel {
    directory: PathBuf,
    target: Arc<Target>,
    accepting: JoinHandle<()>,
}

/// The far end.
struct Target {
    connector: Connector,
    overrides: StartupOverrides,
    last_error: Mutex<Option<(ConnectFailureKind, String)>>,
}

impl Tunnel {
    pub(super) fn open(
        port: u16,
        connector: Connector,
        overrides: StartupOverrides,
    ) -> io::Result<Arc<Self>> {
        let name = format!("semel-sql-{:016x}", RealEntropy.next_u64());
        let directory =
            if IS_ABSTRACT { format!("\0{name}").into() } else { std::env::temp_dir().join(name) };
        if !IS_ABSTRACT {
            DirBuilder::new().mode(0o700).create(&directory)?;
        }
        let listener = UnixListener::bind(directory.join(socket_name(port)))?;
        let target = Arc::new(Target { connector, overrides, last_error: Mutex::default() });
        Ok(Arc::new(Self { directory, accepting: tokio::spawn(accept(listener, target.clone())), target }))
    }

    /// Keeps the tunnel open for an application that builds its own pool from a copy of the options, and drops the original pool.
    pub(super) fn retain(self: Arc<Self>) {
        static RETAINED: Mutex<VecDeque<Arc<Tunnel>>> = Mutex::new(VecDeque::new());
        // A socket file would be left behind when the process exits.
        if IS_ABSTRACT {
            let mut retained = RETAINED.lock();
            retained.push_front(self);
            retained.truncate(RETAINED_MAX);
        }
    }

    /// Why the latest failed attempt failed. sqlx discards the errors that it retries.
    pub(super) fn last_error(&self) -> Option<(ConnectFailureKind, String)> {
        self.target.last_error.lock().clone()
    }

    /// The directory of its socket, as sqlx takes it.
    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        self.accepting.abort();
        if !IS_ABSTRACT {
            drop(fs::remove_dir_all(&self.directory));
        }
    }
}

async fn accept(listener: UnixListener, target: Arc<Target>) {
    loop {
        match listener.accept().await {
            // Another process would log in with this one's credentials.
            Ok((client, _)) if !is_this_process(&client) => {}
            Ok((client, _)) => drop(tokio::spawn(forward(client, target.clone()))),
            // Out of descriptors, which sqlx will report too.
            Err(_) => sleep(RETRY).await,
        }
    }
}

fn is_this_process(client: &UnixStream) -> bool {
    let pid = client.peer_cred().ok().and_then(|peer| peer.pid());
    pid.and_then(|pid| u32::try_from(pid).ok()) == Some(std::process::id())
}

/// Ends when either side does. sqlx sees an error here as a closed connection.
async fn forward(mut client: UnixStream, target: Arc<Target>) -> io::Result<()> {
    let request = |code: u32| Message::new(AUTHENTICATION, &[&code.to_be_bytes()]);
    let mut parameters = message::read_startup(&mut client).await?;
    target.overrides.apply(&mut parameters);
    // An application may rotate its password with `Pool::set_connect_options`.
    request(login::CLEARTEXT).write(&mut client).await?;
    let password = message::strings(&Message::read(&mut client).await?.body).next().unwrap_or_default();
    let server = match target.connector.connect(&Startup { parameters, password }).await {
        Ok(server) => server,
        Err((kind, error)) => {
            *target.last_error.lock() = Some((kind, error.error_text()));
            return error.write(&mut client).await;
        }
    };
    client.write_all(&[request(login::OK).encode(), server.greeting].concat()).await?;
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
        (client.split(), split(server.stream));
    tokio::select! {
        ended = copy(&mut from_client, &mut to_server) => ended.map(drop),
        ended = copy(&mut from_server, &mut to_client) => ended.map(drop),
    }
}
