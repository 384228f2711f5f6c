//! Reads the libraries under `crates/`, and resolves names in them.
//!
//! An item is identified by the path of its definition. Functions and constants have a namespace of their own, so their names end
//! with [`VALUE`].

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use syn::{Attribute, ImplItem, Item, ItemImpl, Macro, Type, UseTree, Visibility};

use super::macros;

pub(super) const VALUE: &str = "()";

/// The libraries of one commit.
#[derive(Default)]
pub(super) struct Workspace {
    /// By the name that a path begins with.
    pub(super) packages: BTreeMap<String, Package>,
    pub(super) definitions: BTreeMap<String, Item>,
    /// Each with its module.
    pub(super) impls: Vec<(String, ItemImpl)>,
    /// Every path that another crate can write, with its definition.
    pub(super) exports: BTreeMap<String, (String, Access)>,
    pub(super) modules: BTreeMap<String, Module>,
    macros: BTreeMap<String, Macro>,
    /// Each with its module. They are expanded once all macros are known.
    macro_calls: Vec<(String, Macro)>,
}

pub(super) struct Package {
    pub(super) dir: PathBuf,
    pub(super) is_internal: bool,
    pub(super) features: BTreeMap<String, Vec<String>>,
}

#[derive(Default)]
pub(super) struct Module {
    /// What its `cfg` and those of its parents require.
    pub(super) features: BTreeSet<String>,
    bindings: Vec<Binding>,
}

/// A name in a module, or `*`.
struct Binding {
    name: String,
    /// `None`: it is defined here.
    import: Option<Vec<String>>,
    is_public: bool,
    access: Access,
}

/// What attributes say about who may use an item.
#[derive(Clone, Default)]
pub(super) struct Access {
    pub(super) is_hidden: bool,
    pub(super) features: BTreeSet<String>,
}

impl Access {
    /// `None` if a library with all features lacks the item.
    pub(super) fn of(attributes: &[Attribute]) -> Option<Self> {
        let is_hidden = arguments(attributes, "doc").any(|text| text == "hidden");
        let mut features = BTreeSet::new();
        for condition in arguments(attributes, "cfg") {
            if ["test", "all(test", "not("].iter().any(|start| condition.starts_with(start)) {
                return None;
            }
            let names = condition.split("feature=\"").skip(1).filter_map(|rest| rest.split('"').next());
            features.extend(names.map(str::to_owned));
        }
        Some(Self { is_hidden, features })
    }

    pub(super) fn and(&self, other: &Self) -> Self {
        Self { is_hidden: self.is_hidden || other.is_hidden, features: &self.features | &other.features }
    }
}

impl Workspace {
    pub(super) fn read(checkout: &Path) -> Result<Self> {
        let mut workspace = Self::default();
        workspace.read_packages(&checkout.join("crates"))?;
        workspace.expand_macros()?;
        let mut exports = BTreeMap::new();
        for name in workspace.packages.keys() {
            exports.insert(name.clone(), (name.clone(), workspace.access_in(name)));
            workspace.export(name, &[name], &Access::default(), &mut exports);
        }
        Ok(Self { exports, ..workspace })
    }

    /// The definition of a type, trait or module that `module` names. What is foreign or generated keeps its path.
    pub(super) fn resolve(&self, module: &str, path: &[String]) -> String {
        self.resolve_within(module, path, &[])
    }

    /// `open` has the look-ups in progress, because imports may form a cycle.
    fn resolve_within(&self, module: &str, path: &[String], open: &[(&str, &str)]) -> String {
        let mut at = module.to_owned();
        for (index, name) in path.iter().enumerate() {
            at = match name.as_str() {
                "crate" => package_of(module).to_owned(),
                "self" => at,
                "super" => parent_of(&at).to_owned(),
                "core" | "alloc" if index == 0 && self.look_up(&at, name, open).is_none() => "std".to_owned(),
                _ if index == 0 => self.look_up(&at, name, open).unwrap_or_else(|| name.clone()),
                _ => self.look_up(&at, name, open).unwrap_or_else(|| format!("{at}::{name}")),
            };
        }
        at
    }

