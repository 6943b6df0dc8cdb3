//! Turns the supported items into lines, such that a break removes or changes a line and a compatible
//! addition only adds some.
//!
//! The supported items are the exports of `edge` and `gateway`, and whatever their lines mention. A
//! line with `is exactly` or `requires` names all members of a type or trait that must not grow.

use crate::source::{Segments, Source, arguments, is_public};
use quote::{ToTokens, quote};
use std::collections::BTreeSet;
use syn::visit_mut::{self, VisitMut};
use syn::{
    Attribute, Fields, FnArg, GenericArgument, Generics, ImplItem, Item, ItemImpl, ItemTrait, Path,
    PathArguments, Signature, TraitItem, Type, parse_quote,
};

const SUPPORTED_CRATES: [&str; 2] = ["tollgate_edge", "tollgate_gateway"];

/// The lines of the API. One that starts with `unexported` names a type that users cannot import from
/// `edge`, or from `gateway` if it is defined there.
pub(crate) fn list(source: &Source) -> BTreeSet<String> {
    let exports = source.exports();
    let roots = exports.iter();
    let roots = roots.filter(|(path, _)| SUPPORTED_CRATES.contains(&path[0].as_str()));
    let mut supported: BTreeSet<Segments> = roots.map(|(_, item)| item.clone()).collect();
    let mut lines = loop {
        let mut writer = Writer::new(source, &[]);
        for path in &supported {
            writer.item(path);
        }
        for (module, block) in &source.impls {
            writer.module = module;
            writer.implementation(block, &supported);
        }
        if writer.mentioned.is_subset(&supported) {
            break writer.lines;
        }
        supported.extend(writer.mentioned);
    };
    for item in &supported {
        let paths = exports.iter().filter(|(_, target)| target == item);
        let name = item.last().unwrap();
        let mut is_exported = false;
        for (path, _) in paths {
            is_exported |=
                path[0] == "tollgate_edge" || (item[0] == "tollgate_gateway" && path[0] == item[0]);
            lines.insert(format!("{name} is at {}", path.join("::")));
        }
        if !is_exported {
            lines.insert(format!("unexported {}", item.join("::")));
        }
    }
    lines
}

struct Writer<'s> {
    source: &'s Source,
    /// The module in which paths are resolved.
    module: &'s [String],
    lines: BTreeSet<String>,
    /// The items of our crates that have appeared in a path.
    mentioned: BTreeSet<Segments>,
}

impl VisitMut for Writer<'_> {
    /// Writes our own items by their name and others by their full path, so that moving code or changing
    /// an import changes no line.
    fn visit_path_mut(&mut self, path: &mut Path) {
        visit_mut::visit_path_mut(self, path);
        let written = path.segments.iter().map(|it| it.ident.to_string());
        let mut resolved = self
            .source
            .resolve(self.module, &written.collect::<Vec<_>>());
        if self.source.items.contains_key(&resolved) {
            self.mentioned.insert(resolved.clone());
            resolved.drain(..resolved.len() - 1);
        }
        let arguments = path.segments.last().unwrap().arguments.clone();
        *path = syn::parse_str(&resolved.join("::")).unwrap();
        path.segments.last_mut().unwrap().arguments = arguments;
    }
}

impl<'s> Writer<'s> {
    fn new(source: &'s Source, module: &'s [String]) -> Self {
        Self {
            source,
            module,
            lines: BTreeSet::new(),
            mentioned: BTreeSet::new(),
        }
    }

    fn add(&mut self, line: impl Into<String>) {
        self.lines.insert(line.into());
    }

