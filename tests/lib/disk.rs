//! A disk of its own that a test can fill up, slow down and halt. Only root may mount one.

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use crate::tools;

/// No folder of a partition, so that a broker leaves it alone.
const BALLAST: &str = "ballast";
/// A slow disk stands still for so long at a time …
const HALTS: Duration = Duration::from_millis(150);
/// … and works for so long in between.
const WORKS: Duration = Duration::from_millis(10);

/// The file systems that Semel supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "their names")]
pub enum FileSystem {
    Ext4,
    Xfs,
    Btrfs,
}

/// A mounted file system; dropping it takes it away, even from a process that still uses it.
#[derive(Debug)]
pub struct SmallDisk {
    path: PathBuf,
    /// The file that it lies in; `None`: it lies in memory, and can't be halted.
    image: Option<PathBuf>,
    slow: Option<Slow>,
    /// Unmounts it when its input closes, which also happens if the test is interrupted or killed.
    unmounter: Child,
}

/// Whoever halts the disk again and again.
#[derive(Debug)]
struct Slow {
    ended: Arc<AtomicBool>,
    thread: JoinHandle<Result<()>>,
}

impl SmallDisk {
    /// Mounts one on a new folder: ext4 in a file beside it, or in memory where that can't be; `None`, said aloud, if this user
    /// may not.
    ///
    /// # Errors
    /// The folder can't be made. With `CI=true`, ext4 can't be mounted: there no test is left out or made weaker.
    pub fn mount(path: &Path, mebibytes: u32) -> Result<Option<Self>> {
        fs::create_dir_all(path)?;
        match Self::in_file(path, FileSystem::Ext4, mebibytes) {
            Ok(disk) => return Ok(Some(disk)),
            Err(refused) if tools::is_ci() => return Err(refused.context("CI needs a disk in a loop file")),
            Err(refused) => println!("no disk that can be slow, only one in memory: {refused:#}"),
        }
        let size = format!("size={mebibytes}m");
        match run("mount", &["-t", "tmpfs", "-o", &size, "semel-tests"], path) {
            Ok(()) => Self::mounted(path, None).map(Some),
            Err(refused) => {
                println!("SKIPPED: this test mounts a small disk, and that failed: {refused:#}");
                Ok(None)
            }
        }
    }

    /// Mounts that file system on a new folder, with 60 to 130 MiB free; `None`, said aloud, if that can't be.
    ///
    /// # Errors
    /// As [`mount`](Self::mount).
    pub fn mount_as(path: &Path, kind: FileSystem) -> Result<Option<Self>> {
        fs::create_dir_all(path)?;
        // XFS takes no smaller device.
        match Self::in_file(path, kind, 320) {
            Ok(disk) => run("fallocate", &["-l", "160M"], &path.join("padding")).map(|()| Some(disk)),
            Err(refused) if tools::is_ci() => {
                Err(refused.context(format!("CI needs {kind:?} in a loop file")))
            }
            Err(refused) => {
                println!("SKIPPED: this test mounts {kind:?}, and that failed: {refused:#}");
                Ok(None)
            }
        }
    }

    fn in_file(path: &Path, kind: FileSystem, mebibytes: u32) -> Result<Self> {
        let (name, options): (_, &[_]) = match kind {
            // All of its space is for whoever uses it.
            FileSystem::Ext4 => ("ext4", &["-q", "-F", "-m", "0"]),
            FileSystem::Xfs => ("xfs", &["-q"]),
            FileSystem::Btrfs => ("btrfs", &["-q"]),
        };
        let image = path.with_extension(name);
        File::create(&image)?.set_len(u64::from(mebibytes) << 20)?;
        let mounted = run(&format!("mkfs.{name}"), options, &image).and_then(|()| {
            run("mount", &["-o", "loop", image.to_str().context("a path that is text")?], path)
        });
        if let Err(refused) = mounted {
            fs::remove_file(&image)?;
            return Err(refused);
        }
        let disk = Self::mounted(path, Some(image))?;
        if kind == FileSystem::Ext4 {
            // It is no broker's.
            fs::remove_dir(path.join("lost+found"))?;
        }
        Ok(disk)
    }

    fn mounted(path: &Path, image: Option<PathBuf>) -> Result<Self> {
        // Lazily: after a failure its broker still runs.
        let script = r#"read -r _; mountpoint -q "$0" && timeout -s KILL 10 fsfreeze --unfreeze "$0"
            timeout -s KILL 10 umount --lazy "$0"; rm -f -- "$@""#;
        let mut command = Command::new("sh");
        command.args(["-c", script]).arg(path).args(&image).process_group(0);
        let unmounter = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        Ok(Self { path: path.to_owned(), image, slow: None, unmounter })
    }

