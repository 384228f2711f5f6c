//! Opening and locking the log directories, before the broker registers.

use std::path::PathBuf;

use bytes::Bytes;
use semel_broker_replicas::{UnusableDir, membership::Registration};
use semel_env::{Entropy, RealDisk, Reserve};
use semel_log::{DirectoryId, Identity, LogDir, LogDirError, Opened, survey::KAFKA_METADATA};
use semel_metadata::{ClusterImage, version::SAFE_DEFAULTS};
use semel_model::{BrokerEpoch, BrokerId, causes::one_line};

use crate::{config::Config, error::StartError};

/// Errors: a log directory is still Kafka's, or its import has not finished.
pub(crate) fn check_imported(config: &Config) -> Result<(), StartError> {
    for path in &config.log_dirs {
        semel_log::survey::check_import_finished(&RealDisk, path).map_err(LogDirError::from)?;
        if path.join(KAFKA_METADATA).exists() {
            return Err(StartError::NotImported(path.clone()));
        }
    }
    Ok(())
}

/// The log directories of a start.
pub(crate) struct LogDirs {
    /// Each with what was found in it.
    pub(crate) opened: Vec<(LogDir<RealDisk>, Opened)>,
    /// What the disk refused to open.
    pub(crate) unusable: Vec<UnusableDir>,
    /// Those that have logs, but no journal, no manifest and no mark of a clean shutdown.
    stripped: Vec<PathBuf>,
}

impl LogDirs {
    /// Opens the directories of the configuration.
    ///
    /// Errors: none of them can be used; or one is in use, or another node's or cluster's, which is a mistake of whoever
    /// wrote the file and no failure of a disk.
    pub(crate) fn open(config: &Config, entropy: &dyn Entropy) -> Result<Self, StartError> {
        let mut dirs = Self { opened: Vec::new(), unusable: Vec::new(), stripped: Vec::new() };
        check_imported(config)?;
        for path in &config.log_dirs {
            let identity = Identity {
                cluster_id: None,
                node_id: config.id,
                new_directory_id: DirectoryId::from_bytes(entropy.uuid().into_bytes()),
            };
            let has_own_files = semel_log::survey::has_own_files(&RealDisk, path);
            let (dir, found) = match Reserve::of(path)
                .cover(|| LogDir::open_among(RealDisk, path.clone(), &identity, &config.log_dirs))
            {
                Ok(opened) => opened,
                Err(error @ LogDirError::Storage(_)) => {
                    dirs.leave_out(path.clone(), error);
                    continue;
                }
                Err(error) => {
                    dirs.give_back(&Registration::none());
                    return Err(error.into());
                }
            };
            semel_node::close_to_other_users(path);
            for name in &found.damaged_checkpoints {
                tracing::warn!(
                    directory = %path.display(), checkpoint = name,
                    "checkpoint is damaged, recovering from the logs instead"
                );
            }
            if found.replayed.is_damaged {
                tracing::error!(directory = %path.display(), "the journal is damaged or missing, so logs in this directory may be missing their last records");
            }
            if !found.clean && !found.partitions.is_empty() {
                tracing::info!(directory = %path.display(), journal_bytes = found.replayed.bytes, "was not closed properly, recovering");
            }
            if !has_own_files && !found.clean && !found.partitions.is_empty() {
                dirs.stripped.push(path.clone());
            }
            dirs.opened.push((dir, found));
        }
        while let Err((at, error)) = semel_log::finish_relocations(&mut dirs.opened, dirs.unusable.is_empty())
        {
            let (dir, _) = dirs.opened.remove(at);
            dirs.leave_out(dir.path().to_owned(), error.into());
        }
        dirs.or_none_is_left()
    }

    fn leave_out(&mut self, path: PathBuf, error: LogDirError) {
        tracing::error!(
            directory = %path.display(), error = one_line(&error),
            "cannot use log directory, its partitions are offline"
        );
        self.unusable.push(UnusableDir { path, error });
    }

    fn or_none_is_left(mut self) -> Result<Self, StartError> {
        if self.opened.is_empty()
            && let Some(first) = self.unusable.pop()
        {
            return Err(first.error.into());
        }
        Ok(self)
    }

    /// The cluster that the directories belong to; empty if all are new.
    pub(crate) fn cluster_id(&self) -> Result<String, StartError> {
        let mut agreed = String::new();
        for (dir, _) in &self.opened {
            let id = &dir.meta().cluster_id;
            if agreed.is_empty() {
                agreed.clone_from(id);
            } else if !id.is_empty() && *id != agreed {
                return Err(StartError::TwoClusters(agreed, id.clone()));
            }
        }
        Ok(agreed)
    }

