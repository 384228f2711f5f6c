//! Decides what an import writes. Each request is first tried on a copy of the target in memory, with the registry's own rules.

use std::collections::{BTreeMap, BTreeSet};

use semel_schema::subjects::{
    Context, HttpRequest, Request, Response, State, Unrestricted, decide, qualify, split_context,
};
use serde_json::{Value, json};

use super::snapshot::{Scope, Snapshot};
use crate::{StoredVersion, SubjectVersion};

/// The mode in which a registry accepts given ids and version numbers.
pub const IMPORT: &str = "IMPORT";
const READWRITE: &str = "READWRITE";

/// What a target lacks of a source.
#[derive(Debug, Default)]
pub struct Plan<'a> {
    /// Each comes after the versions that it references.
    pub versions: Vec<&'a StoredVersion>,
    /// Keys and values of permanently deleted ids.
    pub retired_ids: Vec<(&'a str, &'a str)>,
    /// The fields to set.
    pub configs: Vec<(&'a Scope, &'a str, &'a Value)>,
    /// For every scope that has a mode on either side.
    pub modes: BTreeMap<Scope, ModeChange>,
    /// New schemas get ids above it.
    pub highest_id: i32,
    /// Whether the target's highest id is lower.
    pub raises_highest_id: bool,
    /// How many versions need no write.
    pub already_present: usize,
    /// What cannot be imported.
    pub problems: Vec<String>,
    /// The problems and warnings that are about a version or an id, and not about a setting.
    pub conflicts: Vec<String>,
    /// Differences that the import leaves, and schemas that the target cannot use fully.
    pub warnings: Vec<String>,
}

/// A scope's own mode during an import. `None` is no mode of its own.
#[derive(Debug)]
pub struct ModeChange {
    /// Before the import.
    pub before: Option<String>,
    /// Whether the writes need it to be `IMPORT`.
    pub needs_import: bool,
    /// After a complete import.
    pub after_success: Option<String>,
    /// After an incomplete one.
    pub after_failure: Option<String>,
}

/// The target's versions, in `IMPORT` mode.
#[derive(Clone)]
struct TargetCopy {
    state: State,
    /// Of the versions that it has accepted.
    warnings: Vec<String>,
}

impl<'a> Plan<'a> {
    /// It parses schemas, so a server must not call it on a network thread.
    pub fn new(source: &'a Snapshot, target: &Snapshot) -> Self {
        let highest_id =
            source.highest_id.max(source.highest_id_in_use()).max(target.highest_id).unwrap_or(0);
        let raises_highest_id = highest_id > target.highest_id.unwrap_or(0);
        let mut plan =
            Self { highest_id, raises_highest_id, problems: source.problems.clone(), ..Self::default() };
        let mut copy = TargetCopy::new(target);
        plan.add_versions(source, target, &mut copy);
        plan.add_retired_ids(source, &mut copy);
        plan.conflicts = [&plan.problems[source.problems.len()..], &plan.warnings[..]].concat();
        plan.warnings.append(&mut copy.warnings);
        for (key @ (scope, name), value) in &source.configs {
            if target.configs.get(key) != Some(value) {
                match copy.clone().request("PUT", &path("/config", scope.as_deref()), &json!({name: value})) {
                    Ok(_) => plan.configs.push((scope, name, value)),
                    Err(cause) => plan.problems.push(format!("'{name}' of {}: {cause}", describe(scope))),
                }
            }
        }
        plan.add_modes(source, target, &copy);
        plan.add_warnings(source, target);
        plan
    }

    /// Whether anything but modes changes.
    pub const fn has_writes(&self) -> bool {
        self.raises_highest_id
            || !self.versions.is_empty()
            || !self.retired_ids.is_empty()
            || !self.configs.is_empty()
    }

    /// Whether the target refuses new schemas afterwards.
    pub fn is_left_read_only(&self) -> bool {
        self.modes.get(&None).is_some_and(|mode| mode.after_success.as_deref() != Some(READWRITE))
    }

