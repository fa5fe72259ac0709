//! Finds the places where one top-level module of a crate refers to another.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use proc_macro2::{Delimiter, Spacing, TokenStream, TokenTree};
use syn::ext::IdentExt;
use syn::punctuated::Punctuated;
use syn::visit::{self, Visit};
use syn::{Attribute, Expr, ExprLit, Ident, Lit, Meta, Token, UseTree};

/// A reference from one top-level module to another.
#[derive(Debug)]
pub(super) struct Import {
    pub(super) from: String,
    pub(super) to: String,
    /// The imported item or submodule.
    pub(super) name: String,
    pub(super) file: PathBuf,
    pub(super) line: usize,
}

/// A callback that returns the contents of the source file at a path.
pub(super) type Read<'a> = &'a dyn Fn(&Path) -> io::Result<String>;

/// Scans the crate whose root file is `root`, following its `mod` declarations.
///
/// Items defined in the crate root belong to no top-level module. A name that the root imports or re-exports
/// belongs to the module that it comes from.
pub(super) fn imports(root: &Path, read: Read<'_>) -> Result<Vec<Import>> {
    let mut index = Index::default();
    let mut pending = vec![Source { file: root.into(), module: Vec::new(), children: parent(root).into() }];
    while let Some(source) = pending.pop() {
        let file = source.file.display().to_string();
        let text = read(&source.file).with_context(|| format!("cannot read {file}"))?;
        let syntax = syn::parse_file(&text)
            .map_err(|error| anyhow!("cannot parse {file}:{}: {error}", error.span().start().line))?;
        let mut scanner =
            Scanner { source, read, index: &mut index, pending: &mut pending, test_only: false };
        scanner.visit_file(&syntax);
    }
    Ok(index.imports())
}

fn parent(file: &Path) -> &Path {
    file.parent().unwrap_or(Path::new(""))
}

/// The modules, imported names and cross-module references collected from a crate's source files.
#[derive(Debug, Default)]
struct Index {
    /// The top-level modules, each with the identifiers that it declares or imports.
    modules: BTreeMap<String, BTreeSet<String>>,
    /// The names that the crate root imports with `use`, each with the path that it stands for.
    aliases: BTreeMap<String, Vec<String>>,
    /// The modules that the crate root glob-imports, as in `use module::*`.
    globs: Vec<String>,
    /// The cross-module references found so far, not yet resolved. The `to` field of each is the first path
    /// segment after `crate::`, which may be an alias rather than a module.
    references: Vec<Import>,
}

impl Index {
    fn imports(&self) -> Vec<Import> {
        let mut imports = Vec::new();
        for Import { from, to, name, file, line } in &self.references {
            for to in self.owners(to).into_iter().filter(|to| *to != from) {
                let (from, name, file) = (from.clone(), name.clone(), file.clone());
                imports.push(Import { from, to: to.clone(), name, file, line: *line });
            }
        }
        imports.sort_by(|a, b| (&a.file, a.line).cmp(&(&b.file, b.line)));
        imports
    }

    /// Returns the top-level modules that `crate::name` refers to.
    fn owners<'a>(&'a self, mut name: &'a String) -> Vec<&'a String> {
        if name == "*" {
            return self.modules.keys().collect();
        }
        // An alias can stand for another alias, or for itself (`use log::log`).
        for _ in 0..=self.aliases.len() {
            if self.modules.contains_key(name) {
                return vec![name];
            }
            let Some(first) = self.aliases.get(name).and_then(|path| path.first()) else { break };
            name = first;
        }
        let declares = |module: &&String| self.modules.get(*module).is_some_and(|names| names.contains(name));
        self.globs.iter().filter(declares).collect()
    }
}

/// A module's path within the crate and its location in the file system.
#[derive(Clone, Debug)]
struct Source {
    file: PathBuf,
    module: Vec<String>,
    /// The directory with the files of the submodules.
    children: PathBuf,
}

struct Scanner<'a> {
    source: Source,
    read: Read<'a>,
    index: &'a mut Index,
    pending: &'a mut Vec<Source>,
    /// Whether the syntax node being visited has `#[cfg(test)]`. The flag is set when the node's attributes
    /// are visited, which happens first, and cleared when the visitor leaves the node.
    test_only: bool,
}

/// Defines visitor methods that skip test-only code. There is one method for each kind of syntax node that
/// can have `#[cfg(test)]`.
macro_rules! conditional_nodes {
    ($($method:ident($node:ident)),*) => {$(
        fn $method(&mut self, node: &syn::$node) {
            if !self.test_only {
                visit::$method(self, node);
                self.test_only = false;
            }
        }
    )*};
}

