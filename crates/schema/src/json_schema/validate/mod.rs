//! Checks a value against a [`Graph`], within limits on work and on the stack.

mod mismatch;

use std::collections::BTreeMap;

use self::mismatch::{Detail, Mismatch};
use crate::{
    format::Error,
    json_schema::{
        budget::{Abort, Budget},
        graph::{Graph, Keyword, NodeId, Rule},
        value::Value,
    },
};

/// Small, because a batch can hold thousands of tiny records.
const STEPS_BASE: usize = 10_000;
const STEPS_BASE_MAX: usize = 100_000;
const STEPS_PER_NODE: usize = 8;
const STEPS_PER_BYTE: usize = 200;
/// Only this many bytes get the full rate. One payload cannot be interrupted, so it must end well within a batch's time.
const FIRST_BYTES: usize = 32 << 10;
const STEPS_PER_LATER_BYTE: usize = 10;
const STEPS_MAX: usize = 50_000_000;
const NESTING_MAX: usize = 512;
const REMEMBERED_MAX: usize = 65_536;

/// `bytes` is the size of the value's text.
pub(crate) fn validate(graph: &Graph, value: &Value, bytes: usize) -> Result<(), Error> {
    let base = (STEPS_BASE + STEPS_PER_NODE * graph.nodes.len()).min(STEPS_BASE_MAX);
    let later = bytes.saturating_sub(FIRST_BYTES).saturating_mul(STEPS_PER_LATER_BYTE);
    let mut budget =
        Budget(later.saturating_add(base + bytes.min(FIRST_BYTES) * STEPS_PER_BYTE).min(STEPS_MAX));
    let mut validator = Validator::new(graph, &mut budget, 0);
    match validator.node(graph.root, value, &mut []) {
        Ok(()) => Ok(()),
        Err(Failure::Mismatch(mismatch)) => Err(mismatch.explain(value)),
        Err(Failure::Abort(abort)) => {
            let error = Error::new(format!("cannot be validated: {abort}"));
            Err(value.error_at(validator.current, error))
        }
    }
}

/// The keyword by which one rule rejects a value. `nesting` accounts for the stack that the caller uses.
pub(crate) fn rejection<'g>(
    graph: &'g Graph,
    rule: &'g Rule,
    value: &Value,
    budget: &mut Budget,
    nesting: usize,
) -> Result<Option<&'g Keyword>, Abort> {
    let mut validator = Validator::new(graph, budget, nesting);
    let checked = match rule.keyword {
        Keyword::Unevaluated(_) => validator.node(rule.schemas[1], value, &mut []),
        _ => validator.rule(rule, value, &mut []),
    };
    Ok(verdict(checked)?.map(|mismatch| mismatch.keyword))
}

enum Failure<'g> {
    Mismatch(Mismatch<'g>),
    Abort(Abort),
}

impl From<Abort> for Failure<'_> {
    fn from(abort: Abort) -> Self {
        Self::Abort(abort)
    }
}

type Checked<'g> = Result<(), Failure<'g>>;

/// In its methods, `evaluated` has a flag for each child of the value, or is empty if no `unevaluated…` keyword asks.
struct Validator<'g, 'b> {
    graph: &'g Graph,
    budget: &'b mut Budget,
    nesting: usize,
    /// The address of the value being checked.
    current: usize,
    /// Set below a keyword that visits a value more than once.
    branching: bool,
    /// Verdicts by subschema and address. Without them, a recursive union takes exponential time.
    remembered: BTreeMap<(NodeId, usize), Option<Mismatch<'g>>>,
}

impl<'g, 'b> Validator<'g, 'b> {
    fn new(graph: &'g Graph, budget: &'b mut Budget, nesting: usize) -> Self {
        Self { graph, budget, nesting, current: 0, branching: false, remembered: BTreeMap::new() }
    }

