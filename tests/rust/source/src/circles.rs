//! Folders of a crate do not import each other in a circle.
//!
//! The top-level modules of a crate have no circle at all. Further down, files of one folder may depend on each other,
//! since they are one concept, but its subfolders may not. A crate in `SINGLE_CONCEPTS` counts as such a folder.
//! Tests may import anything.

use std::collections::{BTreeMap, BTreeSet};

use crate::assert_none;
use crate::files::{SourceFile, rust_files};

const SINGLE_CONCEPTS: [&str; 2] = ["node/kafka", "node/object-store"];

/// The folder of a crate, followed by a module path in it.
type ModulePath = Vec<String>;
type ImportGraph = BTreeMap<ModulePath, BTreeSet<ModulePath>>;

fn resolve(module: &[String], path: &[String]) -> Option<ModulePath> {
    match path.iter().take_while(|name| *name == "super").count() {
        0 => (path.first()? == "crate").then(|| [&module[..1], &path[1..]].concat()),
        levels => Some([&module[..module.len().checked_sub(levels)?], &path[levels..]].concat()),
    }
}

/// Imports between modules that have the same parent.
fn import_graph<'f>(files: impl Iterator<Item = &'f SourceFile>) -> ImportGraph {
    let mut modules = BTreeMap::new();
    for file in files {
        let Some((package, module)) = file.module() else { continue };
        if !module.iter().any(|name| name == "tests") {
            modules.insert([vec![package.to_owned()], module].concat(), &file.summary().paths);
        }
    }
    let folders: BTreeSet<&[String]> = modules.keys().map(|module| &module[..module.len() - 1]).collect();
    let mut graph = ImportGraph::new();
    for (module, paths) in &modules {
        for target in paths.iter().filter_map(|path| resolve(module, path)) {
            let Some(depth) = module.iter().zip(&target).position(|(from, to)| from != to) else { continue };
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

fn imports_in_circles<'f>(files: impl Iterator<Item = &'f SourceFile>) -> Vec<String> {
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
    let files = files.map(|(path, text)| SourceFile::new(path, text));
    assert_eq!(imports_in_circles(files.iter()), ["x/a -> x/b", "x/b -> x/c", "x/c -> x/a"]);
}
