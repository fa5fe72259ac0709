//! Collects the modules, names and paths in the source files of a crate.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use proc_macro2::{Delimiter, Spacing, TokenStream, TokenTree};
use syn::ext::IdentExt;
use syn::punctuated::Punctuated;
use syn::visit::{self, Visit};
use syn::{Attribute, Expr, ExprLit, Ident, Lit, Meta, Token, UseTree, Visibility};

use super::index::{Import, Index, Reference, Scope, Segments};

/// A callback that returns the contents of the source file at a path.
pub(super) type Read<'a> = &'a dyn Fn(&Path) -> io::Result<String>;

/// Scans the crate whose root file is `root`, following its `mod` declarations.
///
/// Items defined in a module belong to none of its submodules. A name that the module imports or re-exports
/// belongs to the module that it comes from.
pub(super) fn imports(root: &Path, read: Read<'_>) -> Result<Vec<Import>> {
    let mut index = Index::default();
    index.modules.insert(Vec::new(), Scope::default());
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

/// A module's path within the crate and its location in the file system.
#[derive(Clone, Debug)]
struct Source {
    file: PathBuf,
    module: Segments,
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
        self.index.modules.entry(inner.module.clone()).or_default();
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
            self.scan_use(&item.tree, &[], !matches!(item.vis, Visibility::Inherited));
        }
    }

    fn visit_item_macro(&mut self, item: &syn::ItemMacro) {
        // `#[macro_export]` puts the macro's name into the crate root.
        if let Some(name) = &item.ident
            && item.attrs.iter().any(|attribute| attribute.path().is_ident("macro_export"))
        {
            let path =
                [vec!["crate".to_owned()], self.source.module.clone(), vec![name.to_string()]].concat();
            let root = self.index.modules.entry(Vec::new()).or_default();
            root.aliases.entry(name.to_string()).or_default().insert(path);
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
            self.refer(segments, first.ident.span().start().line);
        }
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, invocation: &syn::Macro) {
        self.visit_path(&invocation.path);
        self.scan_tokens(invocation.tokens.clone(), false);
    }

    /// Skips visibility modifiers, because the path in `pub(in crate::a)` is not an import.
    fn visit_visibility(&mut self, _: &Visibility) {}
}

impl Scanner<'_> {
    fn scope(&mut self) -> &mut Scope {
        self.index.modules.entry(self.source.module.clone()).or_default()
    }

    fn declare(&mut self, name: &Ident) {
        self.scope().items.insert(name.unraw().to_string());
    }

    /// Records `path` as a possible reference to another module. A single name is either local or has been
    /// recorded with its `use`.
    fn refer(&mut self, path: Segments, line: usize) {
        if path.len() > 1 && !self.test_only {
            let (module, file) = (self.source.module.clone(), self.source.file.clone());
            self.index.references.push(Reference { module, path, file, line });
        }
    }

    fn scan_use(&mut self, tree: &UseTree, prefix: &[String], is_reexport: bool) {
        let with = |ident: &Ident| [prefix, &[ident.unraw().to_string()]].concat();
        let (leaf, rename) = match tree {
            UseTree::Path(path) => return self.scan_use(&path.tree, &with(&path.ident), is_reexport),
            UseTree::Group(group) => {
                return group.items.iter().for_each(|tree| self.scan_use(tree, prefix, is_reexport));
            }
            UseTree::Glob(glob) => {
                self.scope().globs.insert(prefix.to_vec());
                return self.refer([prefix, &["*".into()]].concat(), glob.star_token.span.start().line);
            }
            UseTree::Name(leaf) => (&leaf.ident, None),
            UseTree::Rename(leaf) => (&leaf.ident, Some(leaf.rename.unraw().to_string())),
        };
        let path = if leaf == "self" { prefix.to_vec() } else { with(leaf) };
        if let Some(name) = rename.or_else(|| path.last().cloned()) {
            let scope = self.scope();
            scope.reexports.extend(is_reexport.then(|| name.clone()));
            scope.aliases.entry(name).or_default().insert(path.clone());
        }
        self.refer(path, leaf.span().start().line);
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
        self.refer(path, line);
        tokens
    }
}

/// Returns whether the attribute restricts an item to test builds.
fn is_test_only(attribute: &Attribute) -> bool {
    attribute.path().is_ident("cfg")
        && attribute.parse_args().is_ok_and(|condition| requires_test(&condition))
}

fn requires_test(condition: &Meta) -> bool {
    let Meta::List(list) = condition else {
        return ["test", "doctest"].iter().any(|name| condition.path().is_ident(name));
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
