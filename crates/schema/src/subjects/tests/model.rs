//! Instances that race, restart from a compacted log and meet foreign records, compared with a plain model.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

#[derive(Clone, Copy, Debug)]
enum Action {
    Register,
    Import,
    DeleteVersion { permanent: bool },
    DeleteSubject { permanent: bool },
    ForeignRecord { has_our_key: bool },
}

#[derive(Clone, Debug)]
struct Step {
    action: Action,
    instance: usize,
    subject: String,
    version: i32,
    id: i32,
    schema: String,
    /// Chooses the records that compaction removes before the instance restarts.
    restart: Option<u64>,
}

#[derive(Default)]
struct Model {
    /// Every id that was ever given out.
    ids: BTreeMap<i32, String>,
    /// The id, and whether the version is soft-deleted.
    versions: BTreeMap<(String, i32), (i32, bool)>,
}

impl Model {
    /// Returns whether the step succeeds.
    fn run(&mut self, step: &Step) -> bool {
        let key = (step.subject.clone(), step.version);
        let mut own = self.versions.clone();
        own.retain(|(subject, _), _| *subject == step.subject);
        match step.action {
            Action::Register if own.values().any(|(id, deleted)| !deleted && self.ids[id] == step.schema) => {
                true
            }
            Action::Register => {
                let known =
                    self.versions.values().map(|(id, _)| *id).filter(|id| self.ids[id] == step.schema).min();
                let id = known.unwrap_or_else(|| self.ids.keys().max().unwrap_or(&0) + 1);
                self.put(step, own.keys().map(|key| key.1).max().unwrap_or(0) + 1, id)
            }
            Action::Import if own.get(&key).is_some_and(|(id, _)| *id != step.id) => false,
            Action::Import | Action::ForeignRecord { .. } => self.put(step, step.version, step.id),
            Action::DeleteVersion { permanent } | Action::DeleteSubject { permanent } => {
                own.retain(|other, _| *other == key || matches!(step.action, Action::DeleteSubject { .. }));
                let is_allowed = !own.is_empty() && own.values().all(|(_, deleted)| *deleted) == permanent;
                for (key, (id, _)) in own.into_iter().filter(|_| is_allowed) {
                    _ = if permanent {
                        self.versions.remove(&key)
                    } else {
                        self.versions.insert(key, (id, true))
                    };
                }
                is_allowed
            }
        }
    }

    fn put(&mut self, step: &Step, version: i32, id: i32) -> bool {
        let is_free = *self.ids.entry(id).or_insert_with(|| step.schema.clone()) == step.schema;
        if is_free {
            self.versions.insert((step.subject.clone(), version), (id, false));
        }
        is_free
    }

    fn check(&self, export: &Export) {
        assert_eq!(export.highest_id, self.ids.keys().copied().max().unwrap_or(0));
        assert!(export.versions.iter().all(|one| self.ids[&one.id] == one.schema));
        let versions =
            export.versions.iter().map(|one| ((one.subject.clone(), one.version), (one.id, one.deleted)));
        assert_eq!(BTreeMap::from_iter(versions), self.versions);
    }
}

#[derive(Default)]
struct Instance {
    state: State,
    position: usize,
}

impl Instance {
    fn catch_up(&mut self, log: &[Record]) {
        log[self.position..]
            .iter()
            .for_each(|record| _ = self.state.apply(&record.key, record.value.as_deref()));
        self.position = log.len();
    }

    /// Decides on what it has read, and again if another instance has written since.
    fn call(&mut self, log: &mut Vec<Record>, line: &str, body: &Value) -> bool {
        let decision = decision(&self.state, &Unrestricted, line, body);
        if self.position < log.len() {
            self.catch_up(log);
            return self.call(log, line, body);
        }
        log.extend(decision.records);
        self.catch_up(log);
        decision.response.status == 200
    }

    fn run(&mut self, log: &mut Vec<Record>, step: &Step) -> bool {
        let Step { subject, version, id, schema, .. } = step;
        let register = format!("POST /subjects/{subject}/versions");
        match step.action {
            Action::Register => self.call(log, &register, &json!({"schema": schema})),
            Action::Import => {
                assert!(self.call(log, "PUT /mode?force=true", &json!({"mode": "IMPORT"})));
                let succeeded =
                    self.call(log, &register, &json!({"schema": schema, "id": id, "version": version}));
                assert!(self.call(log, "DELETE /mode", &Value::Null));
                succeeded
            }
            Action::DeleteVersion { permanent } => self.call(
                log,
                &format!("DELETE /subjects/{subject}/versions/{version}?permanent={permanent}"),
                &Value::Null,
            ),
            Action::DeleteSubject { permanent } => {
                self.call(log, &format!("DELETE /subjects/{subject}?permanent={permanent}"), &Value::Null)
            }
            Action::ForeignRecord { has_our_key } => {
                let mut record = foreign_version(subject, *version, *id, schema);
                if has_our_key {
                    record.key = Record::new(
                        "",
                        &state::record::RecordKey::Version(subject.as_str().into(), *version),
                        &(),
                    )
                    .key;
                }
                self.catch_up(log);
                let succeeded = self.state.apply(&record.key, record.value.as_deref()).is_ok();
                self.position += 1;
                log.push(record);
                log.extend(self.state.repairs());
                self.catch_up(log);
                succeeded
            }
        }
    }
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let action = prop_oneof![
        Just(Action::Register),
        Just(Action::Import),
        any::<bool>().prop_map(|permanent| Action::DeleteVersion { permanent }),
        any::<bool>().prop_map(|permanent| Action::DeleteSubject { permanent }),
        any::<bool>().prop_map(|has_our_key| Action::ForeignRecord { has_our_key }),
    ];
    let restart = prop::option::weighted(0.2, prop_oneof![Just(u64::MAX), any::<u64>()]);
    let step = (action, 0..3_usize, 0..2, 1..4, 1..6, 0..4, restart).prop_map(
        |(action, instance, subject, version, id, schema, restart)| Step {
            action,
            instance,
            subject: format!("s{subject}"),
            version,
            id,
            schema: fixed(&format!("N{schema}")),
            restart,
        },
    );
    prop::collection::vec(step, 1..50)
}

fn check(steps: &[Step]) {
    let (mut model, mut log) = (Model::default(), Vec::new());
    let mut instances: [Instance; 3] = Default::default();
    instances[0].call(&mut log, "PUT /config", &json!({"compatibility": "NONE"}));
    for step in steps {
        let instance = &mut instances[step.instance];
        assert_eq!(instance.run(&mut log, step), model.run(step), "{step:?}");
        let export = instance.state.export();
        model.check(&export);
        if let Some(mut bits) = step.restart {
            instance.state = load(&compact(&log, || {
                bits = bits.rotate_left(1);
                bits & 1 == 1
            }));
            assert_eq!(instance.state.export(), export);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]
    #[test]
    fn instances_agree_with_the_model(steps in steps()) {
        check(&steps);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]
    #[test]
    fn long_instances_agree_with_the_model(steps in steps()) {
        check(&steps);
    }
}
