//! Folders of a crate do not import each other in a circle.
//!
//! The top-level modules of a crate have no circle at all. Further down, files of one folder may depend on each other,
//! since they are one concept, but its subfolders may not. A crate in `SINGLE_CONCEPTS` counts as such a folder.
//! Tests may import anything.

use std::collections::{BTreeMap, BTreeSet};

use syn::UseTree;
use syn::visit::{self, Visit};

use crate::assert_none;
use crate::files::{SourceFile, rust_files};

const SINGLE_CONCEPTS: [&str; 2] = ["node/kafka", "node/object-store"];

/// The folder of a crate, followed by a module path in it.
type ModulePath = Vec<String>;
type ImportGraph = BTreeMap<ModulePath, BTreeSet<ModulePath>>;

/// The paths that a file names, in imports and in code.
#[derive(Default)]
struct NamedPaths(Vec<Vec<String>>);

impl NamedPaths {
    fn add_tree(&mut self, prefix: &[String], tree: &UseTree) {
        let with = |name: &syn::Ident| [prefix, &[name.to_string()]].concat();
        match tree {
            UseTree::Path(path) => self.add_tree(&with(&path.ident), &path.tree),
            UseTree::Name(name) => self.0.push(with(&name.ident)),
            UseTree::Rename(name) => self.0.push(with(&name.ident)),
            UseTree::Glob(_) => self.0.push(prefix.to_vec()),
            UseTree::Group(group) => group.items.iter().for_each(|tree| self.add_tree(prefix, tree)),
        }
    }
}

impl Visit<'_> for NamedPaths {
    fn visit_item_use(&mut self, item: &syn::ItemUse) {
        self.add_tree(&[], &item.tree);
    }

    fn visit_path(&mut self, path: &syn::Path) {
        self.0.push(path.segments.iter().map(|segment| segment.ident.to_string()).collect());
        visit::visit_path(self, path);
    }

    fn visit_item_mod(&mut self, module: &syn::ItemMod) {
        if module.ident != "tests" {
            visit::visit_item_mod(self, module);
        }
    }
}

fn resolve(module: &[String], path: &[String]) -> Option<ModulePath> {
    match path.iter().take_while(|name| *name == "super").count() {
        0 => (path.first()? == "crate").then(|| [&module[..1], &path[1..]].concat()),
        levels => Some([&module[..module.len().checked_sub(levels)?], &path[levels..]].concat()),
    }
}

/// Imports between modules that have the same parent.
fn import_graph(files: impl Iterator<Item = SourceFile>) -> ImportGraph {
    let mut modules = BTreeMap::new();
    for file in files {
        let Some((package, module)) = file.module() else { continue };
        if !module.iter().any(|name| name == "tests") {
            modules.insert([vec![package.to_owned()], module].concat(), file.syntax());
        }
    }
    let folders: BTreeSet<&[String]> = modules.keys().map(|module| &module[..module.len() - 1]).collect();
    let mut graph = ImportGraph::new();
    for (module, syntax) in &modules {
        let mut paths = NamedPaths::default();
        paths.visit_file(syntax);
        for target in paths.0.iter().filter_map(|path| resolve(module, path)) {
            let Some(depth) = module.iter().zip(&target).position(|(own, other)| own != other) else { continue };
            let from = &module[..=depth];
            let to = &target[..=depth];
            let is_top_level = depth == 1 && !SINGLE_CONCEPTS.contains(&module[0].as_str());
            if is_top_level || (folders.contains(from) && folders.contains(to)) {
                graph.entry(from.to_vec()).or_default().insert(to.to_vec());
            }
        }
    }
    graph
}

fn reaches(graph: &ImportGraph, from: &ModulePath, to: &ModulePath) -> bool {
    let mut visited = BTreeSet::new();
    let mut pending = vec![from];
    while let Some(module) = pending.pop() {
        if visited.insert(module) {
            pending.extend(graph.get(module).into_iter().flatten());
        }
    }
    visited.contains(to)
}

fn imports_in_circles(files: impl Iterator<Item = SourceFile>) -> Vec<String> {
    let graph = import_graph(files);
    let imports = graph.iter().flat_map(|(from, targets)| targets.iter().map(move |to| (from, to)));
    let circular = imports.filter(|(from, to)| reaches(&graph, to, from));
    circular.map(|(from, to)| format!("{} -> {}", from.join("/"), to.join("/"))).collect()
}

#[test]
fn folders_have_no_import_circle() {
    assert_none("these imports form circles; move the shared part down", &imports_in_circles(rust_files()));
}

#[test]
fn circle_is_found_through_imports_and_paths_but_not_tests() {
    let files = [
        ("x/src/a/deep.rs", "use crate::{b::B, d};"),
        ("x/src/b.rs", "fn f() { crate::c::g() }"),
        ("x/src/c/deep.rs", "use super::super::a::*;"),
        ("x/src/d.rs", "mod tests { use crate::a; }"),
    ];
    let files = files.into_iter().map(|(path, text)| SourceFile { path: path.to_owned(), text: text.to_owned() });
    assert_eq!(imports_in_circles(files), ["x/a -> x/b", "x/b -> x/c", "x/c -> x/a"]);
}