    fn look_up(&self, module: &str, name: &str, open: &[(&str, &str)]) -> Option<String> {
        let bindings = &self.modules.get(module).filter(|_| !open.contains(&(module, name)))?.bindings;
        let open = [open, &[(module, name)]].concat();
        let mut named = bindings.iter().filter(|binding| binding.name == name);
        named.find_map(|binding| self.target(module, binding, &open)).or_else(|| {
            let mut globs = bindings.iter().filter(|binding| binding.name == "*");
            globs.find_map(|glob| self.look_up(&self.target(module, glob, &open)?, name, &open))
        })
    }

    /// `None` if an import has nothing in the binding's namespace.
    fn target(&self, module: &str, binding: &Binding, open: &[(&str, &str)]) -> Option<String> {
        let Some(import) = &binding.import else { return Some(format!("{module}::{}", binding.name)) };
        let found = self.resolve_within(module, import, open);
        let is_value = || {
            found.ends_with(VALUE)
                || self.look_up(parent_of(&found), &format!("{}{VALUE}", name_of(&found)), open).is_some()
        };
        (self.is_defined(&found) || !is_value()).then_some(found)
    }

    pub(super) fn is_defined(&self, path: &str) -> bool {
        self.definitions.contains_key(path) || self.modules.contains_key(path)
    }

    fn access_in(&self, module: &str) -> Access {
        Access { is_hidden: self.packages[package_of(module)].is_internal, ..Access::default() }
    }

    /// Adds the public names of the first of `modules` under `path`. The others have led to it.
    fn export(
        &self,
        path: &str,
        modules: &[&str],
        outer: &Access,
        exports: &mut BTreeMap<String, (String, Access)>,
    ) {
        let module = modules[0];
        for binding in self.modules[module].bindings.iter().filter(|binding| binding.is_public) {
            let Some(target) = self.target(module, binding, &[]) else { continue };
            let mut access = outer.and(&binding.access).and(&self.access_in(module));
            let siblings = self.modules.get(parent_of(&target)).into_iter().flat_map(|one| &one.bindings);
            for defined in siblings.filter(|one| one.name == name_of(&target)) {
                access = access.and(&defined.access);
            }
            let path =
                if binding.name == "*" { path.to_owned() } else { format!("{path}::{}", binding.name) };
            if self.modules.contains_key(&target) && !modules.contains(&&*target) {
                self.export(&path, &[&[&*target], modules].concat(), &access, exports);
            }
            if binding.name != "*" {
                exports.insert(path, (target, access));
            }
        }
    }

