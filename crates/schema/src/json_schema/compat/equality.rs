//! Finds the subschemas that did not change. They are compatible even if their keywords cannot be compared.

use std::collections::BTreeMap;

use crate::json_schema::{
    budget::{Abort, Budget},
    graph::{Graph, Keyword, NodeId, Rule},
};

type Pair = [NodeId; 2];

pub(super) struct Equality<'a> {
    graphs: [&'a Graph; 2],
    known: BTreeMap<Pair, bool>,
}

impl<'a> Equality<'a> {
    pub(super) fn new(graphs: [&'a Graph; 2]) -> Self {
        Self { graphs, known: BTreeMap::new() }
    }

    /// Visits each reachable pair once, then spreads the differences back to the pairs that lead to them.
    pub(super) fn holds(&mut self, start: Pair, budget: &mut Budget) -> Result<bool, Abort> {
        let (mut pending, mut different) = (vec![start], Vec::new());
        let mut parents = BTreeMap::<Pair, Vec<Pair>>::new();
        while let Some(pair) = pending.pop() {
            budget.spend(1)?;
            if let Some(equal) = self.known.get(&pair) {
                different.extend((!equal).then_some(pair));
                continue;
            }
            self.known.insert(pair, true);
            let Some(children) = self.children(pair, budget)? else {
                different.push(pair);
                continue;
            };
            for child in children {
                parents.entry(child).or_default().push(pair);
                pending.push(child);
            }
        }
        while let Some(pair) = different.pop() {
            self.known.insert(pair, false);
            different.extend(parents.remove(&pair).unwrap_or_default());
        }
        Ok(self.known[&start])
    }

    /// The pairs that must be equal too, or `None` if the nodes themselves differ.
    fn children(&self, [left, right]: Pair, budget: &mut Budget) -> Result<Option<Vec<Pair>>, Abort> {
        budget.spend(12)?;
        let (ours, theirs) = (&self.graphs[0].nodes[left].rules, &self.graphs[1].nodes[right].rules);
        if alias(ours).is_some() || alias(theirs).is_some() {
            return Ok(Some(vec![[alias(ours).unwrap_or(left), alias(theirs).unwrap_or(right)]]));
        }
        let mut children = Vec::new();
        for (ours, theirs) in ours.iter().zip(theirs) {
            budget.spend(ours.weight.min(theirs.weight))?;
            if ours.schemas.len() != theirs.schemas.len() || ours.keyword != theirs.keyword {
                return Ok(None);
            }
            children.extend(ours.schemas.iter().zip(&theirs.schemas).map(|(left, right)| [*left, *right]));
        }
        Ok((ours.len() == theirs.len()).then_some(children))
    }
}

/// The target of a node that is only a `$ref`.
pub(super) fn alias(rules: &[Rule]) -> Option<NodeId> {
    if let [Rule { keyword: Keyword::Ref, schemas, .. }] = rules { Some(schemas[0]) } else { None }
}
