//! The crate map, checked: which Semel crate may depend on which, and what the cores must never link.
//!
//! The map's text is `crates/ARCHITECTURE.md`; a new arrow changes both, on its own, with its reason.

mod checks;
mod packages;

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use semel_tests::tools;
use serde_json::Value;

/// `model` and `record` are open to all but each other's order; the rest as listed.
const ARROWS: &[(&str, &[&str])] = &[
    // Vocabulary
    ("model", &[]),
    ("input", &[]),
    ("record", &["model"]),
    ("kafka-wire", &["model", "record"]),
    ("sasl", &[]),
    ("schema-format", &[]),
    ("schema-avro", &["schema-format"]),
    ("schema-json", &["schema-format"]),
    ("schema-protobuf", &["schema-format"]),
    ("schema", &["schema-format", "schema-avro", "schema-json", "schema-protobuf"]),
    // Cores
    ("rsm", &[]),
    ("acl", &[]),
    ("metadata", &["acl"]),
    ("control", &["acl", "metadata", "rsm", "sasl"]),
    // It picks the error codes of its decisions, so that the broker and the simulator send the same ones.
    ("partition", &["metadata", "kafka-wire"]),
    // What both kinds of coordinator have in common, decided without I/O.
    ("shard", &["metadata", "rsm", "kafka-wire"]),
    // Their records stand in Kafka's own schemas, which the codec generates.
    ("share", &[]),
    ("group", &["metadata", "rsm", "shard", "share", "kafka-wire"]),
    ("txn", &["metadata", "rsm", "shard", "kafka-wire"]),
    ("planner", &[]),
    ("client-core", &[]),
    ("messaging", &["client-core", "metadata", "kafka-wire"]),
    ("mirror", &["acl", "metadata", "kafka-wire"]),
    ("subjects", &["schema"]),
    ("tier", &["metadata"]),
    ("cut", &["metadata"]),
    // Storage
    ("env", &[]),
    ("log", &["env"]),
    // The one place where a core and storage meet: what the simulator runs is what the broker runs.
    ("store", &["partition", "metadata", "kafka-wire", "log", "env"]),
    ("raft-store", &["control", "env"]),
    // Shells
    ("signals", &[]),
    ("proto", &["acl", "metadata"]),
    ("tls", &[]),
    ("runtime", &["signals", "env"]),
    ("budget", &[]),
    ("metrics", &["budget"]),
    ("http-client", &["tls"]),
    ("telemetry", &["runtime", "budget", "metrics", "http-client", "env", "tls"]),
    ("config", &["runtime", "telemetry", "metadata"]),
    ("identity", &["runtime", "budget", "config", "env", "sasl", "tls", "metadata", "proto"]),
    (
        "transport",
        &["runtime", "budget", "metrics", "telemetry", "identity", "sasl", "tls", "metadata", "proto"],
    ),
    ("access", &["runtime", "metrics", "identity", "transport", "acl", "metadata", "proto"]),
    ("controller-client", &["transport", "metadata", "proto"]),
    ("service", &["chassis"]),
    // Both kinds of coordinator answer requests of Kafka's protocol that brokers carry to them.
    ("coordinator-runtime", &["rsm", "shard", "kafka-wire", "metadata", "proto", "env", "chassis"]),
    ("kafka-gateway", &["kafka-wire", "chassis", "sasl", "tls"]),
    ("client", &["client-core", "proto", "env", "sasl", "tls"]),
    ("sql", &["client", "client-core", "env", "sasl", "tls"]),
    ("registry-client", &["schema", "subjects", "http-client", "tls"]),
    ("kafka-client", &["kafka-wire", "metadata", "env", "sasl", "tls"]),
    ("bucket", &["http-client"]),
    ("backup", &["bucket", "cut", "metadata", "proto"]),
    // The broker's layers
    ("broker-membership", &["metadata", "log", "chassis", "proto"]),
    ("broker-authn", &["broker-membership", "env", "metadata", "sasl", "chassis"]),
    (
        "broker-replicas",
        &[
            "client-core",
            "broker-membership",
            "store",
            "partition",
            "log",
            "env",
            "metadata",
            "kafka-wire",
            "chassis",
            "proto",
        ],
    ),
    (
        "broker-replication",
        &[
            "broker-replicas",
            "broker-membership",
            "partition",
            "env",
            "metadata",
            "kafka-wire",
            "chassis",
            "proto",
        ],
    ),
    (
        "broker-health",
        &["broker-replicas", "broker-membership", "shard", "env", "metadata", "chassis", "proto"],
    ),
    ("broker-schemas", &["broker-replicas", "registry-client", "schema", "metadata", "chassis"]),
    // Coordinators are asked in Kafka's messages.
    (
        "broker-ops",
        &[
            "acl",
            "broker-health",
            "broker-replicas",
            "broker-membership",
            "store",
            "partition",
            "share",
            "shard",
            "env",
            "metadata",
            "kafka-wire",
            "chassis",
            "proto",
        ],
    ),
    // The two APIs know neither each other nor anything below the operations.
    (
        "broker-kafka",
        &[
            "acl",
            "broker-authn",
            "broker-ops",
            "kafka-gateway",
            "kafka-wire",
            "sasl",
            "partition",
            "share",
            "env",
            "metadata",
            "chassis",
            "proto",
        ],
    ),
    (
        "broker-grpc",
        &["acl", "broker-authn", "broker-ops", "kafka-wire", "partition", "metadata", "chassis", "proto"],
    ),
    // A client of the other brokers and of the coordinators, on its callers' behalf.
    (
        "broker-messaging",
        &[
            "acl",
            "broker-grpc",
            "broker-ops",
            "client-core",
            "messaging",
            "env",
            "metadata",
            "chassis",
            "proto",
        ],
    ),
    ("broker-rest", &["broker-messaging", "broker-ops", "broker-authn", "chassis", "proto", "tls"]),
    (
        "broker-mirror",
        &[
            "mirror",
            "kafka-client",
            "registry-client",
            "broker-grpc",
            "broker-ops",
            "broker-replicas",
            "broker-membership",
            "acl",
            "env",
            "metadata",
            "kafka-wire",
            "chassis",
            "proto",
        ],
    ),
    ("broker-bucket", &["broker-membership", "bucket", "metadata", "chassis"]),
    (
        "broker-tiering",
        &[
            "backup",
            "broker-bucket",
            "broker-membership",
            "broker-replicas",
            "chassis",
            "env",
            "kafka-wire",
            "metadata",
            "tier",
        ],
    ),
    (
        "broker-backup",
        &[
            "backup",
            "broker-bucket",
            "broker-membership",
            "broker-replicas",
            "chassis",
            "cut",
            "env",
            "log",
            "metadata",
            "proto",
        ],
    ),
    (
        "broker-storage-api",
        &[
            "acl",
            "backup",
            "broker-bucket",
            "broker-grpc",
            "broker-membership",
            "broker-ops",
            "broker-replicas",
            "env",
            "metadata",
            "proto",
            "chassis",
        ],
    ),
    // Roles
    (
        "broker",
        &[
            "broker-bucket",
            "broker-tiering",
            "broker-backup",
            "broker-storage-api",
            "broker-authn",
            "broker-kafka",
            "broker-messaging",
            "broker-mirror",
            "broker-rest",
            "broker-grpc",
            "broker-ops",
            "broker-health",
            "broker-schemas",
            "broker-replication",
            "broker-replicas",
            "broker-membership",
            "kafka-gateway",
            "log",
            "env",
            "metadata",
            "chassis",
            "proto",
        ],
    ),
    ("controller", &["control", "raft-store", "metadata", "rsm", "chassis", "proto", "env"]),
    (
        "transaction-coordinator",
        &["acl", "txn", "coordinator-runtime", "kafka-wire", "metadata", "rsm", "chassis", "proto", "env"],
    ),
    (
        "group-coordinator",
        &[
            "acl",
            "group",
            "share",
            "coordinator-runtime",
            "kafka-wire",
            "metadata",
            "rsm",
            "chassis",
            "proto",
            "env",
        ],
    ),
    (
        "registry",
        &["subjects", "coordinator-runtime", "acl", "sasl", "metadata", "chassis", "proto", "env", "tls"],
    ),
    // Products
    ("dlq", &["client"]),
    ("explain", &["client", "metadata"]),
    // The newest metadata.version is that of the command line's own build: the broker that it asks may be older.
    (
        "cli",
        &[
            "signals",
            "client",
            "dlq",
            "explain",
            "sql",
            "proto",
            "metadata",
            "planner",
            "registry-client",
            "schema",
            "sasl",
        ],
    ),
    // From the chassis it takes only its listener and the client of identity providers.
    ("console", &["client", "dlq", "explain", "registry-client", "schema", "env", "chassis", "tls"]),
    ("demo", &["signals", "client", "console", "sql", "env"]),
    // It writes a controller's store, and reads the coordinators' topics as they will.
    (
        "import",
        &["acl", "controller", "metadata", "log", "env", "kafka-wire", "sasl", "shard", "group", "txn"],
    ),
    (
        "restore",
        &[
            "metadata",
            "rsm",
            "shard",
            "group",
            "partition",
            "tier",
            "env",
            "log",
            "store",
            "bucket",
            "backup",
            "controller",
        ],
    ),
    (
        "semel",
        &[
            "restore",
            "signals",
            "broker",
            "controller",
            "transaction-coordinator",
            "group-coordinator",
            "registry",
            "console",
            "cli",
            "demo",
            "import",
            "coordinator-runtime",
            "metadata",
            "chassis",
            "env",
        ],
    ),
    (
        "sim",
        &[
            "cut",
            "tier",
            "messaging",
            "mirror",
            "rsm",
            "metadata",
            "control",
            "partition",
            "group",
            "txn",
            "client-core",
            "env",
            "log",
            "store",
            "raft-store",
            "shard",
            "share",
            "kafka-wire",
        ],
    ),
    (
        "fuzz",
        &[
            "kafka-wire",
            "sasl",
            "schema",
            "rsm",
            "metadata",
            "control",
            "group",
            "txn",
            "client-core",
            "subjects",
            "tier",
            "env",
            "log",
            "raft-store",
            "proto",
            "tls",
            "http-client",
            "registry-client",
            "backup",
        ],
    ),
    // The tests share nothing with what they test, but for the codec, which is held against an oracle of its own.
    ("tests", &["model", "kafka-wire"]),
];

