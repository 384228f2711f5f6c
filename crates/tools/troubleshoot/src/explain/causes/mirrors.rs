//! Mirrored topics: read-only, behind their source, or no longer copied.

use semel_client::mirror_v1::{MirrorStatus, Phase};

use super::{Case, Draft};
use crate::explain::{
    finding::{Cause, Severity},
    mirror::{is_writable, phase_name, precedes_cutover},
    words::{list, many},
};

pub(super) fn all(case: &Case<'_>) -> Vec<Draft> {
    let mut drafts = Vec::new();
    for mirror in &case.evidence.mirrors {
        let one = MirrorCase {
            case,
            mirror,
            name: &mirror.name,
            topics: list(mirror.topics.iter().map(|topic| &topic.name)),
        };
        drafts.extend(
            [
                one.alarm(),
                one.stopped(),
                one.paused().or_else(|| one.failing()),
                one.lagging(),
                one.read_only(),
            ]
            .into_iter()
            .flatten(),
        );
    }
    drafts
}

/// A mirror, with those of its topics that the subject uses.
struct MirrorCase<'a> {
    case: &'a Case<'a>,
    mirror: &'a MirrorStatus,
    name: &'a str,
    topics: String,
}

impl MirrorCase<'_> {
    fn alarm(&self) -> Option<Draft> {
        let Self { name, topics, .. } = self;
        let alarm = Some(&self.mirror.alarm).filter(|alarm| !alarm.is_empty())?;
        let message = format!(
            "The source of mirror {name} was written to after the cutover, so records of {topics} may be missing here."
        );
        let remedy = "Move the producer that still writes to the source, and produce its records again in this cluster.";
        let draft = Draft::new(Cause::MirrorSourceWritten, Severity::Critical, message).secondary_if(true);
        Some(draft.evidence([alarm.clone()]).remedy(remedy, [self.command("mirror describe")]))
    }

    fn stopped(&self) -> Option<Draft> {
        let stopped = self.mirror.topics.iter().filter(|topic| !topic.stopped.is_empty());
        let first = stopped.clone().next()?;
        let names = list(stopped.clone().map(|topic| &topic.name));
        let draft = self
            .interruption(Cause::MirrorStopped, Severity::Critical, &format!("has stopped copying {names}"))
            .evidence(stopped.map(|topic| format!("{}: {}", topic.name, topic.stopped)))
            .remedy(
                "If the cause is fixed, resume the mirror, which compares both clusters again.",
                [self.command("mirror resume")],
            );
        if self.mirror.phase() != Phase::Copying {
            return Some(draft);
        }
        let advice = "Otherwise delete the copy, and the mirror copies the topic again. This discards any records that only the copy has.";
        Some(draft.destructive(advice, self.case.command("topic delete").argument(&first.name).finish()))
    }

    fn paused(&self) -> Option<Draft> {
        let would_copy = matches!(self.mirror.phase(), Phase::Copying | Phase::CopyingBack);
        (would_copy && self.mirror.spec.as_ref()?.paused).then(|| {
            self.interruption(
                Cause::MirrorPaused,
                Severity::Warning,
                &format!("is paused, and does not copy {}", self.topics),
            )
            .remedy("Resume it.", [self.command("mirror resume")])
        })
    }

    fn failing(&self) -> Option<Draft> {
        let Self { case, mirror, name, topics } = self;
        if mirror.phase() == Phase::Forcing {
            let message = format!(
                "The forced cutover of mirror {name} has not finished, so nothing is copied or written to {topics}."
            );
            let finish = case.command("mirror cutover").argument(name).literal("--force").finish();
            return Some(
                Draft::new(Cause::MirrorFailing, Severity::Warning, message).remedy("Finish it.", [finish]),
            );
        }
        let running = mirror.topics.iter().filter(|topic| topic.stopped.is_empty());
        let errors = running.flat_map(|topic| {
            let failing = topic.partitions.iter().filter(|one| !one.error.is_empty());
            failing.map(move |one| format!("{}-{}: {}", topic.name, one.partition, one.error))
        });
        let errors: Vec<String> = errors.collect();
        let draft = if errors.is_empty() {
            mirror.problems.first()?;
            let message = format!("Mirror {name} has errors, which may affect {topics}.");
            Draft::new(Cause::MirrorFailing, Severity::warning_if(precedes_cutover(mirror.phase())), message)
                .secondary_if(true)
                .evidence(mirror.problems.iter().cloned())
        } else {
            let what = format!("cannot copy {} of {topics}", many(errors.len(), "partition"));
            self.interruption(Cause::MirrorFailing, Severity::Warning, &what).evidence(errors)
        };
        Some(draft.remedy(
            "Fix the reported error. The mirror retries automatically.",
            [self.command("mirror describe")],
        ))
    }

    fn lagging(&self) -> Option<Draft> {
        let lag = self.mirror.topics.iter().filter_map(|topic| topic.lag).fold(0, i64::saturating_add);
        let rate = self.mirror.spec.as_ref().map_or(0, |spec| spec.bytes_per_second);
        (lag > 0 && precedes_cutover(self.mirror.phase())).then(|| {
            let message = format!(
                "Mirror {} is {} behind its source in {}.",
                self.name,
                many(lag, "offset"),
                self.topics
            );
            Draft::new(Cause::MirrorLagging, Severity::Note, message)
                .evidence(
                    (rate > 0).then(|| format!("it is throttled to {rate} bytes per second on each broker")),
                )
                .remedy(
                    "If the lag keeps growing, check the throttle, the source's quotas and the network.",
                    [self.command("mirror describe")],
                )
        })
    }

    fn read_only(&self) -> Option<Draft> {
        let (Self { name, topics, .. }, phase) = (self, self.mirror.phase());
        let (effect, remedy) = match phase {
            _ if is_writable(phase) => return None,
            _ if precedes_cutover(phase) => ("until the cutover", "Write to the source cluster until then."),
            _ => (
                "because of a rollback, and copies no new records here",
                "Move the producers and consumers back to the source cluster.",
            ),
        };
        let message = format!("Mirror {name} keeps {topics} read-only {effect}.");
        let source = list(self.mirror.spec.iter().flat_map(|spec| &spec.bootstrap_servers));
        let draft =
            Draft::new(Cause::ReadOnlyMirror, Severity::warning_if(phase == Phase::RolledBack), message);
        Some(
            draft
                .evidence([format!("its phase is {}, and its source is {source}", phase_name(phase))])
                .remedy(remedy, [self.command("mirror describe")]),
        )
    }

    /// Before the cutover, consumers wait for what is not copied. After it, only a rollback does.
    fn interruption(&self, cause: Cause, severity: Severity, what: &str) -> Draft {
        let Self { case, mirror, name, .. } = self;
        if !precedes_cutover(mirror.phase()) {
            let message = format!("Mirror {name} {what} back to the source, which prevents a rollback.");
            return Draft::new(cause, Severity::warning_if(case.is_about_topics()), message)
                .secondary_if(true);
        }
        let copies = case
            .evidence
            .partitions
            .iter()
            .filter(|one| mirror.topics.iter().any(|topic| topic.name == one.topic));
        Draft::new(cause, severity, format!("Mirror {name} {what}, so new records do not arrive."))
            .secondary_if(case.has_records_to_read(&copies.collect::<Vec<_>>()))
    }

    fn command(&self, subcommand: &'static str) -> String {
        self.case.command(subcommand).argument(self.name).finish()
    }
}
