//! Type-checks lists, their loops and aggregates, records, histograms and vectors.
//!
//! A list of records is stored as one list per field. An expression therefore represents a record by its index, and
//! `record.field` becomes an index operation on the list of that field. For example, `cart.map(r, r.price)` loops over
//! the indexes of `cart`, and its body is `cart_price[r]`.
//!
//! `Expression::of` is the type of a value, or of the items of a list. `ResultType::Counts` is a histogram.
//! `ListFunction::Variable(n)` is the current item of an enclosing loop, where 0 is the innermost loop.

use super::unify::{converted, widened};
use super::{TypeChecker, TypeClass};
use crate::diagnostics::errors::quoted;
use crate::diagnostics::location::{LocatedText, TextLocation};
use crate::expression::functions::{self, CallLowering};
use crate::expression::{
    CompareOp, Expression, ExpressionFunction, ExpressionLiteral, ListFunction, ResultType, SyntaxKind, SyntaxTree,
    ValueType, field_name,
};

#[derive(Clone)]
pub(super) enum ItemType {
    Value(ValueType),
    /// An index into the list of records with this name.
    Record(String),
}

#[derive(Clone)]
pub(super) struct LoopVariable {
    pub(super) name: String,
    pub(super) item: ItemType,
}

/// A list, or one item of it.
pub(super) struct CheckedItems {
    pub(super) expression: Expression,
    /// Set if the items are indexes into the list of records with this name.
    records: Option<String>,
}

impl From<Expression> for CheckedItems {
    fn from(expression: Expression) -> Self {
        Self { expression, records: None }
    }
}

