//! What a program can depend on in each item: its declaration, fields, variants, methods and traits.

use std::collections::BTreeMap;
use std::fs;

use anyhow::Result;
use quote::{ToTokens, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{
    Attribute, Fields, FnArg, Generics, ImplItem, Item, ItemImpl, ItemTrait, Signature, TraitItem, Type,
};

use super::source::{
    Access, Package, Workspace, arguments, is_public, name_of, package_of, parent_of, segments,
};

/// An item's members, by such names as `field a`, `fn new` and `impl Clone`.
pub(super) type Shape = BTreeMap<String, Member>;

#[derive(Default)]
pub(super) struct Member {
    /// Its type or signature. Words are separated by spaces, and a path is one word: that of its definition.
    pub(super) text: String,
    pub(super) access: Access,
    /// Adding this member breaks programs if the release has the member of this name.
    pub(super) closed_by: Option<String>,
}

/// Programs can list all fields, variants or required methods.
const EXHAUSTIVE: &str = "exhaustiveness";

/// The shape of each definition. A crate's members are its features and its Kafka messages.
pub(super) fn shapes(workspace: &Workspace) -> Result<BTreeMap<String, Shape>> {
    let mut shapes = BTreeMap::new();
    for (path, item) in &workspace.definitions {
        let mut reader = ShapeReader::new(workspace, parent_of(path));
        reader.self_type = Some(path.clone());
        reader.item(item);
        shapes.insert(path.clone(), reader.shape);
    }
    for (module, block) in &workspace.impls {
        let mut reader = ShapeReader::new(workspace, module);
        if let Some(owner) = reader.implementation(block) {
            shapes.entry(owner).or_default().extend(reader.shape);
        }
    }
    for (name, package) in &workspace.packages {
        let mut shape = kafka_messages(package)?;
        for (feature, enabled) in &package.features {
            shape.insert(format!("feature {feature}"), Member::default());
            for other in enabled.iter().filter(|other| package.features.contains_key(*other)) {
                shape.insert(format!("feature {other} in {feature}"), Member::default());
            }
        }
        shapes.insert(name.clone(), shape);
    }
    Ok(shapes)
}

/// The structs that a build script generates from `schema/*.txt`.
fn kafka_messages(package: &Package) -> Result<Shape> {
    let mut shape = Shape::new();
    for entry in fs::read_dir(package.dir.join("schema")).into_iter().flatten() {
        let entry = entry?;
        let file = entry.file_name().to_string_lossy().into_owned();
        let Some(module) = file.strip_suffix(".txt").filter(|name| *name != "glossary") else { continue };
        let mut path = vec![module.to_owned()];
        for line in fs::read_to_string(entry.path())?.lines() {
            let words: Vec<_> = line.split_whitespace().take_while(|word| !word.starts_with('#')).collect();
            let depth = (line.len() - line.trim_start().len()) / 2;
            let (name, text) = match words[..] {
                [] => continue,
                [name, kind, ..] if depth > 0 && words.contains(&"null") => {
                    (name.to_owned(), format!("{kind} null"))
                }
                [name, kind, ..] if depth > 0 => (name.to_owned(), kind.to_owned()),
                _ => (
                    words.split(|word| *word == "versions").next().unwrap_or_default().join(" "),
                    String::new(),
                ),
            };
            path.truncate(depth + 1);
            let closed_by = Some(path.join("."));
            path.push(name);
            shape.insert(path.join("."), Member { text, closed_by, ..Member::default() });
        }
    }
    Ok(shape)
}

struct ShapeReader<'a> {
    workspace: &'a Workspace,
    module: &'a str,
    self_type: Option<String>,
    /// Of the members that are added next.
    access: Access,
    shape: Shape,
}

impl<'a> ShapeReader<'a> {
    fn new(workspace: &'a Workspace, module: &'a str) -> Self {
        Self { workspace, module, self_type: None, access: Access::default(), shape: Shape::new() }
    }

    fn add(&mut self, name: &str, text: &str, closed_by: Option<&str>) {
        let (access, closed_by) = (self.access.clone(), closed_by.map(str::to_owned));
        self.shape.insert(name.to_owned(), Member { text: text.trim().to_owned(), access, closed_by });
    }