    fn item(&mut self, path: &'s [String]) {
        let (name, module) = path.split_last().unwrap();
        self.module = module;
        let description = match &self.source.items[path] {
            Item::Struct(it) => {
                self.derives(name, &it.attrs);
                self.fields(name, name, &it.fields, &it.attrs, false);
                format!("a struct{}", self.generics(&it.generics))
            }
            Item::Enum(it) => {
                self.derives(name, &it.attrs);
                let mut names = Vec::new();
                for variant in &it.variants {
                    let path = format!("{name}::{}", variant.ident);
                    self.add(format!("{path} is a variant"));
                    self.fields(name, &path, &variant.fields, &variant.attrs, true);
                    names.push(variant.ident.to_string());
                }
                if !has(&it.attrs, "non_exhaustive") {
                    self.add(format!("{name} is exactly {}", names.join(" | ")));
                }
                format!("an enum{}", self.generics(&it.generics))
            }
            Item::Trait(it) => self.trait_members(name, it),
            Item::Fn(it) => return self.function("", &it.sig),
            Item::Const(it) => format!("a const {}", self.ty(&it.ty)),
            Item::Static(it) => format!("a static {}", self.ty(&it.ty)),
            Item::Type(it) => {
                let generics = self.generics(&it.generics);
                format!("an alias{generics} of {}", self.ty(&it.ty))
            }
            _ => unreachable!("the source keeps no other items"),
        };
        self.add(format!("{name} is {description}"));
    }

    /// The fields of a struct or variant at `path`, which belongs to the type `owner`.
    fn fields(
        &mut self,
        owner: &str,
        path: &str,
        fields: &Fields,
        attributes: &[Attribute],
        is_variant: bool,
    ) {
        let mut names = Vec::new();
        for (field, member) in fields.iter().zip(fields.members()) {
            if is_variant || is_public(&field.vis, &field.attrs) {
                let (name, ty) = (text(&member), self.ty(&field.ty));
                self.add(format!("{path}.{name}: {ty}"));
                if has(&field.attrs, "from") {
                    self.add(format!("{owner} implements From<{ty}>"));
                }
                names.push(name);
            }
        }
        if names.len() == fields.len() && !has(attributes, "non_exhaustive") {
            names.sort();
            let shape = match fields {
                Fields::Named(_) => format!("{{ {} }}", names.join(", ")),
                Fields::Unnamed(_) => format!("({})", names.join(", ")),
                Fields::Unit => "a unit".to_owned(),
            };
            self.add(format!("{path} is exactly {shape}"));
            // For a variant, that line says both.
            self.lines.remove(&format!("{path} is a variant"));
        }
    }

    fn derives(&mut self, name: &str, attributes: &[Attribute]) {
        for derived in arguments(attributes, "derive") {
            let derived = &derived.path().segments.last().unwrap().ident;
            self.add(format!("{name} implements {derived}"));
            if derived == "Error" {
                self.add(format!("{name} implements Display"));
            }
        }
    }

    fn trait_members(&mut self, name: &str, definition: &ItemTrait) -> String {
        let mut required = BTreeSet::new();
        for member in &definition.items {
            let mut member = member.clone();
            let (ident, has_default) = match &mut member {
                TraitItem::Fn(it) => {
                    self.function(&format!("{name}::"), &it.sig);
                    (it.sig.ident.to_string(), it.default.is_some())
                }
                TraitItem::Const(it) => {
                    let ty = self.ty(&it.ty);
                    self.add(format!("{name}::{} is a const {ty}", it.ident));
                    (it.ident.to_string(), it.default.is_some())
                }
                TraitItem::Type(it) => {
                    it.attrs.clear();
                    self.visit_trait_item_type_mut(it);
                    self.add(format!("{name} has {}", text(it)));
                    (it.ident.to_string(), false)
                }
                _ => continue,
            };
            required.extend((!has_default).then_some(ident));
        }
        let required = Vec::from_iter(required).join(", ");
        self.add(format!("{name} requires {{ {required} }}"));
        let mut bounds = definition.supertraits.clone();
        for bound in &mut bounds {
            self.visit_type_param_bound_mut(bound);
        }
        let generics = self.generics(&definition.generics);
        format!("a trait{generics}: {}", text(&bounds))
    }