    /// Takes all the space that is left; may be called again.
    ///
    /// # Errors
    /// Anything but a full disk.
    pub fn fill(&self) -> Result<()> {
        // Twice with small writes: a sync gives back what the file system had set aside for the earlier ones.
        for size in [1 << 20, 4096, 4096] {
            let zeros = vec![0; size];
            let mut ballast = File::options().create(true).append(true).open(self.path.join(BALLAST))?;
            let refused = std::iter::repeat_with(|| ballast.write_all(&zeros)).find_map(Result::err);
            ensure!(
                refused.as_ref().is_some_and(|cause| cause.kind() == ErrorKind::StorageFull),
                "{refused:?}"
            );
            ballast.sync_all()?;
        }
        Ok(())
    }

    /// Gives it back.
    ///
    /// # Errors
    /// It was not full.
    pub fn relieve(&self) -> Result<()> {
        Ok(fs::remove_file(self.path.join(BALLAST))?)
    }

    /// The power goes: what ext4 has not written to its device by now is lost, and every further call fails.
    ///
    /// # Errors
    /// It lies in memory.
    pub fn cut_power(&self) -> Result<()> {
        // EXT4_IOC_SHUTDOWN with EXT4_GOING_FLAGS_NOLOGFLUSH, which XFS numbers alike, and Rust reaches only by unsafe code.
        let script = "import fcntl, os, struct, sys; fcntl.ioctl(os.open(sys.argv[1], os.O_RDONLY), 0x8004587d, struct.pack('I', 2))";
        ensure!(self.image.is_some(), "a disk in memory has no power to cut");
        run("python3", &["-S", "-c", script], &self.path)
    }

    /// Mounts it again after [`cut_power`](Self::cut_power), once its processes are gone.
    ///
    /// # Errors
    /// It is still in use.
    pub fn restore_power(&self) -> Result<()> {
        let image = self.image.as_deref().and_then(Path::to_str).context("a disk in a file")?;
        run("umount", &[], &self.path)?;
        // A mount namespace that another test made meanwhile keeps the dead file system alive, and `mount` would find it by its file.
        let copy = format!("{image}.copy");
        run("cp", &["--sparse=always", image], Path::new(&copy))?;
        fs::rename(copy, image)?;
        let options = if Path::new(image).extension().is_some_and(|kind| kind == "xfs") {
            "loop,nouuid"
        } else {
            "loop"
        };
        run("mount", &["-o", options, image], &self.path)
    }

    /// Whether it lies in a file, so that it can be [slow](Self::slow_down) and [lose power](Self::cut_power).
    #[must_use]
    pub fn can_be_slow(&self) -> bool {
        self.image.is_some()
    }

    /// From now on each write may take a sixth of a second, and the next one again.
    ///
    /// # Errors
    /// It lies in memory.
    pub fn slow_down(&mut self) -> Result<()> {
        ensure!(self.can_be_slow(), "a disk in memory can't be slow");
        let ended = Arc::new(AtomicBool::new(false));
        let (path, until) = (self.path.clone(), ended.clone());
        let thread = thread::spawn(move || {
            while !until.load(Ordering::SeqCst) {
                run("fsfreeze", &["--freeze"], &path)?;
                thread::sleep(HALTS);
                run("fsfreeze", &["--unfreeze"], &path)?;
                thread::sleep(WORKS);
            }
            Ok(())
        });
        self.slow = Some(Slow { ended, thread });
        Ok(())
    }

    /// No write to it returns until the guard is dropped.
    ///
    /// # Errors
    /// It lies in memory.
    pub fn freeze(&self) -> Result<Frozen<'_>> {
        run("fsfreeze", &["--freeze"], &self.path).map(|()| Frozen(self))
    }

    /// It is as fast as ever again.
    ///
    /// # Errors
    /// It had not been slow all the time.
    pub fn speed_up(&mut self) -> Result<()> {
        let Some(slow) = self.slow.take() else { return Ok(()) };
        slow.ended.store(true, Ordering::SeqCst);
        slow.thread.join().map_err(|_| anyhow::anyhow!("slowing a disk down had panicked"))?
    }
}

/// A disk that stands still.
#[derive(Debug)]
pub struct Frozen<'a>(&'a SmallDisk);

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        drop(run("fsfreeze", &["--unfreeze"], &self.0.path));
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // A file system that is halted can't be taken away. There is no one left to tell.
        drop(self.speed_up());
        // This closes its input first.
        drop(self.unmounter.wait());
    }
}

fn run(program: &str, arguments: &[&str], path: &Path) -> Result<()> {
    let mut command = Command::new(program);
    command.args(arguments).arg(path);
    tools::run(command, None, Duration::from_secs(10))
        .and_then(tools::Output::ok)
        .map(drop)
        .context(program.to_owned())
}

/// The files in `dir` with this extension, sorted: with `log`, a partition's segments from the oldest on.
///
/// # Errors
/// The directory can't be read.
pub fn files(dir: &Path, extension: &str) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(dir).with_context(|| dir.display().to_string())?;
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|found| found == extension));
    paths.sort();
    Ok(paths)
}