/// What `chassis` stands for in [`ARROWS`].
const CHASSIS: &[&str] = &[
    "runtime",
    "budget",
    "metrics",
    "http-client",
    "telemetry",
    "config",
    "identity",
    "transport",
    "access",
    "controller-client",
];

/// No I/O, no async, no clock, no entropy: one thread can run a whole cluster of these from one seed.
const CORES: &[&str] = &[
    "model",
    "input",
    "record",
    "kafka-wire",
    "sasl",
    "rsm",
    "acl",
    "metadata",
    "control",
    "partition",
    "messaging",
    "mirror",
    "tier",
    "cut",
    "share",
    "shard",
    "group",
    "txn",
    "planner",
    "client-core",
    "schema",
    "subjects",
];

/// What no core links, directly or through another crate.
const BANNED: &[&str] = &[
    "tokio",
    "tonic",
    "sled",
    "rand",
    "async-trait",
    "futures",
    "hyper",
    "axum",
    "mio",
    "socket2",
    "chrono",
    "opentelemetry",
    "figment",
    "semel-env",
    "semel-log",
];

/// Crates whose own dependencies are excused, by core, with the reason.
const EXCUSED: &[(&str, &str)] = &[
    // raft-rs draws election timeouts from thread entropy; `control` alone holds it, and the simulator gives each node
    // a range of one tick.
    ("control", "raft"),
];

