//! Finds definitions that are valid but probably do not mean what was intended.

use std::collections::BTreeSet;

use crate::expression::Expression;
use crate::plan::{FieldPlan, JoinKey, PathStep, Plan, ViewPlan};

/// One sentence for each doubtful field.
#[must_use]
pub fn warnings(plan: &Plan) -> Vec<String> {
    let mut found = BTreeSet::new();
    for view in &plan.views {
        let source = plan.source_of(view);
        for (slot, of) in expressions(view).flat_map(Expression::inputs) {
            let field = &source.fields[slot];
            if field.kind.is_none() && of.domain().is_some() {
                found.insert(format!(
                    "source `{}`: `{}` is used as a number and has no type, so it is decimal(6): 0.0000003 counts as 0 and 9.3e12 is left out; write {} to keep that, or another type",
                    source.name,
                    field.name,
                    typed_declaration(field, "decimal(6)")
                ));
            }
        }
    }
    for source in &plan.sources {
        for field in source.slots() {
            if let [PathStep::Name(root), rest @ ..] = field.path.as_slice()
                && root == "$"
                && !rest.is_empty()
            {
                found.insert(format!(
                    "source `{}`: the path of `{}` looks for a member named `$`; paths are not JSONPath, write `{}`",
                    source.name,
                    field.name,
                    PathStep::join(rest)
                ));
            }
        }
    }
    found.into_iter().collect()
}

/// The line that declares an untyped field with a type.
pub(super) fn typed_declaration(field: &FieldPlan, kind: &str) -> String {
    format!("`{}: {{ {}, type: {kind}{} }}`", field.name, field.place_settings(), field.rules.settings())
}

fn expressions(view: &ViewPlan) -> impl Iterator<Item = &Expression> {
    let keys = view.keys.iter().filter_map(|(_, key)| match key {
        JoinKey::Computed(key) => Some(key),
        JoinKey::Field(_) => None,
    });
    let measures = view.measures.iter().flat_map(|measure| {
        measure.filter.iter().chain(measure.value.as_ref().map(|(value, _)| value)).chain(&measure.rank)
    });
    view.filter.iter().chain(keys).chain(measures)
}