impl Visit<'_> for Scanner<'_> {
    conditional_nodes!(
        visit_item(Item),
        visit_impl_item(ImplItem),
        visit_trait_item(TraitItem),
        visit_fn_arg(FnArg),
        visit_field(Field),
        visit_field_value(FieldValue),
        visit_variant(Variant),
        visit_arm(Arm),
        visit_stmt(Stmt),
        visit_expr(Expr)
    );

    fn visit_attribute(&mut self, attribute: &Attribute) {
        self.test_only |= is_test_only(attribute);
        if let Meta::List(list) = &attribute.meta {
            self.scan_tokens(list.tokens.clone(), true);
        }
    }

    fn visit_item_mod(&mut self, item: &syn::ItemMod) {
        if item.attrs.iter().any(is_test_only) {
            return;
        }
        let name = item.ident.unraw().to_string();
        let mut inner = self.source.clone();
        inner.children.push(&name);
        inner.module.push(name.clone());
        self.index.modules.entry(inner.module[0].clone()).or_default();
        if let Some((_, items)) = &item.content {
            let outer = std::mem::replace(&mut self.source, inner);
            items.iter().for_each(|item| self.visit_item(item));
            self.source = outer;
            return;
        }
        inner.file = self.source.children.join(format!("{name}.rs"));
        if let Some(path) = item.attrs.iter().find_map(path_attribute) {
            inner.file = parent(&self.source.file).join(path);
            inner.children = parent(&inner.file).into();
        } else if (self.read)(&inner.file).is_err() {
            inner.file = inner.children.join("mod.rs");
        }
        self.pending.push(inner);
    }

    fn visit_item_use(&mut self, item: &syn::ItemUse) {
        if !item.attrs.iter().any(is_test_only) {
            self.scan_use(&item.tree, &[]);
        }
    }

    fn visit_item_macro(&mut self, item: &syn::ItemMacro) {
        // `#[macro_export]` puts the macro's name into the crate root.
        if let Some(name) = &item.ident
            && item.attrs.iter().any(|attribute| attribute.path().is_ident("macro_export"))
        {
            self.index.aliases.insert(name.to_string(), self.source.module.clone());
        }
        visit::visit_item_macro(self, item);
    }

    fn visit_item_struct(&mut self, item: &syn::ItemStruct) {
        self.declare(&item.ident);
        visit::visit_item_struct(self, item);
    }

    fn visit_item_enum(&mut self, item: &syn::ItemEnum) {
        self.declare(&item.ident);
        visit::visit_item_enum(self, item);
    }

    fn visit_item_trait(&mut self, item: &syn::ItemTrait) {
        self.declare(&item.ident);
        visit::visit_item_trait(self, item);
    }

    fn visit_item_type(&mut self, item: &syn::ItemType) {
        self.declare(&item.ident);
        visit::visit_item_type(self, item);
    }

    fn visit_item_const(&mut self, item: &syn::ItemConst) {
        self.declare(&item.ident);
        visit::visit_item_const(self, item);
    }

    fn visit_item_static(&mut self, item: &syn::ItemStatic) {
        self.declare(&item.ident);
        visit::visit_item_static(self, item);
    }

    fn visit_item_fn(&mut self, item: &syn::ItemFn) {
        self.declare(&item.sig.ident);
        visit::visit_item_fn(self, item);
    }

    fn visit_path(&mut self, path: &syn::Path) {
        let segments = Vec::from_iter(path.segments.iter().map(|segment| segment.ident.unraw().to_string()));
        if let Some(first) = path.segments.first() {
            self.refer(&segments, first.ident.span().start().line);
        }
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, invocation: &syn::Macro) {
        self.visit_path(&invocation.path);
        self.scan_tokens(invocation.tokens.clone(), false);
    }

    /// Skips visibility modifiers, because the path in `pub(in crate::a)` is not an import.
    fn visit_visibility(&mut self, _: &syn::Visibility) {}
}

