//! A function of the product takes plain parameters or types, and no tuples.

use syn::visit::{self, Visit};
use syn::{FnArg, Pat, Type};

use crate::assert_none;
use crate::files::{SourceFile, rust_files};

const PRODUCT: [&str; 3] = ["protocol/src/", "actors/src/", "node/"];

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

fn functions_with_tuples(file: &SourceFile) -> Vec<String> {
    let mut found = TupleParameters::default();
    found.visit_file(&file.syntax());
    found.0
}

#[test]
fn no_parameter_is_a_tuple() {
    let mut breaches = Vec::new();
    for file in rust_files().filter(|file| PRODUCT.iter().any(|folder| file.path.starts_with(folder))) {
        let is_test = file.module().is_none_or(|(_, path)| path.iter().any(|name| name == "tests"));
        if !is_test {
            breaches.extend(functions_with_tuples(&file).iter().map(|name| format!("{}: {name}", file.path)));
        }
    }
    assert_none("pass each value as a parameter, or name the group with a struct", &breaches);
}

#[test]
fn tuple_is_found_by_type_and_by_pattern_but_not_in_tests() {
    let text = "fn a(x: &(u8, u8)) {} impl T { fn b(&self, (x, y): Pair) {} } fn c((): &mut ()) {}
        mod tests { fn d(x: (u8, u8)) {} }";
    assert_eq!(functions_with_tuples(&SourceFile { path: String::new(), text: text.to_owned() }), ["a", "b"]);
}
