//! `settings.md`, from the tables of `semel_metadata::config`; and the check that `configuration.md` has every key of a node's file.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use semel_metadata::config::{
    BROKER_SETTINGS, Bound, Change, Kind, Scope, Setting, Support, TOPIC_SETTINGS, Unit, broker_setting,
    group::GROUP_SETTINGS,
};
use semel_tests::programs::Programs;
use semel_tests::tools;

use super::{Markdown, code_list, escaped, link};
use crate::manual::pages::Page;

const INTRODUCTION: &str = "\
[Settings](../concepts/settings.md) explains how to change a setting and which value takes precedence. Keys such as `grpc.listen` are in
[Configuration](configuration.md#files). Durations and sizes accept units, such as `7d` or `1GiB`.";

const LIVE: &str = "\
Set these in a node's file. A *live* setting can also be changed at runtime with `semel config set`; the others need a restart. *Own file*
marks settings that take effect only in that broker's own configuration file.";

#[test]
fn is_current() -> Result<()> {
    let mut page = Markdown::new("Settings reference", INTRODUCTION);
    let sections =
        ["Topic settings", "Group settings", "Broker settings", "Unsupported and ignored settings"];
    page.paragraph(&sections.map(link).join(" · "));
    for (title, flag, table) in
        [(sections[0], "--topic", TOPIC_SETTINGS), (sections[1], "--group", GROUP_SETTINGS)]
    {
        page.heading(2, title);
        page.paragraph(&format!(
            "You can change these at any time with `semel config set {flag}`. An unset setting inherits the value of its broker \
             setting."
        ));
        let rows = acting(table).map(|setting| {
            row(setting, code_list(setting.def.broker_defaults.iter().map(|(name, _)| *name)))
        });
        page.table(["Name", "Type", "Default", "Values", "Broker setting", "Used by", "Description"], rows);
    }
    page.heading(2, sections[2]);
    page.paragraph(LIVE);
    let rows = acting(BROKER_SETTINGS).map(|setting| {
        let live = match setting.def.change {
            Change::Dynamic => "yes",
            Change::PerBroker => "for one broker",
            Change::ReadOnly | Change::DefaultOnly => "no",
        };
        row(setting, live.to_owned())
    });
    page.table(["Name", "Type", "Default", "Values", "Live", "Used by", "Description"], rows);
    page.heading(2, sections[3]);
    add_inactive(&mut page)?;
    page.check("settings.md");
    Ok(())
}

fn acting(table: &'static [&'static Setting]) -> impl Iterator<Item = &'static Setting> {
    table.iter().copied().filter(|setting| setting.support == Support::Acts)
}

fn row(setting: &Setting, fifth: String) -> [String; 7] {
    let def = &setting.def;
    let kind = match def.kind {
        Kind::Boolean => "boolean",
        Kind::Int => "int",
        Kind::Long => "long",
        Kind::Double => "double",
        Kind::String => "string",
        Kind::List => "list",
    };
    let unit = match setting.unit {
        Unit::None => "",
        Unit::Millis => ", ms",
        Unit::Seconds => ", seconds",
        Unit::Minutes => ", minutes",
        Unit::Hours => ", hours",
        Unit::Bytes => ", bytes",
        Unit::BytesPerSecond => ", bytes/s",
    };
    let range = |least: i64, most: i64| match most == i64::MAX || most == i64::from(i32::MAX) {
        true => format!("≥ {least}"),
        false => format!("{least} to {most}"),
    };
    let values = match def.bound {
        Bound::Any => String::new(),
        Bound::Range(least, most) => range(least, most),
        Bound::MinusOneOr(least, most) => format!("-1, or {}", range(least, most)),
        Bound::Ratio(least, most) => format!("{least} to {most}"),
        Bound::OneOf(words) => code_list(words.iter().copied()),
        Bound::Replicas => "`*`, or `PARTITION:BROKER,…`".to_owned(),
    };
    let own = if setting.scope == Scope::Node { ", own file" } else { "" };
    [
        format!("`{}`", def.name),
        format!("{kind}{unit}"),
        default(setting),
        values,
        fifth,
        format!("{}{own}", setting.role),
        escaped(def.doc),
    ]
}

