//! Collects the warnings of one file about nested members that resemble a declared path and are not read.

use std::collections::BTreeMap;

use super::NameTree;
use crate::input::cell::repaired;
use crate::input::shapes::SeenShapes;

pub struct UnreadNames<'a> {
    tree: &'a NameTree,
    has_nested_paths: bool,
    shapes: SeenShapes,
    /// The first warning for each declared path.
    warnings: BTreeMap<String, String>,
}

impl<'a> UnreadNames<'a> {
    #[must_use]
    pub fn new(tree: &'a NameTree) -> Self {
        let has_nested_paths = tree.children.iter().any(|(_, child)| !child.children.is_empty());
        Self { tree, has_nested_paths, shapes: SeenShapes::default(), warnings: BTreeMap::new() }
    }

    /// `payload` must be a JSON object that the decoder accepts.
    pub fn note_row(&mut self, payload: &[u8]) {
        if !self.has_nested_paths {
            return;
        }
        let payload = String::from_utf8_lossy(payload);
        if self.shapes.has_shape_of(&payload) {
            return;
        }
        self.shapes.remember_last();

        for name in self.tree.other_names(&repaired(&payload)) {
            if let Some(warning) = name.why_unread() {
                self.warnings.entry(name.declared).or_insert(warning);
            }
        }
    }

    #[must_use]
    pub fn into_warnings(self) -> Vec<String> {
        self.warnings.into_values().collect()
    }
}
