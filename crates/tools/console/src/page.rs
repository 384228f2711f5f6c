//! One page of a list.

use std::ops::Range;

use serde::Deserialize;
use serde_json::{Value, json};

const ROWS_DEFAULT: usize = 50;
/// The most rows of one page, and of any list inside a response.
pub(crate) const ROWS_MAX: usize = 500;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Paging {
    q: String,
    offset: usize,
    limit: Option<usize>,
    desc: bool,
}

impl Paging {
    /// A test for names: whether one has the text that is looked for, in any case.
    pub(crate) fn matcher(&self) -> impl Fn(&str) -> bool + Send + use<> {
        let wanted = self.q.trim().to_lowercase();
        move |name| wanted.is_empty() || name.to_lowercase().contains(&wanted)
    }

    /// For another list of the same response, which has its own offset.
    pub(crate) fn at(&self, offset: Option<usize>) -> Self {
        Self { q: self.q.clone(), offset: offset.unwrap_or(0), ..*self }
    }

    pub(crate) fn limit(&self) -> usize {
        self.limit.unwrap_or(ROWS_DEFAULT).clamp(1, ROWS_MAX)
    }

    /// The positions of the page's rows in the whole list.
    pub(crate) fn range(&self) -> Range<usize> {
        self.offset..self.offset.saturating_add(self.limit())
    }

    /// The page of a list that is in ascending order, and the length of that list.
    pub(crate) fn select<T>(&self, mut all: Vec<T>) -> (Vec<T>, usize) {
        if self.desc {
            all.reverse();
        }
        let total = all.len();
        (all.into_iter().skip(self.offset).take(self.limit()).collect(), total)
    }

    pub(crate) fn json(&self, rows: impl IntoIterator<Item = Value>, total: usize) -> Value {
        json!({"rows": rows.into_iter().collect::<Value>(), "total": total, "offset": self.offset})
    }

    /// The page of those of `all` whose name matches.
    pub(crate) fn of<T>(
        &self,
        mut all: Vec<T>,
        name: impl Fn(&T) -> &str,
        row: impl Fn(&T) -> Value,
    ) -> Value {
        let matches = self.matcher();
        all.retain(|one| matches(name(one)));
        let (page, total) = self.select(all);
        self.json(page.iter().map(row), total)
    }
}

/// The fields of two JSON objects in one.
pub(crate) fn merged(mut first: Value, second: Value) -> Value {
    if let (Value::Object(first), Value::Object(second)) = (&mut first, second) {
        first.extend(second);
    }
    first
}

/// `None` for the empty text, by which gRPC says "none".
pub(crate) fn given(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}
