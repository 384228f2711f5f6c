//! `semel cluster health`. A broker decides the causes; this prints them.

use std::time::Duration;

use clap::Args;
use semel_client::{
    Config, Error,
    v1::{self, HealthSeverity},
};
use semel_model::input::escaped;
use serde_json::{Value, json};

use crate::{
    certificate::ClientCertificate,
    failure::Failure,
    global::Global,
    output::{Io, Table, many, span},
};

/// A broker gives each node 2 s: with a shorter `--timeout` the broker that waits would be blamed.
const TIMEOUT: Duration = Duration::from_secs(4);
/// The brokers' default for `--min-certificate-validity`.
const CERTIFICATE_VALIDITY_MS: u64 = 7 * 86_400_000;

/// The thresholds of `semel cluster health`.
#[derive(Args, Debug, Default)]
pub struct HealthArgs {
    /// How long a transaction may block the last stable offset, such as 30s [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = millis)]
    max_transaction_age: Option<u64>,
    /// How long certificates must still be valid, such as 30d [default: 7d]
    #[arg(long, value_name = "DURATION", value_parser = millis)]
    min_certificate_validity: Option<u64>,
    /// How much of each log directory's disk must be free [default: 15]
    #[arg(long, value_name = "PERCENT", value_parser = percent)]
    min_free_disk: Option<u32>,
    /// Exit with 1 only for causes that make it unsafe to restart a node, such as a missing node or replicas that are out of sync
    #[arg(long)]
    for_restart: bool,
}

fn millis(text: &str) -> Result<u64, semel_model::input::QuantityError> {
    let duration = semel_model::input::duration(text, Duration::from_secs(1))?;
    Ok(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

fn percent(text: &str) -> Result<u32, &'static str> {
    let number = semel_model::input::integer(text.trim().trim_end_matches('%')).ok();
    let percent = number.and_then(|number| u32::try_from(number).ok()).filter(|percent| *percent <= 100);
    percent.ok_or("expected a whole number from 0 to 100")
}

pub(crate) async fn run(args: HealthArgs, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let own = ClientCertificate::read(global.tls().as_ref());
    let min_validity_ms = args.min_certificate_validity.unwrap_or(CERTIFICATE_VALIDITY_MS);
    if let Some(own) = &own
        && u64::try_from(own.valid_for_ms).is_ok_and(|left| left < min_validity_ms)
    {
        io.tell_line(&format!(
            "warning: your client certificate {} expires in {}: renew it, or nodes will refuse your connections",
            own.path,
            span(own.valid_for_ms)
        ));
    }
    let own_expired = own.filter(ClientCertificate::has_expired);
    let (causes, checked_by) = match check(&args, global).await {
        Ok(health) => (health.causes, Some(health.broker_id)),
        Err(Failure::Client(_)) if own_expired.is_some() => {
            (own_expired.map(locked_out).into_iter().collect(), None)
        }
        Err(Failure::Client(Error::Unreachable { tried })) => {
            (tried.iter().filter_map(expired).chain(tried.iter().map(unreachable)).collect(), None)
        }
        Err(failure) => return Err(failure),
    };
    // While a node fails or hangs, trying the addresses would delay the result.
    let is_outage = |cause: &v1::HealthCause| {
        cause.severity() != HealthSeverity::Warning
            || matches!(&*cause.kind, "broker_fenced" | "controller_unreachable" | "disk_slow")
    };
    let notes = if !causes.iter().any(is_outage)
        && let Ok(cluster) = crate::explain::connect(global).await
    {
        Some(Box::pin(semel_troubleshoot::explain::address_notes(&cluster)).await)
    } else {
        None
    };
    let printed = if io.is_json {
        let note = |note: &v1::HealthCause| json!({"cause": note.kind, "subject": note.subject, "message": note.message, "remedy": note.remedy});
        let notes = notes.map(|notes| notes.iter().map(note).collect::<Value>());
        io.json(&json!({"healthy": causes.is_empty(), "checked_by_broker": checked_by, "causes": causes_json(&causes), "notes": notes}))
    } else {
        io.print(&render_with_notes(&causes, &notes.unwrap_or_default()))
    };
    let printed = printed.and_then(|()| io.flush());
    if causes.is_empty() {
        return printed;
    }
    if args.for_restart && causes.iter().all(|cause| allows_restart(&cause.kind)) {
        io.tell_line("none of these causes prevents restarting one host");
        return printed;
    }
    // Also if nobody read to the end: `| head` must not turn the exit code into 0.
    Err(Failure::other(format!("the cluster is not healthy: {}", many(causes.len() as i64, "cause"))))
}

/// Whether a cause is unrelated to the nodes, the replicas and the quorum. One that a newer broker adds is assumed to matter.
fn allows_restart(kind: &str) -> bool {
    ["object_store_", "tiered_", "mirror_", "queue_"].iter().any(|family| kind.starts_with(family))
        || matches!(
            kind,
            "backup_failing"
                | "certificate_expiring"
                | "cleanup_policy_unknown"
                | "dead_letters_wait"
                | "disk_nearly_full"
                | "listener_open"
                | "retention_held"
                | "retention_hold_given_up"
                | "topics_unreplicated"
                | "transaction_open_too_long"
        )
}

/// The check with its default thresholds, for the commands that must agree with it.
pub(crate) async fn by_default(global: &Global) -> Result<v1::CheckHealthResponse, Failure> {
    check(&HealthArgs::default(), global).await
}

async fn check(args: &HealthArgs, global: &Global) -> Result<v1::CheckHealthResponse, Failure> {
    let config = Config { request_timeout: TIMEOUT, ..Config::default() };
    let request = v1::CheckHealthRequest {
        max_transaction_age_ms: args.max_transaction_age,
        min_certificate_validity_ms: args.min_certificate_validity,
        min_free_disk_percent: args.min_free_disk,
    };
    Ok(global.connector(config)?.check_health(&global.servers()?, request).await?)
}

/// A broker cannot report its own expired certificate, as the client refuses the connection.
fn expired(tried: &semel_client::Tried) -> Option<v1::HealthCause> {
    tried.reason.contains("certificate expired").then(|| v1::HealthCause {
        kind: "certificate_expired".to_owned(),
        message: format!("new TLS connections fail: {}", tried.reason),
        remedy: "replace the file; no restart is needed".to_owned(),
        ..unreachable(tried)
    })
}

/// The cause when the command's own certificate has expired. The failed connections then say nothing about the brokers.
fn locked_out(own: ClientCertificate) -> v1::HealthCause {
    v1::HealthCause {
        kind: "certificate_expired".to_owned(),
        severity: HealthSeverity::Critical.into(),
        subject: own.path,
        message: format!(
            "your client certificate expired {} ago: nodes refuse your connections, so nothing else was checked",
            span(-own.valid_for_ms)
        ),
        remedy: "renew it and replace the file".to_owned(),
        ..Default::default()
    }
}

/// The cause when no broker responds.
fn unreachable(tried: &semel_client::Tried) -> v1::HealthCause {
    v1::HealthCause {
        kind: "broker_unreachable".to_owned(),
        severity: HealthSeverity::Critical.into(),
        subject: tried.address.clone(),
        message: format!("{}; no broker in --server responds, so nothing else was checked", tried.reason),
        remedy: "check that the broker is running and that this is its gRPC port, not its Kafka port; list more brokers in --server; TLS needs --tls-dir"
            .to_owned(),
        ..Default::default()
    }
}

fn severity(cause: &v1::HealthCause) -> &'static str {
    match cause.severity() {
        HealthSeverity::Warning => "warning",
        HealthSeverity::Critical | HealthSeverity::Unspecified => "critical",
    }
}

