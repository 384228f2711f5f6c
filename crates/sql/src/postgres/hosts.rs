//! The hosts of a connection string, and the sockets to them.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    path::Path,
    time::Duration,
};

use semel_env::{Entropy as _, RealEntropy};
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    net::{TcpStream, UnixStream, lookup_host},
    time::timeout,
};

use super::{invalid, parameters::Parameters};

const DEFAULT_PORT: u16 = 5432;
/// libpq's default is fixed when it is compiled, and is usually one of these.
const SOCKET_DIRECTORIES: [&str; 3] = ["/var/run/postgresql", "/run/postgresql", "/tmp"];

pub(super) struct Host {
    /// A host name, an IP address or a socket directory. It identifies the server in its certificate and in the password file.
    pub(super) name: String,
    /// `hostaddr`: where to connect instead.
    address: Option<String>,
    pub(super) port: u16,
}

pub(super) struct SocketOptions {
    keepalive: Option<TcpKeepalive>,
    #[cfg(target_os = "linux")]
    user_timeout: Option<Duration>,
    is_random: bool,
}

impl Host {
    /// Returns at least one host.
    pub(super) fn read_all(parameters: &Parameters) -> sqlx::Result<Vec<Self>> {
        let [names, addresses, ports] = ["host", "hostaddr", "port"].map(|keyword| parameters.list(keyword));
        let count = names.len().max(addresses.len()).max(1);
        if !names.is_empty() && !addresses.is_empty() && names.len() != addresses.len() {
            return Err(invalid("host and hostaddr must have the same number of entries"));
        }
        if ports.len() > 1 && ports.len() != count {
            return Err(parameters.must_be("port", "one number, or one for each host"));
        }
        let entry = |list: &[&str], index: usize| {
            list.get(index).or(list.first()).filter(|entry| !entry.is_empty()).map(|&entry| entry.to_owned())
        };
        let hosts = (0..count).map(|index| {
            let port = entry(&ports, index)
                .map_or(Some(DEFAULT_PORT), |port| port.trim().parse().ok().filter(|&port| port > 0));
            let port = port.ok_or_else(|| parameters.must_be("port", "a number from 1 to 65535"))?;
            let address = entry(&addresses, index);
            let without_zone = address.as_deref().and_then(|address| address.split('%').next());
            if without_zone.is_some_and(|address| address.parse::<IpAddr>().is_err()) {
                return Err(parameters.must_be("hostaddr", "an IP address"));
            }
            let name = entry(&names, index).or_else(|| address.clone()).unwrap_or_else(|| default_host(port));
            let name =
                name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(&name).to_owned();
            Ok(Self { name, address, port })
        });
        hosts.collect()
    }

    pub(super) fn is_unix(&self) -> bool {
        self.address.is_none() && self.name.starts_with(['/', '@'])
    }

    fn destination(&self) -> (&str, u16) {
        (self.address.as_deref().unwrap_or(&self.name), self.port)
    }

    pub(super) fn names_in_password_file(&self) -> Vec<String> {
        let alias = SOCKET_DIRECTORIES.contains(&&*self.name).then(|| "localhost".to_owned());
        alias.into_iter().chain([self.name.clone()]).collect()
    }

    pub(super) async fn connect_unix(&self) -> io::Result<UnixStream> {
        // `@` selects Linux's abstract namespace.
        let directory =
            self.name.strip_prefix('@').map_or_else(|| self.name.clone(), |name| format!("\0{name}"));
        UnixStream::connect(format!("{directory}/{}", socket_name(self.port))).await
    }

    /// The host's addresses share `limit`, so that one that drops packets leaves time for the others.
    pub(super) async fn connect_tcp(
        &self,
        options: &SocketOptions,
        limit: Duration,
    ) -> io::Result<TcpStream> {
        let addresses: Vec<SocketAddr> = options.order(lookup_host(self.destination()).await?);
        let mut failure = io::Error::other("the host has no address");
        for address in &addresses {
            match timeout(share(limit, addresses.len()), TcpStream::connect(address)).await {
                Ok(Ok(socket)) => return options.apply(&socket).map(|()| socket),
                Ok(Err(error)) => failure = error,
                Err(_) => failure = io::ErrorKind::TimedOut.into(),
            }
        }
        Err(failure)
    }
}

impl SocketOptions {
    pub(super) fn read(parameters: &Parameters) -> sqlx::Result<Self> {
        // Zero or less selects the system's default.
        let positive = |keyword| {
            parameters
                .number::<i32>(keyword)
                .map(|number| number.filter(|&number| number > 0).map(i32::unsigned_abs))
        };
        let mut keepalive = TcpKeepalive::new();
        if let Some(seconds) = positive("keepalives_idle")? {
            keepalive = keepalive.with_time(Duration::from_secs(seconds.into()));
        }
        if let Some(seconds) = positive("keepalives_interval")? {
            keepalive = keepalive.with_interval(Duration::from_secs(seconds.into()));
        }
        if let Some(count) = positive("keepalives_count")? {
            keepalive = keepalive.with_retries(count);
        }
        Ok(Self {
            keepalive: (parameters.number::<i32>("keepalives")? != Some(0)).then_some(keepalive),
            #[cfg(target_os = "linux")]
            user_timeout: positive("tcp_user_timeout")?.map(|millis| Duration::from_millis(millis.into())),
            is_random: parameters
                .choice("load_balance_hosts", &[("disable", false), ("random", true)])?
                .unwrap_or(false),
        })
    }

    /// Puts hosts or addresses in the order in which to try them.
    pub(super) fn order<T>(&self, items: impl Iterator<Item = T>) -> Vec<T> {
        let mut items: Vec<T> = items.collect();
        if self.is_random {
            items.sort_by_cached_key(|_| RealEntropy.next_u64());
        }
        items
    }

    fn apply(&self, socket: &TcpStream) -> io::Result<()> {
        if let Some(keepalive) = &self.keepalive {
            let applied = SockRef::from(socket).set_tcp_keepalive(keepalive);
            applied.map_err(|error| {
                io::Error::other(format!("cannot apply the keepalives parameters: {error}"))
            })?;
        }
        #[cfg(target_os = "linux")]
        if self.user_timeout.is_some() {
            SockRef::from(socket).set_tcp_user_timeout(self.user_timeout)?;
        }
        socket.set_nodelay(true)
    }
}

pub(super) fn socket_name(port: u16) -> String {
    format!(".s.PGSQL.{port}")
}

/// One of `count` equal parts of `limit`.
pub(super) fn share(limit: Duration, count: usize) -> Duration {
    limit / u32::try_from(count).unwrap_or(u32::MAX)
}

fn default_host(port: u16) -> String {
    let has_socket = |directory: &&str| Path::new(directory).join(socket_name(port)).exists();
    SOCKET_DIRECTORIES.into_iter().find(has_socket).unwrap_or("localhost").to_owned()
}
