//! Which crate may use which. A crate's layer is its folder in `crates/`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use semel_tests::tools;
use serde_json::Value;

use crate::cargo;

/// A layer may use itself and the layers before it, except as [`FORBIDDEN`] says.
const LAYERS: &str = "base schema cores storage sim remote client sql chassis services tools broker semel";

/// Layers (with a slash) or crates, what they must not depend on, and why.
const FORBIDDEN: &[(&str, &str, &str)] = &[
    ("*", "sim", "it turns on planted bugs"),
    ("chassis/ services/ broker/", "client sql tools/", "servers do not use what is built on them"),
    ("broker/", "services/", "they talk through gRPC"),
    ("env log", "cores/", "the log knows nothing of leaders and replicas"),
    ("kafka-gateway", "broker/ cores/ storage/", "it knows connections, and nothing of topics"),
    (
        "broker-kafka broker-grpc broker-messaging",
        "broker-replicas store log",
        "an API goes through broker-ops, which checks ACLs and quotas",
    ),
    ("broker-kafka broker-grpc", "broker-kafka broker-grpc", "what both APIs need belongs in broker-ops"),
];

/// What no crate of `base`, `schema` and `cores` links, directly or through another crate.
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
];

/// Crates whose own dependencies are excused, by core, with the reason.
const EXCUSED: &[(&str, &str)] = &[
    // raft-rs draws election timeouts from thread entropy; `control` alone holds it, and the simulator gives each node
    // a range of one tick.
    ("control", "raft"),
];

struct Crate {
    layer: String,
    folder: PathBuf,
    /// Semel's crates among its normal and build dependencies.
    uses: Vec<String>,
}

/// The packages of the workspace, by their names without `semel-`. Those in `tests/` have the layer `tests`.
fn crates() -> Result<BTreeMap<String, Crate>> {
    let metadata: Value = serde_json::from_str(&cargo(&["metadata", "--format-version=1", "--no-deps"])?)?;
    let name = |of: &Value| of["name"].as_str().unwrap_or_default().trim_start_matches("semel-").to_owned();
    let root = Path::new(metadata["workspace_root"].as_str().context("a root")?).join("crates");
    let mut crates = BTreeMap::new();
    for package in metadata["packages"].as_array().context("packages")? {
        let folder = Path::new(package["manifest_path"].as_str().context("a manifest")?).with_file_name("");
        let top = folder.strip_prefix(&root).ok().and_then(|below| below.iter().next()?.to_str());
        let layer = top.unwrap_or("tests").to_owned();
        let dependencies = package["dependencies"].as_array().context("dependencies")?.iter();
        let uses =
            dependencies.filter(|one| one["kind"] != "dev" && one["path"].is_string()).map(name).collect();
        crates.insert(name(package), Crate { layer, folder, uses });
    }
    Ok(crates)
}

#[test]
fn dependencies_point_to_lower_layers() -> Result<()> {
    let crates = crates()?;
    let height = |name: &str| {
        let layer = &crates[name].layer;
        LAYERS.split(' ').position(|one| one == layer).with_context(|| format!("crates/{layer} is no layer"))
    };
    let is_among = |name: &str, list: &str| {
        list.split(' ').any(|one| one == "*" || one == name || one == format!("{}/", crates[name].layer))
    };
    for (name, one) in crates.iter().filter(|(_, one)| one.layer != "tests") {
        let own = height(name)?;
        for used in &one.uses {
            ensure!(height(used)? <= own, "{name} must not use {used}, which is in a higher layer");
            for (users, forbidden, why) in FORBIDDEN {
                ensure!(
                    !(is_among(name, users) && is_among(used, forbidden)),
                    "{name} must not use {used}: {why}"
                );
            }
        }
    }
    // The tests share nothing with what they test, but for the codec, which is held against an oracle of its own.
    ensure!(crates["tests"].uses.iter().all(|used| is_among(used, "model kafka-wire")));
    Ok(())
}

