//! Derived features, which are computed at read time, and the request values that they use.
//!
//! A formula's inputs are numbered: first [`ViewPlan::results`], then the request values in order of declaration. The
//! numbering is independent of the values that a request contains.

use serde::{Deserialize, Serialize};

use super::{ConstantValue, FieldKind, ResultType, ViewPlan};
use crate::expression::{Expression, ValueType};

/// A result that is computed from others of its view and from values sent with the read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DerivedFeature {
    pub name: String,
    /// An expression over earlier results and request values. See [`ViewPlan::formula_input`].
    pub formula: Expression,
    /// The value that replaces null, in the formula's type. The default of a float is stored as the decimal that was
    /// written.
    pub default: Option<ConstantValue>,
}

/// A value that a read may send for each entity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestValue {
    /// The name without the prefix `request.`.
    pub name: String,
    /// The declared type.
    pub kind: FieldKind,
    /// If the value is a field of a list of records, the name of that list.
    pub records: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FormulaInput {
    /// An index among [`ViewPlan::results`].
    Result(usize),
    /// An index into [`ViewPlan::request`].
    Request(usize),
}

impl ViewPlan {
    /// Resolves the input number of a formula.
    #[must_use]
    pub fn formula_input(&self, input: usize) -> FormulaInput {
        match input.checked_sub(self.features.len() + self.derived.len()) {
            None => FormulaInput::Result(input),
            Some(sent) => FormulaInput::Request(sent),
        }
    }

    /// Whether a result depends, directly or indirectly, only on request values and not on the entity's state.
    #[must_use]
    pub fn is_request_only(&self, result: usize) -> bool {
        // Results list the aggregated features first, and those always depend on state.
        let Some(derived_index) = result.checked_sub(self.features.len()) else { return false };
        let Some(feature) = self.derived.get(derived_index) else { return false };

        feature.formula.inputs().into_iter().all(|(input, _)| match self.formula_input(input) {
            FormulaInput::Request(_) => true,
            FormulaInput::Result(used) => self.is_request_only(used),
        })
    }
}

/// For a vector or a list, the type of its items.
impl From<FieldKind> for ValueType {
    fn from(kind: FieldKind) -> Self {
        match kind {
            FieldKind::Text => Self::Text,
            FieldKind::Bool => Self::Bool,
            FieldKind::Number(domain) => domain.into(),
            FieldKind::WideDecimal(scale) => Self::Decimal(scale),
            FieldKind::Timestamp => Self::Timestamp,
            FieldKind::Float | FieldKind::Vector(_) => Self::Float,
            FieldKind::List(list) => list.item,
        }
    }
}

impl From<FieldKind> for ResultType {
    fn from(kind: FieldKind) -> Self {
        match kind {
            FieldKind::Vector(dimension) => Self::Vector(dimension),
            FieldKind::List(list) => Self::List(list),
            single => Self::Scalar(single.into()),
        }
    }
}
