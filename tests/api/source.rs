//! [`Source`]: the items of the crates, and what each name in a module refers to.

use crate::macros;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use syn::punctuated::Punctuated;
use syn::{Attribute, Item, ItemImpl, Meta, Token, UseTree, Visibility};

/// `gateway` and the crates below it. A type in its signatures can come from no other.
const CRATES: [&str; 6] = ["core", "counters", "edge", "gateway", "http", "wire"];

/// A path. An absolute one starts with the name of a crate.
pub(crate) type Segments = Vec<String>;

/// The crates as they are built on Unix with their default features.
#[derive(Default)]
pub(crate) struct Source {
    /// Types, traits, functions and constants, by the path of their definition.
    pub(crate) items: BTreeMap<Segments, Item>,
    /// Each `impl` block with its module.
    pub(crate) impls: Vec<(Segments, ItemImpl)>,
    modules: BTreeSet<Segments>,
    /// The path of each import, and the path that it names, as written.
    imports: BTreeMap<Segments, Segments>,
    /// The items, modules and imports that are `pub` and not hidden.
    public: BTreeSet<Segments>,
}

impl Source {
    /// Reads the crates in a directory that is laid out like `crates/`.
    pub(crate) fn read(crates: &Path) -> Self {
        let mut source = Self::default();
        for name in CRATES.iter().filter(|name| crates.join(name).exists()) {
            let manifest = fs::read_to_string(crates.join(name).join("Cargo.toml")).unwrap();
            let defaults = manifest.split_once("\ndefault = [");
            let features = defaults.and_then(|(_, list)| list.split(']').next());
            let directory = crates.join(name).join("src");
            let items = parse(&directory.join("lib.rs"));
            let module = [format!("tollgate_{name}")];
            source.add_module(&module, items, &directory, features.unwrap_or_default());
        }
        source
    }

    fn add_module(
        &mut self,
        module: &[String],
        items: Vec<Item>,
        directory: &Path,
        features: &str,
    ) {
        self.modules.insert(module.to_vec());
        for item in expand_macros(items) {
            let (attributes, visibility, name) = match &item {
                Item::Const(it) => (&it.attrs, &it.vis, Some(&it.ident)),
                Item::Enum(it) => (&it.attrs, &it.vis, Some(&it.ident)),
                Item::Fn(it) => (&it.attrs, &it.vis, Some(&it.sig.ident)),
                Item::Impl(it) => (&it.attrs, &Visibility::Inherited, None),
                Item::Mod(it) => (&it.attrs, &it.vis, Some(&it.ident)),
                Item::Static(it) => (&it.attrs, &it.vis, Some(&it.ident)),
                Item::Struct(it) => (&it.attrs, &it.vis, Some(&it.ident)),
                Item::Trait(it) => (&it.attrs, &it.vis, Some(&it.ident)),
                Item::Type(it) => (&it.attrs, &it.vis, Some(&it.ident)),
                Item::Use(it) => (&it.attrs, &it.vis, None),
                _ => continue,
            };
            if !is_built(attributes, features) {
                continue;
            }
            let is_public = is_public(visibility, attributes);
            let name = name.map(ToString::to_string).unwrap_or_default();
            let path = child(module, &name);
            if is_public && !name.is_empty() {
                self.public.insert(path.clone());
            }
            match item {
                Item::Use(it) => self.add_imports(module, &[], &it.tree, is_public),
                Item::Impl(mut it) => {
                    it.items.retain(|member| match member {
                        syn::ImplItem::Const(it) => is_built(&it.attrs, features),
                        syn::ImplItem::Fn(it) => is_built(&it.attrs, features),
                        _ => true,
                    });
                    self.impls.push((module.to_vec(), it));
                }
                Item::Mod(it) => {
                    let directory = directory.join(name);
                    let file = Some(directory.with_extension("rs")).filter(|file| file.exists());
                    let items = match it.content {
                        Some((_, items)) => items,
                        None => parse(&file.unwrap_or_else(|| directory.join("mod.rs"))),
                    };
                    self.add_module(&path, items, &directory, features);
                }
                _ => drop(self.items.insert(path, item)),
            }
        }
    }

    fn add_imports(&mut self, module: &[String], start: &[String], tree: &UseTree, public: bool) {
        let (target, name) = match tree {
            UseTree::Path(it) => {
                let start = child(start, &it.ident.to_string());
                return self.add_imports(module, &start, &it.tree, public);
            }
            UseTree::Group(group) => {
                for tree in &group.items {
                    self.add_imports(module, start, tree, public);
                }
                return;
            }
            UseTree::Glob(_) => panic!("{} must import by name, not by `*`", module.join("::")),
            UseTree::Name(it) => (&it.ident, None),
            UseTree::Rename(it) => (&it.ident, Some(it.rename.to_string())),
        };
        let mut target = child(start, &target.to_string());
        target.pop_if(|last| last == "self");
        let path = child(module, name.as_ref().or(target.last()).unwrap());
        if public {
            self.public.insert(path.clone());
        }
        // An import such as `use http::{self}` changes nothing, and following it would never end.
        if target.first() != path.last() || self.modules.contains(&path) {
            self.imports.insert(path, target);
        }
    }