    fn read_packages(&mut self, dir: &Path) -> Result<()> {
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            if path.is_dir() {
                self.read_packages(&path)?;
            } else if path.ends_with("Cargo.toml") {
                self.read_package(dir, &fs::read_to_string(&path)?.parse()?)?;
            }
        }
        Ok(())
    }

    fn read_package(&mut self, dir: &Path, manifest: &toml::Table) -> Result<()> {
        let text = |table: &str, key: &str| manifest.get(table)?.get(key)?.as_str();
        let root = dir.join(text("lib", "path").unwrap_or("src/lib.rs"));
        if !root.is_file() {
            return Ok(());
        }
        let name =
            text("lib", "name").or(text("package", "name")).context("a package name")?.replace('-', "_");
        let features = manifest.get("features").cloned().map(toml::Value::try_into).transpose()?;
        let is_internal = fs::read_to_string(&root)?.starts_with("//! Internal");
        let package = Package { dir: dir.to_owned(), is_internal, features: features.unwrap_or_default() };
        self.packages.insert(name.clone(), package);
        self.modules.insert(name.clone(), Module::default());
        parse(&root)?.items.into_iter().try_for_each(|item| self.add(&name, &root.with_file_name(""), item))
    }

    /// `dir` has the files of the module's children.
    fn add(&mut self, module: &str, dir: &Path, item: Item) -> Result<()> {
        let (attributes, visibility, name) = match &item {
            Item::Const(one) => (&one.attrs, &one.vis, format!("{}{VALUE}", one.ident)),
            Item::Static(one) => (&one.attrs, &one.vis, format!("{}{VALUE}", one.ident)),
            Item::Fn(one) => (&one.attrs, &one.vis, format!("{}{VALUE}", one.sig.ident)),
            Item::Enum(one) => (&one.attrs, &one.vis, one.ident.to_string()),
            Item::Mod(one) => (&one.attrs, &one.vis, one.ident.to_string()),
            Item::Struct(one) => (&one.attrs, &one.vis, one.ident.to_string()),
            Item::Trait(one) => (&one.attrs, &one.vis, one.ident.to_string()),
            Item::Type(one) => (&one.attrs, &one.vis, one.ident.to_string()),
            Item::Use(one) => (&one.attrs, &one.vis, String::new()),
            Item::Impl(one) => (&one.attrs, &Visibility::Inherited, String::new()),
            Item::Macro(one) => (&one.attrs, &Visibility::Inherited, String::new()),
            _ => return Ok(()),
        };
        let Some(mut access) = Access::of(attributes) else { return Ok(()) };
        access.features.extend(self.modules[module].features.clone());
        let (is_public, path) = (is_public(visibility), format!("{module}::{name}"));
        let mut names = Vec::new();
        match item {
            Item::Use(one) => imports(&one.tree, &[], &mut names),
            Item::Impl(one) => self.impls.push((module.to_owned(), one)),
            Item::Macro(one) => match one.ident {
                Some(name) => drop(self.macros.insert(format!("{module}::{name}"), one.mac)),
                None => self.macro_calls.push((module.to_owned(), one.mac)),
            },
            Item::Mod(one) => {
                let dir = dir.join(&name);
                let items = match one.content {
                    Some((_, items)) => items,
                    None if dir.join("mod.rs").is_file() => parse(&dir.join("mod.rs"))?.items,
                    None => parse(&dir.with_extension("rs"))?.items,
                };
                self.modules.entry(path.clone()).or_default().features.clone_from(&access.features);
                items.into_iter().try_for_each(|item| self.add(&path, &dir, item))?;
                names.push((name, None));
            }
            item => {
                let original = aliased(&item);
                self.definitions.extend(original.is_none().then_some((path, item)));
                names.push((name, original));
            }
        }
        let bind = |(name, import)| Binding { name, import, is_public, access: access.clone() };
        self.modules.entry(module.to_owned()).or_default().bindings.extend(names.into_iter().map(bind));
        Ok(())
    }

    fn expand_macros(&mut self) -> Result<()> {
        while let Some((module, call)) = self.macro_calls.pop() {
            let file = syn::parse_file(&self.expand(&module, &call)?).with_context(|| module.clone())?;
            file.items.into_iter().try_for_each(|item| self.add(&module, Path::new(""), item))?;
        }
        for (module, mut block) in std::mem::take(&mut self.impls) {
            let mut text = String::new();
            for item in &block.items {
                if let ImplItem::Macro(call) = item {
                    text += &self.expand(&module, &call.mac)?;
                }
            }
            let more: ItemImpl =
                syn::parse_str(&format!("impl T {{ {text} }}")).with_context(|| module.clone())?;
            block.items.extend(more.items);
            self.impls.push((module, block));
        }
        Ok(())
    }

    /// Uses the nearest macro of that name. A foreign macro expands to nothing.
    fn expand(&self, module: &str, call: &Macro) -> Result<String> {
        let name = segments(&call.path).pop().unwrap_or_default();
        let named = self.macros.iter().filter(|(path, _)| name_of(path) == name);
        let Some((path, definition)) = named.max_by_key(|(path, _)| nearness(path, module)) else {
            return Ok(String::new());
        };
        macros::expand(definition, call).with_context(|| format!("expanding {path}! in {module}"))
    }
}

