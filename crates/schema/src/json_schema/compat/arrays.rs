//! Arrays and tuples.

use super::{Compared, Comparison, Findings, Shape, append, finding};
use crate::{
    format::Sides,
    json_schema::graph::{End, Keyword, NOTHING, Rule, Types},
};

impl<'a> Comparison<'a> {
    pub(super) fn items(&mut self, rule: &Rule, tuple: usize, writer: &Shape<'a>) -> Compared {
        let (mut written, mut length_max) = (0, usize::MAX);
        for keyword in writer.keywords() {
            match keyword {
                Keyword::Items { tuple } => written = written.max(*tuple),
                Keyword::Size { of: Types::ARRAY, end: End::Max, limit } => {
                    length_max = length_max.min(*limit)
                }
                _ => {}
            }
        }
        // The position after both tuples stands for all further items.
        let rest = tuple.max(written);
        let mut found = Vec::new();
        for index in (0..=rest).take(length_max) {
            self.budget.spend(writer.rules.len())?;
            let Some(ours) = rule.item(index) else { break };
            let theirs: Vec<_> = writer.rules.iter().filter_map(|one| one.item(index)).collect();
            let mut more = self.nodes(ours, &theirs)?;
            if more.is_empty() {
                continue;
            }
            if ours == NOTHING {
                more = self.item_forbidden(index < written);
            } else if (written..tuple).contains(&index) && self.writes_anything(&theirs)? {
                more = self.item_added();
            }
            append(&mut found, more, &if index == rest { "[]".to_owned() } else { format!("[{index}]") });
        }
        Ok(found)
    }

    fn item_forbidden(&self, declared: bool) -> Findings {
        let Sides { reader, writer } = self.sides;
        let kind =
            if declared { "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL" } else { "ADDITIONAL_ITEMS_REMOVED" };
        finding(kind, format!("{writer} allows an item here, but {reader} does not; allow it in both"))
    }

    fn item_added(&self) -> Findings {
        let Sides { reader, writer } = self.sides;
        finding(
            "ITEM_ADDED_TO_OPEN_CONTENT_MODEL",
            format!(
                "{reader} constrains this item, but {writer} allows any value here; only a tuple that forbids additional items can grow"
            ),
        )
    }

    pub(super) fn contains(&mut self, rule: &Rule, min: usize, max: usize, writer: &Shape<'a>) -> Compared {
        for theirs in &writer.rules {
            if matches!(theirs.keyword, Keyword::Contains { min: least, max: most, .. } if least >= min && most <= max)
            {
                // A wider subschema matches more items, which can exceed a maximum.
                let holds = if max == usize::MAX {
                    self.nodes(rule.schemas[0], &theirs.schemas)?.is_empty()
                } else {
                    self.equal(rule.schemas[0], theirs.schemas[0])?
                };
                if holds {
                    return Ok(Vec::new());
                }
            }
        }
        Ok(self.not_comparable(rule))
    }
}