    /// Where `path`, as written in `module`, is defined. A name that the module does not know, such as
    /// another crate or a type parameter, stays as it is.
    pub(crate) fn resolve(&self, module: &[String], path: &[String]) -> Segments {
        let local = child(module, &path[0]);
        let is_local = ["crate", "self", "super"].contains(&path[0].as_str())
            || self.items.contains_key(&local)
            || self.modules.contains(&local)
            || self.imports.contains_key(&local);
        let mut at = if is_local { module.to_vec() } else { vec![] };
        for (index, segment) in path.iter().enumerate() {
            let next = child(&at, segment);
            // A module and an imported function may have the same name.
            let is_module = index + 1 < path.len() && self.modules.contains(&next);
            match (segment.as_str(), self.imports.get(&next)) {
                ("crate", _) => at.truncate(1),
                ("self", _) => {}
                ("super", _) => at.truncate(at.len() - 1),
                (_, Some(target)) if !is_module => at = self.resolve(&at, target),
                _ => at = next,
            }
        }
        at
    }

    /// Every path by which another crate can name an item, with the path of its definition.
    pub(crate) fn exports(&self) -> Vec<(Segments, Segments)> {
        let roots = self.modules.iter().filter(|module| module.len() == 1);
        let mut open: Vec<_> = roots.map(|root| (root.clone(), root.clone())).collect();
        let mut exports = Vec::new();
        while let Some((path, module)) = open.pop() {
            for public in &self.public {
                if let Some([name]) = public.strip_prefix(&module[..]) {
                    let target = self.resolve(&module, std::slice::from_ref(name));
                    if self.items.contains_key(&target) {
                        exports.push((child(&path, name), target));
                    } else if self.modules.contains(&target) {
                        open.push((child(&path, name), target));
                    }
                }
            }
        }
        exports
    }
}

fn child(parent: &[String], name: &str) -> Segments {
    [parent, &[name.to_owned()]].concat()
}

fn parse(file: &Path) -> Vec<Item> {
    let text = fs::read_to_string(file).map_err(|error| error.to_string());
    let parsed = text.and_then(|text| syn::parse_file(&text).map_err(|error| error.to_string()));
    parsed
        .unwrap_or_else(|error| panic!("{}: {error}", file.display()))
        .items
}

/// Adds the items that macros declare. The input of a macro that this module does not define, such as
/// `pin_project!`, is taken as it stands.
fn expand_macros(mut items: Vec<Item>) -> Vec<Item> {
    let (mut definitions, mut declared) = (BTreeMap::new(), Vec::new());
    for item in &items {
        let Item::Macro(item) = item else { continue };
        let input = &item.mac.tokens;
        if let Some(name) = &item.ident {
            definitions.insert(name.to_string(), input);
            continue;
        }
        let name = item.mac.path.segments.last().unwrap().ident.to_string();
        let output = match definitions.get(&name) {
            Some(definition) => macros::expand(definition, input),
            None => Some(input.clone()),
        };
        if let Some(Ok(file)) = output.map(syn::parse2::<syn::File>) {
            declared.extend(file.items);
        }
    }
    items.extend(declared);
    items
}

/// The arguments of all attributes called `name`, such as the traits of `derive`.
pub(crate) fn arguments(attributes: &[Attribute], name: &str) -> Vec<Meta> {
    let named = attributes.iter().filter(|it| it.path().is_ident(name));
    named.flat_map(|it| nested(&it.meta)).collect()
}

fn nested(meta: &Meta) -> Vec<Meta> {
    let parser = Punctuated::<Meta, Token![,]>::parse_terminated;
    let list = meta
        .require_list()
        .and_then(|it| it.parse_args_with(parser));
    list.into_iter().flatten().collect()
}

/// True for an item that is `pub` and not `#[doc(hidden)]`.
pub(crate) fn is_public(visibility: &Visibility, attributes: &[Attribute]) -> bool {
    let is_hidden = |meta: &Meta| meta.path().is_ident("hidden");
    matches!(visibility, Visibility::Public(_))
        && !arguments(attributes, "doc").iter().any(is_hidden)
}

/// Evaluates an item's `cfg` attributes. `features` is the text of the manifest's default features.
fn is_built(attributes: &[Attribute], features: &str) -> bool {
    fn holds(condition: &Meta, features: &str) -> bool {
        let inner = nested(condition);
        let mut inner = inner.iter().map(|it| holds(it, features));
        let name = condition.path().get_ident().map(ToString::to_string);
        match (name.as_deref(), condition) {
            (Some("all"), _) => inner.all(|holds| holds),
            (Some("any"), _) => inner.any(|holds| holds),
            (Some("not"), _) => !inner.any(|holds| holds),
            (Some("feature"), Meta::NameValue(it)) => {
                features.contains(&quote::ToTokens::to_token_stream(&it.value).to_string())
            }
            (name, _) => name == Some("unix"),
        }
    }
    let conditions = arguments(attributes, "cfg");
    conditions.iter().all(|it| holds(it, features))
}
