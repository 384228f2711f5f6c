//! Putting new segments in place of old ones, so that a crash at any step leaves all of the old or all of the new.

use std::{io, path::Path, sync::OnceLock};

use semel_env::Disk;
use semel_model::Offset;

use super::{CleanStats, Cleaned, Group};
use crate::{
    checkpoint,
    error::{Doing as _, StorageError},
    files::{read_lossy, remove_if_present},
    names::{self, CLEANED, INDEX, LOG, SNAPSHOT, SWAP, TIME_INDEX, TXN_INDEX},
    partition::PartitionLog,
    segments::{Closed, LogSegments},
};

pub(super) const KINDS: [&str; 4] = [LOG, INDEX, TIME_INDEX, TXN_INDEX];

impl<D: Disk> PartitionLog<D> {
    /// Puts new segments in place. Groups whose segments were deleted meanwhile are left out. If the log was truncated
    /// meanwhile, or now begins inside a group, all are, and nothing changes.
    ///
    /// On an error the log refuses everything from then on: it must be opened again, which carries the swap to its end
    /// or takes it back.
    pub fn install_cleaned(&mut self, cleaned: Cleaned) -> Result<CleanStats, StorageError> {
        // The rest of such a group keeps its old values, so the tombstones behind it must neither expire nor count as applied.
        let is_cut = |group: &Group| {
            !self.segments.closed.contains_key(&group.base_offset)
                && self.segments.closed.contains_key(&group.last_base_offset)
        };
        let applicable =
            cleaned.truncations == self.segments.truncations && !cleaned.groups.iter().any(is_cut);
        let (install, drop): (Vec<Group>, Vec<Group>) = cleaned.groups.iter().copied().partition(|group| {
            applicable
                && !group.unchanged
                && self.segments.closed.contains_key(&group.base_offset)
                && self.segments.closed.contains_key(&group.last_base_offset)
        });
        for group in drop {
            for kind in KINDS {
                // What stays behind is swept by the next start.
                let path = names::with_suffix(&self.files.path(group.base_offset, kind), CLEANED);
                let _ = self.files.disk.remove_file(&path);
            }
        }
        if !install.is_empty() {
            self.swap(&install).inspect_err(|_| self.files.fail())?;
        }
        if applicable {
            self.cleaned_to = self.cleaned_to.max(cleaned.cleaned_to);
        }
        Ok(cleaned.stats)
    }

    fn swap(&mut self, groups: &[Group]) -> Result<(), StorageError> {
        let ends = groups.iter().map(|group| self.segments.segment_end(group.last_base_offset));
        self.keys.before_removal(ends.max().unwrap_or(Offset::ZERO))?;
        self.segments.snapshots.sync(&self.files)?;
        self.segments.repair_snapshot_copy(&self.config);
        self.durability.leave_journal()?;
        if self.durability.end.place.is_some_and(|(segment, _)| segment != self.segments.active.base_offset) {
            self.durability.end.place = None;
        }
        let replaced_by = |group: &Group, segments: &LogSegments<D>| -> Vec<Offset> {
            segments.closed.range(group.base_offset..=group.last_base_offset).map(|(base, _)| *base).collect()
        };
        for group in groups {
            replaced_by(group, &self.segments).into_iter().try_for_each(|base| self.segments.unseal(base))?;
        }
        // The new files' names must be there before the file that says they count.
        self.files.sync_dir()?;
        let manifest = self.files.dir.join(SWAP);
        let text = checkpoint::render(
            groups.iter().map(|group| format!("{} {}", group.base_offset, group.last_base_offset)),
        );
        self.files.disk.write_atomic(&manifest, text.as_bytes()).doing("write", &manifest)?;
        for group in groups {
            for base in replaced_by(group, &self.segments) {
                self.segments.closed.remove(&base);
                if base != group.base_offset && self.segments.snapshots.offsets.last() != Some(&base) {
                    self.segments.snapshots.offsets.remove(&base);
                    // One that stays is removed by the next start.
                    let _ = self.segments.snapshots.unseal(&self.files, base);
                }
            }
            let max = OnceLock::from(group.max);
            self.segments.closed.insert(group.base_offset, Closed::new(group.seal.size, max));
        }
        self.segments.cache().clear();
        carry_out(
            &self.files.disk,
            &self.files.dir,
            &manifest,
            groups.iter().map(|g| (g.base_offset, g.last_base_offset)),
        )?;
        groups.iter().try_for_each(|group| self.segments.seal(group.seal))?;
        groups
            .iter()
            .try_for_each(|group| self.segments.seals.seal_head_as_found(&self.files, group.base_offset))?;
        if self.segments.seals.is_enabled {
            self.files.changed();
        }
        Ok(())
    }
}

/// Carries an interrupted swap to its end; whether there was one.
pub(crate) fn finish_swap<D: Disk>(disk: &D, dir: &Path) -> Result<bool, StorageError> {
    let manifest = dir.join(SWAP);
    let Some(text) = read_lossy(disk, &manifest)? else { return Ok(false) };
    let groups = checkpoint::parse(&text, |line| {
        let (base, last) = checkpoint::pair(line)?;
        (base <= last).then_some((Offset(base), Offset(last)))
    });
    // Without the list the new segments are dropped. One that is in place already overlaps old ones, which counts as damage.
    let groups = groups
        .inspect_err(|why| tracing::error!(file = %manifest.display(), why, "cannot finish a compaction"));
    carry_out(disk, dir, &manifest, groups.unwrap_or_default().into_iter())?;
    Ok(true)
}

/// Every step may be done again: a crash in between is followed by all of them.
fn carry_out<D: Disk>(
    disk: &D,
    dir: &Path,
    manifest: &Path,
    groups: impl Iterator<Item = (Offset, Offset)>,
) -> Result<(), StorageError> {
    let listed = disk.read_dir(dir).doing("list", dir)?;
    for (base, last) in groups {
        for kind in KINDS {
            let to = names::segment_file(dir, base, kind);
            let from = names::with_suffix(&to, CLEANED);
            match disk.rename(&from, &to) {
                Err(cause) if cause.kind() == io::ErrorKind::NotFound => {}
                renamed => renamed.doing("rename", &from)?,
            }
        }
        for entry in &listed {
            let replaced = [LOG, INDEX, TIME_INDEX, TXN_INDEX, SNAPSHOT].iter().any(|kind| {
                names::parse_segment_file(&entry.name, kind).is_some_and(|at| base < at && at <= last)
            });
            if replaced {
                remove_if_present(disk, &dir.join(&entry.name))?;
            }
        }
    }
    // The swap first, then the end of it: a manifest that came back after a crash must find nothing left to do.
    disk.sync_dir(dir).doing("sync", dir)?;
    disk.remove_file(manifest).doing("remove", manifest)?;
    disk.sync_dir(dir).doing("sync", dir)
}
