//! The processes of a demonstration: nodes and services, as children that can be killed and started again.

use std::{
    ffi::OsString,
    fs::File,
    net::{TcpListener, UdpSocket},
    path::{Path, PathBuf},
    process::Stdio,
    sync::atomic::{AtomicU16, Ordering},
};

use anyhow::Context as _;
use semel_client::TlsSettings;
use tokio::{
    process::{Child, Command},
    time::Instant,
};

use crate::connection::{LOOK, PATIENCE};

/// The name of a node with every role, and of its data directory.
pub(crate) const SINGLE_NODE: &str = "node";

/// A program that is kept running.
pub(crate) struct Process {
    pub(crate) name: String,
    program: PathBuf,
    arguments: Vec<String>,
    variables: Vec<(String, OsString)>,
    /// What it prints, of all its lives.
    log: PathBuf,
    child: Option<Child>,
    /// How often it ended by itself.
    pub(crate) ends: u64,
}

impl Process {
    pub(crate) fn new(data: &Path, name: &str, program: PathBuf, arguments: Vec<String>) -> Self {
        Self {
            name: name.to_owned(),
            program,
            arguments,
            variables: Vec::new(),
            log: data.join(format!("{name}.log")),
            child: None,
            ends: 0,
        }
    }

    /// Starts it for the first time. It speaks TLS then and after each restart, if `tls` is given.
    pub(crate) fn launch(&mut self, tls: Option<&TlsSettings>) -> anyhow::Result<()> {
        self.variables.extend(tls_variables(tls).into_iter().map(|(name, value)| (name.to_owned(), value)));
        self.start()
    }

    pub(crate) fn start(&mut self) -> anyhow::Result<()> {
        let log = File::options().create(true).append(true).open(&self.log)?;
        let child = child_command(&self.program)
            .args(&self.arguments)
            .envs(self.variables.iter().cloned())
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("cannot start {}", self.program.display()))?;
        self.child = Some(child);
        Ok(())
    }

    /// Waits until a node that was started for the first time serves.
    pub(crate) async fn until_ready(&mut self) -> anyhow::Result<()> {
        let start = Instant::now();
        loop {
            let (has_ended, printed) = (self.has_ended()?, self.printed()?);
            let last = printed.lines().next_back().unwrap_or_default();
            anyhow::ensure!(!has_ended && start.elapsed() < PATIENCE, "{} did not start: {last}", self.name);
            if printed.lines().any(|line| line.split(' ').nth(1) == Some("ready")) {
                return Ok(());
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    fn has_ended(&mut self) -> anyhow::Result<bool> {
        Ok(self.child.as_mut().map(Child::try_wait).transpose()?.flatten().is_some())
    }

    /// SIGKILL: it gets no chance to finish anything.
    pub(crate) async fn kill(&mut self) -> anyhow::Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill().await.with_context(|| format!("cannot kill {}", self.name))?;
        }
        Ok(())
    }

    /// Starts it again if it ended by itself.
    pub(crate) fn revive(&mut self) -> anyhow::Result<()> {
        if self.has_ended()? {
            self.ends += 1;
            let printed = self.printed()?;
            progress!(
                "{} exited unexpectedly: {}",
                self.name,
                printed.lines().next_back().unwrap_or_default()
            );
            self.start()?;
        }
        Ok(())
    }

    /// What it has printed in all its lives.
    pub(crate) fn printed(&self) -> anyhow::Result<String> {
        Ok(String::from_utf8_lossy(&std::fs::read(&self.log)?).into_owned())
    }
}

/// A command whose process does not outlive the demonstration.
pub(crate) fn child_command(program: &Path) -> Command {
    let mut command = Command::new(program);
    semel_runtime::signals::kill_with_parent(command.kill_on_drop(true).as_std_mut());
    command
}

/// The environment that makes a child speak TLS: nodes and the command line read the same variables.
pub(crate) fn tls_variables(tls: Option<&TlsSettings>) -> Vec<(&'static str, OsString)> {
    let Some(tls) = tls.cloned() else { return Vec::new() };
    let name = tls.server_name.map(|name| ("SEMEL_TLS__SERVER_NAME", name.into()));
    [("SEMEL_TLS__DIR", tls.dir.into())].into_iter().chain(name).collect()
}

/// A broker setting as an environment variable, which overrides both files and the user's own variable.
pub(crate) fn setting_variable((name, value): &(String, String)) -> (String, OsString) {
    (format!("SEMEL_SETTINGS__{}", name.replace('.', "_").to_uppercase()), value.into())
}

/// The size and settings of a cluster.
pub(crate) struct Layout<'a> {
    /// The parent of the nodes' data directories.
    pub(crate) disks: &'a Path,
    /// How many brokers; `None` is a single one, and no ids in the nodes' names.
    pub(crate) brokers: Option<u32>,
    /// The brokers' settings.
    pub(crate) settings: &'a [(String, String)],
}

