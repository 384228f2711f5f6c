//! Semel's binaries (or Apache Kafka) as processes: start, ready, stop, `kill -9`, and what they cost.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Seek, Write};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tempfile::TempDir;

use crate::programs::{COMMAND_LIMIT, Programs};
use crate::{clock, tools, wait};

/// How long a stop by a signal may take.
const STOP_LIMIT: Duration = Duration::from_secs(30);

/// What the tests run against.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// `semel dev`.
    Semel,
    /// Apache Kafka, one combined broker and controller: the tests' own test.
    Kafka,
}

impl Kind {
    /// `SEMEL_TEST_PEER`: `kafka`, or Semel.
    #[must_use]
    pub fn from_env() -> Self {
        match std::env::var("SEMEL_TEST_PEER").as_deref() {
            Ok("kafka") => Self::Kafka,
            _ => Self::Semel,
        }
    }

    fn ready_limit(self) -> Duration {
        match self {
            // Far above the 0.5 s that the benchmark asks for: a busy test machine is no fault.
            Self::Semel => Duration::from_secs(30),
            Self::Kafka => Duration::from_secs(120),
        }
    }
}

/// The path of one of the programs under test.
///
/// # Errors
/// The binary is not there.
pub fn binary(name: &str) -> Result<PathBuf> {
    Programs::default().path(name)
}

/// Below the ports that Linux gives to connections by itself (from 32,768 on): while a server is down, a client that tries to
/// reach it would sooner or later be given the server's own port.
const PORTS: std::ops::Range<u16> = 16_000..32_000;

/// For nodes whose data is kept: it has their addresses, and whoever opens it later must not call another test's node there.
const ARCHIVED_PORTS: std::ops::Range<u16> = 15_000..16_000;
static IS_ARCHIVING: AtomicBool = AtomicBool::new(false);

/// From now on [`free_port`] gives this process ports that no other test is ever given.
pub fn use_archived_ports() {
    IS_ARCHIVING.store(true, Ordering::Relaxed);
}

/// A port of 127.0.0.1 for a server that keeps its address over restarts. No other test of this machine is given it before
/// thousands of others were.
///
/// # Errors
/// None is free, or the temporary folder can't be written.
pub fn free_port() -> Result<u16> {
    let range = if IS_ARCHIVING.load(Ordering::Relaxed) { ARCHIVED_PORTS } else { PORTS };
    let path = std::env::temp_dir().join(format!("semel-test-ports-{}", range.start));
    let mut last = File::options().create(true).truncate(false).read(true).write(true).open(&path)?;
    last.lock().with_context(|| format!("locking {}", path.display()))?;
    let mut text = String::new();
    last.read_to_string(&mut text)?;
    let from = text.trim().parse().ok().filter(|port| range.contains(port)).unwrap_or(range.start);
    let mut ports = (from + 1..range.end).chain(range.start..=from);
    // `semel demo` picks from the same range, and claims its ports in this way.
    let claim = |port: &u16| UdpSocket::bind(("127.0.0.1", *port)).map(std::mem::forget).is_ok();
    let port = ports
        .find(|port| claim(port) && TcpListener::bind(("127.0.0.1", *port)).is_ok())
        .context("a free port")?;
    last.set_len(0)?;
    last.rewind()?;
    write!(last, "{port}")?;
    Ok(port)
}

/// One running process. Dropping it kills it.
#[derive(Debug)]
pub struct Process {
    child: Child,
    name: String,
    log: PathBuf,
    lines: Receiver<String>,
}

