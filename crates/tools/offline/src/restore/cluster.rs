//! `semel backup restore`, step by step.

use anyhow::{Context as _, Result, anyhow};
use futures::executor::block_on;
use semel_bucket::{
    Bucket,
    backup::{CutName, NewestFirst},
};
use semel_env::{Clock as _, Entropy as _, RealClock, RealEntropy};

use crate::restore::{
    RestoreArgs, Terminal,
    agreement::Agreement,
    hold::{self, Holder},
    plan::{Attempt, Plan, layout::Layout},
    report::{self, time},
    schemas::DeletedSchemas,
    source::Source,
    store,
    write::{
        self,
        target::{Interrupted, Target},
    },
};

/// How many older cuts are searched for one to suggest.
const SEARCHED_MAX: usize = 100;

struct Restore<'a> {
    arguments: &'a RestoreArgs,
    source: Source,
    /// The new cluster's store.
    store: Bucket,
    agreement: Option<Agreement>,
    target: Target,
}

pub(crate) fn run(arguments: &RestoreArgs, terminal: &Terminal<'_>) -> Result<()> {
    let layout = Layout::new(arguments)?;
    let target = Target::new(arguments, &layout);
    // Before the store is needed: an init container runs at every start of its node.
    if let Some(cluster_id) = arguments.name.as_ref().and_then(|name| target.restored_as(name)) {
        report::already_restored(&cluster_id, terminal);
        return Ok(());
    }
    if let Some(cluster_id) = target.half_finished().filter(|_| !arguments.dry_run) {
        target.finish()?;
        report::already_restored(&cluster_id, terminal);
        return Ok(());
    }
    target.check_unused()?;
    let mut restore = Restore::open(arguments, target)?;
    let interrupted = restore.target.interrupted();
    let attempt = restore.attempt(interrupted.as_ref())?;
    let (cut, users_cut) = restore.cuts(interrupted.as_ref(), terminal)?;

    let holder = (!arguments.dry_run).then(|| restore.hold(cut.min(users_cut))).transpose()?.flatten();
    let mut plan = match restore.plan(layout, attempt, cut, users_cut) {
        Ok(plan) => plan,
        Err(error) => {
            let is_only_run = interrupted.is_none() && arguments.node.is_none() && !store::is_failure(&error);
            holder.filter(|_| is_only_run).into_iter().for_each(Holder::release);
            return Err(error);
        }
    };
    let mut written = None;
    if !arguments.dry_run {
        restore.target.begin(&plan)?;
        store::warn(&format!(
            "Restoring cut {} of {}. If this is interrupted, run it again to resume.",
            cut.number,
            time(cut.time)
        ));
        if let Some(earlier) = interrupted.map(|run| run.cluster_id).filter(|id| *id != plan.cluster_id) {
            let prefix = restore.store.under(&earlier);
            plan.notes.push(format!(
                "an unfinished restore with other options is discarded: delete {prefix} if it exists"
            ));
        }
        written = match write::all(arguments, &restore.source, &restore.store, &mut plan, &restore.target) {
            Ok(written) => Some(written),
            Err(error) => return Err(unfinished(cut, &error, holder)),
        };
        let is_last = restore.agreement.as_ref().map_or(Ok(true), |agreed| agreed.finish(&plan))?;
        holder.filter(|_| is_last).into_iter().for_each(Holder::release);
    }
    report::restored(arguments, &restore.source, &plan, &restore.target, written.as_ref(), terminal);
    // Last: once a directory is finished, no further run can tell what this one has found.
    written.map_or(Ok(()), |_| restore.target.finish())
}

impl<'a> Restore<'a> {
    fn open(arguments: &'a RestoreArgs, target: Target) -> Result<Self> {
        let open = |url| store::open("--new-store", url, &arguments.new_settings, arguments.store.wait);
        let new_store = arguments.new_store.as_deref().map(open).transpose()?;
        let mut sources = Source::all(&arguments.store)?;
        let root = new_store.as_ref().or(sources.first().map(|source| &source.root));
        let agreement = match (root, &arguments.name, arguments.node) {
            (Some(root), Some(name), Some(node)) => Some(Agreement::read(root, name, node)?),
            _ => None,
        };
        // The nodes that were faster may have a backup of their own by now.
        sources
            .retain(|source| agreement.as_ref().is_none_or(|agreed| !agreed.has_created(&source.cluster_id)));
        let source = Source::only(sources)?;
        Ok(Self {
            arguments,
            store: new_store.unwrap_or_else(|| source.root.clone()),
            source,
            agreement,
            target,
        })
    }

    fn attempt(&self, interrupted: Option<&Interrupted>) -> Result<Attempt> {
        let now = RealClock::new().now();
        let Some((agreed, name)) = self.agreement.as_ref().zip(self.arguments.name.clone()) else {
            // The same name gives the same prefix, where tiered objects may be already.
            let name = interrupted.map_or_else(|| RealEntropy.uuid().to_string(), |run| run.name.clone());
            let inputs = interrupted.and_then(|run| run.inputs.as_ref());
            return Ok(Attempt { name, time: inputs.map_or(now, |inputs| inputs.time) });
        };
        if interrupted.is_none_or(|run| run.name != name) {
            agreed.check_first_time()?;
        }
        Ok(Attempt { name, time: agreed.time(now) })
    }

