//! Extracts what the rules need from a syntax tree. The tests share this summary, because parsing is slow and a tree
//! cannot be shared between threads.

use syn::visit::{self, Visit};
use syn::{Expr, FnArg, Item, Pat, Type, UseTree, Visibility};

pub(crate) struct SyntaxSummary {
    pub(crate) names: DeclaredNames,
    pub(crate) paths: Vec<Vec<String>>,
    pub(crate) functions_with_tuples: Vec<String>,
    pub(crate) tuple_lets: usize,
}

impl SyntaxSummary {
    pub(crate) fn of(tree: &syn::File) -> Self {
        Self {
            names: collect(tree),
            paths: collect::<NamedPaths>(tree).0,
            functions_with_tuples: collect::<TupleParameters>(tree).0,
            tuple_lets: collect::<TupleLets>(tree).0,
        }
    }
}

fn collect<V: Default + for<'t> Visit<'t>>(tree: &syn::File) -> V {
    let mut visitor = V::default();
    visitor.visit_file(tree);
    visitor
}

#[derive(Default)]
pub(crate) struct DeclaredNames {
    /// Types that are visible outside of their module.
    pub(crate) public_types: Vec<String>,
    /// Functions, fields, modules and variables.
    pub(crate) lower_case: Vec<String>,
}

impl DeclaredNames {
    fn add_type(&mut self, visibility: &Visibility, name: &syn::Ident) {
        if !matches!(visibility, Visibility::Inherited) {
            self.public_types.push(name.to_string());
        }
    }
}

impl Visit<'_> for DeclaredNames {
    fn visit_item(&mut self, item: &Item) {
        match item {
            Item::Struct(item) => self.add_type(&item.vis, &item.ident),
            Item::Enum(item) => self.add_type(&item.vis, &item.ident),
            Item::Trait(item) => self.add_type(&item.vis, &item.ident),
            Item::Type(item) => self.add_type(&item.vis, &item.ident),
            Item::Mod(item) => self.lower_case.push(item.ident.to_string()),
            _ => {}
        }
        visit::visit_item(self, item);
    }

    fn visit_signature(&mut self, signature: &syn::Signature) {
        self.lower_case.push(signature.ident.to_string());
        visit::visit_signature(self, signature);
    }

    fn visit_field(&mut self, field: &syn::Field) {
        self.lower_case.extend(field.ident.iter().map(ToString::to_string));
    }

    fn visit_pat_ident(&mut self, pattern: &syn::PatIdent) {
        self.lower_case.push(pattern.ident.to_string());
        visit::visit_pat_ident(self, pattern);
    }
}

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

/// The names of the functions that take a tuple or unpack one.
#[derive(Default)]
struct TupleParameters(Vec<String>);

fn is_tuple(of: &Type) -> bool {
    match of {
        Type::Tuple(tuple) => !tuple.elems.is_empty(),
        Type::Reference(reference) => is_tuple(&reference.elem),
        _ => false,
    }
}

impl Visit<'_> for TupleParameters {
    fn visit_signature(&mut self, signature: &syn::Signature) {
        let has_tuple = signature.inputs.iter().any(|input| {
            let FnArg::Typed(typed) = input else { return false };
            is_tuple(&typed.ty) || matches!(&*typed.pat, Pat::Tuple(tuple) if !tuple.elems.is_empty())
        });
        self.0.extend(has_tuple.then(|| signature.ident.to_string()));
    }

    fn visit_item_mod(&mut self, module: &syn::ItemMod) {
        if module.ident != "tests" {
            visit::visit_item_mod(self, module);
        }
    }
}

/// Counts statements of the form `let (a, b) = (x, y);`. With `else`, it is a pattern match and does not count.
#[derive(Default)]
struct TupleLets(usize);

impl Visit<'_> for TupleLets {
    fn visit_local(&mut self, local: &syn::Local) {
        let pattern = match &local.pat {
            Pat::Type(typed) => &typed.pat,
            pattern => pattern,
        };
        let value = local.init.as_ref().filter(|init| init.diverge.is_none()).map(|init| &*init.expr);
        self.0 += usize::from(matches!((pattern, value), (Pat::Tuple(_), Some(Expr::Tuple(_)))));
        visit::visit_local(self, local);
    }
}