impl Process {
    /// Starts `command` with its output in `log` (appended), each line of stdout also kept for [`Process::line`].
    ///
    /// # Errors
    /// The program can't be started.
    pub fn spawn(name: &str, mut command: Command, log: &Path) -> Result<Self> {
        let file = File::options().create(true).append(true).open(log).context("opening the log")?;
        // The harness' own variables would be settings to a node, and unknown ones.
        for (name, _) in
            std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"SEMEL_"))
        {
            command.env_remove(name);
        }
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::from(file.try_clone()?))
            .spawn()
            .with_context(|| format!("starting {name}"))?;
        let stdout = child.stdout.take().context("stdout was piped")?;
        let (send, lines) = mpsc::channel();
        thread::Builder::new().name(format!("{name} stdout")).spawn(move || {
            let mut file = file;
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                // Neither a full disk nor a test that has ended may stop the process by a full pipe.
                drop(writeln!(file, "{line}"));
                drop(send.send(line));
            }
        })?;
        Ok(Self { child, name: name.to_owned(), log: log.to_owned(), lines })
    }

    /// The first new line of stdout that `pick` takes, at most `limit` from now.
    ///
    /// # Errors
    /// The process ended or stayed silent; the end of its log is part of the message.
    pub fn line<T>(
        &mut self,
        what: &str,
        limit: Duration,
        mut pick: impl FnMut(&str) -> Option<T>,
    ) -> Result<T> {
        let start = clock::now();
        while let Some(left) = limit.checked_sub(start.elapsed()) {
            match self.lines.recv_timeout(left) {
                Ok(line) => {
                    if let Some(found) = pick(&line) {
                        return Ok(found);
                    }
                }
                Err(mpsc::RecvTimeoutError::Timeout) => break,
                Err(mpsc::RecvTimeoutError::Disconnected) => {
                    let status = self.child.wait()?;
                    bail!("{} ended ({status}) before {what}:\n{}", self.name, self.tail());
                }
            }
        }
        bail!("{}: waited {limit:?} for {what}:\n{}", self.name, self.tail())
    }

    /// The next line of stdout that is there already and that [`Process::line`] has not passed.
    pub fn next_line(&mut self) -> Option<String> {
        self.lines.try_recv().ok()
    }

    /// The last lines of the log.
    #[must_use]
    pub fn tail(&self) -> String {
        let Ok(file) = File::open(&self.log) else { return String::new() };
        let mut last = VecDeque::new();
        for line in BufReader::new(file).lines().map_while(Result::ok) {
            if last.len() == 40 {
                last.pop_front();
            }
            last.push_back(line);
        }
        last.make_contiguous().join("\n")
    }

    /// The process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Whether it still runs.
    ///
    /// # Errors
    /// Asking the system failed.
    pub fn alive(&mut self) -> Result<bool> {
        Ok(self.child.try_wait()?.is_none())
    }

    /// `kill -9`, and waits until the process is gone.
    ///
    /// # Errors
    /// The signal could not be sent.
    pub fn kill(&mut self) -> Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// SIGSTOP: it stands still, its connections stay open, and whoever waits for it waits.
    ///
    /// # Errors
    /// The signal could not be sent, or the process did not stop in 30 s.
    pub fn pause(&self) -> Result<()> {
        let pid = Pid::from_child(&self.child);
        kill_process(pid, Signal::STOP)?;
        // The other threads go on serving until the one that takes the signal is scheduled.
        let options =
            WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT | WaitIdOptions::NOHANG;
        wait::until(format_args!("{} stops", self.name), STOP_LIMIT, || {
            Ok(waitid(WaitId::Pid(pid), options)?.map(drop))
        })
    }

    /// SIGCONT: it goes on where it stood, and does not know that time has passed.
    ///
    /// # Errors
    /// The signal could not be sent.
    pub fn resume(&self) -> Result<()> {
        Ok(kill_process(Pid::from_child(&self.child), Signal::CONT)?)
    }

    /// SIGTERM, and the exit status.
    ///
    /// # Errors
    /// The process did not end in 30 s.
    pub fn stop(&mut self) -> Result<ExitStatus> {
        let pid = Pid::from_child(&self.child);
        kill_process(pid, Signal::TERM).context("sending SIGTERM")?;
        self.wait("end after SIGTERM", STOP_LIMIT)
    }

    /// Waits for the process to end by itself.
    ///
    /// # Errors
    /// It did not in `limit`.
    pub fn wait(&mut self, what: &str, limit: Duration) -> Result<ExitStatus> {
        let status = wait::until(format!("{} to {what}", self.name), limit, || Ok(self.child.try_wait()?));
        status.with_context(|| self.tail())
    }

    /// A size from `/proc/PID/status`, such as `VmRSS` or `VmHWM`, in bytes.
    ///
    /// # Errors
    /// The process is gone.
    pub fn memory(&self, field: &str) -> Result<u64> {
        let path = format!("/proc/{}/status", self.pid());
        let status = fs::read_to_string(&path).with_context(|| path.clone())?;
        let line = status.lines().find_map(|l| l.strip_prefix(field)?.strip_prefix(':'));
        let kib =
            line.and_then(|l| l.split_whitespace().next()).with_context(|| format!("{field} in {path}"))?;
        Ok(kib.parse::<u64>()? * 1024)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended already; there is no one left to tell.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// The addresses of a ready node. Kafka has one only.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Addresses {
    /// Kafka clients.
    pub kafka: SocketAddr,
    /// gRPC clients.
    pub grpc: SocketAddr,
    /// Metrics and health.
    pub http: SocketAddr,
}

