//! Infers the type class (boolean, number, text or timestamp) of a syntax tree before it is checked. An untyped field
//! or a null takes the class of the other operand: in `amount > 3`, `amount` becomes a number.

use super::lists::{ItemType, LoopVariable};
use super::{NameResolver, TypeChecker, TypeClass, null};
use crate::expression::functions::{self, ReturnType};
use crate::expression::{CompareOp, ResultType, SyntaxKind, SyntaxTree, ValueType, field_name};

impl TypeChecker<'_> {
    /// The type class of a tree, if it can be inferred without context.
    pub(super) fn class(&self, tree: &SyntaxTree) -> Option<TypeClass> {
        Inference { names: self.names, variables: &self.variables }.class(tree)
    }

    /// Whether a tree has several values. That includes vectors and histograms.
    pub(super) fn is_list(&self, tree: &SyntaxTree) -> bool {
        match &tree.shape {
            SyntaxKind::Name(name) => {
                self.names.collection_type(name).is_some() || !self.names.record_fields(name).is_empty()
            }
            SyntaxKind::Call(name, _) => functions::find(name).is_some_and(|entry| entry.returns == ReturnType::List),
            other => matches!(other, SyntaxKind::List(_)),
        }
    }
}

#[derive(Clone, Copy)]
struct Inference<'i> {
    names: &'i dyn NameResolver,
    variables: &'i [LoopVariable],
}

impl Inference<'_> {
    fn class(self, tree: &SyntaxTree) -> Option<TypeClass> {
        match &tree.shape {
            SyntaxKind::Name(name) => self.names.class(name),
            SyntaxKind::Null | SyntaxKind::List(_) => None,
            SyntaxKind::Bool(_) => Some(TypeClass::Bool),
            SyntaxKind::Number(_) => Some(TypeClass::Number),
            SyntaxKind::Text(_) => Some(TypeClass::Text),
            SyntaxKind::Variable(_) => self.item_class(tree),
            SyntaxKind::Field(record, field) => {
                // A list of records is stored as one list for each field, named `RECORDS_FIELD`.
                let ItemType::Record(records) = self.item(record)? else { return None };
                Some(self.names.collection_type(&field_name(&records, field))?.item().class())
            }
            SyntaxKind::Call(name, arguments) => match name.as_str() {
                // `?` is the conditional, whose first argument is the condition. `[]` is an index, and `0-` negation.
                "?" => self.any(&arguments[1..]),
                "+" => self.any(arguments),
                "[]" => self.item_class(tree),
                "-" | "0-" | "*" | "/" | "%" => Some(TypeClass::Number),
                "&&" | "||" | "!" | "in" => Some(TypeClass::Bool),
                _ if CompareOp::from_symbol(name).is_some() => Some(TypeClass::Bool),
                _ => match functions::find(name)?.returns {
                    ReturnType::Fixed(of) => Some(of.class()),
                    ReturnType::Digits => Some(TypeClass::Number),
                    ReturnType::Same => self.any(arguments),
                    ReturnType::Item => self.item_class(tree),
                    ReturnType::List => None,
                },
            },
        }
    }

    /// The class of the first tree for which one can be inferred.
    fn any(self, trees: &[SyntaxTree]) -> Option<TypeClass> {
        trees.iter().find_map(|tree| self.class(tree))
    }

    fn item_class(self, tree: &SyntaxTree) -> Option<TypeClass> {
        if let ItemType::Value(of) = self.item(tree)? { Some(of.class()) } else { None }
    }

    /// The item type of a list, or the type of an item taken from a list. Only the class of the result is meaningful.
    fn item(self, tree: &SyntaxTree) -> Option<ItemType> {
        // `null(class).of` is a representative type of the class.
        let of_class = |class: Option<TypeClass>| Some(ItemType::Value(null(class?).of));
        match &tree.shape {
            SyntaxKind::Variable(name) => {
                let innermost = self.variables.iter().rfind(|variable| variable.name == *name)?;
                Some(innermost.item.clone())
            }
            SyntaxKind::Name(name) => Some(match self.names.collection_type(name) {
                // Indexing a histogram yields a count.
                Some(ResultType::Counts(_)) => ItemType::Value(ValueType::Int),
                Some(of) => ItemType::Value(of.item()),
                // A list of records has no collection type of its own.
                None => ItemType::Record(name.clone()),
            }),
            SyntaxKind::List(items) => of_class(self.any(items)),
            SyntaxKind::Call(name, arguments) => match (name.as_str(), &arguments[..]) {
                ("split", _) => of_class(Some(TypeClass::Text)),
                // The items of `list.map(x, body)` have the class of `body`, inferred with `x` in scope.
                ("map", [list, SyntaxTree { shape: SyntaxKind::Variable(variable_name), .. }, body]) => {
                    let variable = LoopVariable { name: variable_name.clone(), item: self.item(list)? };
                    let variables = [self.variables, &[variable]].concat();
                    of_class(Inference { variables: &variables, ..self }.class(body))
                }
                // Other calls, such as `filter` or an index, have the item type of their first argument.
                _ => self.item(arguments.first()?),
            },
            _ => None,
        }
    }
}