#[test]
fn cores_link_nothing_that_is_banned() -> Result<()> {
    let metadata = cargo(&["metadata", "--format-version=1", "--filter-platform=host-tuple"])?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let names: BTreeMap<_, _> =
        list(&metadata["packages"]).iter().map(|one| (text(&one["id"]), text(&one["name"]))).collect();
    let mut links = BTreeMap::<_, Vec<_>>::new();
    for node in list(&metadata["resolve"]["nodes"]) {
        let linked = list(&node["deps"])
            .into_iter()
            .filter(|d| list(&d["dep_kinds"]).iter().any(|k| k["kind"].is_null()));
        links.insert(text(&node["id"]), linked.map(|d| text(&d["pkg"])).collect());
    }
    for (core, _) in crates()?.iter().filter(|(_, one)| ["base", "schema", "cores"].contains(&&*one.layer)) {
        let start = names.keys().find(|id| names[*id] == format!("semel-{core}")).context("a package")?;
        let (mut todo, mut seen) = (vec![start], BTreeSet::new());
        while let Some(id) = todo.pop() {
            let name = names[id].as_str();
            ensure!(!BANNED.contains(&name), "{core} links {name}");
            if seen.insert(id) && !EXCUSED.contains(&(core.as_str(), name)) {
                todo.extend(&links[id]);
            }
        }
    }
    Ok(())
}

#[test]
fn the_map_links_to_every_crate_and_to_nothing_missing() -> Result<()> {
    let root = tools::root().join("crates");
    let map = std::fs::read_to_string(root.join("ARCHITECTURE.md"))?;
    for target in map.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next()) {
        ensure!(root.join(target).exists(), "crates/ARCHITECTURE.md links to {target}, which does not exist");
    }
    for (name, one) in crates()?.iter().filter(|(_, one)| one.layer != "tests") {
        ensure!(one.folder.ends_with(name), "the folder of semel-{name} has another name");
        ensure!(map.contains(&format!("[`{name}`]({}/", one.layer)), "crates/ARCHITECTURE.md lacks {name}");
    }
    Ok(())
}

/// The modules in a folder, each with the others that it imports from. `prefix` is the folder's path in a `use`.
fn module_imports(source: &Path, prefix: &str) -> Result<BTreeMap<String, BTreeSet<String>>> {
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
            let paths = expand(&statement.split_whitespace().collect::<String>());
            named.extend(
                paths
                    .iter()
                    .filter_map(|path| path.strip_prefix(prefix)?.split(':').next())
                    .map(str::to_owned),
            );
        }
    }
    Ok(imports)
}

/// `a::{b, c::{D, E}}`, without white space, as `a::b`, `a::c::D` and `a::c::E`.
fn expand(tree: &str) -> Vec<String> {
    let (mut paths, mut prefixes) = (Vec::new(), vec![String::new()]);
    for piece in tree.split_inclusive(['{', ',', '}']) {
        let path = prefixes.last().cloned().unwrap_or_default() + piece.trim_end_matches(['{', ',', '}']);
        if piece.ends_with('{') { &mut prefixes } else { &mut paths }.push(path);
        if piece.ends_with('}') {
            prefixes.pop();
        }
    }
    paths
}

#[test]
fn the_broker_and_the_cli_have_no_circle_of_modules() -> Result<()> {
    /// Modules that are as large as a crate.
    const PARTS: [(&str, &str); 4] = [
        ("broker-messaging", "rest"),
        ("broker-replicas", "membership replication"),
        ("broker-ops", "authn health schemas"),
        ("broker-object-storage", "api backup bucket tiering"),
    ];
    let crates = crates()?;
    let whole =
        crates.keys().filter(|name| name.starts_with("broker") || *name == "cli").map(|name| (&**name, ""));
    let parts = PARTS.into_iter().flat_map(|(name, parts)| parts.split(' ').map(move |part| (name, part)));
    for (name, part) in whole.chain(parts) {
        let prefix = if part.is_empty() { String::new() } else { format!("{part}::") };
        let mut left = module_imports(&crates[name].folder.join("src").join(part), &prefix)?;
        let is_free = |left: &BTreeMap<String, BTreeSet<String>>, module: &String| {
            left[module].iter().all(|other| other == module || !left.contains_key(other))
        };
        while let Some(free) = left.keys().find(|module| is_free(&left, module)).cloned() {
            left.remove(&free);
        }
        ensure!(
            left.is_empty(),
            "in {name}/{part}, these modules are in a circle or import from one: {left:#?}"
        );
    }
    Ok(())
}
