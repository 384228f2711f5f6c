//! `semel schema import`: reads both registries, plans the difference, writes it, and compares them again.
//!
//! It keeps no state, so an interrupted import is resumed by running it again.

mod dump;
mod topic;
mod write;

use std::{collections::BTreeMap, path::PathBuf};

use clap::{ArgGroup, Args};
use semel_registry_client::{
    Registry,
    import::{Plan, Snapshot, describe},
};
use serde_json::json;

use crate::{
    consent::Confirm,
    dry_run::print_dry_run,
    failure::Failure,
    global::Global,
    output::{Io, many},
    registry,
};

/// The sources that need no login.
const LOCAL_SOURCES: [&str; 2] = ["from_topic", "from_file"];

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("source").required(true))]
pub(super) struct ImportArgs {
    /// Read from this registry's REST API
    #[arg(long, value_name = "URL,…", group = "source")]
    from: Option<String>,
    /// Read from a copy of the other registry's _schemas topic in this cluster
    #[arg(long, value_name = "TOPIC", group = "source")]
    from_topic: Option<String>,
    /// Read from a dump of _schemas with its keys, as kcat, kafka-console-consumer or rpk print it; - is standard input
    #[arg(long, value_name = "FILE", group = "source")]
    from_file: Option<PathBuf>,
    /// Log in to the source with this user name or API key
    #[arg(long, value_name = "NAME", requires = "from_password_file", conflicts_with_all = LOCAL_SOURCES)]
    from_user: Option<String>,
    /// A file with that user's password or API secret
    #[arg(long, value_name = "FILE", requires = "from_user", conflicts_with_all = LOCAL_SOURCES)]
    from_password_file: Option<PathBuf>,
    /// Log in to the source with the bearer token in this file
    #[arg(long, value_name = "FILE", conflicts_with = "from_user", conflicts_with_all = LOCAL_SOURCES)]
    from_token_file: Option<PathBuf>,
    /// A PEM file with the source's CAs, instead of the system's
    #[arg(long, value_name = "FILE", conflicts_with_all = LOCAL_SOURCES)]
    from_ca_file: Option<PathBuf>,
    /// Give new schemas ids above this one, if it is higher than the source's highest id
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(i32).range(0..i64::from(i32::MAX)))]
    highest_id: Option<i32>,
    /// Skip what conflicts or is not supported, and import the rest
    #[arg(long)]
    allow_partial: bool,
    #[command(flatten)]
    pub(super) confirm: Confirm,
}

pub(super) async fn run(
    args: &ImportArgs,
    target: &Registry,
    global: &Global,
    io: &mut Io,
) -> Result<(), Failure> {
    target.require_whole()?;
    if !target.is_semel().await? {
        return Err(Failure::other(format!(
            "{target} is not Semel's schema registry; --registry is the target, and --from the source"
        )));
    }
    let mut source = args.read_source(global, io).await?;
    source.highest_id = source.highest_id.max(args.highest_id);
    if source.highest_id.is_none() && !source.versions.is_empty() {
        io.tell_line("note: the source does not report its highest id; if it has permanently deleted its newest schemas, add --highest-id");
    }
    let plan = Plan::new(&source, &Snapshot::fetch(target, &source, global.timeout()).await?);
    let actions = actions(&plan);
    let mut result = json!({
        "dry_run": io.flags.dry_run, "versions": source.versions.len(), "already_present": plan.already_present, "imported": 0,
        "highest_id": plan.highest_id, "actions": actions, "problems": plan.problems, "verified": false,
        "warnings": plan.warnings,
    });
    if !plan.problems.is_empty() && !args.allow_partial {
        if io.is_json {
            // A closed pipe must not hide the failure.
            let _ = io.json(&result);
        }
        let problems = many(plan.problems.len() as i64, "problem");
        return Err(Failure::List {
            what: format!("nothing was imported because of {problems}; --allow-partial imports the rest"),
            items: plan.problems,
        });
    }
    for problem in &plan.problems {
        io.tell_line(&format!("warning: skipping {problem}"));
    }
    for warning in &plan.warnings {
        io.tell_line(&format!("warning: {warning}"));
    }
    if io.flags.dry_run {
        return if io.is_json { io.json(&result) } else { print_dry_run(&actions, io) };
    }
    io.confirm(&actions)?;
    if !actions.is_empty() {
        write::run(&plan, target, global.timeout(), io).await?;
        verify(&source, &plan, target, global).await?;
    }
    if plan.is_left_read_only() {
        io.tell_line(
            "note: the registry is read-only; to allow new schemas: semel schema mode --set readwrite",
        );
    }
    if args.from.is_some() && args.highest_id.is_none() && !plan.is_left_read_only() {
        io.tell_line(&format!(
            "note: both registries would give their next schemas the same ids; if the source stays in use, repeat this with --highest-id {}",
            source.highest_id_in_use().unwrap_or(0).saturating_add(10_000)
        ));
    }
    (result["imported"], result["verified"]) = (plan.versions.len().into(), true.into());
    let (imported, total) = (plan.versions.len(), many(source.versions.len() as i64, "version"));
    let message = format!(
        "imported and verified {imported} of {total} ({} already present); new ids start above {}",
        plan.already_present, plan.highest_id
    );
    io.report(&message, &result)
}