    /// Binds new directories to the cluster. Errors: as [`open`](Self::open).
    pub(crate) fn bind_cluster(&mut self, cluster_id: &str) -> Result<(), StartError> {
        for (mut dir, found) in std::mem::take(&mut self.opened) {
            match dir.bind_cluster(cluster_id) {
                Ok(()) => self.opened.push((dir, found)),
                Err(error @ LogDirError::Storage(_)) => self.leave_out(dir.path().to_owned(), error),
                Err(error) => return Err(error.into()),
            }
        }
        match self.unusable.pop() {
            Some(last) if self.opened.is_empty() => Err(last.error.into()),
            Some(last) => {
                self.unusable.push(last);
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Whether the controllers may know something of them that [`mark_older_copies`](Self::mark_older_copies) needs.
    pub(crate) fn may_be_copies(&self) -> bool {
        !self.stripped.is_empty() || self.opened.iter().any(|(dir, _)| dir.had_manifest())
    }

    /// Marks the logs of each directory as incomplete that is an older copy: it was in use after the clean shutdown that it shows,
    /// or has reported a later checkpoint than it has. So are those of a copy of Kafka's files alone, after a crash.
    pub(crate) fn mark_older_copies(&mut self, me: BrokerId, image: &ClusterImage) {
        let Some(last) = image.broker(me) else { return };
        let was_shut_down = self.opened.iter().any(|(_, found)| found.clean);
        for (dir, found) in &mut self.opened {
            let id = semel_metadata::DirectoryId(dir.meta().directory_id.to_bytes());
            let reported = image.history().checkpoints(me).and_then(|known| known.sequences.get(&id));
            // A broker reports only a while after its start, and those of the first releases wrote no manifest.
            let had_manifest = reported.is_some()
                || last.directories.contains(&id) && image.metadata_version() >= SAFE_DEFAULTS;
            if had_manifest && !was_shut_down && self.stripped.iter().any(|path| path == dir.path()) {
                tracing::error!(
                    directory = %dir.path().display(),
                    "this log directory has lost its checkpoints and its journal, so its logs may be missing their last records"
                );
                found.replayed.is_damaged = true;
            }
            if !dir.had_manifest() {
                continue;
            }
            let was_reopened = last.directories.contains(&id)
                && found.broker_epoch.is_some_and(|closed_by| closed_by < last.epoch);
            if was_reopened || reported.is_some_and(|reported| dir.found_sequence() < *reported) {
                tracing::error!(
                    directory = %dir.path().display(),
                    "this log directory is an older copy of the one that the broker last used, so its logs may be missing records"
                );
                if let Err(error) = Reserve::of(dir.path()).cover(|| dir.mark_logs_incomplete()) {
                    dir.fail(&error);
                }
            }
        }
    }

    /// Which directories were properly ended, and by which life of the broker: in the order of `opened`.
    pub(crate) fn clean_marks(&self) -> Vec<Option<BrokerEpoch>> {
        self.opened.iter().map(|(_, found)| clean_mark(found)).collect()
    }

    /// The life of the broker that ended all of the directories in order; [`BrokerEpoch::NONE`] if there is no such.
    pub(crate) fn ended_by(&self) -> BrokerEpoch {
        let marks = self.clean_marks();
        let first = marks.first().copied().flatten().unwrap_or(BrokerEpoch::NONE);
        if marks.iter().all(|mark| *mark == Some(first)) { first } else { BrokerEpoch::NONE }
    }

    /// The ids of the directories this process has locked.
    pub(crate) fn ids(&self) -> Vec<Bytes> {
        self.opened
            .iter()
            .map(|(dir, _)| Bytes::copy_from_slice(&dir.meta().directory_id.to_bytes()))
            .collect()
    }

    /// Undoes the opening: nothing was written, so what was properly ended still is.
    pub(crate) fn give_back(&self, registration: &Registration) {
        for (dir, found) in &self.opened {
            mark_again(dir, clean_mark(found).map(|epoch| registration.shutdown_epoch(epoch)));
        }
    }
}

fn clean_mark(found: &Opened) -> Option<BrokerEpoch> {
    found.clean.then_some(found.broker_epoch.unwrap_or(BrokerEpoch::NONE))
}

/// Writes the mark back that the opening took, if there was one.
pub(crate) fn mark_again(dir: &LogDir<RealDisk>, mark: Option<BrokerEpoch>) {
    let Some(epoch) = mark else { return };
    if let Err(error) = Reserve::of(dir.path()).cover(|| dir.mark_clean(epoch)) {
        tracing::warn!(error = one_line(&error), "cannot write the clean shutdown file");
    }
}

#[cfg(test)]
mod tests {
    use semel_env::RealEntropy;

    use super::*;

    #[test]
    fn a_directory_whose_disk_refuses_is_left_out_and_marks_are_given_back() {
        let temporary = tempfile::tempdir().unwrap();
        let (good, bad) = (temporary.path().join("good"), temporary.path().join("bad"));
        std::fs::write(&bad, "a file where a directory should be").unwrap();
        let mut config = crate::config::tests::config();
        config.log_dirs = vec![good.clone()];
        let first = LogDirs::open(&config, &RealEntropy).unwrap();
        assert_eq!((first.clean_marks(), first.ended_by()), (vec![None], BrokerEpoch::NONE));
        first.give_back(&Registration::none());
        mark_again(&first.opened[0].0, Some(BrokerEpoch(7)));
        drop(first);

        config.log_dirs = vec![bad.clone(), good.clone()];
        for _ in 0..2 {
            let dirs = LogDirs::open(&config, &RealEntropy).unwrap();
            assert_eq!(dirs.clean_marks(), [Some(BrokerEpoch(7))]);
            assert_eq!(dirs.ended_by(), BrokerEpoch(7));
            assert_eq!(dirs.unusable.iter().map(|dir| &dir.path).collect::<Vec<_>>(), [&bad]);
            // The second start finds the mark again.
            dirs.give_back(&Registration::none());
        }

        config.log_dirs = vec![bad];
        assert!(matches!(LogDirs::open(&config, &RealEntropy), Err(StartError::LogDir(_))));
        // What a person must see is no failed disk.
        config.log_dirs = vec![good];
        config.id = semel_model::BrokerId(99);
        let wrong_node = LogDirs::open(&config, &RealEntropy);
        assert!(matches!(wrong_node, Err(StartError::LogDir(LogDirError::InconsistentNodeId { .. }))));
    }
}
