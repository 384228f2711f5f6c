//! Builds the [`Graph`] from a queue, so that chains of references need no stack.
//!
//! A subschema is compiled once for each dynamic scope in which it is reached. That makes `$dynamicRef` an ordinary reference.

mod closed;
mod index;
mod keywords;

use std::{collections::BTreeMap, sync::Arc};

use self::{
    index::{Index, Place},
    keywords::NodeBuilder,
};
use crate::{
    format::{Error, Source},
    json_schema::{
        budget::Budget,
        graph::{ANYTHING, Graph, Keyword, NOTHING, Node, NodeId, Rule, Types},
        pattern::{PATTERNS_BYTES_MAX, Pattern},
        value::Value,
    },
};

const SUBSCHEMAS_MAX: usize = 200_000;
const DYNAMIC_STEPS_MAX: usize = 2_000_000;

/// `documents` has the references by name, then the schema itself.
pub(crate) fn compile(documents: &[(&str, Value)], references: &[Source<'_>]) -> Result<Graph, Error> {
    let nothing = Node { rules: vec![Rule::new(Keyword::Type(Types::NONE), Vec::new())], has_default: false };
    let mut compiler = Compiler {
        documents,
        index: Index::new(documents, references)?,
        nodes: vec![Node::default(), nothing],
        ids: BTreeMap::new(),
        queue: Vec::new(),
        definitions: Vec::new(),
        reachable: true,
        scopes: vec![BTreeMap::new()],
        entered: BTreeMap::new(),
        dynamic_budget: Budget(DYNAMIC_STEPS_MAX),
        patterns: BTreeMap::new(),
        pattern_memory: Budget(PATTERNS_BYTES_MAX),
    };
    let root = compiler.enqueue(Place { value: &documents[documents.len() - 1].1, resource: 0 }, 0)?;
    compiler.drain()?;
    // Unused definitions are checked too, since other schemas can refer to them.
    let used = compiler.nodes.len();
    compiler.reachable = false;
    while let Some(place) = compiler.definitions.pop() {
        compiler.enqueue(place, 0)?;
        compiler.drain()?;
    }
    let mut nodes = compiler.nodes;
    nodes.truncate(used);
    nodes.shrink_to_fit();
    check_cycles(&nodes)?;
    closed::list_evaluated_properties(&mut nodes);
    Ok(Graph { nodes, root })
}

struct Compiler<'a> {
    documents: &'a [(&'a str, Value)],
    index: Index<'a>,
    nodes: Vec<Node>,
    /// By the subschema's address and the scope.
    ids: BTreeMap<(usize, usize), NodeId>,
    queue: Vec<(NodeId, Place<'a>, usize)>,
    definitions: Vec<Place<'a>>,
    /// Whether the root uses the subschemas in the queue.
    reachable: bool,
    /// What each dynamic anchor stands for.
    scopes: Vec<BTreeMap<&'a str, Place<'a>>>,
    /// The scope that results when a scope enters a resource.
    entered: BTreeMap<(usize, usize), usize>,
    dynamic_budget: Budget,
    patterns: BTreeMap<&'a str, Arc<Pattern>>,
    pattern_memory: Budget,
}

impl<'a> Compiler<'a> {
    fn drain(&mut self) -> Result<(), Error> {
        while let Some((id, place, scope)) = self.queue.pop() {
            self.nodes[id] = NodeBuilder::new(self, place, scope).build(id)?;
        }
        Ok(())
    }

    fn enqueue(&mut self, place: Place<'a>, scope: usize) -> Result<NodeId, Error> {
        match place.value {
            Value::Bool(false) => return Ok(NOTHING),
            Value::Object(members) if !members.is_empty() => {}
            Value::Bool(true) | Value::Object(_) => return Ok(ANYTHING),
            other => {
                return Err(
                    self.error(place, format!("expected a schema (an object or a boolean), found {other}"))
                );
            }
        }
        let scope = self.enter(scope, place.resource)?;
        let fresh = self.nodes.len();
        let id = *self.ids.entry((place.value.address(), scope)).or_insert(fresh);
        if id == fresh {
            if id > SUBSCHEMAS_MAX {
                return Err(Error::new(format!("the schema has more than {SUBSCHEMAS_MAX} subschemas")));
            }
            if scope != 0 {
                self.spend_dynamic(place.value.weight())?;
            }
            self.nodes.push(Node::default());
            self.queue.push((id, place, scope));
        }
        Ok(id)
    }

    fn enter(&mut self, scope: usize, resource: usize) -> Result<usize, Error> {
        let anchors = &self.index.resources[resource].dynamic_anchors;
        if let Some(known) = self.entered.get(&(scope, resource)).or(anchors.is_empty().then_some(&scope)) {
            return Ok(*known);
        }
        let mut bound = self.scopes[scope].clone();
        for (name, value) in anchors {
            bound.entry(name).or_insert(Place { value, resource });
        }
        self.spend_dynamic(bound.keys().map(|name| 8 + name.len()).sum())?;
        let mut inner = scope;
        if bound.len() > self.scopes[scope].len() {
            inner = self.scopes.len();
            self.scopes.push(bound);
        }
        self.entered.insert((scope, resource), inner);
        Ok(inner)
    }

    fn spend_dynamic(&mut self, steps: usize) -> Result<(), Error> {
        self.dynamic_budget
            .spend(steps)
            .map_err(|_| Error::new("the schema has too many combinations of dynamic anchors"))
    }

    fn error(&self, place: Place<'_>, message: String) -> Error {
        let (name, root) = &self.documents[self.index.resources[place.resource].document];
        let message =
            if name.is_empty() { message } else { format!("in reference '{name:.200}': {message}") };
        root.error_at(place.value.address(), Error::new(message))
    }
}

fn check_cycles(nodes: &[Node]) -> Result<(), Error> {
    let mut reached_from = vec![None; nodes.len()];
    for start in 0..nodes.len() {
        let mut at = start;
        while reached_from[at].is_none() {
            reached_from[at] = Some(start);
            let Some(rule) = nodes[at].rules.iter().find(|rule| rule.keyword == Keyword::Ref) else { break };
            at = rule.schemas[0];
            if reached_from[at] == Some(start) {
                return Err(Error::new("a circular chain of $ref never reaches a schema"));
            }
        }
    }
    Ok(())
}