    /// Reads members to which these attributes apply.
    fn under(&mut self, attributes: &[Attribute], read: impl FnOnce(&mut Self)) {
        let Some(inner) = Access::of(attributes).map(|access| access.and(&self.access)) else { return };
        let outer = std::mem::replace(&mut self.access, inner);
        read(self);
        self.access = outer;
    }

    fn item(&mut self, item: &Item) {
        let declaration = match item {
            Item::Const(one) => format!("const {}", self.type_text(&one.ty)),
            Item::Static(one) => format!("static {}", self.type_text(&one.ty)),
            Item::Fn(one) => return self.function("signature", &one.sig, "", None),
            Item::Type(one) => format!("type {} = {}", self.generics(&one.generics), self.type_text(&one.ty)),
            Item::Struct(one) => {
                self.derives(&one.attrs);
                self.fields(None, &one.attrs, &one.fields);
                format!("struct {}", self.generics(&one.generics))
            }
            Item::Enum(one) => {
                self.derives(&one.attrs);
                if !has(&one.attrs, "non_exhaustive") {
                    self.add(EXHAUSTIVE, "", None);
                }
                for variant in &one.variants {
                    self.under(&variant.attrs, |this| {
                        let number = variant.discriminant.as_ref().map(|(_, number)| number);
                        this.add(&format!("variant {}", variant.ident), &words(&number), Some(EXHAUSTIVE));
                        this.fields(Some(&variant.ident), &variant.attrs, &variant.fields);
                    });
                }
                format!("enum {}", self.generics(&one.generics))
            }
            Item::Trait(one) => self.trait_members(one),
            _ => return,
        };
        self.add("declaration", &declaration, None);
    }

    fn derives(&mut self, attributes: &[Attribute]) {
        for list in arguments(attributes, "derive") {
            for name in list.split_terminator(',').map(name_of) {
                self.add(&format!("impl {name}"), "", None);
                if name == "Error" {
                    self.add("impl Display", "", None);
                }
            }
        }
    }

    fn fields(&mut self, variant: Option<&syn::Ident>, attributes: &[Attribute], fields: &Fields) {
        let owner = variant.map(|name| format!(" of {name}")).unwrap_or_default();
        let exhaustive = format!("{EXHAUSTIVE}{owner}");
        let is_visible = |field: &syn::Field| variant.is_some() || is_public(&field.vis);
        if !has(attributes, "non_exhaustive") && fields.iter().all(is_visible) {
            self.add(&exhaustive, if matches!(fields, Fields::Unit) { "unit" } else { "fields" }, None);
        }
        for (name, field) in fields.members().zip(fields) {
            let text = self.type_text(&field.ty);
            if has(&field.attrs, "from") {
                self.add(&format!("impl From < {text} >"), "", None);
            }
            if is_visible(field) {
                let name = format!("field {}{owner}", words(&name));
                self.under(&field.attrs, |this| this.add(&name, &text, Some(&exhaustive)));
            }
        }
    }

    /// Returns the trait's declaration.
    fn trait_members(&mut self, definition: &ItemTrait) -> String {
        self.self_type = None;
        let supertraits = self.bounds(&definition.supertraits);
        let is_sealed = supertraits.split(' ').any(|word| {
            self.workspace.is_defined(word) && !self.workspace.exports.values().any(|(path, _)| path == word)
        });
        if !is_sealed {
            self.add(EXHAUSTIVE, "", None);
        }
        let is_sized =
            supertraits.split(' ').any(|word| ["Sized", "Clone", "Copy", "Default"].contains(&word));
        if !is_sized && definition.items.iter().all(is_dyn_compatible) {
            self.add("dyn compatibility", "", None);
        }
        for item in &definition.items {
            let (attributes, name, has_default) = match item {
                TraitItem::Fn(one) => (&one.attrs, format!("fn {}", one.sig.ident), one.default.is_some()),
                TraitItem::Const(one) => (&one.attrs, format!("const {}", one.ident), one.default.is_some()),
                TraitItem::Type(one) => (&one.attrs, format!("type {}", one.ident), false),
                _ => continue,
            };
            let closed_by = (!has_default).then_some(EXHAUSTIVE);
            self.under(attributes, |this| match item {
                TraitItem::Fn(one) => this.function(&name, &one.sig, "", closed_by),
                TraitItem::Const(one) => this.add(&name, &this.type_text(&one.ty), closed_by),
                TraitItem::Type(one) => this.add(&name, &this.bounds(&one.bounds), closed_by),
                _ => {}
            });
        }
        format!(
            "{} trait {} : {supertraits}",
            words(&definition.unsafety),
            self.generics(&definition.generics)
        )
    }

