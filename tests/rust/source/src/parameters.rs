//! A function of the product takes plain parameters or types, and no tuples.

use crate::assert_none;
use crate::files::{SourceFile, rust_files};

const PRODUCT: [&str; 3] = ["protocol/src/", "actors/src/", "node/"];

#[test]
fn no_parameter_is_a_tuple() {
    let mut breaches = Vec::new();
    for file in rust_files().filter(|file| PRODUCT.iter().any(|folder| file.path.starts_with(folder))) {
        let is_test = file.module().is_none_or(|(_, path)| path.iter().any(|name| name == "tests"));
        if !is_test {
            let functions = &file.summary().functions_with_tuples;
            breaches.extend(functions.iter().map(|name| format!("{}: {name}", file.path)));
        }
    }
    assert_none("pass each value as a parameter, or name the group with a struct", &breaches);
}

#[test]
fn tuple_is_found_by_type_and_by_pattern_but_not_in_tests() {
    let text = "fn a(x: &(u8, u8)) {} impl T { fn b(&self, (x, y): Pair) {} } fn c((): &mut ()) {}
        mod tests { fn d(x: (u8, u8)) {} }";
    assert_eq!(SourceFile::new("a.rs", text).summary().functions_with_tuples, ["a", "b"]);
}
