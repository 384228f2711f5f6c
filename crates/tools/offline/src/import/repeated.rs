//! Recognizes directories that an earlier import converted, so that a retry does not take them for a cluster that lost its controllers.

use anyhow::{Result, ensure};
use semel_env::RealDisk;
use semel_log::survey::{KAFKA_METADATA, Survey};

use crate::import::Arguments;

fn has_renamed_metadata(dir: &Survey) -> bool {
    dir.others.contains(&format!("{KAFKA_METADATA}.kafka"))
        && !dir.others.iter().any(|name| name == KAFKA_METADATA)
}

/// Whether it was converted from Kafka, and no Semel broker has used it since.
fn is_converted(dir: &Survey) -> bool {
    !dir.is_kafkas
        && dir.metadata_index.is_none()
        && (has_renamed_metadata(dir) || dir.path.join("bootstrap.checkpoint").exists())
        && dir.listed(&RealDisk).is_empty()
}

/// What importing these directories a second time would lose.
pub(crate) fn loss(dirs: &[Survey]) -> Option<String> {
    dirs.iter().find(|dir| is_converted(dir)).map(|dir| {
        format!(
            "the import of {} from Kafka has already completed: start Semel on that import's --to directory; \
             importing it again loses topic settings, ACLs, users and quotas",
            dir.path.display()
        )
    })
}

/// Errors: the command repeats an import that has already created its controller directory.
pub(crate) fn check(dirs: &[Survey], arguments: &Arguments) -> Result<()> {
    const FINISH: &str = "run the import with --logs-only --in-place and no other option, and start Semel on the earlier import's --to directory";
    if arguments.logs_only {
        return Ok(());
    }
    for dir in dirs {
        let path = dir.path.display();
        ensure!(
            !(dir.is_kafkas && has_renamed_metadata(dir)),
            "an import of {path} was interrupted in its last step: rename {KAFKA_METADATA}.kafka there to {KAFKA_METADATA}, {FINISH}"
        );
        ensure!(
            !(dir.is_kafkas && dir.is_brokers && dirs.iter().any(is_converted)),
            "an earlier import converted some of these directories, but not {path}: {FINISH}"
        );
    }
    if let Some(loss) = loss(dirs) {
        let has_controller = arguments.to.as_ref().is_some_and(|to| to.join("controller").exists());
        let expects_kafka = arguments.kafka_config.is_some() || dirs.iter().any(|dir| dir.is_kafkas);
        ensure!(!has_controller && !expects_kafka, "{loss}");
    }
    Ok(())
}
