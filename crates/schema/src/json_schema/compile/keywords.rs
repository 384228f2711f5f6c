//! Checks the keywords of one subschema and turns them into rules, the cheap ones first.

use std::{slice, sync::Arc};

use super::{
    Compiler,
    index::{Draft, Place, split},
};
use crate::{
    format::Error,
    json_schema::{
        graph::{ANYTHING, End, Keyword, Node, NodeId, Rule, Types},
        number::DIVISOR_DIGITS_MAX,
        pattern::Pattern,
        value::Value,
    },
};

/// Keywords that apply further subschemas to the same value.
const IN_PLACE: [&str; 9] = [
    "$ref",
    "$dynamicRef",
    "$recursiveRef",
    "allOf",
    "anyOf",
    "oneOf",
    "if",
    "dependencies",
    "dependentSchemas",
];

pub(super) struct NodeBuilder<'c, 'a> {
    compiler: &'c mut Compiler<'a>,
    place: Place<'a>,
    scope: usize,
    draft: Draft,
    rules: Vec<Rule>,
}

impl<'c, 'a> NodeBuilder<'c, 'a> {
    pub(super) fn new(compiler: &'c mut Compiler<'a>, place: Place<'a>, scope: usize) -> Self {
        Self {
            draft: compiler.index.resources[place.resource].draft,
            compiler,
            place,
            scope,
            rules: Vec::new(),
        }
    }

    pub(super) fn build(mut self, id: NodeId) -> Result<Node, Error> {
        for (_, value) in self.map("definitions")?.iter().chain(self.map("$defs")?) {
            if matches!(value, Value::Object(_)) {
                self.compiler.definitions.push(self.compiler.index.place(value, self.place.resource));
            }
        }
        if self.draft.ignores_siblings(self.place.value) {
            self.reference("$ref")?;
        } else {
            // On their own these two mean "additional", which a comparison can judge.
            let alone = IN_PLACE.iter().all(|keyword| self.get(keyword).is_none());
            let mut items = self.optional("unevaluatedItems")?;
            let mut properties = self.optional("unevaluatedProperties")?;
            self.values()?;
            self.numbers()?;
            self.sizes()?;
            self.arrays(items.take_if(|_| alone && self.get("contains").is_none()))?;
            self.objects(properties.take_if(|_| alone))?;
            self.dependencies()?;
            self.combinations()?;
            for (of, schema) in [(Types::ARRAY, items), (Types::OBJECT, properties)] {
                self.rules.extend(schema.map(|schema| Rule::new(Keyword::Unevaluated(of), vec![schema, id])));
            }
        }
        self.rules.shrink_to_fit();
        Ok(Node { has_default: self.get("default").is_some(), rules: self.rules })
    }

    fn values(&mut self) -> Result<(), Error> {
        if let Some(value) = self.get("type") {
            let unknown = |one| self.expected(one, "object, array, string, number, integer, boolean or null");
            let mut types = Types::NONE;
            for one in value.one_or_many() {
                types = types | one.as_str().and_then(Types::named).ok_or_else(|| unknown(one))?;
            }
            if types == Types::NONE {
                return Err(self.expected(value, "at least one type"));
            }
            self.add(Keyword::Type(types), []);
        }
        let listed = self.get("enum").map(|value| self.list(value)).transpose()?;
        for values in listed.into_iter().chain(self.get("const").map(slice::from_ref)) {
            self.add(Keyword::Enum(sorted(values.to_vec())), []);
        }
        Ok(())
    }

    fn numbers(&mut self) -> Result<(), Error> {
        let has_flags = matches!(self.draft, Draft::V4 | Draft::Undeclared);
        for (end, plain, strict) in
            [(End::Min, "minimum", "exclusiveMinimum"), (End::Max, "maximum", "exclusiveMaximum")]
        {
            let mut strict = self.get(strict);
            let flag = strict.take_if(|value| has_flags && matches!(value, Value::Bool(_)));
            for (value, exclusive) in [(self.get(plain), flag == Some(&Value::Bool(true))), (strict, true)] {
                match value {
                    Some(Value::Number(limit)) => {
                        self.add(Keyword::Bound { end, limit: limit.clone(), exclusive }, [])
                    }
                    Some(other) => return Err(self.expected(other, "a number")),
                    None => {}
                }
            }
        }
        match self.get("multipleOf") {
            Some(Value::Number(divisor)) if divisor.is_divisor() => {
                self.add(Keyword::MultipleOf(divisor.clone()), [])
            }
            Some(other) => {
                return Err(self
                    .expected(other, &format!("a positive number of at most {DIVISOR_DIGITS_MAX} digits")));
            }
            None => {}
        }
        Ok(())
    }

