//! A table of cases with their rights and outcomes, the principals that it calls for, and its run. `kafka.txt` explains the format.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::messages::create_acls::AclCreation;
use semel_tests::tools;

use super::fixture::{self, Fixture};
use super::secured::Secured;

/// By Kafka's numbers.
pub(super) const OPERATIONS: [&str; 13] = [
    "UNKNOWN",
    "ANY",
    "ALL",
    "READ",
    "WRITE",
    "CREATE",
    "DELETE",
    "ALTER",
    "DESCRIBE",
    "CLUSTER_ACTION",
    "DESCRIBE_CONFIGS",
    "ALTER_CONFIGS",
    "IDEMPOTENT_WRITE",
];
const RESOURCE_TYPES: [&str; 6] = ["unknown", "any", "topic", "group", "cluster", "id"];
const DENY: i8 = 2;
const ALLOW: i8 = 3;

/// A literal ACL without its principal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rule {
    resource_type: i8,
    name: String,
    operation: i8,
    permission: i8,
    host: &'static str,
}

impl Rule {
    /// Allows `OPERATION TYPE:NAME` or `OPERATION cluster` from this machine's address.
    pub(super) fn parse(right: &str) -> Result<Self> {
        let (operation, resource) =
            right.split_once(' ').with_context(|| format!("{right:?} is no right"))?;
        let (kind, name) = resource.split_once(':').unwrap_or((resource, "kafka-cluster"));
        let number = |names: &[&str], name: &str| {
            let number = names.iter().zip(0..).find_map(|(known, number)| (*known == name).then_some(number));
            number.with_context(|| format!("{name} in {right:?} is unknown"))
        };
        Ok(Self {
            resource_type: number(&RESOURCE_TYPES, kind)?,
            name: name.to_owned(),
            operation: number(&OPERATIONS, operation)?,
            permission: ALLOW,
            host: "127.0.0.1",
        })
    }

    pub(super) fn of(&self, user: &str) -> AclCreation {
        AclCreation {
            resource_type: self.resource_type,
            resource_name: self.name.as_str().into(),
            resource_pattern_type: 3,
            principal: format!("User:{user}").into(),
            host: self.host.into(),
            operation: self.operation,
            permission_type: self.permission,
        }
    }
}

/// A request of the table.
pub(super) struct Case {
    pub(super) name: String,
    words: Vec<String>,
    /// JSON, for gRPC.
    pub(super) body: String,
    outcome: Expected,
    needs: Vec<Need>,
}

/// A right that a case needs, and others that would do as well.
struct Need {
    rights: Vec<Rule>,
    lacking: Expected,
    denied: Expected,
}

#[derive(Clone)]
struct Expected {
    line: usize,
    text: String,
}

/// A case, as sent by one principal.
struct Attempt<'a> {
    case: &'a Case,
    how: &'static str,
    rules: BTreeSet<Rule>,
    expected: &'a Expected,
}

/// Sends a case as a user, who has all its rights or not, and gives the outcome.
pub(super) type Send<'a> = dyn FnMut(&Secured, &Fixture, &Case, &str, bool) -> Result<String> + 'a;

impl Case {
    pub(super) fn has(&self, word: &str) -> bool {
        self.words.iter().any(|own| own == word)
    }

    pub(super) fn value(&self, key: &str) -> Option<&str> {
        self.words.iter().find_map(|word| word.strip_prefix(key)?.strip_prefix('='))
    }

    pub(super) fn topic(&self) -> &str {
        self.value("topic").unwrap_or("orders")
    }

    pub(super) fn group(&self) -> &str {
        self.value("group").unwrap_or("readers")
    }

    pub(super) fn id(&self) -> &str {
        self.value("id").unwrap_or("transfer")
    }

    fn rule(&self, right: &str) -> Result<Rule> {
        match right.rsplit(' ').next() {
            Some("topic") => Rule::parse(&format!("{right}:{}", self.topic())),
            Some("group") => Rule::parse(&format!("{right}:{}", self.group())),
            Some("id") => Rule::parse(&format!("{right}:{}", self.id())),
            _ => Rule::parse(right),
        }
    }

    fn granted(&self) -> BTreeSet<Rule> {
        self.needs.iter().map(|need| need.rights[0].clone()).collect()
    }