    /// Lists an `impl` block if its header names supported items and no other item of ours.
    fn implementation(&mut self, block: &ItemImpl, supported: &BTreeSet<Segments>) {
        let mut header = Writer::new(self.source, self.module);
        let mut ty = (*block.self_ty).clone();
        WithoutLifetimes.visit_type_mut(&mut ty);
        let mut owner = header.ty(&ty);
        let implemented = block.trait_.clone().map(|(_, mut path, _)| {
            WithoutLifetimes.visit_path_mut(&mut path);
            header.visit_path_mut(&mut path);
            // Only the name is kept, so that the line is the same as that of a derive.
            text(&path.segments.last())
        });
        if header.mentioned.is_empty() || !header.mentioned.is_subset(supported) {
            return;
        }
        if block.generics.type_params().next().is_some() {
            owner += &format!(" [for{}]", self.generics(&block.generics));
        }
        if let Some(implemented) = &implemented {
            self.add(format!("{owner} implements {implemented}"));
        }
        for member in &block.items {
            match (member, &implemented) {
                (ImplItem::Fn(it), None) if is_public(&it.vis, &it.attrs) => {
                    self.function(&format!("{owner}::"), &it.sig);
                }
                (ImplItem::Const(it), None) if is_public(&it.vis, &it.attrs) => {
                    let ty = self.ty(&it.ty);
                    self.add(format!("{owner}::{} is a const {ty}", it.ident));
                }
                (ImplItem::Type(it), Some(implemented)) => {
                    let (name, ty) = (&it.ident, self.ty(&it.ty));
                    self.add(format!(
                        "{owner} implements {implemented} with {name} = {ty}"
                    ));
                }
                _ => {}
            }
        }
    }

    /// Leaves out the names of parameters. `const` has a line of its own, because it may be added.
    fn function(&mut self, prefix: &str, signature: &Signature) {
        let path = format!("{prefix}{}", signature.ident);
        let inputs = signature.inputs.iter().map(|input| match input {
            FnArg::Receiver(it) => self.ty(&it.ty).replacen("Self", "self", 1),
            FnArg::Typed(it) => self.ty(&it.ty),
        });
        let inputs = inputs.collect::<Vec<_>>().join(", ");
        let output = match &signature.output {
            syn::ReturnType::Default => parse_quote!(()),
            syn::ReturnType::Type(_, ty) => ty.clone(),
        };
        let (generics, output) = (self.generics(&signature.generics), self.ty(&output));
        let (asyncness, unsafety) = (&signature.asyncness, &signature.unsafety);
        let kind = text(&quote!(#asyncness #unsafety fn));
        self.add(format!("{path} is {kind}{generics}({inputs}) -> {output}"));
        if signature.constness.is_some() {
            self.add(format!("{path} is const"));
        }
    }

    fn generics(&mut self, generics: &Generics) -> String {
        let mut generics = generics.clone();
        self.visit_generics_mut(&mut generics);
        let clause = &generics.where_clause;
        text(&quote!(#generics #clause))
    }

    fn ty(&mut self, ty: &Type) -> String {
        let mut ty = ty.clone();
        self.visit_type_mut(&mut ty);
        text(&ty)
    }
}

/// Removes lifetime arguments, which differ between `impl` blocks of the same type.
struct WithoutLifetimes;

impl VisitMut for WithoutLifetimes {
    fn visit_path_arguments_mut(&mut self, arguments: &mut PathArguments) {
        visit_mut::visit_path_arguments_mut(self, arguments);
        if let PathArguments::AngleBracketed(list) = arguments {
            let all = std::mem::take(&mut list.args).into_iter();
            list.args
                .extend(all.filter(|it| !matches!(it, GenericArgument::Lifetime(_))));
            if list.args.is_empty() {
                *arguments = PathArguments::None;
            }
        }
    }
}

fn has(attributes: &[Attribute], name: &str) -> bool {
    attributes.iter().any(|it| it.path().is_ident(name))
}

/// Prints tokens with the usual spacing, and without the trailing commas that rustfmt adds.
fn text(tokens: &impl ToTokens) -> String {
    let mut text = tokens.to_token_stream().to_string();
    for (spaced, tight) in [
        (" :: ", "::"),
        (" :", ":"),
        (" <", "<"),
        ("< ", "<"),
        (" >", ">"),
        (" ,", ","),
        (" ;", ";"),
        ("& ", "&"),
        (",>", ">"),
        (",)", ")"),
    ] {
        text = text.replace(spaced, tight);
    }
    text.trim_end_matches(',').to_owned()
}