struct Package {
    name: String,
    /// Names of normal and build dependencies, one step.
    direct: BTreeSet<String>,
}

/// What links what, by package id; not for tests.
type Edges = BTreeMap<String, Vec<String>>;

/// What cargo prints, with the lock file as it is and without the network.
fn cargo(arguments: &[&str]) -> Result<String> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo).args(arguments).arg("--frozen").current_dir(tools::root()).output()?;
    ensure!(output.status.success(), "cargo {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// All packages of the resolved graph by id, with the edges between them.
fn graph() -> Result<(BTreeMap<String, Package>, Edges)> {
    let metadata: Value = serde_json::from_str(&cargo(&["metadata", "--format-version", "1"])?)?;
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut packages = BTreeMap::new();
    for package in list(&metadata["packages"]) {
        let kept = list(&package["dependencies"]).into_iter().filter(|d| d["kind"].as_str() != Some("dev"));
        let direct = kept.map(|d| text(&d["name"])).collect();
        packages.insert(text(&package["id"]), Package { name: text(&package["name"]), direct });
    }
    let mut edges = BTreeMap::new();
    for node in list(&metadata["resolve"]["nodes"]) {
        let linked = list(&node["deps"])
            .into_iter()
            .filter(|d| list(&d["dep_kinds"]).iter().any(|k| k["kind"].is_null()));
        edges.insert(text(&node["id"]), linked.map(|d| text(&d["pkg"])).collect());
    }
    Ok((packages, edges))
}

#[test]
fn arrows_are_those_of_the_map() -> Result<()> {
    let (packages, _) = graph()?;
    let map: BTreeMap<_, _> = ARROWS.iter().copied().collect();
    let mut wrong = Vec::new();
    for package in packages.values() {
        let Some(name) = package.name.strip_prefix("semel-").or((package.name == "semel").then_some("semel"))
        else {
            continue;
        };
        let allowed = map.get(name).with_context(|| format!("{name} is not in the map"))?;
        for target in package.direct.iter().filter_map(|d| d.strip_prefix("semel-")) {
            let vocabulary = target == "model" || (["input", "record"].contains(&target) && name != "model");
            let chassis = CHASSIS.contains(&target) && allowed.contains(&"chassis");
            if !(allowed.contains(&target) || chassis || vocabulary && name != "tests") {
                wrong.push(format!("{name} -> {target}"));
            }
        }
    }
    ensure!(wrong.is_empty(), "arrows that are not in the map: {wrong:#?}");
    Ok(())
}

#[test]
fn the_map_has_no_arrow_upwards() -> Result<()> {
    for (row, (name, targets)) in ARROWS.iter().enumerate() {
        for target in
            targets.iter().flat_map(|one| if *one == "chassis" { CHASSIS } else { std::slice::from_ref(one) })
        {
            let at = ARROWS.iter().position(|(n, _)| n == target).context("an arrow to nowhere")?;
            ensure!(at < row, "{name} -> {target} points upwards");
        }
    }
    Ok(())
}

#[test]
fn cores_link_nothing_that_is_banned() -> Result<()> {
    let (packages, edges) = graph()?;
    let mut wrong = Vec::new();
    for core in CORES {
        let Some(start) = packages.iter().find(|(_, p)| p.name.strip_prefix("semel-") == Some(core)) else {
            // A crate that a later part of Semel brings.
            continue;
        };
        let (mut todo, mut seen) = (vec![start.0], BTreeSet::new());
        while let Some(id) = todo.pop() {
            let name = packages.get(id).context("a package")?.name.as_str();
            if BANNED.contains(&name) {
                wrong.push(format!("{core} links {name}"));
            }
            if seen.insert(id) && !EXCUSED.contains(&(*core, name)) {
                todo.extend(edges.get(id).context("a node of the graph")?);
            }
        }
    }
    ensure!(wrong.is_empty(), "{wrong:#?}");
    Ok(())
}

/// The top-level modules of a crate, each with the others that it imports from.
fn module_imports(source: &std::path::Path) -> Result<BTreeMap<String, BTreeSet<String>>> {
    let mut imports = BTreeMap::<String, BTreeSet<String>>::new();
    let mut paths = vec![source.to_owned()];
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            for entry in std::fs::read_dir(&path)? {
                paths.push(entry?.path());
            }
            continue;
        }
        let top = path.strip_prefix(source)?.iter().next().context("a module")?.display().to_string();
        let text = std::fs::read_to_string(&path)?;
        let named = imports.entry(top.trim_end_matches(".rs").to_owned()).or_default();
        for statement in text.split("\nuse crate::").skip(1).filter_map(|rest| rest.split(';').next()) {
            // The first segment of each path in `a::X` or `{a::{X, Y}, b}`.
            let mut depth = 0;
            for piece in statement.trim_start_matches('{').split(',') {
                if depth == 0 {
                    named.extend(piece.trim().split([':', '}']).next().map(str::to_owned));
                }
                depth = (depth + piece.matches('{').count()).saturating_sub(piece.matches('}').count());
            }
        }
    }
    Ok(imports)
}