    fn add_versions(&mut self, source: &'a Snapshot, target: &Snapshot, copy: &mut TargetCopy) {
        let mut accepted = BTreeSet::<&SubjectVersion>::new();
        for (name, stored) in references_first(source) {
            // The target may have another schema under that name.
            let missing = references(stored).find(|reference| !accepted.contains(reference));
            let is_new = match (missing, target.versions.get(name)) {
                (Some(missing), _) => {
                    Err(format!("it references {missing}, which is missing or cannot be imported"))
                }
                (_, Some(present)) if is_same(stored, present) => Ok(false),
                (_, Some(present)) if present.deleted && !stored.deleted => {
                    Err("it is soft-deleted in the target, but not in the source".to_owned())
                }
                _ => copy.request(
                    "POST",
                    &(path("/subjects", Some(&name.subject)) + "/versions"),
                    &json!(stored),
                ),
            };
            match &is_new {
                Ok(true) => self.versions.push(stored),
                Ok(false) => self.already_present += 1,
                Err(cause) => self.problems.push(format!("{name} (id {}): {cause}", stored.version.id)),
            }
            accepted.extend(is_new.is_ok().then_some(name));
        }
    }

    /// A conflict is only a warning, because no schema is left out.
    fn add_retired_ids(&mut self, source: &'a Snapshot, copy: &mut TargetCopy) {
        for (key, value) in &source.retired_ids {
            match copy.request("POST", "/semel/retired-ids", &json!({"key": key, "value": value})) {
                Ok(true) => self.retired_ids.push((key, value)),
                Ok(false) => {}
                Err(cause) => self.warnings.push(cause),
            }
        }
    }

    fn add_warnings(&mut self, source: &Snapshot, target: &Snapshot) {
        let is_live =
            |stored: &StoredVersion| target.versions.get(&stored.name()).is_some_and(|copy| !copy.deleted);
        let deleted = self.versions.iter().filter(|stored| stored.deleted && is_live(stored));
        for subject in BTreeSet::from_iter(deleted.map(|stored| &stored.version.subject)) {
            self.warnings.push(format!(
                "the import soft-deletes versions of subject '{subject}', as the source has; producers that use them here will fail"
            ));
        }
        let subjects: BTreeSet<_> = source.versions.keys().map(|name| &name.subject).collect();
        for (key @ (scope, name), value) in &target.configs {
            // The registry reports the default level as if it were set.
            let matters = scope.as_ref().map_or_else(|| value != "BACKWARD", |name| subjects.contains(name));
            if matters && !source.configs.contains_key(key) {
                self.warnings.push(format!(
                    "{name} of {} stays {}, although the source does not set it",
                    describe(scope),
                    value.to_string().trim_matches('"')
                ));
            }
        }
    }

    fn add_modes(&mut self, source: &Snapshot, target: &Snapshot, copy: &TargetCopy) {
        let subjects = self.versions.iter().map(|stored| Some(stored.version.subject.clone()));
        let mut written: BTreeSet<Scope> =
            subjects.chain(self.configs.iter().map(|config| config.0.clone())).collect();
        let contexts = written.iter().flatten().map(|subject| Some(split_context(subject).0.to_owned()));
        written.extend(Vec::from_iter(contexts));
        written.extend(self.has_writes().then_some(None));
        let is_source_writable = source.modes.get(&None).is_none_or(|mode| mode == READWRITE);
        for scope in source.modes.keys().chain(target.modes.keys()).collect::<BTreeSet<_>>() {
            let before = target.modes.get(scope).cloned();
            // IMPORT is what a killed import leaves behind.
            let after_failure = before
                .clone()
                .filter(|mode| mode != IMPORT)
                .or_else(|| scope.is_none().then(|| READWRITE.to_owned()));
            // Some registries report the default as every subject's own mode.
            let mut wanted = source
                .modes
                .get(scope)
                .filter(|mode| *mode != IMPORT && !(*mode == READWRITE && is_source_writable));
            if let Some(mode) = wanted
                && let Err(cause) =
                    copy.clone().request("PUT", &path("/mode", scope.as_deref()), &json!({"mode": mode}))
            {
                self.problems.push(format!("the mode of {}: {cause}", describe(scope)));
                wanted = None;
            }
            let after_success = wanted.or(after_failure.as_ref()).cloned();
            let needs_import = before.is_some() && written.contains(scope);
            self.modes
                .insert(scope.clone(), ModeChange { before, needs_import, after_success, after_failure });
        }
    }
}