impl Scanner<'_> {
    fn declare(&mut self, name: &Ident) {
        if let Some(module) = self.source.module.first() {
            self.index.modules.entry(module.clone()).or_default().insert(name.unraw().to_string());
        }
    }

    /// Records `path` as a possible reference to another top-level module. Only paths that start at the crate
    /// root, through `crate::` or a chain of `super::`, are recorded.
    fn refer(&mut self, path: &[String], line: usize) {
        let Some(from) = self.source.module.first().filter(|_| !self.test_only) else { return };
        let path = path.strip_prefix(&["self".to_owned()]).unwrap_or(path);
        let up = path.iter().take_while(|segment| *segment == "super").count();
        let from_root = match path {
            [first, rest @ ..] if first == "crate" => rest,
            _ if up == self.source.module.len() => &path[up..],
            _ => return,
        };
        if let [to, rest @ ..] = from_root {
            let name = rest.first().unwrap_or(to).clone();
            let file = self.source.file.clone();
            self.index.references.push(Import { from: from.clone(), to: to.clone(), name, file, line });
        }
    }

    fn scan_use(&mut self, tree: &UseTree, prefix: &[String]) {
        let with = |ident: &Ident| [prefix, &[ident.unraw().to_string()]].concat();
        let (mut path, name, span) = match tree {
            UseTree::Path(path) => return self.scan_use(&path.tree, &with(&path.ident)),
            UseTree::Group(group) => return group.items.iter().for_each(|tree| self.scan_use(tree, prefix)),
            UseTree::Name(leaf) => (with(&leaf.ident), Some(&leaf.ident), leaf.ident.span()),
            UseTree::Rename(leaf) => (with(&leaf.ident), Some(&leaf.rename), leaf.ident.span()),
            UseTree::Glob(glob) => ([prefix, &["*".into()]].concat(), None, glob.star_token.span),
        };
        self.refer(&path, span.start().line);
        if !self.source.module.is_empty() {
            return name.into_iter().for_each(|name| self.declare(name));
        }
        path.retain(|segment| segment != "crate" && segment != "self");
        match name {
            Some(name) if name == "self" => self.index.aliases.extend(path.last().cloned().zip(Some(path))),
            Some(name) => self.index.aliases.extend([(name.unraw().to_string(), path)]),
            None => self.index.globs.extend(path.into_iter().next()),
        }
    }

    /// Finds module paths in the arguments of a macro or an attribute. It works on raw tokens, because such
    /// arguments need not be valid Rust.
    fn scan_tokens(&mut self, tokens: TokenStream, in_attribute: bool) {
        let tokens = Vec::from_iter(tokens);
        let mut rest = &tokens[..];
        while let [token, tail @ ..] = rest {
            match token {
                TokenTree::Ident(_) => {
                    rest = self.scan_path(rest, Vec::new());
                    continue;
                }
                TokenTree::Group(group) => self.scan_tokens(group.stream(), in_attribute),
                // Attributes such as `#[serde(with = "crate::a")]` quote their paths.
                TokenTree::Literal(literal) if in_attribute => {
                    if let Lit::Str(text) = Lit::new(literal.clone())
                        && let Ok(path) = text.parse()
                    {
                        self.visit_path(&path);
                    }
                }
                TokenTree::Literal(_) | TokenTree::Punct(_) => {}
            }
            rest = tail;
        }
    }

    /// Records the path or use tree at the start of `tokens`, and returns the tokens after it.
    fn scan_path<'t>(&mut self, mut tokens: &'t [TokenTree], mut path: Vec<String>) -> &'t [TokenTree] {
        let line = tokens.first().map_or(0, |token| token.span().start().line);
        while let [TokenTree::Ident(segment), tail @ ..] = tokens {
            path.push(segment.unraw().to_string());
            tokens = tail;
            let [TokenTree::Punct(a), TokenTree::Punct(b), tail @ ..] = tokens else { break };
            if (a.as_char(), a.spacing(), b.as_char()) != (':', Spacing::Joint, ':') {
                break;
            }
            tokens = tail;
            if let [TokenTree::Group(group), tail @ ..] = tokens
                && group.delimiter() == Delimiter::Brace
            {
                let is_comma = |token: &TokenTree| matches!(token, TokenTree::Punct(p) if p.as_char() == ',');
                for branch in Vec::from_iter(group.stream()).split(is_comma) {
                    self.scan_path(branch, path.clone());
                }
                return tail;
            }
        }
        self.refer(&path, line);
        tokens
    }
}

/// Returns whether the attribute restricts an item to test builds. `#[cfg(doc)]` is treated the same way,
/// because it marks imports that exist only for links in doc comments.
fn is_test_only(attribute: &Attribute) -> bool {
    attribute.path().is_ident("cfg")
        && attribute.parse_args().is_ok_and(|condition| requires_test(&condition))
}

fn requires_test(condition: &Meta) -> bool {
    let Meta::List(list) = condition else {
        return ["test", "doc", "doctest"].iter().any(|name| condition.path().is_ident(name));
    };
    let parts = list.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated).unwrap_or_default();
    list.path.is_ident("all") && parts.iter().any(requires_test)
}

fn path_attribute(attribute: &Attribute) -> Option<String> {
    match &attribute.meta.require_name_value().ok().filter(|meta| meta.path.is_ident("path"))?.value {
        Expr::Lit(ExprLit { lit: Lit::Str(path), .. }) => Some(path.value()),
        _ => None,
    }
}