/// The default, and the same in a larger unit if it is a whole number of those.
fn default(setting: &Setting) -> String {
    let larger: &[(i64, &str)] = match setting.unit {
        Unit::Millis => &[(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1000, "s")],
        Unit::Seconds => &[(60, "min")],
        Unit::Minutes => &[(1440, "d")],
        Unit::Hours => &[(24, "d")],
        Unit::Bytes | Unit::BytesPerSecond => &[(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")],
        Unit::None => &[],
    };
    let text = setting.def.default;
    let number = text.parse::<i64>().unwrap_or(0);
    match larger.iter().find(|(factor, _)| number > 0 && number % factor == 0) {
        Some((factor, unit)) => format!("`{text}` ({} {unit})", number / factor),
        None if text.is_empty() => "none".to_owned(),
        None => format!("`{text}`"),
    }
}

fn add_inactive(page: &mut Markdown) -> Result<()> {
    // The table of the settings that only Kafka has is private; this file has their names.
    let kafka = fs::read_to_string(tools::root().join("crates/cores/metadata/tests/kafka-settings.txt"))?;
    let of_kafka =
        kafka.lines().filter_map(|line| broker_setting(line.strip_prefix("broker ")?.split(' ').next()?));
    let mut all = BTreeMap::new();
    for (of, table) in [
        ("broker", of_kafka.chain(BROKER_SETTINGS.iter().copied()).collect()),
        ("topic", TOPIC_SETTINGS.to_vec()),
        ("group", GROUP_SETTINGS.to_vec()),
    ] {
        all.extend(table.into_iter().map(|setting| ((of, setting.def.name), setting)));
    }
    for (support, title, rule) in [
        (
            Support::Critical,
            "Rejected at startup",
            "Ignoring these settings would be unsafe. A broker or controller refuses to start if one is set, unless it has the \
             value shown.",
        ),
        (
            Support::Unsupported,
            "Not supported",
            "Any value other than the one shown causes a warning in a configuration file, and is rejected at runtime.",
        ),
        (
            Support::NoEffect,
            "Ignored",
            "Any value is accepted. So are settings that Kafka 4 has dropped, such as `zookeeper.connect`.",
        ),
    ] {
        let mut by_reason = BTreeMap::<_, Vec<String>>::new();
        for ((of, name), setting) in all.iter().filter(|(_, setting)| setting.support == support) {
            let reason = setting.def.doc.split_once(": ").map_or(setting.def.doc, |(_, reason)| reason);
            let shows_value = support != Support::NoEffect && !setting.def.default.is_empty();
            let entry =
                if shows_value { format!("{name}={}", setting.def.default) } else { (*name).to_owned() };
            by_reason.entry((*of, reason)).or_default().push(entry);
        }
        page.heading(3, title);
        page.paragraph(rule);
        let rows = by_reason.iter().map(|((of, reason), names)| {
            [(*of).to_owned(), code_list(names.iter().map(String::as_str)), escaped(reason)]
        });
        page.table(["Scope", "Settings", "Reason"], rows);
    }
    Ok(())
}

#[test]
fn the_configuration_page_has_every_key_of_a_file() -> Result<()> {
    let spans = Page::read("docs/reference/configuration.md")?.spans();
    for role in ["broker", "controller", "transaction-coordinator", "group-coordinator"] {
        let mut command = Programs::default().command(&format!("semel-{role}"))?;
        command.arg("--config").arg(tools::root().join(format!("deploy/{role}.toml"))).arg("--check-config");
        let printed = tools::run(command, None, Duration::from_secs(60))?.ok()?;
        // Kafka's settings follow the first empty line.
        let own = printed.lines().take_while(|line| !line.is_empty());
        let keys: Vec<_> = own.filter_map(|line| Some(line.split_once(" = ")?.0)).collect();
        ensure!(keys.len() > 5, "{printed}");
        for key in keys {
            ensure!(
                spans.iter().any(|span| span == key),
                "docs/reference/configuration.md lacks `{key}` of the {role}"
            );
        }
    }
    Ok(())
}
