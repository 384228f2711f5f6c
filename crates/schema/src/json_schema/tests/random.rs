//! Seeded random schemas and values, with `boon` as the independent judge.

use serde_json::{Value, json};

use super::*;

#[test]
fn validation_agrees_with_boon_and_compatibility_is_sound() {
    run(0..150);
}

#[test]
fn long_validation_agrees_with_boon_and_compatibility_is_sound() {
    run(150..5_000);
}

fn run(seeds: std::ops::Range<u64>) {
    let (mut compatible, mut witnesses) = (0, 0);
    for seed in seeds.clone() {
        let mut random = Generator { state: seed, draws: 0, mutation: 0 };
        let first = random.schema(2, false);
        let mutation = 1 + random.below(random.draws);
        let texts = [first, Generator { state: seed, draws: 0, mutation }.schema(2, false)];
        let values: Vec<_> = (0..40).map(|_| random.value(2)).collect();
        let judged = texts.each_ref().map(|text| judge(text, &values));
        for (reader, writer) in [(0, 1), (1, 0)] {
            assert_eq!(compared(&judged[reader].0, &judged[reader].0), "ok");
            // Overlapping alternatives of oneOf are a documented exception.
            let skipped = texts[0] == texts[1] || texts.iter().any(|text| text.to_string().contains("oneOf"));
            if compared(&judged[reader].0, &judged[writer].0) == "ok" && !skipped {
                compatible += 1;
                for (at, value) in values.iter().enumerate().filter(|(at, _)| judged[writer].1[*at]) {
                    witnesses += 1;
                    assert!(
                        judged[reader].1[at],
                        "seed {seed}: {} rejects {value} of {}",
                        texts[reader], texts[writer]
                    );
                }
            }
        }
    }
    println!("{compatible} compatible changes, checked with {witnesses} values");
    assert!(compatible > seeds.count() / 4 && witnesses > 10 * compatible);
}

fn judge(text: &Value, values: &[Value]) -> (JsonSchema, Vec<bool>) {
    let mut text = if text.is_object() { text.clone() } else { json!({"allOf": [text]}) };
    text["$schema"] = json!("https://json-schema.org/draft/2020-12/schema");
    let (mut compiler, mut schemas) = (boon::Compiler::new(), boon::Schemas::new());
    compiler.use_loader(Box::new(boon::SchemeUrlLoader::new()));
    compiler.add_resource("schema:///test", text.clone()).unwrap();
    let (index, ours) = (compiler.compile("schema:///test", &mut schemas).unwrap(), schema(&text));
    let valid: Vec<_> = values.iter().map(|value| schemas.validate(value, index).is_ok()).collect();
    for (value, valid) in values.iter().zip(&valid) {
        assert_eq!(validated(&ours, value) == "ok", *valid, "{text} with {value}");
    }
    (ours, valid)
}

struct Generator {
    state: u64,
    draws: usize,
    /// The draw that comes out differently, to give a similar schema.
    mutation: usize,
}

impl Generator {
    fn below(&mut self, bound: usize) -> usize {
        self.state =
            self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        self.draws += 1;
        ((self.state >> 33) as usize + usize::from(self.draws == self.mutation)) % bound
    }

    fn pick(&mut self, words: &'static str) -> &'static str {
        words.split(' ').nth(self.below(words.split(' ').count())).unwrap()
    }

    fn name(&mut self) -> &'static str {
        self.pick("a b ab c")
    }

    fn value(&mut self, depth: usize) -> Value {
        match self.below(if depth == 0 { 4 } else { 8 }) {
            0 => json!([null, true, false, 0.5, 1.5])[self.below(5)].take(),
            1 | 2 => json!(self.below(4)),
            3 => json!(self.name()),
            4 | 5 => (0..self.below(4)).map(|_| self.value(depth - 1)).collect(),
            _ => (0..self.below(4)).map(|_| (self.name(), self.value(depth - 1))).collect(),
        }
    }

    /// Only a subschema `inside` an array or an object may refer to the root.
    fn schema(&mut self, depth: usize, inside: bool) -> Value {
        match self.below(12) {
            0 => json!(true),
            1 => json!(false),
            2 if inside => json!({"$ref": "#"}),
            _ => (0..=self.below(depth + 2)).flat_map(|_| self.keywords(depth, inside)).collect(),
        }
    }

    fn keywords(&mut self, depth: usize, inside: bool) -> Vec<(&'static str, Value)> {
        let inner = |random: &mut Self| random.schema(depth - 1, true);
        let same = |random: &mut Self| random.schema(depth - 1, inside);
        vec![match self.below(if depth == 0 { 10 } else { 24 }) {
            0 => ("type", json!(self.pick("integer number string object array null boolean"))),
            1 => ("type", json!([self.pick("integer number object"), self.pick("null string array")])),
            2 => ("enum", (0..=self.below(3)).map(|_| self.value(1)).collect()),
            3 => (self.pick("minimum exclusiveMinimum maximum exclusiveMaximum"), json!(self.below(4))),
            4 => (
                self.pick("minLength maxLength minItems maxItems minProperties maxProperties"),
                json!(self.below(3)),
            ),
            5 => ("multipleOf", json!([0.5, 1, 2, 3])[self.below(4)].take()),
            6 => ("pattern", json!(self.pick("^a b$"))),
            7 => ("uniqueItems", json!(self.below(2) == 0)),
            8 => ("required", json!([self.name()])),
            9 => ("dependentRequired", json!({self.name(): [self.name()]})),
            10 | 11 => ("properties", (0..=self.below(2)).map(|_| (self.name(), inner(self))).collect()),
            12 => (
                "patternProperties",
                (0..=self.below(2)).map(|_| (self.pick("^a ^b b$ ^a?b"), inner(self))).collect(),
            ),
            13 | 14 => (self.pick("additionalProperties items"), inner(self)),
            15 => ("prefixItems", (0..=self.below(2)).map(|_| inner(self)).collect()),
            16 => (self.pick("propertyNames unevaluatedProperties unevaluatedItems"), inner(self)),
            17 => {
                return vec![
                    ("contains", inner(self)),
                    (self.pick("minContains maxContains"), json!(self.below(3))),
                ];
            }
            18 => ("dependentSchemas", json!({self.name(): same(self)})),
            19 => ("not", same(self)),
            20 => return vec![("if", same(self)), (self.pick("then else"), same(self))],
            _ => (self.pick("anyOf allOf anyOf oneOf"), (0..=self.below(3)).map(|_| same(self)).collect()),
        }]
    }
}
