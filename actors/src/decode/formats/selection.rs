//! Extracts the declared fields from a validated Avro, Protobuf or CSV payload.
//!
//! The paths of all fields are merged into a tree, so the payload is traversed only once. Each value is stored in its
//! field's *slot*, an index into the output. With `explode`, each element of a list becomes a row, and the rows share
//! the values outside that list.

use featuregrid_protocol::limits::RECORD_ROWS_MAX;
use featuregrid_protocol::plan::{FieldKind, FieldPlan, FieldSlot, PathStep, RecordPart};

use crate::decode::{DecodedField, follow_json};

/// A value inside a valid payload.
pub(super) trait EncodedValue<'a>: Sized {
    fn field(&self) -> DecodedField<'a>;

    /// The name of the value's type or `oneof` member, which fields with `from: schema` read.
    fn name(&self) -> DecodedField<'a> {
        DecodedField::Missing
    }

    fn is_list(&self) -> bool;
    /// Visits the items of a list.
    fn items(&self, visit: &mut dyn FnMut(&Self));
    /// Visits the members of a record or map for which `node` has a child.
    fn members(&self, node: &PathTree, visit: &mut dyn FnMut(&PathTree, &Self));
}

#[derive(Clone, Debug, Default)]
pub(super) struct PathTree {
    children: Vec<(PathStep, PathTree)>,
    /// The child for each field of a schema, so that no names are compared per record.
    by_field: Vec<Option<u16>>,
    /// The slots of the paths that end here.
    leaves: Vec<FieldSlot>,
    /// Like `leaves`, for fields with `from: schema`.
    name_leaves: Vec<FieldSlot>,
    /// Like `leaves`, for vectors and lists, each with the function that formats its items as JSON.
    list_leaves: Vec<(FieldSlot, ItemWriter)>,
    /// The remainders of longer paths, if they may continue inside a text that holds JSON.
    in_json: Vec<(FieldSlot, Vec<PathStep>)>,
    /// On the path of `explode`: the slots that are read in each element here, and shared by the rows below it.
    element_slots: Option<Vec<FieldSlot>>,
    /// At the root: the slots that are outside all exploded lists.
    record_slots: Vec<FieldSlot>,
    /// Whether the `explode` path ends here, so that each element is a row.
    is_row: bool,
}

impl PathTree {
    /// Builds the tree. With `follows_json`, paths may continue inside strings that hold JSON.
    pub(super) fn new<'p>(
        fields: impl Iterator<Item = (FieldSlot, &'p FieldPlan)>,
        explode: Option<&[PathStep]>,
        follows_json: bool,
    ) -> Self {
        let mut root = Self::default();
        if let Some(explode) = explode {
            root.mark_exploded(explode);
        }

        for (slot, FieldPlan { from, path, kind, .. }) in fields {
            let is_name = *from == RecordPart::Schema;
            let end = root.node_at(path);
            match kind {
                _ if is_name => end.name_leaves.push(slot),
                Some(FieldKind::Vector(_)) => end.list_leaves.push((slot, vector_item)),
                Some(FieldKind::List(_)) => end.list_leaves.push((slot, list_item)),
                _ => end.leaves.push(slot),
            }

            if follows_json && !is_name {
                for length in 0..path.len() {
                    root.node_at(&path[..length]).in_json.push((slot, path[length..].to_vec()));
                }
            }

            // The field belongs to the deepest exploded list on its path, or else to the whole record.
            match (0..=path.len()).rfind(|length| root.node_at(&path[..*length]).element_slots.is_some()) {
                Some(length) => root.node_at(&path[..length]).element_slots.get_or_insert_default().push(slot),
                None => root.record_slots.push(slot),
            }
        }
        root
    }

    /// Marks the nodes whose lists are split into elements. For `orders.items`, these are the root, `orders` and
    /// `orders.items`, and only the elements of the last are rows.
    fn mark_exploded(&mut self, explode: &[PathStep]) {
        for length in 0..=explode.len() {
            let selects_one_item = matches!(explode.get(length), Some(PathStep::Index(_)));
            if !selects_one_item {
                self.node_at(&explode[..length]).element_slots = Some(Vec::new());
            }
        }
        self.node_at(explode).is_row = true;
    }

    /// Returns the node at `path`, and creates missing nodes on the way.
    fn node_at(&mut self, path: &[PathStep]) -> &mut Self {
        path.iter().fold(self, |node, step| {
            let at = node.children.iter().position(|(known, _)| known == step).unwrap_or_else(|| {
                node.children.push((step.clone(), Self::default()));
                node.children.len() - 1
            });
            &mut node.children[at].1
        })
    }

    /// Prepares [`Self::child_of_field`] for a schema. `field_names` numbers the fields of the whole schema, including
    /// nested ones, so every node gets the same list.
    pub(super) fn bind(&mut self, field_names: &[String]) {
        if !self.children.is_empty() {
            self.by_field = field_names.iter().map(|name| self.position(name.as_bytes())?.try_into().ok()).collect();
            for (_, child) in &mut self.children {
                child.bind(field_names);
            }
        }
    }

    fn position(&self, name: &[u8]) -> Option<usize> {
        self.children.iter().position(|(step, _)| matches!(step, PathStep::Name(known) if known.as_bytes() == name))
    }

    #[inline]
    pub(super) fn child_of_field(&self, field: usize) -> Option<&Self> {
        let at = self.by_field.get(field).copied().flatten()?;
        let (_, child) = &self.children[usize::from(at)];
        Some(child)
    }

