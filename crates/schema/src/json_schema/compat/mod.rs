//! Proves that the reader accepts every value of the writer, one rule of the reader at a time. What is not proved is reported.
//!
//! Two exceptions follow Confluent's documented rules: a required property with a default may be missing, and the
//! alternatives of a `oneOf` are assumed not to overlap.

mod arrays;
mod equality;
mod logic;
mod objects;
mod scalars;
mod shape;

use std::{collections::BTreeMap, mem};

use self::{equality::Equality, shape::Shape};
use crate::{
    format::{Error, Incompatibility, Sides, limits::INCOMPATIBILITIES_MAX},
    json_schema::{
        budget::{Abort, Budget},
        graph::{ANYTHING, Graph, Keyword, NodeId, Rule, Types},
        value::shorten,
    },
};

const STEPS_MAX: usize = 10_000_000;
const NESTING_MAX: usize = 160;
/// Definitions that refer to each other form paths far longer than the stack allows.
const POSTPONE_AT_NESTING: usize = 32;

pub(crate) fn incompatibilities(reader: &Graph, writer: &Graph, sides: Sides<'_>) -> Vec<Incompatibility> {
    let mut comparison = Comparison {
        reader,
        writer,
        sides,
        reversed: false,
        budget: Budget(STEPS_MAX),
        nesting: 0,
        equality: Equality::new([reader, writer]),
        verdicts: BTreeMap::new(),
        proved: Vec::new(),
        postponed: Vec::new(),
    };
    comparison.run((false, reader.root, vec![writer.root])).unwrap_or_else(|abort| {
        let kind = if matches!(abort, Abort::Pattern(_)) {
            "KEYWORD_NOT_COMPARABLE"
        } else {
            "COMPARISON_LIMIT_EXCEEDED"
        };
        finding(kind, format!("cannot compare {} with {}: {abort}", sides.reader, sides.writer))
    })
}

/// Paths are relative to the value being compared.
type Findings = Vec<Incompatibility>;
type Compared = Result<Findings, Abort>;
/// Whether the sides are reversed, the reader's node, and the writer's nodes.
type Question = (bool, NodeId, Vec<NodeId>);

enum Verdict {
    /// A recursive schema that returns to this question assumes that it is compatible.
    Open {
        assumed: bool,
    },
    Decided(Findings),
}

struct Comparison<'a> {
    reader: &'a Graph,
    writer: &'a Graph,
    sides: Sides<'a>,
    /// Below `not`, the graphs change places.
    reversed: bool,
    budget: Budget,
    nesting: usize,
    equality: Equality<'a>,
    verdicts: BTreeMap<Question, Verdict>,
    /// The compatible verdicts in order, to withdraw those that relied on a wrong assumption.
    proved: Vec<Question>,
    /// Assumed to be compatible until the stack has unwound.
    postponed: Vec<Question>,
}

impl<'a> Comparison<'a> {
    /// Starts again whenever a postponed question fails. Failures are remembered, so each round gets further.
    fn run(&mut self, root: Question) -> Compared {
        self.postponed.push(root.clone());
        while let Some(question) = self.postponed.pop() {
            let (reversed, reader, writers) = &question;
            if *reversed != self.reversed {
                self.reverse();
            }
            let found = self.nodes(*reader, writers)?;
            if !found.is_empty() {
                if question == root {
                    return Ok(found);
                }
                self.withdraw(0);
                self.postponed = vec![root.clone()];
            }
        }
        Ok(Vec::new())
    }

    /// Compares `reader` with the values that satisfy all of `writers`.
    fn nodes(&mut self, reader: NodeId, writers: &[NodeId]) -> Compared {
        self.budget.spend(8 + writers.len())?;
        if reader == ANYTHING || matches!(writers, [writer] if self.equal(reader, *writer)?) {
            return Ok(Vec::new());
        }
        let question = self.question(reader, writers)?;
        let found = match self.verdicts.get_mut(&question) {
            Some(Verdict::Decided(found)) => found.clone(),
            Some(Verdict::Open { assumed }) => {
                *assumed = true;
                Vec::new()
            }
            None if self.nesting >= POSTPONE_AT_NESTING => {
                self.postponed.push(question);
                Vec::new()
            }
            None => {
                self.verdicts.insert(question.clone(), Verdict::Open { assumed: false });
                let since = self.proved.len();
                let writer = Shape::new(self.writer, writers, &mut self.budget)?;
                let found = self.node(reader, &writer)?;
                self.decide(question, since, &found);
                found
            }
        };
        self.budget.spend(found.iter().map(|one| (one.path.len() + one.message.len()) / 8).sum())?;
        Ok(found)
    }

    /// All references to one definition share a verdict.
    fn question(&mut self, reader: NodeId, writers: &[NodeId]) -> Result<Question, Abort> {
        let mut target = |graph: &Graph, mut id: NodeId| {
            while let Some(next) = equality::alias(&graph.nodes[id].rules) {
                self.budget.spend(1)?;
                id = next;
            }
            Ok(id)
        };
        let writers = writers.iter().map(|id| target(self.writer, *id)).collect::<Result<_, Abort>>()?;
        Ok((self.reversed, target(self.reader, reader)?, writers))
    }