impl TargetCopy {
    fn new(target: &Snapshot) -> Self {
        let mut state = State::default();
        let versions = target.versions.iter().map(|(name, stored)| {
            (json!({"keytype": "SCHEMA", "subject": name.subject, "version": name.version}), json!(stored))
        });
        for (key, value) in versions.chain([(json!({"keytype": "MODE"}), json!({"mode": IMPORT}))]) {
            // The target has accepted the same record, and checks every request again.
            let _ = state.apply(key.to_string().as_bytes(), Some(value.to_string().as_bytes()));
        }
        for (key, value) in &target.retired_ids {
            let _ = state.apply(key.as_bytes(), Some(value.as_bytes()));
        }
        Self { state, warnings: Vec::new() }
    }

    /// Returns whether the request changed anything, or why it was refused.
    fn request(&mut self, method: &str, path: &str, body: &Value) -> Result<bool, String> {
        let refusal = |response: Response| {
            let body: Value = serde_json::from_str(&response.body).unwrap_or_default();
            body["message"].as_str().map_or(response.body, str::to_owned)
        };
        let (id, body) = (&body["id"], body.to_string());
        let request = Request::parse(HttpRequest {
            method,
            path,
            query: "",
            content_type: None,
            body: body.as_bytes(),
        })
        .map_err(refusal)?;
        let decision =
            decide(&self.state, &request, &Context { rights: &Unrestricted, now_ms: 0, cluster_id: "" });
        if decision.response.status != 200 {
            return Err(refusal(decision.response));
        }
        let receipt: Value = serde_json::from_str(&decision.response.body).unwrap_or_default();
        let warnings = receipt["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str);
        self.warnings.extend(warnings.map(|warning| format!("id {id}: {warning}")));
        for record in &decision.records {
            self.state.apply(&record.key, record.value.as_deref()).map_err(|skipped| skipped.to_string())?;
        }
        Ok(!decision.records.is_empty())
    }
}

pub(super) fn is_valid_subject(name: &str) -> bool {
    let path = &path("/mode", Some(name));
    Request::parse(HttpRequest { method: "GET", path, query: "", content_type: None, body: b"" }).is_ok()
}

/// Ids do not give this order: they may have been assigned by an earlier import.
fn references_first(source: &Snapshot) -> Vec<(&SubjectVersion, &StoredVersion)> {
    let (mut ordered, mut seen) = (Vec::new(), BTreeSet::new());
    let mut stack: Vec<_> = source.versions.iter().rev().map(|entry| (entry, false)).collect();
    while let Some((entry @ (name, stored), is_expanded)) = stack.pop() {
        if is_expanded {
            ordered.push(entry);
        } else if seen.insert(name) {
            stack.push((entry, true));
            stack.extend(
                references(stored).filter_map(|name| Some((source.versions.get_key_value(&name)?, false))),
            );
        }
    }
    ordered
}

pub(super) fn references(stored: &StoredVersion) -> impl Iterator<Item = SubjectVersion> {
    stored.version.definition.references.iter().map(|reference| SubjectVersion {
        subject: qualify(&reference.subject, &stored.version.subject),
        version: reference.version,
    })
}

fn is_same(source: &StoredVersion, target: &StoredVersion) -> bool {
    source.version == target.version
        && source.deleted == target.deleted
        && (source.guid.is_none() || source.guid == target.guid)
}

fn path(resource: &str, subject: Option<&str>) -> String {
    let mut path = resource.to_owned();
    if let Some(subject) = subject {
        path.push('/');
        path.extend(subject.bytes().map(|byte| format!("%{byte:02X}")));
    }
    path
}

/// A scope as messages name it.
pub fn describe(scope: &Scope) -> String {
    scope.as_ref().map_or_else(|| "the registry".to_owned(), |subject| format!("subject '{subject}'"))
}
