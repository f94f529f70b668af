//! One statement per line.

use syn::visit::{self, Visit};
use syn::{Expr, Pat};

use crate::assert_none;
use crate::files::rust_files;

/// Counts statements of the form `let (a, b) = (x, y);`. With `else`, it is a pattern match and does not count.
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

#[test]
fn no_let_binds_a_tuple_literal() {
    let mut breaches = Vec::new();
    for file in rust_files() {
        let mut found = TupleLets(0);
        found.visit_file(&file.syntax());
        if found.0 > 0 {
            breaches.push(format!("{}: {}", file.path, found.0));
        }
    }
    assert_none("write one `let` for each value", &breaches);
}