    /// The cut and the users' cut. Where the options leave a choice, it is that of the first node or the first run.
    fn cuts(&self, interrupted: Option<&Interrupted>, terminal: &Terminal<'_>) -> Result<(CutName, CutName)> {
        let Self { arguments, source, .. } = self;
        let inputs =
            interrupted.and_then(|run| run.inputs.as_ref()).filter(|one| one.source == source.cluster_id);
        let earlier = match &self.agreement {
            Some(agreed) => agreed.cuts()?,
            None => inputs.map(|inputs| (inputs.cut, inputs.users_cut)),
        };
        let find = |number: Option<u64>| number.map_or(Ok(None), |number| source.find(number));
        let cut = match find(earlier.map(|(cut, _)| cut).filter(|_| !arguments.which.is_given()))? {
            Some(cut) => cut,
            None => source.choose(&arguments.which, terminal)?,
        };
        let earlier = earlier.filter(|(number, _)| *number == cut.number && arguments.users_cut.is_none());
        match find(earlier.map(|(_, users_cut)| users_cut))? {
            Some(users_cut) => Ok((cut, users_cut)),
            None => Ok((cut, source.numbered(arguments.users_cut)?)),
        }
    }

    /// `None` with keys that cannot write.
    fn hold(&self, cut: CutName) -> Result<Option<Holder>> {
        let name = match &self.arguments.name {
            Some(name) => name.clone(),
            None => hold::on_this_host(&std::path::absolute(&self.arguments.to)?.to_string_lossy()),
        };
        Ok(Holder::new(&self.source.bucket, cut.number, &name)?)
    }

    /// Also checks whatever can be checked without a download of the records.
    fn plan(&mut self, layout: Layout, attempt: Attempt, cut: CutName, users_cut: CutName) -> Result<Plan> {
        let Self { arguments, source, .. } = &*self;
        let refusal = |error| with_alternative(source, cut, error);
        let data = source.load(cut).map_err(refusal)?;
        let users = if users_cut == cut { Ok(data.clone()) } else { source.load(users_cut) };
        let of_users = || {
            format!(
                "cannot take users, ACLs and schemas from cut {}; choose another with --users-cut",
                users_cut.number
            )
        };
        let users = users.with_context(of_users)?;
        let mut plan = Plan::new(arguments, layout, attempt, &data, &users)?;
        self.agreement.iter().try_for_each(|agreed| agreed.check(&plan))?;
        source.check_present(&plan.partitions).map_err(refusal)?;
        plan.add_schemas(
            DeletedSchemas::find(source, &arguments.schema_topic, &data, &users).with_context(of_users)?,
        );

        let unwritable = |what: &str| {
            format!("{what}: use keys that can write, or name the new cluster's store with --new-store")
        };
        if plan.partitions.iter().any(|saved| saved.tier.is_some()) {
            store::check_writable(&self.store.under(&plan.cluster_id))
                .with_context(|| unwritable("cannot copy the tiered records"))?;
        }
        self.target.check_writable(&plan)?;
        if let Some(agreed) = &mut self.agreement {
            store::check_writable(&agreed.bucket)
                .with_context(|| unwritable("cannot tell the other nodes of this restore"))?;
            if !self.arguments.dry_run {
                agreed.propose(&plan)?;
            }
        }
        Ok(plan)
    }
}

/// The hold stays if the restore can be resumed.
fn unfinished(cut: CutName, error: &anyhow::Error, holder: Option<Holder>) -> anyhow::Error {
    let advice = if store::is_failure(error) || error.chain().any(|cause| cause.is::<std::io::Error>()) {
        "Run the same command again to resume it."
    } else if holder.map(Holder::release).is_some() {
        "If the backup is damaged, `semel backup verify --all` shows which cuts are intact."
    } else {
        "The cut may be damaged, or may have expired: only keys that can write keep it during a restore. `semel backup verify --all` \
         shows which cuts are intact."
    };
    anyhow!("the restore of cut {} did not finish: {error:#}\n{advice}", cut.number)
}

fn with_alternative(source: &Source, failed: CutName, error: anyhow::Error) -> anyhow::Error {
    if store::is_failure(&error) {
        return error;
    }
    let check = |name| source.check_present(&source.load(name)?.partitions()?);
    let older = block_on(NewestFirst::new(&source.bucket, failed.number)).into_iter().flat_map(|mut cuts| {
        std::iter::from_fn(move || {
            block_on(cuts.find(|cut| cut.is_complete && cut.number <= failed.number)).ok()?
        })
    });
    let outcomes = older.take(SEARCHED_MAX).map(|name| (name, check(name)));
    let found = outcomes
        .take_while(|(_, checked)| !checked.as_ref().is_err_and(store::is_failure))
        .find(|(_, checked)| checked.is_ok());
    let advice = match found {
        Some((CutName { number, time: at, .. }, _)) => {
            format!(
                "Cut {number} of {} has all its objects. To restore it, use --cut {number} --users-cut {number}.",
                time(at)
            )
        }
        None => "`semel backup verify --all` shows which cuts are intact.".to_owned(),
    };
    let is_tiered = format!("{error:#}").contains(&format!("{}/", semel_object_storage::tier::ROOT));
    let other = if is_tiered {
        " To keep this cut and give up only the lost records, use --drop-tiered."
    } else {
        ""
    };
    anyhow!("cannot restore cut {}: {error:#}\n{advice}{other}", failed.number)
}
