//! Kafka's `StandardAuthorizer` as the oracle of `semel_metadata::acl`, on random rule sets. `SEMEL_TEST_SEED` draws others.

use std::collections::BTreeSet;
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use semel_metadata::acl::{
    Acl, Acls, Entry, Filter, Operation, Pattern, PatternFilter, PatternType, Permission, Policy, Resource,
    ResourceType, Subject,
};
use semel_tests::rng::Rng;
use semel_tests::tools;

const SUPER_USERS: &str = "User:root;Group:bob";
const USERS: [&str; 6] = ["alice", "alice", "alice", "al", "bob", "root"];
const PRINCIPALS: [&str; 8] =
    ["User:alice", "User:alice", "User:alice", "User:*", "User:al", "User:bob", "Group:alice", "Group:*"];
/// Single addresses are written as Java prints them, since Kafka compares them as text.
const ADDRESSES: [&str; 4] = ["10.1.2.3", "10.1.2.4", "192.168.0.1", "2001:db8:0:0:0:0:0:7"];
const RANGES: [&str; 8] = [
    "10.0.0.0/8",
    "10.1.2.0/30",
    "10.1.2.3/32",
    "10.1.2.5/31",
    "0.0.0.0/0",
    "2001:db8::/32",
    "2001:db8::8/125",
    "::/0",
];
const KINDS: [ResourceType; 4] =
    [ResourceType::Topic, ResourceType::Topic, ResourceType::Topic, ResourceType::Group];

/// The oracle's input, and Semel's response to each of its questions.
struct Script {
    rng: Rng,
    lines: Vec<String>,
    /// With the lines of the rule set, and the question's own.
    responses: Vec<(std::ops::Range<usize>, usize, String)>,
}

impl Script {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.below(choices.len() as u64) as usize]
    }

    fn maybe<T>(&mut self, value: T) -> Option<T> {
        (self.rng.below(3) == 0).then_some(value)
    }

    /// From few letters, so that names are often each other's prefixes. `h` begins the name that `authorizeByResourceType` tries.
    fn name(&mut self) -> String {
        (0..self.pick(&[1, 1, 2, 2, 3, 4])).map(|_| self.pick(&['a', 'a', 'a', 'b', 'é', '*', 'h'])).collect()
    }

    fn acl(&mut self, operations: &[Operation]) -> Acl {
        let hosts = ["*", "*", self.pick(&ADDRESSES), self.pick(&RANGES)];
        Acl {
            pattern: Pattern {
                kind: self.pick(&KINDS),
                pattern_type: self.pick(PatternType::VALUES),
                name: self.name().into(),
            },
            entry: Entry {
                principal: self.pick(&PRINCIPALS).into(),
                host: self.pick(&hosts).into(),
                operation: self.pick(operations),
                permission: self.pick(&[Permission::Allow, Permission::Allow, Permission::Deny]),
            },
        }
    }

    fn add_rule_set(&mut self) -> Result<()> {
        use Operation::{All, AlterConfigs, Describe, DescribeConfigs};
        let asked = [
            self.pick(&Operation::VALUES[1..]),
            self.pick(&Operation::VALUES[1..]),
            Describe,
            DescribeConfigs,
        ];
        let granted = [asked[0], asked[0], asked[1], self.pick(&asked), All, AlterConfigs];
        let rules: BTreeSet<_> =
            (0..self.pick(&[0, 2, 5, 10, 20, 40, 80])).map(|_| self.acl(&granted)).collect();
        let policy = Policy::new(SUPER_USERS, self.pick(&[false, false, true]));
        let first = self.lines.len();
        self.lines.push(format!("new {SUPER_USERS} {}", policy.allows_unnamed));
        let mut acls = Acls::default();
        for acl in &rules {
            acl.validate()?;
            acls.insert(acl);
            self.lines.push(format!("acl {}", words(&exactly(acl))));
        }
        let rule_lines = first..self.lines.len();
        let ask = |script: &mut Self, question: String, response: String| {
            script.responses.push((rule_lines.clone(), script.lines.len(), response));
            script.lines.push(question);
        };
        for round in 0..40 {
            let (user, address, operation, kind) =
                (self.pick(&USERS), self.pick(&ADDRESSES), self.pick(&asked), self.pick(&KINDS));
            let (subject, name) = (Subject { user, host: Some(address.parse()?) }, self.name());
            // Kafka 4.4 overlooks the literal `*`, even a DENY, for a longer name that begins with `*`; Semel does not follow it there.
            if name.starts_with('*') && name != "*" {
                continue;
            }
            let head = format!("{user} {address} {} {}", operation as i32, kind as i32);
            let allows = acls.decide(&policy, subject, operation, Resource { kind, name: &name }).allows();
            ask(self, format!("decide {head} {name}"), allows.to_string());
            if round % 4 == 0 {
                ask(
                    self,
                    format!("some {head}"),
                    acls.allows_some(&policy, subject, operation, kind).to_string(),
                );
                let filter = self.filter(&granted);
                ensure!(
                    acls.select(&filter).eq(rules.iter().filter(|acl| filter.selects(acl)).cloned()),
                    "{filter:?}"
                );
                let selected = rules.iter().map(|acl| if filter.selects(acl) { '1' } else { '0' });
                ask(self, format!("filter {}", words(&filter)), selected.collect());
            }
        }
        Ok(())
    }

    fn filter(&mut self, operations: &[Operation]) -> Filter {
        let Acl { pattern, entry } = self.acl(operations);
        Filter {
            kind: self.maybe(pattern.kind),
            name: self.pick(&[true, true, false]).then_some(pattern.name),
            pattern: self.pick(&[
                PatternFilter::Any,
                PatternFilter::Match,
                PatternFilter::Is(pattern.pattern_type),
            ]),
            principal: self.maybe(entry.principal),
            host: self.maybe(entry.host),
            operation: self.maybe(entry.operation),
            permission: self.maybe(entry.permission),
        }
    }
}

