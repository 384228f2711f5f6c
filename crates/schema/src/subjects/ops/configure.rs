//! Configurations, modes and the highest id. A subject of `None` stands for the whole context.

use serde_json::json;

use super::{Decision, Handler, scope_name};
use crate::subjects::{
    Access, Subject,
    error::{Error, Result},
    settings::{Config, Mode},
    state::{RetiredId, record::RecordKey},
};

impl Handler<'_> {
    pub(super) fn get_config(&self, subject: Option<&Subject>) -> Result<Decision> {
        self.require(Access::ReadConfig, subject)?;
        let mut config = self.state.effective_config(subject);
        if let Some(name) = self.own_scope(subject) {
            // The level is returned even if it is inherited, because clients fail without one.
            let own = self.state.config(subject).ok_or(Error::NoConfig(name))?;
            (config.normalize, config.group) = (own.normalize, own.group.clone());
        }
        Ok(Decision::json(&config))
    }

    /// The name of a subject or context, if the request is for its own settings only.
    fn own_scope(&self, subject: Option<&Subject>) -> Option<Subject> {
        let name = self.state.qualified(subject.map_or("", |subject| subject));
        (!name.is_empty() && !self.query.default_to_global).then(|| name.into())
    }

    pub(super) fn set_config(&self, subject: Option<&Subject>, update: &Config) -> Result<Decision> {
        self.require(Access::WriteConfig, subject)?;
        self.require_writable(subject)?;
        let old = self.state.config(subject).cloned().unwrap_or_default();
        let new = Config {
            level: update.level.or(old.level),
            normalize: update.normalize.or(old.normalize),
            group: update.group.clone().or(old.group),
            ..old
        };
        self.write(&update.to_update(), |batch| batch.put_config(subject, &new))
    }

    pub(super) fn delete_config(&self, subject: Option<&Subject>) -> Result<Decision> {
        self.require(Access::WriteConfig, subject)?;
        self.require_writable(subject)?;
        if let (Some(name), None) = (subject, self.state.config(subject)) {
            return Err(Error::SubjectNotFound(name.clone()));
        }
        self.write(&self.state.effective_config(subject), |batch| {
            batch.remove(&RecordKey::Config(subject.cloned()))
        })
    }

    pub(super) fn get_mode(&self, subject: Option<&Subject>) -> Result<Decision> {
        self.require(Access::ReadConfig, subject)?;
        let mode = match self.own_scope(subject) {
            Some(name) => self.state.mode(subject).ok_or(Error::NoMode(name))?,
            None => self.state.effective_mode(subject),
        };
        Ok(Decision::json(&json!({"mode": mode})))
    }

    pub(super) fn set_mode(&self, subject: Option<&Subject>, mode: Mode) -> Result<Decision> {
        self.require(Access::WriteConfig, subject)?;
        if mode == Mode::Import {
            self.require(Access::WriteConfig, None)?;
            let is_live = |subject| self.state.latest(subject, false).is_some();
            let has_schemas = subject.map_or_else(|| self.state.subjects("").any(is_live), is_live);
            if has_schemas && !self.query.force && self.state.effective_mode(subject) != Mode::Import {
                let scope = scope_name(subject);
                return Err(Error::NotPermitted(format!(
                    "{scope} already has schemas; add force=true to import into it"
                )));
            }
        }
        self.write(&json!({"mode": mode}), |batch| batch.put_mode(subject, mode))
    }

    pub(super) fn delete_mode(&self, subject: Option<&Subject>) -> Result<Decision> {
        self.require(Access::WriteConfig, subject)?;
        let old = self.state.mode(subject);
        if let (Some(name), None) = (subject, old) {
            return Err(Error::SubjectNotFound(name.clone()));
        }
        self.write(&json!({"mode": old.unwrap_or_default()}), |batch| {
            batch.remove(&RecordKey::Mode(subject.cloned()))
        })
    }

    pub(super) fn get_highest_id(&self) -> Result<Decision> {
        self.require(Access::ReadConfig, None)?;
        Ok(Decision::json(&json!({"id": self.state.highest_id()})))
    }

    pub(super) fn list_retired_ids(&self) -> Result<Decision> {
        self.require(Access::ReadConfig, None)?;
        self.page(self.registry.retired_ids())
    }

    pub(super) fn retire_id(&self, retired: &RetiredId) -> Result<Decision> {
        self.require(Access::WriteConfig, None)?;
        let (id, receipt) = (retired.id, json!({"id": retired.id}));
        let refuse = |problem: &str| {
            Err(Error::NotPermitted(format!("Cannot import permanently deleted id {id}: {problem}")))
        };
        if self.write_mode(None)? != Mode::Import {
            return refuse("the registry is not in IMPORT mode");
        }
        match self.state.agrees_with(retired) {
            None => self.write(&receipt, |batch| batch.retire_id(retired)),
            Some(true) => Ok(Decision::json(&receipt)),
            Some(false) => refuse("it belongs to a different schema in this registry"),
        }
    }

    pub(super) fn raise_highest_id(&self, id: i32) -> Result<Decision> {
        self.require(Access::WriteConfig, None)?;
        self.require_writable(None)?;
        self.write(&json!({"id": self.state.highest_id().max(id)}), |batch| batch.reserve_ids(id))
    }
}