    pub(super) fn child_named(&self, name: &[u8]) -> Option<&Self> {
        Some(&self.children[self.position(name)?].1)
    }

    /// Sets the tree's slots in `fields`. With `explode`, appends the values instead, and returns the index of the
    /// value of each row and slot.
    ///
    /// For example, with the slots `user` and `items.price`, and `items` exploded:
    ///
    /// ```text
    /// payload   { user: u1, items: [{ price: 3 }, { price: 5 }] }
    /// fields    [Missing, Missing, 3, 5, u1]
    /// result    [4, 2,  4, 3]      two rows of two slots, which share `u1`
    /// ```
    pub(super) fn extract<'a>(&self, root: &impl EncodedValue<'a>, fields: &mut Vec<DecodedField<'a>>) -> Vec<usize> {
        let mut extraction = Extraction { width: fields.len(), fields, cells: Vec::new() };
        extraction.child(self, root);
        if !extraction.cells.is_empty() {
            extraction.share(&self.record_slots, 0);
        }
        extraction.cells
    }
}

struct Extraction<'f, 'a> {
    /// The number of slots.
    width: usize,
    /// The first `width` entries receive the values as they are read. With `explode`, `share` then moves each value to
    /// the end of the list, which frees its slot for the next element.
    fields: &'f mut Vec<DecodedField<'a>>,
    /// For each row and slot, an index into `fields`. Slots without a value point at `fields[0]`, which is `Missing`
    /// when the extraction ends.
    cells: Vec<usize>,
}

impl<'a> Extraction<'_, 'a> {
    /// Extracts from `value`. On the `explode` path, null has no elements, and any other non-list value is a single
    /// element.
    fn child(&mut self, node: &PathTree, value: &impl EncodedValue<'a>) {
        match &node.element_slots {
            None => self.value(node, value),
            Some(slots) if value.is_list() => value.items(&mut |item| self.element(node, slots, item)),
            Some(_) if matches!(value.field(), DecodedField::Null) => {}
            Some(slots) => self.element(node, slots, value),
        }
    }

    /// Extracts `slots` from one element of an exploded list, and shares the values with the element's rows.
    fn element(&mut self, node: &PathTree, slots: &[FieldSlot], value: &impl EncodedValue<'a>) {
        let width = self.width;
        let first_cell = self.cells.len();
        // One row too many is enough to refuse the record.
        if first_cell > RECORD_ROWS_MAX * width {
            return;
        }

        self.value(node, value);
        if node.is_row {
            // Start a row whose slots have no values yet.
            self.cells.resize(first_cell + width, 0);
        }
        self.share(slots, first_cell);
    }

    /// Moves the values of these slots to all rows from `first_cell` on, and leaves the slots `Missing`.
    fn share(&mut self, slots: &[FieldSlot], first_cell: usize) {
        for slot in slots {
            let field = std::mem::take(&mut self.fields[*slot]);
            if self.cells.len() > first_cell {
                for row in self.cells[first_cell..].chunks_mut(self.width) {
                    row[*slot] = self.fields.len();
                }
                self.fields.push(field);
            }
        }
    }

    /// Fills the slots of the paths that end at `node`, and follows the longer paths into `value`.
    fn value(&mut self, node: &PathTree, value: &impl EncodedValue<'a>) {
        for slot in &node.leaves {
            self.fields[*slot] = value.field();
        }
        for slot in &node.name_leaves {
            self.fields[*slot] = value.name();
        }
        for (slot, write) in &node.list_leaves {
            self.fields[*slot] = if value.is_list() { json_list(value, *write) } else { value.field() };
        }

        if node.children.is_empty() {
            return;
        }
        if value.is_list() {
            self.indexed_items(node, value);
        } else if !node.in_json.is_empty()
            && let DecodedField::Text(text) = value.field()
        {
            for (slot, rest) in &node.in_json {
                self.fields[*slot] = follow_json(&text, rest);
            }
        } else {
            value.members(node, &mut |child, member| self.child(child, member));
        }
    }

    /// Follows the path steps that select a list item by index. A negative index counts from the end.
    fn indexed_items(&mut self, node: &PathTree, list: &impl EncodedValue<'a>) {
        // Counting in `i32` cannot overflow, because a record has far fewer than 2^31 values.
        let mut length = 0;
        list.items(&mut |_| length += 1);

        let mut at = 0;
        list.items(&mut |item| {
            for (step, child) in &node.children {
                if matches!(step, PathStep::Index(index) if *index == at || *index == at - length) {
                    self.child(child, item);
                }
            }
            at += 1;
        });
    }
}

type ItemWriter = fn(&DecodedField<'_>) -> String;

fn json_list<'a>(list: &impl EncodedValue<'a>, write: ItemWriter) -> DecodedField<'a> {
    let mut items = Vec::new();
    list.items(&mut |item| items.push(write(&item.field())));
    DecodedField::Composite(format!("[{}]", items.join(",")).into())
}

/// Formats an item of a vector. An item that is neither a number nor a text becomes null.
fn vector_item(item: &DecodedField<'_>) -> String {
    item.text().unwrap_or("null".into()).into_owned()
}

/// Formats an item of a list. A number becomes a JSON string, which later converts to the same value.
fn list_item(item: &DecodedField<'_>) -> String {
    match item {
        DecodedField::Null => "null".to_owned(),
        DecodedField::Bool(truth) => truth.to_string(),
        // A value without a text form becomes an object, which is not a valid item.
        _ => item.text().map_or_else(|| "{}".to_owned(), |text| serde_json::Value::from(text).to_string()),
    }
}