/// Reads `semel ready kafka=H:P grpc=H:P http=H:P`.
#[must_use]
pub fn parse_ready(line: &str) -> Option<Addresses> {
    let rest = line.strip_prefix("semel ready ")?;
    let address = |name: &str| {
        rest.split(' ')
            .find_map(|part| part.strip_prefix(name)?.strip_prefix('=')?.parse::<SocketAddr>().ok())
    };
    Some(Addresses { kafka: address("kafka")?, grpc: address("grpc")?, http: address("http")? })
}

/// A single-process node with a data folder of its own that outlives kills and restarts on the same addresses.
#[derive(Debug)]
pub struct Dev {
    // Fields drop in this order: the process ends before its folder goes.
    process: Option<Process>,
    kind: Kind,
    programs: Programs,
    settings: Vec<String>,
    addresses: Option<Addresses>,
    ready_limit: Duration,
    dir: TempDir,
}

impl Dev {
    /// A fresh node, ready.
    ///
    /// # Errors
    /// It does not become ready.
    pub fn start() -> Result<Self> {
        Self::start_with(&[])
    }

    /// A fresh node with extra arguments for `semel dev`, or settings `key=value` for Kafka.
    ///
    /// # Errors
    /// It does not become ready.
    pub fn start_with(settings: &[&str]) -> Result<Self> {
        let mut dev = Self::planned(Programs::default(), settings)?;
        dev.launch()?;
        Ok(dev)
    }

    /// A node that does not run yet, so that its data can be laid out before [`Dev::launch`].
    ///
    /// # Errors
    /// Its folder can't be made.
    pub fn planned(programs: Programs, settings: &[&str]) -> Result<Self> {
        Ok(Self {
            kind: Kind::from_env(),
            ready_limit: Kind::from_env().ready_limit(),
            programs,
            dir: tempfile::Builder::new().prefix("semel-e2e-").tempdir()?,
            settings: settings.iter().map(|&s| s.to_owned()).collect(),
            addresses: None,
            process: None,
        })
    }

    /// A fresh node with broker settings, each as `name=value` by Kafka's name.
    ///
    /// # Errors
    /// It does not become ready.
    pub fn set(settings: &[&str]) -> Result<Self> {
        match Kind::from_env() {
            Kind::Kafka => Self::start_with(settings),
            Kind::Semel => {
                Self::start_with(&settings.iter().flat_map(|&setting| ["--set", setting]).collect::<Vec<_>>())
            }
        }
    }

    /// Starts the node on its data and, after the first time, its addresses.
    ///
    /// # Errors
    /// It does not become ready.
    pub fn launch(&mut self) -> Result<()> {
        ensure!(self.process.is_none(), "the node is running");
        let log = self.dir.path().join("node.log");
        let limit = self.ready_limit;
        let loopback = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        match self.kind {
            Kind::Semel => {
                let at = match self.addresses {
                    Some(at) => at,
                    None => Addresses {
                        kafka: loopback(free_port()?),
                        grpc: loopback(free_port()?),
                        http: loopback(free_port()?),
                    },
                };
                let mut command = self.programs.command("semel")?;
                command.arg("dev").arg("--data").arg(self.data());
                command.arg("--kafka").arg(at.kafka.to_string()).arg("--grpc").arg(at.grpc.to_string());
                command.arg("--http").arg(at.http.to_string()).args(&self.settings);
                let mut process = Process::spawn("semel", command, &log)?;
                self.addresses = Some(process.line("the ready line", limit, parse_ready)?);
                self.process = Some(process);
            }
            Kind::Kafka => {
                let port = self.addresses.map_or_else(free_port, |a| Ok(a.kafka.port()))?;
                let mut command = Command::new(tools::root().join("scripts/kafka"));
                command.arg("run").arg(self.data()).arg(port.to_string()).args(&self.settings);
                command.env("KAFKA_HEAP", "1g");
                let mut process = Process::spawn("kafka", command, &log)?;
                process
                    .line("the ready line", limit, |l| l.contains("Kafka Server started").then_some(()))?;
                let nowhere = loopback(1);
                self.addresses = Some(Addresses { kafka: loopback(port), grpc: nowhere, http: nowhere });
                self.process = Some(process);
            }
        }
        Ok(())
    }

