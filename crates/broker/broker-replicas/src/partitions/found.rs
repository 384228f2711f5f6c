//! The logs that a start finds in its directories, when one partition is in two of them.

use std::collections::BTreeMap;

use semel_log::PartitionName;
use semel_model::{TopicId, causes::one_line};

use super::FoundLog;

impl FoundLog {
    /// Adds it to the logs that were found. Of two copies the more recent one is used, and the other is set aside.
    pub(super) fn add_to(self, found: &mut BTreeMap<PartitionName, Self>, name: PartitionName) {
        let Some(other) = found.remove(&name) else {
            found.insert(name, self);
            return;
        };
        let (mut used, Self { directory, log }) =
            if self.log.supersedes(&other.log) { (self, other) } else { (other, self) };
        used.log.inherit(&log);
        if !log.history.is_missing {
            used.log.history.is_doubted = true;
            let removed = if log.is_placeholder() {
                directory.dir.doom_partition(&name, 0).and_then(|path| directory.dir.remove_doomed(&path))
            } else {
                directory.dir.set_partition_aside(&name, log.topic_id.unwrap_or(TopicId::ZERO)).map(|path| {
                    tracing::error!(
                        partition = %name, used = %used.directory.dir.path().display(), set_aside = %path.display(),
                        "partition is in two log directories; the more recent copy is used, and the other may be deleted by hand"
                    );
                })
            };
            if let Err(error) = removed {
                tracing::error!(partition = %name, error = one_line(&error), "cannot set a second copy of the log aside");
            }
        }
        found.insert(name, used);
    }
}