/// Each completes "this will …".
fn actions(plan: &Plan<'_>) -> Vec<String> {
    let mut actions = Vec::new();
    for (scope, mode) in plan.modes.iter().filter(|(_, mode)| mode.before != mode.after_success) {
        actions.push(format!(
            "set the mode of {} to {}",
            describe(scope),
            mode.after_success.as_deref().unwrap_or("the default")
        ));
    }
    actions.extend(plan.raises_highest_id.then(|| format!("reserve the ids up to {}", plan.highest_id)));
    for (scope, name, value) in &plan.configs {
        actions.push(format!("set {name} of {} to {}", describe(scope), value.to_string().trim_matches('"')));
    }
    let mut counts = BTreeMap::<_, i64>::new();
    for stored in &plan.versions {
        *counts.entry((&stored.version.subject, stored.deleted)).or_default() += 1;
    }
    for ((subject, is_deleted), count) in counts {
        let versions = many(count, if is_deleted { "soft-deleted version" } else { "version" });
        actions.push(format!("import {versions} of subject '{subject}'"));
    }
    if !plan.retired_ids.is_empty() {
        actions.push(format!("import {}", many(plan.retired_ids.len() as i64, "permanently deleted id")));
    }
    actions
}

/// A second plan must have nothing to do, and no new problem.
async fn verify(
    source: &Snapshot,
    done: &Plan<'_>,
    target: &Registry,
    global: &Global,
) -> Result<(), Failure> {
    let stored =
        Snapshot::fetch(target, source, global.timeout()).await.map_err(|cause| Failure::Partly {
            done: "the import was written but not verified, so run it again".to_owned(),
            cause: Box::new(cause.into()),
        })?;
    let again = Plan::new(source, &stored);
    let mut items: Vec<_> = actions(&again).iter().map(|action| format!("still to do: {action}")).collect();
    if again.problems.len() > done.problems.len() {
        items.extend(again.problems);
    }
    if items.is_empty() {
        Ok(())
    } else {
        Err(Failure::List {
            what: "after the import, the registry differs from the source".to_owned(),
            items,
        })
    }
}

impl ImportArgs {
    async fn read_source(&self, global: &Global, io: &mut Io) -> Result<Snapshot, Failure> {
        if let Some(topic) = &self.from_topic {
            return topic::read(&global.connect().await?, topic).await;
        }
        if let Some(path) = &self.from_file {
            return dump::read(&io.read(path)?).map_err(|cause| {
                Failure::advised(
                    format!("{}: {cause}", super::file::name(path)),
                    "make a dump with: kcat -C -b BROKER -t _schemas -e -J",
                )
            });
        }
        let mut source = Registry::new(self.from.as_deref().unwrap_or_default(), self.from_ca_file.clone())?
            .with_timeout(global.timeout());
        source.require_whole()?;
        if let Some(secret) =
            registry::secret(&self.from_user, &self.from_password_file, &self.from_token_file, io)?
        {
            source = registry::log_in(&source, &secret, io)?;
        }
        Snapshot::fetch(&source, &Snapshot::default(), global.timeout()).await.map_err(|error| {
            Failure::advised(
                format!("cannot read the source: {error}"),
                "check --from; for a login, add --from-user NAME --from-password-file FILE",
            )
        })
    }
}