    /// Returns the definition that the block's members belong to.
    fn implementation(&mut self, block: &ItemImpl) -> Option<String> {
        let self_type = self.type_text(&block.self_ty);
        self.self_type = Some(self_type.clone());
        self.access = Access::of(&block.attrs)?;
        self.access.features.extend(self.workspace.modules[self.module].features.clone());
        let implemented = block.trait_.as_ref().map(|(path, _)| self.type_text(&syn::parse_quote!(#path)));
        let mut mentioned = self_type.split(' ').chain(implemented.iter().flat_map(|text| text.split(' ')));
        let owner = mentioned.find(|word| self.workspace.definitions.contains_key(*word))?.to_owned();

        // `impl<T> Owner<T>` is for every `Owner`, as a derived trait is.
        let is_general = self_type.split(' ').all(|word| {
            word == owner
                || word.starts_with(['<', '>', ',', '\''])
                || block.generics.type_params().any(|one| one.ident == word)
        });
        let target = if is_general { String::new() } else { format!(" for {self_type}") };
        let bounds = self.predicates(&block.generics);
        let implemented = implemented.map(|text| {
            // A derived trait is known only by its name.
            let path = text.split(' ').next().unwrap_or_default();
            let name =
                if self.workspace.packages.contains_key(package_of(path)) { path } else { name_of(path) };
            format!("impl {name}{}{target}", &text[path.len()..])
        });
        if let Some(name) = implemented.as_ref().filter(|name| *name != "impl Drop") {
            self.add(name, &bounds, None);
        }
        for item in &block.items {
            match (item, &implemented) {
                (ImplItem::Type(one), Some(name)) => {
                    self.add(&format!("{name} , type {}", one.ident), &self.type_text(&one.ty), None);
                }
                (ImplItem::Fn(one), None) if is_public(&one.vis) => self.under(&one.attrs, |this| {
                    this.function(&format!("fn {}{target}", one.sig.ident), &one.sig, &bounds, None);
                }),
                (ImplItem::Const(one), None) if is_public(&one.vis) => self.under(&one.attrs, |this| {
                    this.add(&format!("const {}{target}", one.ident), &this.type_text(&one.ty), None);
                }),
                _ => {}
            }
        }
        Some(owner)
    }

    fn function(&mut self, name: &str, signature: &Signature, outer_bounds: &str, closed_by: Option<&str>) {
        let Signature { constness, asyncness, safety, generics, inputs, output, .. } = signature;
        let inputs = inputs.iter().map(|input| match input {
            FnArg::Receiver(one) => format!("self : {}", self.type_text(&receiver_type(one))),
            FnArg::Typed(one) => self.type_text(&one.ty),
        });
        let inputs = inputs.collect::<Vec<_>>().join(" , ");
        let output = match output {
            syn::ReturnType::Default => String::new(),
            syn::ReturnType::Type(_, output) => format!("-> {}", self.type_text(output)),
        };
        let (keywords, generics) = (quote!(#asyncness #safety fn), self.generics(generics));
        self.add(name, &format!("{keywords} ( {inputs} ) {output} {generics} {outer_bounds}"), closed_by);
        if constness.is_some() {
            self.add(&format!("{name} as const"), "", None);
        }
    }

    fn generics(&self, generics: &Generics) -> String {
        let defaults = generics.type_params().filter_map(|one| {
            Some(format!(" , {} = {}", one.ident, self.type_text(&one.default.as_ref()?.1)))
        });
        let defaults: String = defaults.collect();
        format!("{} {}{defaults}", words(&generics.split_for_impl().1), self.predicates(generics))
    }

    /// The bounds on types, wherever they are written.
    fn predicates(&self, generics: &Generics) -> String {
        let inline = generics.type_params().map(|one| (one.ident.to_string(), &one.bounds));
        let clause = generics.where_clause.iter().flat_map(|clause| &clause.predicates);
        let clause = clause.filter_map(|predicate| match predicate {
            syn::WherePredicate::Type(one) => Some((self.type_text(&one.bounded_ty), &one.bounds)),
            _ => None,
        });
        let bounded = inline.chain(clause).filter(|(_, bounds)| !bounds.is_empty());
        bounded
            .map(|(name, bounds)| format!("where {name} : {}", self.bounds(bounds)))
            .collect::<Vec<_>>()
            .join(" ")
    }

    fn bounds<'b>(&self, bounds: impl IntoIterator<Item = &'b syn::TypeParamBound>) -> String {
        let texts = bounds.into_iter().cloned().map(|mut bound| {
            PathResolver(self).visit_type_param_bound_mut(&mut bound);
            self.without_self(&words(&bound))
        });
        texts.collect::<Vec<_>>().join(" + ")
    }

    fn type_text(&self, written: &Type) -> String {
        let mut resolved = written.clone();
        PathResolver(self).visit_type_mut(&mut resolved);
        self.without_self(&words(&resolved))
    }

    fn without_self(&self, text: &str) -> String {
        let words =
            text.split(' ').map(|word| self.self_type.as_deref().filter(|_| word == "Self").unwrap_or(word));
        words.collect::<Vec<_>>().join(" ")
    }
}

/// Replaces each path with that of its definition.
struct PathResolver<'a>(&'a ShapeReader<'a>);

impl VisitMut for PathResolver<'_> {
    fn visit_path_mut(&mut self, path: &mut syn::Path) {
        visit_mut::visit_path_mut(self, path);
        let resolved = self.0.workspace.resolve(self.0.module, &segments(path));
        let Some(mut last) = path.segments.last().cloned() else { return };
        last.ident = quote::format_ident!("{}", name_of(&resolved));
        let parents =
            parent_of(&resolved).split_terminator("::").map(|name| quote::format_ident!("{name}").into());
        *path = syn::Path { leading_colon: None, segments: parents.chain([last]).collect() };
    }
}

fn words(tokens: &impl ToTokens) -> String {
    let mut text = tokens.to_token_stream().to_string().replace(" :: ", "::");
    for bracket in ["(", ")", "[", "]"] {
        text = text.replace(bracket, &format!(" {bracket} "));
    }
    text.split_whitespace().collect::<Vec<_>>().join(" ").replace(", >", ">").replace(", )", ")")
}

fn has(attributes: &[Attribute], name: &str) -> bool {
    attributes.iter().any(|attribute| attribute.path().is_ident(name))
}

fn is_dyn_compatible(item: &TraitItem) -> bool {
    let TraitItem::Fn(method) = item else { return !matches!(item, TraitItem::Const(_)) };
    let text = words(&method.sig);
    let is_generic = method.sig.generics.type_params().next().is_some()
        || text.split(' ').any(|word| ["async", "impl"].contains(&word));
    text.contains("Self : Sized") || (method.sig.receiver().is_some() && !is_generic)
}

/// `&mut Self` for `&mut self`, so that both ways to write a receiver have one shape.
fn receiver_type(receiver: &syn::Receiver) -> syn::Type {
    match &receiver.kind {
        syn::ReceiverKind::Value => syn::parse_quote!(Self),
        syn::ReceiverKind::Reference(_, lifetime, mutability) => {
            syn::parse_quote!(&#lifetime #mutability Self)
        }
        syn::ReceiverKind::Typed(_, written) => (**written).clone(),
        _ => panic!("a new kind of receiver: {}", quote!(#receiver)),
    }
}