    fn refusals<'a>(&'a self, need: &'a Need) -> Result<[Attempt<'a>; 2]> {
        let mut lacking = self.granted();
        lacking.remove(&need.rights[0]);
        lacking.insert(Rule { host: "127.0.0.2", ..need.rights[0].clone() });
        let mut denied: BTreeSet<_> =
            need.rights.iter().map(|rule| Rule { permission: DENY, ..rule.clone() }).collect();
        for all in ["ALL topic:*", "ALL group:*", "ALL id:*", "ALL cluster"] {
            denied.insert(Rule { host: "*", ..Rule::parse(all)? });
        }
        Ok([
            Attempt { case: self, how: "lacking", rules: lacking, expected: &need.lacking },
            Attempt { case: self, how: "denied", rules: denied, expected: &need.denied },
        ])
    }
}

impl Expected {
    /// `KAFKA'S [Semel: SEMEL'S]` where the two differ on purpose.
    fn on(&self, is_peer: bool) -> &str {
        match self.text.split_once(" [Semel: ") {
            Some((kafka, _)) if is_peer => kafka,
            Some((_, semel)) => semel.trim_end_matches(']'),
            None => &self.text,
        }
    }
}

pub(super) struct Table {
    file: &'static str,
    pub(super) cases: Vec<Case>,
}

impl Table {
    pub(super) fn read(file: &'static str) -> Result<Self> {
        let mut cases: Vec<Case> = Vec::new();
        for (text, line) in
            fs::read_to_string(tools::root().join("tests/e2e/rights").join(file))?.lines().zip(1..)
        {
            if text.is_empty() || text.starts_with('#') {
                continue;
            }
            let (left, outcomes) =
                text.split_once(" => ").with_context(|| format!("{file}:{line} has no outcome"))?;
            let expected = |text: &str| Expected { line, text: text.to_owned() };
            if left.starts_with(' ') {
                let case = cases.last_mut().context("a case before its rights")?;
                let rights =
                    left.trim().split(" or ").map(|right| case.rule(right)).collect::<Result<_>>()?;
                let (lacking, denied) = outcomes.split_once(" | ").unwrap_or((outcomes, outcomes));
                case.needs.push(Need { rights, lacking: expected(lacking), denied: expected(denied) });
            } else {
                let (head, body) = left.split_at(left.find('{').unwrap_or(left.len()));
                let mut words = head.split_whitespace().map(str::to_owned);
                let name = words.next().context("a name")?;
                let (words, body) = (words.collect(), body.to_owned());
                cases.push(Case { name, words, body, outcome: expected(outcomes), needs: Vec::new() });
            }
        }
        Ok(Self { file, cases })
    }

    /// Makes the principals and the fixture, sends every case without each right and then with all, and fails with every difference.
    pub(super) fn run(&self, secured: &mut Secured, send: &mut Send<'_>) -> Result<()> {
        let (mut refused, mut served) = (Vec::new(), Vec::new());
        for case in &self.cases {
            for need in &case.needs {
                refused.extend(case.refusals(need)?);
            }
            served.push(Attempt { case, how: "granted", rules: case.granted(), expected: &case.outcome });
        }
        let sets: BTreeSet<_> = refused.iter().chain(&served).map(|attempt| &attempt.rules).collect();
        let users: BTreeMap<_, _> =
            sets.into_iter().zip(1..).map(|(rules, number)| (rules, format!("u{number}"))).collect();
        secured.add_users(&users.values().map(String::as_str).collect::<Vec<_>>())?;
        secured.create_acls(
            users.iter().flat_map(|(rules, user)| rules.iter().map(|rule| rule.of(user))).collect(),
        )?;
        let fixture = Fixture::create(secured)?;

        let mut run = |secured: &Secured, attempts: &[Attempt<'_>], is_granted: bool| {
            let mut faults = Vec::new();
            for Attempt { case, how, rules, expected } in attempts {
                let seen = send(secured, &fixture, case, &users[rules], is_granted);
                let seen = seen.unwrap_or_else(|error| format!("failed: {error:#}"));
                let (line, expected) = (expected.line, expected.on(secured.is_peer()));
                if seen != expected {
                    faults.push(format!(
                        "{}:{line}: {} {how}: expected `{expected}`, seen `{seen}`",
                        self.file, case.name
                    ));
                }
            }
            faults
        };
        let before = fixture::state(secured)?;
        let mut faults = run(secured, &refused, false);
        let after = fixture::state(secured)?;
        faults.extend(
            before.symmetric_difference(&after).map(|line| format!("changed by refused requests: {line}")),
        );
        faults.extend(run(secured, &served, true));
        ensure!(faults.is_empty(), "{} differences:\n{}", faults.len(), faults.join("\n"));
        Ok(())
    }
}
