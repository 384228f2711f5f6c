//! Damage to the files of a broker that is down.

use std::path::{Path, PathBuf};

use semel_env::{Disk as _, DiskFile as _, Open, sim::SimDisk};

use super::Broker;
use crate::{random::Random, world::World};

const DIR: &str = "/data";

impl Broker {
    /// Damages one file of its log directory, cuts the end off a log, or removes a log or everything.
    ///
    /// Batches in the middle of a segment are left alone: it is the broker's scrubber that repairs those.
    pub(crate) fn damage(&mut self, world: &mut World) {
        self.may_have_damage = true;
        let done = damage(&self.disk, &mut world.random);
        world.history.note(world.now, Some(self.me), None, || format!("damage: {done:?}"));
        world.truth.has_damage = true;
    }
}

fn damage(disk: &SimDisk, random: &mut Random) -> std::io::Result<(&'static str, PathBuf)> {
    let list = |dir: &Path, wanted: &dyn Fn(&str, bool) -> bool| -> std::io::Result<Vec<PathBuf>> {
        let entries = disk.read_dir(dir)?.into_iter().filter(|entry| wanted(&entry.name, entry.is_dir));
        let paths: Vec<PathBuf> = entries.map(|entry| dir.join(entry.name)).collect();
        if paths.is_empty() { Err(std::io::ErrorKind::NotFound.into()) } else { Ok(paths) }
    };
    let dir = Path::new(DIR);
    let logs = list(dir, &|name, is_dir| is_dir && !name.contains('.'))?;
    let log = &logs[random.index(logs.len())];
    let (files, ways) = match random.below(10) {
        0 => {
            return disk
                .remove_dir_all(dir)
                .and_then(|()| disk.sync_dir(Path::new("/")))
                .map(|()| ("emptied", dir.to_owned()));
        }
        1 | 2 => {
            return disk
                .remove_dir_all(log)
                .and_then(|()| disk.sync_dir(dir))
                .map(|()| ("removed", log.clone()));
        }
        3 | 4 => (list(log, &|name, _| name.ends_with(".log"))?.into_iter().max().into_iter().collect(), 1),
        5 => (vec![log.join("partition.metadata")], 4),
        6 => (list(dir, &|_, is_dir| !is_dir)?, 4),
        _ => (list(dir, &|name, _| name.starts_with("semel-journal"))?, 4),
    };
    let path = files[random.index(files.len())].clone();
    let (file, len) = (disk.open(&path, Open::Write)?, disk.file_len(&path)?);
    // A journal ends with zeros.
    let used = file.read_vec_at(len as usize, 0)?.iter().rposition(|byte| *byte != 0).unwrap_or(0) as u64 + 1;
    let at = if random.chance(500) { random.below(used) } else { used - 1 - random.below(used.min(600)) };
    let done = match random.below(ways) {
        0 => file.set_len(at).map(|()| "truncated"),
        1 => disk.rot(&path, at, 1 << random.below(8)).map(|()| "flipped"),
        2 => file.write_all_at(&vec![0; (len - at.min(len)).min(4096) as usize], at).map(|()| "zeroed"),
        _ => disk.remove_file(&path).map(|()| "deleted"),
    }?;
    file.sync_all()?;
    disk.sync_dir(path.parent().unwrap_or(dir))?;
    Ok((done, path))
}