pub(super) fn package_of(path: &str) -> &str {
    path.split_once("::").map_or(path, |(package, _)| package)
}

pub(super) fn parent_of(path: &str) -> &str {
    path.rsplit_once("::").map_or("", |(parent, _)| parent)
}

pub(super) fn name_of(path: &str) -> &str {
    path.rsplit_once("::").map_or(path, |(_, name)| name)
}

/// The number of leading segments that two paths share.
pub(super) fn nearness(one: &str, other: &str) -> usize {
    one.split("::").zip(other.split("::")).take_while(|(one, other)| one == other).count()
}

pub(super) fn segments(path: &syn::Path) -> Vec<String> {
    path.segments.iter().map(|segment| segment.ident.to_string()).collect()
}

pub(super) fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

/// The text in the parentheses of each `#[name(…)]`, without spaces.
pub(super) fn arguments(attributes: &[Attribute], name: &str) -> impl Iterator<Item = String> {
    attributes.iter().filter_map(move |attribute| match &attribute.meta {
        syn::Meta::List(list) if list.path.is_ident(name) => Some(list.tokens.to_string().replace(' ', "")),
        _ => None,
    })
}

fn parse(file: &Path) -> Result<syn::File> {
    let name = || file.display().to_string();
    let text = fs::read_to_string(file).with_context(name)?;
    syn::parse_file(&without_bodies(&text)).or_else(|_| syn::parse_file(&text)).with_context(name)
}

/// Empties functions and test modules, which would take most of the parser's time. It goes by indentation, so a string of several lines
/// can leave a text that does not parse.
fn without_bodies(text: &str) -> String {
    let depth = |line: &str| line.len() - line.trim_start().len();
    let (mut kept, mut lines, mut header) = (String::new(), text.lines().peekable(), None);
    while let Some(line) = lines.next() {
        let mut words = line.split_whitespace();
        let keyword = words.find(|word| !word.starts_with("pub") && !["const", "async"].contains(word));
        if keyword == Some("fn") || line == "mod tests {" {
            header = Some(depth(line));
        }
        kept.extend([line, "\n"]);
        if line.contains(['{', ';'])
            && let Some(outer) = header.take()
            && line.ends_with('{')
        {
            while lines.next_if(|line| line.is_empty() || depth(line) > outer).is_some() {}
        }
    }
    kept
}

/// The `B` of `type A = B;`, which is followed like an import.
fn aliased(item: &Item) -> Option<Vec<String>> {
    let Item::Type(alias) = item else { return None };
    let Type::Path(original) = &*alias.ty else { return None };
    original.path.segments.iter().all(|one| one.arguments.is_none()).then(|| segments(&original.path))
}

/// Adds the names of a `use` in both namespaces, each with its path.
fn imports(tree: &UseTree, prefix: &[String], names: &mut Vec<(String, Option<Vec<String>>)>) {
    let (original, name) = match tree {
        UseTree::Path(one) => return imports(&one.tree, &[prefix, &[one.ident.to_string()]].concat(), names),
        UseTree::Group(group) => return group.items.iter().for_each(|one| imports(one, prefix, names)),
        UseTree::Glob(_) => return names.push(("*".to_owned(), Some(prefix.to_vec()))),
        UseTree::Name(one) if one.ident == "self" => (&one.ident, prefix.last().cloned().unwrap_or_default()),
        UseTree::Name(one) => (&one.ident, one.ident.to_string()),
        UseTree::Rename(one) => (&one.ident, one.rename.to_string()),
    };
    for suffix in ["", VALUE] {
        names.push((format!("{name}{suffix}"), Some([prefix, &[format!("{original}{suffix}")]].concat())));
    }
}