/// `ok`, or the worst severity and each kind once.
pub(crate) fn summary(causes: &[v1::HealthCause]) -> String {
    let Some(worst) = causes.first() else { return "ok".to_owned() };
    let mut kinds: Vec<&str> = Vec::new();
    for cause in causes {
        if !kinds.contains(&cause.kind.as_str()) {
            kinds.push(&cause.kind);
        }
    }
    format!("{}: {}; see semel cluster health", severity(worst), escaped(&kinds.join(", ")))
}

pub(crate) fn causes_json(causes: &[v1::HealthCause]) -> Value {
    let one = |cause: &v1::HealthCause| {
        json!({
            "cause": cause.kind, "severity": severity(cause), "subject": cause.subject, "message": cause.message,
            "affected": cause.affected, "affected_count": cause.affected_count, "remedy": cause.remedy,
        })
    };
    causes.iter().map(one).collect()
}

fn render_with_notes(causes: &[v1::HealthCause], notes: &[v1::HealthCause]) -> String {
    let mut text = if causes.is_empty() && !notes.is_empty() {
        "no fault found inside the cluster, but clients may be unable to connect\n".to_owned()
    } else {
        render(causes)
    };
    for note in notes {
        let [kind, subject, message, remedy] =
            [&note.kind, &note.subject, &note.message, &note.remedy].map(|text| escaped(text));
        text += &format!("\nnote: {kind}: {subject}\n  what     {message}\n  remedy   {remedy}\n");
    }
    text
}

fn render(causes: &[v1::HealthCause]) -> String {
    if causes.is_empty() {
        return "healthy\n".to_owned();
    }
    let mut table = Table::new(&["SEVERITY", "CAUSE", "WHERE"]);
    let mut details = String::new();
    for cause in causes {
        let (kind, subject) = (escaped(&cause.kind), escaped(&cause.subject));
        table.row([severity(cause).to_owned(), kind.to_string(), subject.to_string()]);
        details += &format!("\n{kind}: {subject}\n  what     {}\n", escaped(&cause.message));
        if cause.affected_count > 0 {
            let more = match cause.affected_count.saturating_sub(cause.affected.len() as u64) {
                0 => String::new(),
                more => format!(" and {more} more"),
            };
            details += &format!("  affects  {}{more}\n", escaped(&cause.affected.join(", ")));
        }
        details += &format!("  remedy   {}\n", escaped(&cause.remedy));
    }
    table.render() + &details
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn each_cause_has_a_row_and_its_details() {
        let cause = v1::HealthCause {
            kind: "disk_full".into(),
            severity: HealthSeverity::Critical.into(),
            subject: "broker 2 /data".into(),
            message: "the disk is full".into(),
            affected: vec!["a-0".into(), "a-1".into()],
            affected_count: 5,
            remedy: "grow the volume".into(),
        };
        expect![[r"
            SEVERITY  CAUSE      WHERE
            critical  disk_full  broker 2 /data

            disk_full: broker 2 /data
              what     the disk is full
              affects  a-0, a-1 and 3 more
              remedy   grow the volume
        "]]
        .assert_eq(&render(std::slice::from_ref(&cause)));
        assert_eq!(summary(&[cause.clone(), cause]), "critical: disk_full; see semel cluster health");
    }

    #[test]
    fn thresholds_are_read_as_people_type_them() {
        assert_eq!([millis("90"), millis("1.5m")].map(Result::unwrap), [90_000; 2]);
        assert_eq!(
            ["0", "15%", "100", "101", "-1"].map(|text| percent(text).ok()),
            [Some(0), Some(15), Some(100), None, None]
        );
    }
}