    fn decide(&mut self, question: Question, since: usize, found: &[Incompatibility]) {
        let before = self.verdicts.insert(question.clone(), Verdict::Decided(found.to_vec()));
        if found.is_empty() {
            self.proved.push(question);
        } else if matches!(before, Some(Verdict::Open { assumed: true })) {
            self.withdraw(since);
        }
    }

    fn withdraw(&mut self, since: usize) {
        for doubtful in self.proved.drain(since..) {
            self.verdicts.remove(&doubtful);
        }
    }

    fn node(&mut self, reader: NodeId, writer: &Shape<'a>) -> Compared {
        let reader = Shape::new(self.reader, &[reader], &mut self.budget)?;
        let mut found = Vec::new();
        for rule in &reader.rules {
            let more = self.rule(rule, &reader, writer)?;
            // After a change of type, the other keywords would only add noise.
            let last = !more.is_empty() && matches!(rule.keyword, Keyword::Type(_));
            append(&mut found, more, "");
            if last {
                break;
            }
        }
        Ok(found)
    }

    fn rule(&mut self, rule: &'a Rule, reader: &Shape<'a>, writer: &Shape<'a>) -> Compared {
        if !rule.keyword.constrains().overlaps(writer.types) || self.unchanged(rule, writer)? {
            return Ok(Vec::new());
        }
        if self.nesting == NESTING_MAX {
            return Err(Abort::Depth);
        }
        self.nesting += 1;
        let mut found = self.keyword(rule, reader, writer)?;
        if !found.is_empty() {
            found = self.by_cases(rule, reader, writer, found)?;
        }
        self.nesting -= 1;
        Ok(found)
    }

    fn keyword(&mut self, rule: &'a Rule, reader: &Shape<'a>, writer: &Shape<'a>) -> Compared {
        match &rule.keyword {
            Keyword::Type(types) => Ok(self.types(*types, writer.types)),
            Keyword::Enum(_)
            | Keyword::Bound { .. }
            | Keyword::MultipleOf(_)
            | Keyword::Size { .. }
            | Keyword::Pattern(_)
            | Keyword::UniqueItems => Ok(self.constraint(&rule.keyword, writer)),
            Keyword::Items { tuple } => self.items(rule, *tuple, writer),
            Keyword::Contains { min, max, .. } => self.contains(rule, *min, *max, writer),
            Keyword::Required { when, names } => self.required(when.as_ref(), names, reader, writer),
            Keyword::Properties { .. } => self.properties(rule.properties().unwrap_or_default(), writer),
            Keyword::PropertyNames => self.property_names(rule, writer),
            Keyword::DependentSchema(name) => self.dependent_schema(rule, name, writer),
            Keyword::AnyOf | Keyword::OneOf => self.union(rule, writer),
            Keyword::Not => self.negation(rule, writer),
            Keyword::If => self.condition(rule, writer),
            Keyword::Unevaluated(_) if rule.schemas[0] == ANYTHING => Ok(Vec::new()),
            Keyword::Unevaluated(_) | Keyword::Ref | Keyword::AllOf => Ok(self.not_comparable(rule)),
        }
    }

    /// Also pays for one pass over the rule and the writer's rules.
    fn unchanged(&mut self, rule: &Rule, writer: &Shape<'a>) -> Result<bool, Abort> {
        self.budget
            .spend(rule.weight + writer.rules.iter().map(|one| one.weight.min(rule.weight)).sum::<usize>())?;
        'rules: for theirs in
            writer.having(&rule.keyword).filter(|one| one.schemas.len() == rule.schemas.len())
        {
            for (ours, theirs) in rule.schemas.iter().zip(&theirs.schemas) {
                if !self.equal(*ours, *theirs)? {
                    continue 'rules;
                }
            }
            return Ok(true);
        }
        Ok(false)
    }

    fn equal(&mut self, reader: NodeId, writer: NodeId) -> Result<bool, Abort> {
        self.equality.holds(if self.reversed { [writer, reader] } else { [reader, writer] }, &mut self.budget)
    }

    fn reverse(&mut self) {
        mem::swap(&mut self.reader, &mut self.writer);
        self.reversed = !self.reversed;
    }

    fn reader_types(&mut self, id: NodeId) -> Result<Types, Abort> {
        Ok(Shape::new(self.reader, &[id], &mut self.budget)?.types)
    }

    fn writes_anything(&mut self, ids: &[NodeId]) -> Result<bool, Abort> {
        Ok(Shape::new(self.writer, ids, &mut self.budget)?.rules.is_empty())
    }

    fn not_comparable(&self, rule: &Rule) -> Findings {
        let (Sides { reader, writer }, keyword) = (self.sides, &rule.keyword);
        finding(
            "KEYWORD_NOT_COMPARABLE",
            format!(
                "{keyword} in {reader} may reject values that {writer} allows; keep the subschema with this keyword the same in both"
            ),
        )
    }
}

fn finding(kind: &'static str, message: String) -> Findings {
    vec![Incompatibility { kind, path: String::new(), message }]
}

/// Adds the findings for `field`, or for the same value if it is empty.
fn append(found: &mut Findings, more: Findings, field: &str) {
    for mut one in more.into_iter().take(INCOMPATIBILITIES_MAX - found.len()) {
        if !field.is_empty() {
            one.path = Error { path: one.path, message: String::new() }.within(shorten(field)).path;
        }
        if !found.contains(&one) {
            found.push(one);
        }
    }
}
