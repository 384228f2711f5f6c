//! Where the new cluster's directories are, and making them. Each gets its name only when it is whole and on stable storage.

use std::{
    fs::{self, File},
    io,
    path::{self, Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use semel_env::{Disk as _, RealDisk};
use semel_log::survey::{IMPORT_UNFINISHED, Survey, partial};
use semel_model::ControllerId;

use crate::import::{Arguments, plan::Plan, source::Source};

/// The directories of the new cluster.
pub(crate) struct Target<'a> {
    /// `None` if only logs are imported.
    pub(crate) controller: Option<PathBuf>,
    /// Each broker's directory, with where Semel finds it.
    pub(crate) logs: Vec<(&'a Survey, PathBuf)>,
    pub(crate) is_in_place: bool,
    /// Where `semel dev` looks for the only log directory, if that stays elsewhere: it would begin with empty logs there.
    pub(crate) link: Option<PathBuf>,
}

impl<'a> Target<'a> {
    /// Errors: a name is taken, the target lies in a source, or its disk lacks room.
    pub(crate) fn new(source: &'a Source, arguments: &Arguments, has_controller: bool) -> Result<Self> {
        // Without a target a dry run still says what would be made.
        let to = arguments.to.as_deref().unwrap_or(Path::new("DIR"));
        let mut target = Self {
            controller: has_controller.then(|| to.join("controller")),
            logs: Vec::new(),
            is_in_place: arguments.in_place,
            link: None,
        };
        let is_single = has_controller && source.broker_dirs().count() == 1;
        for dir in source.broker_dirs() {
            let id = dir.meta.node_id;
            let path = match target.logs.iter().filter(|(other, _)| other.meta.node_id == id).count() {
                _ if arguments.in_place => dir.path.clone(),
                // As `semel dev` has it.
                _ if is_single => to.join("log"),
                0 => to.join(format!("broker-{id}")),
                before => to.join(format!("broker-{id}.{}", before + 1)),
            };
            target.logs.push((dir, path));
        }
        if let ([(dir, _)], true) = (&target.logs[..], is_single && arguments.in_place) {
            let link = to.join("log");
            target.link = (link.canonicalize().ok() != Some(dir.path.canonicalize()?)).then_some(link);
        }
        if arguments.to.is_some() {
            target.check(source, to)?;
        }
        Ok(target)
    }

    fn check(&self, source: &Source, to: &Path) -> Result<()> {
        let absolute = path::absolute(to).with_context(|| format!("cannot use {:?}", to.display()))?;
        let there = absolute.ancestors().find_map(|dir| dir.canonicalize().ok()).unwrap_or_default();
        ensure!(there.is_dir(), "{} is not a directory", there.display());
        for dir in &source.dirs {
            ensure!(
                !there.starts_with(dir.path.canonicalize()?),
                "{} is inside {}",
                to.display(),
                dir.path.display()
            );
        }
        let copies = self.logs.iter().filter(|_| !self.is_in_place).map(|(_, path)| path);
        for path in
            copies.chain(&self.controller).chain(&self.link).flat_map(|path| [path.clone(), partial(path)])
        {
            ensure!(
                path.symlink_metadata().is_err(),
                "{} exists: an import never overwrites data, so move it away",
                path.display()
            );
        }
        let (needed, free) =
            (if self.is_in_place { 0 } else { source.bytes() }, RealDisk.space(&there)?.free);
        ensure!(
            needed <= free,
            "the logs take {needed} bytes, and {} has {free} free; --in-place needs none",
            there.display()
        );
        Ok(())
    }

    pub(crate) fn write(&self, id: ControllerId, plan: &Plan) -> Result<()> {
        let marker = self.controller.as_ref().map(|path| path.with_file_name(IMPORT_UNFINISHED));
        if let Some(marker) = &marker {
            RealDisk
                .create_dir_durably(marker.parent().unwrap_or(marker))
                .and_then(|()| File::create(marker))
                .and_then(|_| RealDisk.sync_dir(marker.parent().unwrap_or(marker)))
                .with_context(|| format!("cannot create {}", marker.display()))?;
        }
        for (path, repairs) in plan.repairs.iter().filter(|_| self.is_in_place) {
            repairs.write(&RealDisk, path)?;
        }
        for (dir, path) in self.logs.iter().filter(|_| !self.is_in_place) {
            make(path, |path| copy(dir, path, plan))?;
        }
        if let (Some(link), [(dir, _)]) = (&self.link, &self.logs[..]) {
            let linked = || {
                RealDisk.create_dir_durably(link.parent().unwrap_or(link))?;
                std::os::unix::fs::symlink(dir.path.canonicalize()?, link)
            };
            linked().with_context(|| format!("cannot create {}", link.display()))?;
        }
        if let Some((path, image)) = self.controller.as_ref().zip(plan.image.as_ref()) {
            make(path, |path| Ok(semel_controller::found(path, id, image.clone())?))?;
        }
        if let Some(marker) = &marker {
            fs::remove_file(marker)
                .and_then(|()| RealDisk.sync_dir(marker.parent().unwrap_or(marker)))
                .with_context(|| format!("cannot remove {}", marker.display()))?;
        }
        // Last: until here Kafka can start again.
        for (dir, _) in self.logs.iter().filter(|_| self.is_in_place) {
            dir.adopt(&RealDisk).context("after fixing that, finish with --logs-only --in-place")?;
        }
        Ok(())
    }
}

fn make(path: &Path, fill: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    let partial = partial(path);
    let made = || {
        RealDisk.create_dir_durably(&partial)?;
        fill(&partial)?;
        fs::rename(&partial, path)?;
        anyhow::Ok(RealDisk.sync_dir(&path.join(".."))?)
    };
    made().with_context(|| format!("cannot create {}", path.display())).inspect_err(|_| {
        // It was made here, and a full disk needs the room.
        let _ = fs::remove_dir_all(&partial);
    })
}

fn copy(dir: &Survey, to: &Path, plan: &Plan) -> Result<()> {
    for partition in &dir.partitions {
        let to = to.join(partition.name.to_string());
        fs::create_dir(&to)?;
        copy_files(&partition.path, &to, |name| !dir.is_stale(name))?;
        if let Some(repairs) = plan.repairs.get(&partition.path) {
            repairs.write(&RealDisk, &to)?;
        }
    }
    copy_files(&dir.path, to, |name| name != ".lock")?;
    Ok(Survey { is_kafkas: dir.is_kafkas, meta: dir.meta.clone(), ..Survey::of(&RealDisk, to)? }
        .adopt(&RealDisk)?)
}

fn copy_files(from: &Path, to: &Path, is_wanted: impl Fn(&str) -> bool) -> Result<()> {
    for entry in RealDisk.read_dir(from)?.iter().filter(|entry| !entry.is_dir && is_wanted(&entry.name)) {
        let from = from.join(&entry.name);
        let copied = || {
            // Not `fs::copy`: a copy of a file that may only be read must be writable.
            let (mut original, mut copy) = (File::open(&from)?, File::create_new(to.join(&entry.name))?);
            io::copy(&mut original, &mut copy)?;
            // Retention goes by it where records have no timestamps.
            copy.set_modified(original.metadata()?.modified()?)?;
            copy.sync_all()
        };
        copied().with_context(|| format!("cannot copy {}", from.display()))?;
    }
    Ok(RealDisk.sync_dir(to)?)
}
