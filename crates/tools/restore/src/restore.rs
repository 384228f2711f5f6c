//! `semel backup restore`, step by step.

use anyhow::{Context as _, Result, anyhow};
use semel_backup::CutName;
use semel_env::{Clock as _, Entropy as _, RealClock, RealEntropy};

use crate::{
    RestoreArgs, Terminal,
    agreement::Agreement,
    plan::{Attempt, Plan, layout::Layout},
    report::{self, time},
    source::Source,
    write::{self, target::Target},
};

/// How many older cuts are searched for one to suggest.
const SEARCHED_MAX: usize = 100;

pub(crate) fn run(arguments: &RestoreArgs, terminal: &Terminal<'_>) -> Result<()> {
    let layout = Layout::new(arguments)?;
    let mut target = Target::new(arguments, &layout);
    // Before the store is needed: an init container runs at every start of its node.
    if let Some(cluster_id) = arguments.name.as_ref().and_then(|name| target.restored_as(name)) {
        report::already_restored(&cluster_id, terminal);
        return Ok(());
    }
    target.check_unused()?;

    let mut sources = Source::all(&arguments.store)?;
    let mut agreement = match (sources.first(), &arguments.name, arguments.node) {
        (Some(source), Some(name), Some(node)) => Some(Agreement::read(&source.root, name, node)?),
        _ => None,
    };
    // The nodes that were faster may have a backup of their own by now.
    sources.retain(|source| agreement.as_ref().is_none_or(|agreed| !agreed.has_created(&source.cluster_id)));
    let source = Source::only(sources)?;
    let attempt = attempt(arguments, agreement.as_ref(), target.interrupted())?;

    let (cut, users_cut) =
        (source.choose(&arguments.which, terminal)?, source.numbered(arguments.users_cut)?);
    let refusal = |name, error| with_alternative(&source, name, &error);
    let data = source.load(cut).map_err(|error| refusal(cut, error))?;
    let users = if users_cut == cut { Ok(data.clone()) } else { source.load(users_cut) };
    let users = users.with_context(|| {
        format!(
            "cannot take users, ACLs and schemas from cut {}; choose another with --users-cut",
            users_cut.number
        )
    })?;
    let plan = Plan::new(arguments, layout, attempt, &data, &users)?;
    if let Some(agreed) = &mut agreement {
        agreed.check(&plan)?;
        if !arguments.dry_run {
            agreed.propose(&plan)?;
        }
    }
    source.check_present(&plan.partitions, &source.keys()?).map_err(|error| refusal(cut, error))?;

    let mut written = None;
    if !arguments.dry_run {
        target.begin(&plan.attempt.name, &plan.cluster_id)?;
        written = Some(write::all(&source, &plan, &target).map_err(|error| {
            anyhow!(
                "the restore of cut {} did not finish: {error:#}\nYou can run it again. If the backup is damaged, \
                 `semel backup verify --all` shows which cuts are intact.",
                cut.number
            )
        })?);
        agreement.iter().try_for_each(|agreed| agreed.finish(&plan))?;
        target.finish()?;
    }
    report::restored(arguments, &source, &plan, &target, written.as_ref(), terminal);
    Ok(())
}

fn attempt(
    arguments: &RestoreArgs,
    agreement: Option<&Agreement>,
    interrupted: Option<String>,
) -> Result<Attempt> {
    let now = RealClock::new().now();
    let Some((agreed, name)) = agreement.zip(arguments.name.clone()) else {
        // The same name gives the same prefix, where tiered objects may be already.
        let name = interrupted.unwrap_or_else(|| RealEntropy.uuid().to_string());
        return Ok(Attempt { name, time: now });
    };
    if interrupted.as_ref() != Some(&name) {
        agreed.check_first_time()?;
    }
    Ok(Attempt { name, time: agreed.time(now) })
}

fn with_alternative(source: &Source, failed: CutName, error: &anyhow::Error) -> anyhow::Error {
    let check = |name, keys: &_| source.check_present(&source.load(name)?.partitions()?, keys);
    let mut older = source.cuts.iter().rev().filter(|name| name.number <= failed.number).take(SEARCHED_MAX);
    let found = source.keys().ok().and_then(|keys| older.find(|name| check(**name, &keys).is_ok()));
    let advice = match found {
        Some(CutName { number, time: at, .. }) => {
            format!(
                "Cut {number} of {} has all its objects. To restore it, use --cut {number} --users-cut {number}.",
                time(*at)
            )
        }
        None => "`semel backup verify --all` shows which cuts are intact.".to_owned(),
    };
    let is_tiered = format!("{error:#}").contains(&format!("{}/", semel_tier::ROOT));
    let other = if is_tiered {
        " To keep this cut and give up only the lost records, use --drop-tiered."
    } else {
        ""
    };
    anyhow!("cannot restore cut {}: {error:#}\n{advice}{other}", failed.number)
}
