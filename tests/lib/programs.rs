//! The Semel binaries that a test runs, and their environment.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use crate::{clock, tools};

/// One build of Semel's programs.
#[derive(Debug, Clone, Default)]
pub struct Programs {
    /// `None`: the build under test.
    dir: Option<PathBuf>,
    environment: Vec<(&'static str, OsString)>,
    open_files: Option<u32>,
}

impl Programs {
    /// A released commit's, as `scripts/tools released` builds them.
    #[must_use]
    pub fn released(commit: &str) -> Self {
        Self { dir: Some(tools::root().join(".tools/released").join(commit)), ..Self::default() }
    }

    /// With this soft and hard limit of open files.
    #[must_use]
    pub fn with_open_files(self, limit: u32) -> Self {
        Self { open_files: Some(limit), ..self }
    }

    /// The same programs with a wall clock that reads `unix_ms` now and runs on from there.
    ///
    /// # Errors
    /// libfaketime is not installed.
    pub fn with_clock_at(mut self, unix_ms: i64) -> Result<Self> {
        let library = tools::root().join(".tools/faketime/libfaketime.so");
        ensure!(library.is_file(), "{} is missing: scripts/tools faketime", library.display());
        self.environment.extend([
            ("LD_PRELOAD", library.into()),
            ("FAKETIME", format!("{:+}", (unix_ms - clock::unix_ms()) / 1000).into()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
            ("NO_FAKE_STAT", "1".into()),
        ]);
        Ok(self)
    }

    /// The same programs, all with the certificates of this folder.
    #[must_use]
    pub fn with_tls(mut self, dir: &std::path::Path) -> Self {
        self.environment.push(("SEMEL_TLS__DIR", dir.into()));
        self
    }

    /// The same programs with this environment variable.
    #[must_use]
    pub fn with_variable(mut self, name: &'static str, value: impl Into<OsString>) -> Self {
        self.environment.push((name, value.into()));
        self
    }

    /// The path of one program. The build under test is in `SEMEL_BIN_DIR`, or else was made along with the running test.
    ///
    /// # Errors
    /// The program is not there.
    pub fn path(&self, name: &str) -> Result<PathBuf> {
        let named = self.dir.clone().or_else(|| std::env::var_os("SEMEL_BIN_DIR").map(PathBuf::from));
        let path = named.map_or_else(own_build, Ok)?.join(name);
        ensure!(path.is_file(), "{} is missing: scripts/test builds it", path.display());
        Ok(path)
    }

    /// A command that runs one program.
    ///
    /// # Errors
    /// As [`Programs::path`].
    pub fn command(&self, name: &str) -> Result<Command> {
        let mut command = match self.open_files {
            Some(limit) => {
                let mut shell = Command::new("sh");
                shell.arg("-c").arg(format!("ulimit -n {limit} && exec \"$0\" \"$@\"")).arg(self.path(name)?);
                shell
            }
            None => Command::new(self.path(name)?),
        };
        command.envs(self.environment.iter().cloned());
        Ok(command)
    }
}

/// The time limit of one `semel` command.
pub(crate) const COMMAND_LIMIT: Duration = Duration::from_secs(180);

/// Runs `semel` against a gRPC address, with arguments that are separated by white space.
///
/// # Errors
/// As [`tools::run`]; the command's own failure is no error here.
pub fn semel(server: SocketAddr, words: &str) -> Result<tools::Output> {
    let mut command = Programs::default().command("semel")?;
    command.arg(format!("--server={server}")).args(words.split_whitespace());
    tools::run(command, None, COMMAND_LIMIT)
}

/// Cargo puts programs into the profile's folder, and tests into `build/PACKAGE/HASH/out` below it.
fn own_build() -> Result<PathBuf> {
    let executable = std::env::current_exe()?;
    let dir =
        executable.parent().and_then(|dir| dir.ancestors().nth(if dir.ends_with("out") { 4 } else { 0 }));
    Ok(dir.context("the folder of the running program")?.to_owned())
}