    fn sizes(&mut self) -> Result<(), Error> {
        for (of, min, max) in [
            (Types::STRING, "minLength", "maxLength"),
            (Types::ARRAY, "minItems", "maxItems"),
            (Types::OBJECT, "minProperties", "maxProperties"),
        ] {
            for (end, limit) in
                [(End::Min, self.count(min)?.filter(|limit| *limit > 0)), (End::Max, self.count(max)?)]
            {
                self.rules.extend(limit.map(|limit| Rule::new(Keyword::Size { of, end, limit }, Vec::new())));
            }
        }
        if let Some(value) = self.get("pattern") {
            let pattern = self.pattern(self.string(value)?, value)?;
            self.add(Keyword::Pattern(pattern), []);
        }
        Ok(())
    }

    fn arrays(&mut self, unevaluated: Option<NodeId>) -> Result<(), Error> {
        let (mut schemas, rest) = match (self.get("prefixItems"), self.get("items")) {
            (_, Some(tuple @ Value::Array(_))) if self.draft < Draft::V2020 => {
                (self.schemas(tuple)?, "additionalItems")
            }
            (Some(tuple), _) => (self.schemas(tuple)?, "items"),
            _ => (Vec::new(), "items"),
        };
        let tuple = schemas.len();
        schemas.extend(self.optional(rest)?.or(unevaluated));
        if !schemas.is_empty() {
            self.add(Keyword::Items { tuple }, schemas);
        }
        if let Some(schema) = self.optional("contains")? {
            let (min, max) =
                (self.count("minContains")?.unwrap_or(1), self.count("maxContains")?.unwrap_or(usize::MAX));
            self.add(Keyword::Contains { min, max, evaluates: self.draft != Draft::V2019 }, [schema]);
        }
        match self.get("uniqueItems") {
            Some(Value::Bool(true)) => self.add(Keyword::UniqueItems, []),
            Some(Value::Bool(false)) | None => {}
            Some(other) => return Err(self.expected(other, "a boolean")),
        }
        Ok(())
    }

    fn objects(&mut self, unevaluated: Option<NodeId>) -> Result<(), Error> {
        if let Some(names) = self.get("required") {
            self.required(None, names)?;
        }
        let (mut names, mut patterns, mut schemas) = (Vec::new(), Vec::new(), Vec::new());
        for (name, value) in self.map("properties")? {
            names.push(name.clone());
            schemas.push(self.schema(value)?);
        }
        for (source, value) in self.map("patternProperties")? {
            patterns.push(self.pattern(source, value)?);
            schemas.push(self.schema(value)?);
        }
        schemas.extend(self.optional("additionalProperties")?.or(unevaluated));
        if !schemas.is_empty() {
            self.add(Keyword::Properties { names, patterns }, schemas);
        }
        if let Some(schema) = self.optional("propertyNames")? {
            self.add(Keyword::PropertyNames, [schema]);
        }
        Ok(())
    }

