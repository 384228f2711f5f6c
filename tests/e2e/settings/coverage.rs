//! Holds `coverage.txt` against the settings that a node describes, and against the tests' sources.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use anyhow::{Context as _, Result, ensure};
use semel_tests::tools;

use super::cases::all;
use super::node::{BROKER, GROUP, Node, TOPIC, describe};

const TABLE: &str = include_str!("coverage.txt");

/// A setting whose documentation begins with one of these has no effect to test.
const WITHOUT_EFFECT: [&str; 2] = ["Has no effect in Semel", "Not supported by Semel"];

/// Each row's setting and test.
fn rows() -> Result<Vec<(&'static str, &'static str)>> {
    let lines = TABLE.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let row = |line: &'static str| line.split_once(' ').map(|(setting, test)| (setting, test.trim()));
    lines.map(|line| row(line).with_context(|| format!("{line:?} is not a setting and a test"))).collect()
}

/// The body of the test function `name`.
fn body<'a>(source: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = source.split_once(&format!("#[test]\nfn {name}("))?;
    Some(rest.split_once("\n}\n")?.0)
}

/// Whether code names the whole setting outside comments: `log.retention.ms` is no mention of `retention.ms`.
fn mentions(code: &str, setting: &str) -> bool {
    let lines = code.lines().filter(|line| !line.trim_start().starts_with("//"));
    lines
        .flat_map(|line| line.split(|c: char| !c.is_ascii_alphanumeric() && c != '.'))
        .any(|word| word == setting)
}

#[test]
fn semel_has_a_test_of_every_setting_that_acts() -> Result<()> {
    let node = Node::start(&[])?;
    let (topic, mut client) = (node.topic(&[])?.name, node.client()?);
    let mut acts = BTreeMap::new();
    for (kind, resource) in [(TOPIC, &*topic), (GROUP, "any"), (BROKER, "0")] {
        let entries = describe(&mut client, kind, resource)?;
        ensure!(!entries.is_empty(), "no settings of resource type {kind}");
        for entry in entries {
            let documentation = entry.documentation.as_deref().unwrap_or_default();
            let is_exempt = WITHOUT_EFFECT.iter().any(|start| documentation.starts_with(start));
            *acts.entry(entry.name.to_string()).or_insert(false) |= !is_exempt;
        }
    }
    let acting: BTreeSet<_> = acts.iter().filter(|(_, acts)| **acts).map(|(name, _)| name.as_str()).collect();
    let tested: BTreeSet<_> = rows()?.into_iter().map(|(setting, _)| setting).collect();
    let (untested, stale): (Vec<_>, Vec<_>) =
        (acting.difference(&tested).collect(), tested.difference(&acting).collect());
    ensure!(untested.is_empty(), "write a test of the effect of {untested:?}, and name it in coverage.txt");
    ensure!(
        stale.is_empty(),
        "coverage.txt names {stale:?}, which the node does not describe as settings that act"
    );
    Ok(())
}

#[test]
fn semel_tests_in_the_table_exist_and_mention_their_settings() -> Result<()> {
    all(rows()?.into_iter().map(|(setting, test)| {
        let (module, name) = test.rsplit_once("::").with_context(|| format!("{test} has no module"))?;
        let path = tools::root().join("tests/e2e").join(module.replace("::", "/")).with_extension("rs");
        let source = fs::read_to_string(&path).with_context(|| format!("{test}: {}", path.display()))?;
        let body = body(&source, name).with_context(|| format!("{test} is no test"))?;
        ensure!(mentions(body, setting), "{test} does not mention {setting}");
        Ok(())
    }))
}

#[test]
fn semel_counts_only_whole_names_in_a_tests_own_code_as_mentions() {
    let source = "fn helper() {\n}\n#[test]\nfn one() {\n    // a.b\n    set(\"x.a.b=1\");\n}\n#[test]\nfn two() {\n    set(\"a.b\");\n}\n";
    let mentioned = |name| body(source, name).map(|body| mentions(body, "a.b"));
    assert_eq!(["one", "two", "helper", "tw"].map(mentioned), [Some(false), Some(true), None, None]);
}
