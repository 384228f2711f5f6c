//! Rewrites `unevaluatedProperties` as `additionalProperties`, which a comparison can judge, where the two mean the same.

use std::{collections::BTreeSet, sync::Arc};

use crate::json_schema::{
    budget::Budget,
    graph::{ANYTHING, Keyword, Node, NodeId, Rule, Types},
};

const STEPS_MAX: usize = 1_000_000;

pub(super) fn list_evaluated_properties(nodes: &mut [Node]) {
    let mut budget = Budget(STEPS_MAX);
    for id in 0..nodes.len() {
        let Some(at) = nodes[id].rules.iter().position(is_unevaluated) else { continue };
        if let Some(rule) = as_properties(nodes, id, nodes[id].rules[at].schemas[0], &mut budget) {
            nodes[id].rules[at] = rule;
        }
    }
}

fn is_unevaluated(rule: &Rule) -> bool {
    rule.keyword == Keyword::Unevaluated(Types::OBJECT)
}

/// `None` if it depends on the value which properties are evaluated, or if all are.
fn as_properties(nodes: &[Node], root: NodeId, others: NodeId, budget: &mut Budget) -> Option<Rule> {
    let (mut names, mut patterns) = (BTreeSet::new(), Vec::new());
    let (mut pending, mut seen) = (vec![root], BTreeSet::new());
    while let Some(id) = pending.pop() {
        if !seen.insert(id) {
            continue;
        }
        for rule in &nodes[id].rules {
            budget.spend(rule.weight).ok()?;
            match &rule.keyword {
                Keyword::Ref | Keyword::AllOf => pending.extend(&rule.schemas),
                Keyword::AnyOf | Keyword::OneOf | Keyword::If | Keyword::DependentSchema(_) => return None,
                _ if is_unevaluated(rule) && id != root => return None,
                _ if let Some(properties) = rule.properties() => {
                    if properties.additional().is_some() {
                        return None;
                    }
                    names.extend(properties.names);
                    patterns.extend(rule.patterns().iter().map(Arc::clone));
                }
                _ => {}
            }
        }
    }
    let mut schemas = vec![ANYTHING; names.len() + patterns.len()];
    schemas.push(others);
    Some(Rule::new(Keyword::Properties { names: names.into_iter().cloned().collect(), patterns }, schemas))
}