    fn dependencies(&mut self) -> Result<(), Error> {
        for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
            for (name, value) in self.map(keyword)? {
                if matches!((keyword, value), ("dependentRequired", _) | ("dependencies", Value::Array(_))) {
                    self.required(Some(name.clone()), value)?;
                } else {
                    let schema = self.schema(value)?;
                    self.add(Keyword::DependentSchema(name.clone()), [schema]);
                }
            }
        }
        Ok(())
    }

    fn required(&mut self, when: Option<String>, names: &'a Value) -> Result<(), Error> {
        let names = self
            .list(names)?
            .iter()
            .map(|name| self.string(name).map(str::to_owned))
            .collect::<Result<_, _>>()?;
        self.add(Keyword::Required { when, names: sorted(names) }, []);
        Ok(())
    }

    fn combinations(&mut self) -> Result<(), Error> {
        for keyword in ["$ref", "$recursiveRef", "$dynamicRef"] {
            self.reference(keyword)?;
        }
        for (name, keyword) in
            [("allOf", Keyword::AllOf), ("anyOf", Keyword::AnyOf), ("oneOf", Keyword::OneOf)]
        {
            let Some(value) = self.get(name) else { continue };
            let schemas = self.schemas(value)?;
            if schemas.is_empty() {
                return Err(self.expected(value, "at least one schema"));
            }
            self.add(keyword, schemas);
        }
        if let Some(schema) = self.optional("not")? {
            self.add(Keyword::Not, [schema]);
        }
        if let Some(condition) = self.optional("if")? {
            let schemas = [
                condition,
                self.optional("then")?.unwrap_or(ANYTHING),
                self.optional("else")?.unwrap_or(ANYTHING),
            ];
            self.add(Keyword::If, schemas);
        }
        Ok(())
    }

    fn reference(&mut self, keyword: &str) -> Result<(), Error> {
        let Some(value) = self.get(keyword).filter(|_| self.compiler.reachable) else { return Ok(()) };
        let reference = self.string(value)?;
        let (name, anchor) = split(reference);
        let Some(mut target) = self.compiler.index.resolve(self.place.resource, reference) else {
            let hint =
                if name.is_empty() { "" } else { " or its references; files and URLs are never loaded" };
            return Err(self.error(value, format!("'{reference:.200}' is not found in the schema{hint}")));
        };
        if keyword != "$ref"
            && self.compiler.index.resources[target.resource].dynamic_anchors.contains_key(anchor)
        {
            target = self.compiler.scopes[self.scope].get(anchor).copied().unwrap_or(target);
        }
        let schema = self.compiler.enqueue(target, self.scope)?;
        self.add(Keyword::Ref, [schema]);
        Ok(())
    }

    fn pattern(&mut self, source: &'a str, at: &Value) -> Result<Arc<Pattern>, Error> {
        if let Some(known) = self.compiler.patterns.get(source) {
            return Ok(known.clone());
        }
        let pattern = Pattern::new(source, &mut self.compiler.pattern_memory);
        let pattern = pattern
            .ok_or_else(|| self.error(at, format!("'{source:.200}' is not a valid regular expression")))?;
        Ok(self.compiler.patterns.entry(source).or_insert(Arc::new(pattern)).clone())
    }

    fn add(&mut self, keyword: Keyword, schemas: impl Into<Vec<NodeId>>) {
        self.rules.push(Rule::new(keyword, schemas.into()));
    }

    fn get(&self, keyword: &str) -> Option<&'a Value> {
        self.place.value.get(keyword).filter(|_| self.draft.has(keyword))
    }

    fn schema(&mut self, value: &'a Value) -> Result<NodeId, Error> {
        self.compiler.enqueue(self.compiler.index.place(value, self.place.resource), self.scope)
    }

    fn schemas(&mut self, value: &'a Value) -> Result<Vec<NodeId>, Error> {
        self.list(value)?.iter().map(|one| self.schema(one)).collect()
    }

    fn optional(&mut self, keyword: &str) -> Result<Option<NodeId>, Error> {
        self.get(keyword).map(|value| self.schema(value)).transpose()
    }

    fn count(&self, keyword: &str) -> Result<Option<usize>, Error> {
        let Some(value) = self.get(keyword) else { return Ok(None) };
        let count = if let Value::Number(number) = value { number.to_count() } else { None };
        count.map(Some).ok_or_else(|| self.expected(value, "a non-negative integer"))
    }

    fn map(&self, keyword: &str) -> Result<&'a [(String, Value)], Error> {
        match self.get(keyword) {
            Some(Value::Object(members)) => Ok(members),
            Some(other) => Err(self.expected(other, "an object")),
            None => Ok(&[]),
        }
    }

    fn list(&self, value: &'a Value) -> Result<&'a [Value], Error> {
        if let Value::Array(items) = value { Ok(items) } else { Err(self.expected(value, "an array")) }
    }

    fn string(&self, value: &'a Value) -> Result<&'a str, Error> {
        value.as_str().ok_or_else(|| self.expected(value, "a string"))
    }

    fn expected(&self, value: &Value, what: &str) -> Error {
        self.error(value, format!("expected {what}, found {value}"))
    }

    fn error(&self, value: &Value, message: String) -> Error {
        self.compiler.error(Place { value, resource: self.place.resource }, message)
    }
}

fn sorted<T: Ord>(mut items: Vec<T>) -> Vec<T> {
    items.sort_unstable();
    items.dedup();
    items
}