    fn node(&mut self, id: NodeId, value: &Value, evaluated: &mut [bool]) -> Checked<'g> {
        if self.nesting >= NESTING_MAX {
            return Err(Abort::Depth.into());
        }
        let rules = &self.graph.nodes[id].rules;
        let tracks = !evaluated.is_empty()
            || rules.last().is_some_and(|rule| matches!(rule.keyword, Keyword::Unevaluated(_)));
        let mut own = if tracks { vec![false; value.child_count()] } else { Vec::new() };
        self.budget.spend(1 + own.len() / 8)?;
        let (branching, mut checked) = (self.branching, Ok(()));
        self.nesting += 1;
        for rule in rules {
            checked = self.rule(rule, value, &mut own);
            if checked.is_err() {
                own.clear();
                break;
            }
        }
        self.nesting -= 1;
        self.branching = branching;
        evaluated.iter_mut().zip(own).for_each(|(outer, inner)| *outer |= inner);
        checked
    }

    fn child(&mut self, id: NodeId, value: &Value) -> Checked<'g> {
        let key = (self.branching && value.child_count() > 0).then(|| (id, value.address()));
        let found = match key.and_then(|key| self.remembered.get(&key)) {
            Some(known) => *known,
            None => verdict(self.node(id, value, &mut []))?,
        };
        if let Some(key) = key {
            self.budget.spend(8)?;
            if self.remembered.len() == REMEMBERED_MAX {
                self.remembered.clear();
            }
            self.remembered.insert(key, found);
        }
        found.map_or(Ok(()), |one| Err(Failure::Mismatch(Mismatch { depth: one.depth + 1, ..one })))
    }

    fn rule(&mut self, rule: &'g Rule, value: &Value, evaluated: &mut [bool]) -> Checked<'g> {
        self.current = value.address();
        self.budget.spend(1)?;
        match &rule.keyword {
            keyword if !keyword.constrains().overlaps(value.json_type()) => Ok(()),
            Keyword::Ref => self.node(rule.schemas[0], value, evaluated),
            Keyword::AllOf | Keyword::Not | Keyword::If | Keyword::DependentSchema(_) => {
                self.logic(rule, value, evaluated)
            }
            Keyword::AnyOf | Keyword::OneOf => self.union(rule, value, evaluated),
            Keyword::Properties { .. } => self.properties(rule, value, evaluated),
            Keyword::PropertyNames => self.names(rule, value),
            Keyword::Items { .. } | Keyword::Unevaluated(_) => self.children(rule, value, evaluated),
            Keyword::Contains { min, max, evaluates } => {
                let count =
                    self.count(rule.schemas[0], value, if *evaluates { evaluated } else { &mut [] })?;
                ensure((*min..=*max).contains(&count), rule, value, Detail::None)
            }
            _ => self.assertion(rule, value),
        }
    }

    fn logic(&mut self, rule: &'g Rule, value: &Value, evaluated: &mut [bool]) -> Checked<'g> {
        self.branching = true;
        let schemas = match &rule.keyword {
            Keyword::Not | Keyword::If => {
                let failed = verdict(self.node(rule.schemas[0], value, evaluated))?.is_some();
                if rule.keyword == Keyword::Not {
                    return ensure(failed, rule, value, Detail::None);
                }
                if failed { &rule.schemas[2..] } else { &rule.schemas[1..2] }
            }
            Keyword::DependentSchema(name) if !self.has(value, name)? => &[],
            _ => &rule.schemas[..],
        };
        for schema in schemas {
            self.node(*schema, value, evaluated)?;
        }
        Ok(())
    }

    fn union(&mut self, rule: &'g Rule, value: &Value, evaluated: &mut [bool]) -> Checked<'g> {
        self.branching = true;
        let exclusive = rule.keyword == Keyword::OneOf;
        let (mut matched, mut closest) = (false, None::<Mismatch<'g>>);
        for schema in &rule.schemas {
            match verdict(self.node(*schema, value, evaluated))? {
                Some(found) => closest = Some(closest.map_or(found, |best| best.closer(found))),
                None if exclusive && matched => return ensure(false, rule, value, Detail::Ambiguous),
                None if !exclusive && evaluated.is_empty() => return Ok(()),
                None => matched = true,
            }
        }
        closest.filter(|_| !matched).map_or(Ok(()), |one| Err(Failure::Mismatch(one)))
    }

    fn properties(&mut self, rule: &'g Rule, value: &Value, evaluated: &mut [bool]) -> Checked<'g> {
        let properties = rule.properties().unwrap_or_default();
        for (index, (name, member)) in value.members().iter().enumerate() {
            self.current = member.address();
            for schema in properties.applicable(name, self.budget)? {
                self.child(schema, member)?;
                mark(evaluated, index);
            }
        }
        Ok(())
    }

    fn names(&mut self, rule: &'g Rule, value: &Value) -> Checked<'g> {
        for (name, member) in value.members() {
            self.budget.read(name)?;
            let checked = self.node(rule.schemas[0], &Value::String(name.clone()), &mut []);
            self.current = member.address();
            ensure(verdict(checked)?.is_none(), rule, member, Detail::None)?;
        }
        Ok(())
    }

    fn children(&mut self, rule: &'g Rule, value: &Value, evaluated: &mut [bool]) -> Checked<'g> {
        for (index, child) in value.children().enumerate() {
            let schema = match (&rule.keyword, rule.item(index)) {
                (_, Some(schema)) => schema,
                (Keyword::Items { .. }, None) => break,
                _ if evaluated[index] => continue,
                _ => rule.schemas[0],
            };
            self.child(schema, child)?;
            mark(evaluated, index);
        }
        Ok(())
    }

    fn count(&mut self, schema: NodeId, value: &Value, evaluated: &mut [bool]) -> Result<usize, Abort> {
        let mut count = 0;
        for (index, item) in value.children().enumerate() {
            if verdict(self.child(schema, item))?.is_none() {
                count += 1;
                mark(evaluated, index);
            }
        }
        Ok(count)
    }

    /// A keyword without subschemas.
    fn assertion(&mut self, rule: &'g Rule, value: &Value) -> Checked<'g> {
        let holds = match (&rule.keyword, value) {
            (Keyword::Type(types), _) => {
                return ensure(types.overlaps(value.json_type()), rule, value, Detail::Expected(*types));
            }
            (Keyword::Enum(values), _) => {
                // A comparison stops at the end of the smaller value.
                let weight =
                    if value.child_count() > 0 { rule.weight } else { value.weight() * search_steps(values) };
                self.budget.spend(weight.min(rule.weight))?;
                values.binary_search(value).is_ok()
            }
            (Keyword::Bound { end, limit, exclusive }, Value::Number(number)) => {
                self.budget.spend(number.precision() / 16)?;
                end.admits(number, limit, *exclusive)
            }
            (Keyword::MultipleOf(divisor), Value::Number(number)) => {
                self.budget.spend(32 + number.precision())?;
                number.is_multiple_of(divisor)
            }
            (Keyword::Size { end, limit, .. }, Value::String(text)) => {
                self.budget.read(text)?;
                end.admits(&text.chars().count(), limit, false)
            }
            (Keyword::Size { end, limit, .. }, _) => end.admits(&value.child_count(), limit, false),
            (Keyword::Pattern(pattern), Value::String(text)) => pattern.is_match(text, self.budget)?,
            (Keyword::UniqueItems, Value::Array(items)) => {
                self.budget.spend(value.weight() * search_steps(items))?;
                let mut sorted: Vec<_> = items.iter().collect();
                sorted.sort();
                return sorted
                    .windows(2)
                    .try_for_each(|pair| ensure(pair[0] != pair[1], rule, pair[1], Detail::None));
            }
            (Keyword::Required { when: Some(name), .. }, _) if !self.has(value, name)? => true,
            (Keyword::Required { names, .. }, _) => {
                return (0..).zip(names).try_for_each(|(index, name)| {
                    ensure(self.has(value, name)?, rule, value, Detail::Missing(index))
                });
            }
            _ => false,
        };
        ensure(holds, rule, value, Detail::None)
    }

    fn has(&mut self, value: &Value, name: &str) -> Result<bool, Abort> {
        self.budget.read(name)?;
        Ok(value.get(name).is_some())
    }
}

fn ensure<'g>(holds: bool, rule: &'g Rule, value: &Value, detail: Detail) -> Checked<'g> {
    if holds { Ok(()) } else { Err(Failure::Mismatch(Mismatch::new(&rule.keyword, value, detail))) }
}

fn verdict(checked: Checked<'_>) -> Result<Option<Mismatch<'_>>, Abort> {
    match checked {
        Ok(()) => Ok(None),
        Err(Failure::Mismatch(mismatch)) => Ok(Some(mismatch)),
        Err(Failure::Abort(abort)) => Err(abort),
    }
}

fn mark(evaluated: &mut [bool], index: usize) {
    if let Some(flag) = evaluated.get_mut(index) {
        *flag = true;
    }
}

fn search_steps(values: &[Value]) -> usize {
    1 + values.len().max(1).ilog2() as usize
}
