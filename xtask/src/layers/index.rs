//! Resolves the paths in a crate's code to imports between sibling modules.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// A path split at `::`. A module is identified by its path from the crate root.
pub(super) type Segments = Vec<String>;

/// A reference from a module, or one of its submodules, to a module with the same parent.
#[derive(Debug)]
pub(super) struct Import {
    /// The importing module, such as `controller::vm`.
    pub(super) from: String,
    pub(super) to: String,
    /// The imported item or submodule.
    pub(super) name: String,
    pub(super) file: PathBuf,
    pub(super) line: usize,
}

/// A path as it is written in the code of `module`.
#[derive(Debug)]
pub(super) struct Reference {
    pub(super) module: Segments,
    pub(super) path: Segments,
    pub(super) file: PathBuf,
    pub(super) line: usize,
}

/// The names in one module, except those of its submodules.
#[derive(Debug, Default)]
pub(super) struct Scope {
    pub(super) items: BTreeSet<String>,
    /// The names imported with `use`. Imports inside functions can give a name several paths.
    pub(super) aliases: BTreeMap<String, BTreeSet<Segments>>,
    /// The aliases that are not private.
    pub(super) reexports: BTreeSet<String>,
    /// The `path` of each `use path::*`.
    pub(super) globs: BTreeSet<Segments>,
}

/// The modules and paths collected from a crate's source files.
#[derive(Debug, Default)]
pub(super) struct Index {
    pub(super) modules: BTreeMap<Segments, Scope>,
    pub(super) references: Vec<Reference>,
}

/// The module at which the resolution of a path stopped, and the path's next segment.
type Target = (Segments, Option<String>);

impl Index {
    pub(super) fn imports(&self) -> Vec<Import> {
        let mut imports = Vec::new();
        for Reference { module, path, file, line } in &self.references {
            let mut resolver = Resolver { index: self, origin: module, expanding: Vec::new() };
            for (to, name) in resolver.resolve(module, path) {
                // A module's ancestors and submodules are not its siblings.
                let Some(from) = module.get(..to.len()).filter(|from| **from != *to) else { continue };
                let name = name.or_else(|| to.last().cloned()).unwrap_or_default();
                let (from, to) = (from.join("::"), to.join("::"));
                imports.push(Import { from, to, name, file: file.clone(), line: *line });
            }
        }
        imports.sort_by(|a, b| (&a.file, a.line).cmp(&(&b.file, b.line)));
        imports
    }

    /// Iterates over `module` and all modules inside it.
    fn subtree<'a>(&'a self, module: &'a [String]) -> impl Iterator<Item = (&'a Segments, &'a Scope)> {
        self.modules.range(module.to_vec()..).take_while(move |(path, _)| path.starts_with(module))
    }

    /// Returns whether a glob import from `module`, or from a module inside it, can provide `name`.
    fn provides(&self, module: &[String], name: &str) -> bool {
        self.subtree(module).any(|(path, scope)| {
            scope.items.contains(name)
                || scope.reexports.contains(name)
                || path[module.len()..].iter().any(|segment| segment == name)
        })
    }
}

struct Resolver<'a> {
    index: &'a Index,
    /// The module whose code contains the path.
    origin: &'a [String],
    /// The aliases and globs that are being followed. They can refer to themselves, as in `use log::log`.
    expanding: Vec<(Segments, Segments)>,
}

impl Resolver<'_> {
    /// Follows `path` from `module` up to the first module that does not contain the origin. Any re-exports
    /// of that module are its own imports. An item of another crate, or of an ancestor, has no target.
    fn resolve(&mut self, module: &[String], path: &[String]) -> Vec<Target> {
        let Some((name, rest)) = path.split_first().filter(|_| self.origin.starts_with(module)) else {
            return vec![(module.to_vec(), path.first().cloned())];
        };
        match name.as_str() {
            "crate" => self.resolve(&[], rest),
            "self" => self.resolve(module, rest),
            "super" => module.split_last().map_or_default(|(_, parent)| self.resolve(parent, rest)),
            "*" => {
                let children = self.index.subtree(module).filter(|(path, _)| path.len() == module.len() + 1);
                children.map(|(path, _)| (path.clone(), Some(name.clone()))).collect()
            }
            _ => self.look_up(module, name, rest),
        }
    }

    fn look_up(&mut self, module: &[String], name: &str, rest: &[String]) -> Vec<Target> {
        let index = self.index;
        let Some(scope) = index.modules.get(module) else { return Vec::new() };
        let (is_item, aliases) = (scope.items.contains(name), scope.aliases.get(name));
        let child = [module, &[name.to_owned()]].concat();
        // A function can have the name of a module, but no path continues after a function.
        let may_be_function = rest.is_empty() && (is_item || aliases.is_some());
        if index.modules.contains_key(&child) && !may_be_function {
            return self.resolve(&child, rest);
        }
        if is_item {
            return Vec::new();
        }
        let mut targets = Vec::new();
        for import in aliases.unwrap_or(&scope.globs) {
            let key = (module.to_vec(), import.clone());
            if self.expanding.contains(&key) {
                continue;
            }
            self.expanding.push(key);
            targets.extend(match aliases {
                Some(_) => self.resolve(module, &[import.as_slice(), rest].concat()),
                None => self.follow_glob(module, import, name, rest),
            });
            self.expanding.pop();
        }
        targets
    }

    fn follow_glob(
        &mut self,
        module: &[String],
        glob: &[String],
        name: &str,
        rest: &[String],
    ) -> Vec<Target> {
        let mut targets = Vec::new();
        // The added `self` selects the module if a function has the same name.
        for (source, _) in self.resolve(module, &[glob, &["self".to_owned()]].concat()) {
            if self.origin.starts_with(&source) {
                targets.extend(self.look_up(&source, name, rest));
            } else if self.index.provides(&source, name) {
                targets.push((source, Some(name.to_owned())));
            }
        }
        targets
    }
}
