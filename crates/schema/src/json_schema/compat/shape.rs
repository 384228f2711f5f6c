//! All rules that apply to one value, gathered through `$ref` and `allOf`.

use std::collections::BTreeSet;

use crate::json_schema::{
    budget::{Abort, Budget},
    graph::{Graph, Keyword, NodeId, Properties, Rule, Types},
};

#[derive(Clone)]
pub(super) struct Shape<'a> {
    pub(super) rules: Vec<&'a Rule>,
    /// No value has another type.
    pub(super) types: Types,
    pub(super) has_default: bool,
    /// The unions for which no alternative has been chosen.
    pub(super) unions: Vec<&'a Rule>,
    /// The index of the alternative that was chosen last.
    pub(super) alternative: usize,
    graph: &'a Graph,
    nodes: BTreeSet<NodeId>,
}

impl<'a> Shape<'a> {
    pub(super) fn new(graph: &'a Graph, ids: &[NodeId], budget: &mut Budget) -> Result<Self, Abort> {
        Self {
            rules: Vec::new(),
            types: Types::ALL,
            has_default: false,
            unions: Vec::new(),
            alternative: 0,
            graph,
            nodes: BTreeSet::new(),
        }
        .with(ids, budget)
    }

    /// The values that also satisfy `ids`.
    pub(super) fn with(&self, ids: &[NodeId], budget: &mut Budget) -> Result<Self, Abort> {
        budget.spend(4 + self.nodes.len() + self.rules.len())?;
        let (mut shape, mut pending) = (self.clone(), ids.to_vec());
        while let Some(id) = pending.pop() {
            let node = &self.graph.nodes[id];
            budget.spend(1 + node.rules.len())?;
            if !shape.nodes.insert(id) {
                continue;
            }
            shape.has_default |= node.has_default;
            for rule in &node.rules {
                match &rule.keyword {
                    Keyword::Ref | Keyword::AllOf => {
                        pending.extend(rule.schemas.iter().rev());
                        continue;
                    }
                    Keyword::Type(types) => shape.types = shape.types & *types,
                    Keyword::Enum(values) => {
                        budget.spend(values.len() / 16)?;
                        shape.types =
                            shape.types & values.iter().fold(Types::NONE, |all, one| all | one.json_type());
                    }
                    Keyword::AnyOf | Keyword::OneOf => shape.unions.push(rule),
                    _ => {}
                }
                shape.rules.push(rule);
            }
        }
        Ok(shape)
    }

    pub(super) fn only(&self, types: Types, budget: &mut Budget) -> Result<Self, Abort> {
        Ok(Self { types: self.types & types, ..self.with(&[], budget)? })
    }

    pub(super) fn keywords(&self) -> impl Iterator<Item = &'a Keyword> {
        self.rules.iter().map(|rule| &rule.keyword)
    }

    pub(super) fn having(&self, keyword: &Keyword) -> impl Iterator<Item = &'a Rule> {
        self.rules.iter().copied().filter(move |rule| rule.keyword == *keyword)
    }

    pub(super) fn properties(&self) -> impl Iterator<Item = Properties<'a>> {
        self.rules.iter().filter_map(|rule| rule.properties())
    }

    /// The subschemas that apply to a property.
    pub(super) fn property(&self, name: &str, budget: &mut Budget) -> Result<Vec<NodeId>, Abort> {
        budget.spend(self.rules.len())?;
        let mut ids = Vec::new();
        for properties in self.properties() {
            ids.extend(properties.applicable(name, budget)?);
        }
        Ok(ids)
    }

    pub(super) fn forbids(&self, name: &str, budget: &mut Budget) -> Result<bool, Abort> {
        Ok(Self::new(self.graph, &self.property(name, budget)?, budget)?.types == Types::NONE)
    }
}