impl TypeChecker<'_> {
    /// Reports a list in the place of a single value.
    pub(super) fn reject_list<T>(&mut self, tree: &SyntaxTree) -> Option<T> {
        let what = if let SyntaxKind::Name(name) = &tree.shape { quoted(name) } else { "this list".to_owned() };
        let advice = match self.collection_type(tree) {
            Some(ResultType::Vector(_)) => "use dot(...), cosine(...) or an index such as [0]",
            Some(ResultType::Counts(_)) => "write [VALUE] after it for the count of a value",
            _ => "use `in`, size(...), sum(...) or an index such as [0]",
        };
        self.reject(tree.at, format!("{what} has several values; an expression needs a single value here: {advice}"))
    }

    fn collection_type(&self, tree: &SyntaxTree) -> Option<ResultType> {
        if let SyntaxKind::Name(name) = &tree.shape { self.names.collection_type(name) } else { None }
    }

    /// Resolves the name of a list, a vector or a histogram. `first_list` records where the expression first uses one,
    /// because such an expression gets further checks at the end: of the format level, and of its cost.
    fn input(&mut self, at: TextLocation, name: &str) -> Option<Expression> {
        self.first_list.get_or_insert(at);
        let input = self.names.resolve_collection(&LocatedText { at, value: name.to_owned() }, self.errors)?;
        Some(Expression::input(input, self.names.collection_type(name)?.item()))
    }

    fn named_list(&mut self, at: TextLocation, name: &str) -> Option<Expression> {
        let of = self.names.collection_type(name)?;
        let max = match of {
            ResultType::List(list) => list.max,
            ResultType::Vector(dimension) => dimension,
            ResultType::Counts(_) | ResultType::Scalar(_) => {
                let advice = format!("write {name}[VALUE] for a count, or use `top_k` for a list of its values");
                return self.reject(at, format!("{} is a histogram; {advice}", quoted(name)));
            }
        };
        Some(ListFunction::Items(max).call(vec![self.input(at, name)?], of.item()))
    }

    /// Checks a tree that must be a list of values or of records.
    pub(super) fn list(&mut self, tree: &SyntaxTree) -> Option<CheckedItems> {
        self.first_list.get_or_insert(tree.at);
        match &tree.shape {
            // A name that has fields is a list of records, which is represented by its indexes.
            SyntaxKind::Name(name) if let Some(first) = self.names.record_fields(name).first() => {
                // The lists of all fields are equally long, so any of them supplies the indexes.
                let first_field_list = self.named_list(tree.at, &field_name(name, first))?;
                let expression = ListFunction::Indexes.call(vec![first_field_list], ValueType::Int);
                Some(CheckedItems { expression, records: Some(name.clone()) })
            }
            // The name of a list of plain values.
            SyntaxKind::Name(name) if self.is_list(tree) => self.named_list(tree.at, name).map(Into::into),
            SyntaxKind::List(items) if items.is_empty() => self.reject(tree.at, "the list is empty; add a value"),
            SyntaxKind::List(items) => {
                let items = self.unify(&Vec::from_iter(items), None)?;
                let of = items[0].of;
                Some(ListFunction::Written.call(items, of).into())
            }
            SyntaxKind::Call(name, arguments) if self.is_list(tree) => {
                let entry = functions::find(name)?;
                let CallLowering::OfList(function) = entry.lowering else { return None };
                self.check_count(tree.at, entry, arguments)?;
                self.list_call(function, arguments)
            }
            _ => {
                // Not a list. Check the tree only to name its type in the error, assuming text if the type is unknown.
                let of = self.check(tree, self.class(tree).or(Some(TypeClass::Text)))?.of;
                let examples = "such as a result of `last_n`, a declared list, split(...) or [1, 2]";
                self.reject(tree.at, format!("this is {of}; expected a list, {examples}"))
            }
        }
    }

    /// Checks a tree that must be a list of plain values.
    pub(super) fn values(&mut self, tree: &SyntaxTree) -> Option<Expression> {
        let CheckedItems { expression, records } = self.list(tree)?;
        let Some(records) = records else { return Some(expression) };
        let field = self.names.record_fields(&records).remove(0);
        let advice = format!("take a field, as in {} or .map(r, r.{field})", field_name(&records, &field));
        self.reject(tree.at, format!("this is a list of records; {advice}"))
    }

    /// Checks a list item: a loop variable, or `list[index]`.
    fn item(&mut self, tree: &SyntaxTree) -> Option<CheckedItems> {
        match &tree.shape {
            SyntaxKind::Variable(name) => {
                let (depth, variable) =
                    self.variables.iter().rev().enumerate().find(|(_, known)| known.name == *name)?;
                let read = |of| ListFunction::Variable(depth as u8).call(Vec::new(), of);
                Some(match &variable.item {
                    ItemType::Value(of) => read(*of).into(),
                    ItemType::Record(records) => {
                        CheckedItems { expression: read(ValueType::Int), records: Some(records.clone()) }
                    }
                })
            }
            // The parser represents `list[index]` as a call of the function `[]`.
            SyntaxKind::Call(_, arguments) if let [list, index] = &arguments[..] => {
                if let Some(ResultType::Counts(_)) = self.collection_type(list) {
                    return self.count_of(list, index).map(Into::into);
                }
                let CheckedItems { expression: list, records } = self.list(list)?;
                let of = list.of;
                Some(CheckedItems {
                    expression: ListFunction::Index.call(vec![list, self.whole_number(index)?], of),
                    records,
                })
            }
            _ => self.reject(tree.at, "expected an item of a list"),
        }
    }

    /// Checks a list item that must be a plain value.
    pub(super) fn item_value(&mut self, tree: &SyntaxTree) -> Option<Expression> {
        let CheckedItems { expression, records } = self.item(tree)?;
        let Some(records) = records else { return Some(expression) };
        let fields = self.names.record_fields(&records).join(", .");
        self.reject(tree.at, format!("this is a record; add one of its fields: .{fields}"))
    }

    pub(super) fn field(&mut self, at: TextLocation, record: &SyntaxTree, field: &str) -> Option<Expression> {
        let CheckedItems { expression: index, records } = self.item(record)?;
        let Some(records) = records else {
            return self.reject(at, format!("this item is {}, and has no fields; remove `.{field}`", index.of));
        };
        let fields = self.names.record_fields(&records);
        if !fields.iter().any(|known| known == field) {
            let message = format!("the records of {} have no field {}", quoted(&records), quoted(field));
            self.errors.add_unknown(at, message, field, fields.iter().map(String::as_str));
            return None;
        }

        let list = self.named_list(at, &field_name(&records, field))?;
        let of = list.of;
        Some(ListFunction::Index.call(vec![list, index], of))
    }

    /// Checks `histogram[value]`.
    fn count_of(&mut self, histogram: &SyntaxTree, value: &SyntaxTree) -> Option<Expression> {
        let (SyntaxKind::Name(name), Some(ResultType::Counts(counts))) =
            (&histogram.shape, self.collection_type(histogram))
        else {
            return None;
        };
        let checked = self.check(value, Some(counts.item.class()))?;
        if checked.of == ValueType::Float || checked.of.scale() > counts.item.scale() {
            let message = format!("this is {}, but each value of the histogram is {}", checked.of, counts.item);
            return self.reject(value.at, format!("{message}; round it with int(...) or decimal(...)"));
        }

        let arguments = vec![self.input(histogram.at, name)?, converted(checked, counts.item)?];
        Some(ListFunction::CountOf(counts.max).call(arguments, ValueType::Int))
    }

    /// Checks `value in list`.
    pub(super) fn contains(&mut self, list: &SyntaxTree, value: &SyntaxTree) -> Option<Expression> {
        if let Some(ResultType::Counts(_)) = self.collection_type(list) {
            let sides =
                vec![self.count_of(list, value)?, Expression::literal(ExpressionLiteral::Number(0), ValueType::Int)];
            return Some(Expression::call(ExpressionFunction::Compare(CompareOp::Gt), sides, ValueType::Bool));
        }

        let mut list = self.values(list)?;
        if let Some(other) = self.class(value).filter(|class| *class != list.of.class()) {
            let message = format!("this is {}, but each item of the list is {}", other.name(), list.of);
            return self.reject(value.at, format!("{message}; convert it, or change a declared type"));
        }

        let mut value = self.check(value, Some(list.of.class()))?;
        if list.of.is_number() {
            // Convert the value and the items to a common numeric type. `widened` returns both of its inputs converted,
            // of which only the value is needed.
            let sample_item = ListFunction::Variable(0).call(Vec::new(), list.of);
            value = widened(vec![sample_item, value])?.pop()?;
            list = with_items_of(list, value.of)?;
        }
        Some(ListFunction::Contains.call(vec![list, value], ValueType::Bool))
    }

    /// Checks a call of a list function. The caller has already checked the number of arguments.
    pub(super) fn list_call(&mut self, function: ListFunction, trees: &[SyntaxTree]) -> Option<CheckedItems> {
        // Only loops have three arguments. Of the functions with two, `split` takes texts and the others vectors.
        match (function, trees) {
            // `filter`, `map`, `exists` or `all`.
            (_, [list, variable, body]) => self.list_loop(function, list, variable, body),
            (ListFunction::Split, _) => {
                Some(function.call(self.all(trees, Some(TypeClass::Text))?, ValueType::Text).into())
            }
            // `dot` or `cosine`.
            (_, [left, right]) => self.product(function, left, right).map(Into::into),
            // An aggregate of one list, such as `sum`.
            _ => {
                let list = self.values(&trees[0])?;
                if matches!(function, ListFunction::Sum | ListFunction::Mean) && !list.of.is_number() {
                    let advice = "use size(...) to count them, or .map(x, ...) to convert them to numbers";
                    return self
                        .reject(trees[0].at, format!("each item is {}, but numbers are expected; {advice}", list.of));
                }
                let of = if function == ListFunction::Mean { ValueType::Float } else { list.of };
                Some(function.call(vec![list], of).into())
            }
        }
    }

    /// Checks `list.function(variable, body)`, where the function is `filter`, `map`, `exists` or `all`.
    fn list_loop(
        &mut self,
        function: ListFunction,
        list: &SyntaxTree,
        variable: &SyntaxTree,
        body: &SyntaxTree,
    ) -> Option<CheckedItems> {
        let SyntaxKind::Variable(name) = &variable.shape else {
            return self.reject(variable.at, "write a name for the item here, as in prices.filter(p, p > 10)");
        };
        let CheckedItems { expression: list, records } = self.list(list)?;
        let item = records.clone().map_or(ItemType::Value(list.of), ItemType::Record);

        let body_class = if function == ListFunction::Map { None } else { Some(TypeClass::Bool) };
        self.variables.push(LoopVariable { name: name.clone(), item });
        let body = self.check(body, body_class);
        self.variables.pop();

        let body = body?;
        // `filter` returns items of the list. The other loops have the type of their body.
        let (of, records) = if function == ListFunction::Filter { (list.of, records) } else { (body.of, None) };
        Some(CheckedItems { expression: function.call(vec![list, body], of), records })
    }

    /// Checks `dot` or `cosine`, which take two vectors of the same length.
    fn product(&mut self, function: ListFunction, left: &SyntaxTree, right: &SyntaxTree) -> Option<Expression> {
        let [left_vector, right_vector] = [left, right].map(|tree| self.vector(tree));
        let vectors = vec![left_vector?, right_vector?];
        let [one, other] = [vectors[0].length_max()?, vectors[1].length_max()?];
        if one != other {
            let advice = "use two vectors of the same length";
            return self
                .reject(right.at, format!("this vector has {other} numbers, and the first has {one}; {advice}"));
        }
        Some(function.call(vectors, ValueType::Float))
    }

    /// Checks a tree that must be a vector: a list of floats with a fixed length.
    fn vector(&mut self, tree: &SyntaxTree) -> Option<Expression> {
        if matches!(tree.shape, SyntaxKind::List(_))
            || matches!(self.collection_type(tree), Some(ResultType::Vector(_)))
        {
            let list = self.values(tree)?;
            if list.of.is_number() {
                return with_items_of(list, ValueType::Float);
            }
        }
        self.reject(tree.at, "expected a vector; declare it as vector(N) in a table or a request, or write its numbers")
    }
}

/// Converts the numbers of a list.
fn with_items_of(list: Expression, of: ValueType) -> Option<Expression> {
    if list.of == of {
        return Some(list);
    }
    let item = converted(ListFunction::Variable(0).call(Vec::new(), list.of), of)?;
    Some(ListFunction::Map.call(vec![list, item], of))
}