    /// Its next start is with these programs.
    pub fn use_programs(&mut self, programs: Programs) {
        self.programs = programs;
    }

    /// Lets each start take longer, for a node with much data.
    pub fn extend_ready_limit(&mut self, by: Duration) {
        self.ready_limit += by;
    }

    /// What is running.
    #[must_use]
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The folder given to `--data`.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// A folder for a test's own files, gone with the node.
    #[must_use]
    pub fn scratch(&self) -> &Path {
        self.dir.path()
    }

    /// Each `<topic>-<partition>` folder under the data, wherever the node keeps its logs.
    ///
    /// # Errors
    /// The folder can't be read.
    pub fn partition_dir(&self, topic: &str, partition: i32) -> Result<PathBuf> {
        let name = format!("{topic}-{partition}");
        let mut todo = vec![self.data()];
        while let Some(dir) = todo.pop() {
            for entry in fs::read_dir(&dir).with_context(|| dir.display().to_string())? {
                let entry = entry?;
                if !entry.file_type()?.is_dir() {
                    continue;
                }
                if entry.file_name() == name.as_str() {
                    return Ok(entry.path());
                }
                todo.push(entry.path());
            }
        }
        bail!("no folder {name} under {}", self.data().display())
    }

    /// The Kafka address.
    ///
    /// # Panics
    /// It was never launched.
    #[must_use]
    pub fn kafka(&self) -> SocketAddr {
        self.addresses.expect("a node that was launched").kafka
    }

    /// All addresses.
    ///
    /// # Panics
    /// It was never launched.
    #[must_use]
    pub fn addresses(&self) -> Addresses {
        self.addresses.expect("a node that was launched")
    }

    /// A `semel` command of the build under test, directed at this node.
    ///
    /// # Errors
    /// As [`binary`].
    pub fn command(&self, arguments: impl IntoIterator<Item: AsRef<OsStr>>) -> Result<Command> {
        let mut command = Command::new(binary("semel")?);
        command.args(arguments).arg("--server").arg(self.addresses().grpc.to_string());
        Ok(command)
    }

    /// Runs such a command. `words` are separated by spaces only, so that one may hold a line feed.
    ///
    /// # Errors
    /// As [`tools::run`]; the command's own failure is no error here.
    pub fn semel(&self, words: &str) -> Result<tools::Output> {
        tools::run(self.command(words.split(' '))?, None, COMMAND_LIMIT)
    }

    /// The process.
    ///
    /// # Errors
    /// It was stopped or killed.
    pub fn process(&mut self) -> Result<&mut Process> {
        self.process.as_mut().context("the node is not running")
    }

    /// `kill -9`; the data stays.
    ///
    /// # Errors
    /// The node is not running.
    pub fn kill(&mut self) -> Result<()> {
        self.process()?.kill()?;
        self.process = None;
        Ok(())
    }

    /// A clean stop; fails unless Semel exits with 0.
    ///
    /// # Errors
    /// It does not end, or not with success.
    pub fn stop(&mut self) -> Result<()> {
        let status = self.process()?.stop()?;
        let tail = self.process()?.tail();
        self.process = None;
        // A JVM that ends by a signal says 143 however cleanly it stopped.
        ensure!(status.success() || self.kind == Kind::Kafka, "the node ended with {status}:\n{tail}");
        Ok(())
    }

    /// Whether the node still runs; its log's end is in the error otherwise.
    ///
    /// # Errors
    /// It has ended.
    pub fn check_alive(&mut self) -> Result<()> {
        let process = self.process()?;
        ensure!(process.alive()?, "the node died:\n{}", process.tail());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ready_line_is_read() {
        let ready =
            parse_ready("semel ready kafka=127.0.0.1:9092 grpc=127.0.0.1:9190 http=127.0.0.1:9290").unwrap();
        assert_eq!(ready.kafka.port(), 9092);
        assert_eq!(ready.http.port(), 9290);
        assert_eq!(parse_ready("semel ready kafka=127.0.0.1:9092"), None);
        assert_eq!(parse_ready("ready"), None);
    }
}