#[test]
fn the_brokers_crates_have_no_circle_of_modules() -> Result<()> {
    for (name, _) in ARROWS.iter().filter(|(name, _)| name.starts_with("broker")) {
        let mut left = module_imports(&tools::root().join("crates").join(name).join("src"))?;
        let is_free = |left: &BTreeMap<String, BTreeSet<String>>, module: &String| {
            left[module].iter().all(|other| other == module || !left.contains_key(other))
        };
        while let Some(free) = left.keys().find(|module| is_free(&left, module)).cloned() {
            left.remove(&free);
        }
        ensure!(left.is_empty(), "in {name}, these modules are in a circle or import from one: {left:#?}");
    }
    Ok(())
}

/// `scripts/start`, `scripts/test unit -p` and `scripts/test e2e` rely on it; crates/semel/Cargo.toml says how.
#[test]
fn any_package_beside_semel_has_the_features_of_the_workspace() -> Result<()> {
    let features = |packages: &[&str]| {
        let lines = cargo(&[&["tree", "--prefix=none", "--format={p} with {f}"], packages].concat())?;
        anyhow::Ok(
            lines.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect::<BTreeSet<_>>(),
        )
    };
    let (whole, part) = (features(&["--workspace", "--exclude=semel-sim"])?, features(&["--package=semel"])?);
    let other: Vec<_> = part.difference(&whole).collect();
    ensure!(other.is_empty(), "built with other features than in the workspace: {other:#?}");
    Ok(())
}