/// The nodes of one cluster.
#[derive(Default)]
pub(crate) struct Nodes {
    pub(crate) processes: Vec<Process>,
    /// The brokers' gRPC addresses, separated by commas.
    pub(crate) server: String,
    pub(crate) ports: PortClaims,
}

/// Until this is dropped, other demos skip these ports, even while nobody listens on them.
#[derive(Default)]
pub(crate) struct PortClaims(Vec<UdpSocket>);

impl PortClaims {
    /// An address for a process that keeps it over restarts. Below the ports that the system gives to connections by itself:
    /// while the process is down, one of those that try to reach it could be given its port.
    fn free_address(&mut self) -> anyhow::Result<String> {
        const PORTS: u16 = 16_000;
        static GIVEN: AtomicU16 = AtomicU16::new(0);
        let start = u16::try_from(std::process::id() % u32::from(PORTS)).unwrap_or(0);
        for _ in 0..PORTS {
            let port = PORTS + (start + GIVEN.fetch_add(1, Ordering::Relaxed) % PORTS) % PORTS;
            if let Ok(claim) = UdpSocket::bind(("127.0.0.1", port))
                && let Ok(listener) = TcpListener::bind(("127.0.0.1", port))
            {
                self.0.push(claim);
                return Ok(listener.local_addr()?.to_string());
            }
        }
        anyhow::bail!("127.0.0.1 has no free port at or above {PORTS}")
    }
}

/// The controller, broker, transaction coordinator and group coordinator, if all are beside this program.
pub(crate) fn separate_programs() -> anyhow::Result<Option<[PathBuf; 4]>> {
    let own = std::env::current_exe().context("cannot find this program")?;
    let roles = ["controller", "broker", "transaction-coordinator", "group-coordinator"];
    let programs = roles.map(|role| own.with_file_name(format!("semel-{role}")));
    Ok(programs.iter().all(|program| program.is_file()).then_some(programs))
}

/// Prepares a cluster of separate processes if their programs lie beside this one, else one node with every role.
pub(crate) fn prepare(data: &Path) -> anyhow::Result<Nodes> {
    prepare_with(data, &Layout { disks: data, brokers: None, settings: &[] })
}

/// Like [`prepare`]. `data` gets the nodes' configuration files and output.
pub(crate) fn prepare_with(data: &Path, layout: &Layout<'_>) -> anyhow::Result<Nodes> {
    let &Layout { disks, brokers, settings } = layout;
    let mut ports = PortClaims::default();
    let with_settings =
        |process| Process { variables: settings.iter().map(setting_variable).collect(), ..process };
    let Some([controller, broker, transactions, groups]) = separate_programs()? else {
        let server = ports.free_address()?;
        let arguments = [
            "dev",
            "--data",
            &path(disks, SINGLE_NODE),
            "--kafka",
            &ports.free_address()?,
            "--grpc",
            &server,
        ]
        .into_iter()
        .chain(["--http", "127.0.0.1:0", "--no-console"])
        .map(str::to_owned)
        .collect();
        let node = Process::new(data, SINGLE_NODE, std::env::current_exe()?, arguments);
        return Ok(Nodes { processes: vec![with_settings(node)], server, ports });
    };
    let name_of =
        |role: &str, id: u32| if brokers.is_some() { format!("{role}-{id}") } else { role.to_owned() };
    let (voter, name) = (ports.free_address()?, name_of("controller", 1));
    let arguments =
        ["--node-id", "1", "--data", &path(disks, &name), "--grpc", &voter, "--http", "127.0.0.1:0"];
    let mut processes = vec![Process::new(data, &name, controller, arguments.map(str::to_owned).into())];
    let configured = |name: &str, program, head: &str, grpc: &str| -> anyhow::Result<Process> {
        let file = data.join(format!("{name}.toml"));
        let text = format!(
            "controllers = [{voter:?}]\n{head}\n[grpc]\nlisten = {grpc:?}\n[http]\nlisten = \"127.0.0.1:0\"\n"
        );
        std::fs::write(&file, text)?;
        Ok(Process::new(data, name, program, vec!["--config".to_owned(), file.display().to_string()]))
    };
    let mut servers = Vec::new();
    for id in 1..=brokers.unwrap_or(1) {
        let (name, server) = (name_of("broker", id), ports.free_address()?);
        let head = format!(
            "node-id = {id}\nlog-dirs = [{:?}]\n[kafka]\nlisten = {:?}\n",
            path(disks, &name),
            ports.free_address()?
        );
        processes.push(with_settings(configured(&name, broker.clone(), &head, &server)?));
        servers.push(server);
    }
    processes.push(configured("transaction-coordinator", transactions, "", &ports.free_address()?)?);
    processes.push(configured("group-coordinator", groups, "", &ports.free_address()?)?);
    Ok(Nodes { processes, server: servers.join(","), ports })
}

fn path(data: &Path, name: &str) -> String {
    data.join(name).display().to_string()
}