fn exactly(Acl { pattern, entry }: &Acl) -> Filter {
    Filter {
        kind: Some(pattern.kind),
        name: Some(pattern.name.clone()),
        pattern: PatternFilter::Is(pattern.pattern_type),
        principal: Some(entry.principal.clone()),
        host: Some(entry.host.clone()),
        operation: Some(entry.operation),
        permission: Some(entry.permission),
    }
}

fn words(filter: &Filter) -> String {
    let number = |code: Option<i32>| code.map_or_else(|| "-".to_owned(), |code| code.to_string());
    let text = |text: &Option<Arc<str>>| text.as_deref().unwrap_or("-").to_owned();
    let pattern = match filter.pattern {
        PatternFilter::Any => None,
        PatternFilter::Match => Some(2),
        PatternFilter::Is(pattern_type) => Some(pattern_type as i32),
    };
    [
        number(filter.kind.map(|kind| kind as i32)),
        text(&filter.name),
        number(pattern),
        text(&filter.principal),
        text(&filter.host),
        number(filter.operation.map(|operation| operation as i32)),
        number(filter.permission.map(|permission| permission as i32)),
    ]
    .join(" ")
}

#[test]
fn java_authorizer_decides_as_semel_does() -> Result<()> {
    let mut script = Script { rng: Rng::from_env(21), lines: Vec::new(), responses: Vec::new() };
    for _ in 0..1000 {
        script.add_rule_set()?;
    }
    let input = tempfile::NamedTempFile::new()?;
    fs::write(input.path(), script.lines.join("\n"))?;
    let source = tools::root().join("tests/clients/java/AuthorizerOracle.java");
    let oracle = tools::kafka_tool(&source.display().to_string(), &[]);
    let output = tools::run(oracle, Some(input.path()), Duration::from_secs(120))?.ok()?;
    ensure!(output.lines().count() == script.responses.len(), "the oracle has not answered every question");
    let differing: Vec<_> =
        script.responses.iter().zip(output.lines()).filter(|((.., semel), kafka)| semel != kafka).collect();
    if let Some(((rules, question, semel), kafka)) =
        differing.iter().min_by_key(|((rules, ..), _)| rules.len())
    {
        let (rules, question) = (script.lines[rules.clone()].join("\n"), &script.lines[*question]);
        anyhow::bail!(
            "{} differences, such as\n{rules}\n{question}\nSemel: {semel}, Kafka: {kafka}",
            differing.len()
        );
    }
    let allowed = output.lines().filter(|line| *line == "true").count();
    ensure!(
        (2..5).contains(&(script.responses.len() / allowed)),
        "the rule sets are one-sided: {allowed} allowed"
    );
    Ok(())
}