/// The work tree's top level is part of the design: nothing else may settle there.
#[test]
fn the_top_level_holds_what_the_design_names() -> Result<()> {
    let allowed = ["crates", "proto", "deploy", "docs", "helm", "scripts", "tests"];
    let files = [
        "Cargo.toml",
        "Cargo.lock",
        "README.md",
        "CHANGELOG.md",
        "SECURITY.md",
        "LICENSE",
        "rust-toolchain.toml",
        "rustfmt.toml",
        "clippy.toml",
        "deny.toml",
    ];
    let output = Command::new("git").args(["ls-files"]).current_dir(tools::root()).output()?;
    if !output.status.success() {
        // An unpacked archive has no index to ask.
        return Ok(());
    }
    let listed = String::from_utf8(output.stdout)?;
    let wrong: BTreeSet<_> = listed
        .lines()
        .map(|l| l.split_once('/').map_or((l, false), |(top, _)| (top, true)))
        .filter(|(top, dir)| {
            !top.starts_with('.') && !if *dir { allowed.contains(top) } else { files.contains(top) }
        })
        .map(|(top, _)| top)
        .collect();
    ensure!(wrong.is_empty(), "the design has no place for {wrong:?}");
    Ok(())
}

#[test]
fn reported_faults_name_tests_that_exist() -> Result<()> {
    let table = include_str!("../cases.md");
    for name in table.split('`').skip(1).step_by(2).filter(|name| !name.starts_with("scripts/")) {
        let arguments = ["-rqF", "--include=*.rs", &format!("fn {name}("), "crates", "tests/e2e"];
        let found = Command::new("grep").args(arguments).current_dir(tools::root()).status()?;
        ensure!(found.success(), "tests/cases.md names {name}, which is no test");
    }
    Ok(())
}

#[test]
fn what_principals_share_is_a_budget_in_the_manual() -> Result<()> {
    /// Each belongs to one connection or stream, has callers of one kind only, or is behind a budget.
    const SEMAPHORES: &[&str] = &[
        "broker-grpc/src/fetch_many.rs",
        "broker-grpc/src/once.rs",
        "broker-messaging/src/subscribe/reader.rs",
        "broker-replicas/src/slow_checks.rs",
        "bucket/src/directory.rs",
        "client/src/login/mod.rs",
        "console/src/auth/tokens.rs",
        "console/src/schemas/decode.rs",
        "registry/src/service.rs",
        "transport/src/grpc/authenticate/logins.rs",
        "transport/src/grpc/authenticate/peer.rs",
        "transport/src/grpc/linger.rs",
        "transport/src/http.rs",
    ];
    let grep = |flags, pattern| -> Result<String> {
        let found = Command::new("grep")
            .args([flags, "--include=*.rs", pattern])
            .current_dir(tools::root().join("crates"))
            .output()?;
        Ok(String::from_utf8(found.stdout)?)
    };
    assert_eq!(
        grep("-rlE", "Semaphore::(const_)?new")?.lines().collect::<BTreeSet<_>>(),
        SEMAPHORES.iter().copied().collect()
    );
    let manual = std::fs::read_to_string(tools::root().join("docs/reference/budgets.md"))?;
    for name in grep("-rhoE", r#"Budget::new\("[a-z]+_[a-z_]+""#)?.split('"').skip(1).step_by(2) {
        ensure!(manual.contains(&format!("`{name}`")), "docs/reference/budgets.md lacks the budget {name}");
    }
    Ok(())
}
