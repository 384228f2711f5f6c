//! The states of the contexts, inside that of the default context.

use super::State;
use crate::{Reference, subjects::Subject};

impl State {
    /// This state, and then those of the other contexts. They are only for reading subjects and schemas.
    pub(crate) fn contexts(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(self.contexts.values())
    }

    /// The state of a context, with what it shares with the whole registry.
    pub(crate) fn context(&self, prefix: &str) -> Self {
        if prefix.is_empty() {
            return self.clone();
        }
        let own = self.contexts.get(prefix).cloned();
        self.share_with(own.unwrap_or_else(|| Self { prefix: prefix.into(), ..Self::default() }))
    }

    pub(super) fn change_context<T>(&mut self, prefix: &str, change: impl FnOnce(&mut Self) -> T) -> T {
        if prefix.is_empty() {
            return change(self);
        }
        let mut context = self.context(prefix);
        // Or every change would copy what it touches.
        self.contexts.remove(prefix);
        let result = change(&mut context);
        (self.highest_id, self.last_sequence) = (context.highest_id, context.last_sequence);
        self.contexts.insert(context.prefix.clone(), context);
        result
    }

    fn share_with(&self, context: Self) -> Self {
        Self {
            highest_id: self.highest_id,
            stored_highest_id: self.stored_highest_id,
            is_own: self.is_own,
            last_sequence: self.last_sequence,
            global_config: self.config(None).cloned(),
            global_mode: self.mode(None),
            ..context
        }
    }

    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// A subject as it is named outside its context.
    pub(crate) fn qualified(&self, subject: &str) -> String {
        [&self.prefix, subject].concat()
    }

    /// The subject that a reference names. One of another context keeps its prefix, and so is not found.
    pub(crate) fn target(&self, reference: &Reference) -> Subject {
        reference.subject.strip_prefix(&*self.prefix).unwrap_or(&reference.subject).into()
    }
}
