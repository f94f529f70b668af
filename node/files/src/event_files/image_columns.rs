//! Finds the columns that hold the *before image* of a change, such as Debezium's `before`, in a CSV or Parquet file.
//!
//! For the image `payload.before`, that may be the columns `payload.before.id` and `payload.before.name`, one column
//! `payload.before`, or the member `before` of the column `payload`.

use featuregrid_actors::decode::blank_member;
use featuregrid_protocol::plan::{PathStep, SourcePlan};

use crate::input::cell::TableCell;
use crate::input::names;

/// The index of each column, and the path of the image inside its cells. The path is empty if the image is the whole
/// cell, or includes it.
pub(super) struct ImageColumns(Vec<(usize, Vec<PathStep>)>);

impl ImageColumns {
    pub(super) fn find(source: &SourcePlan, columns: &[String]) -> Self {
        let mut found = Vec::new();
        for image in source.before_images() {
            for (index, column) in columns.iter().enumerate() {
                let steps = Vec::from_iter(column.split('.'));
                let is_alike =
                    |(step, name): (&PathStep, &&str)| step.name().is_some_and(|step| names::are_alike(step, name));
                if image.iter().zip(&steps).all(is_alike) {
                    found.push((index, image.get(steps.len()..).unwrap_or_default().to_vec()));
                }
            }
        }
        Self(found)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Sets the image in the cells of a row to null.
    pub(super) fn blank(&self, cells: &mut [TableCell<'_>]) {
        for (index, path) in &self.0 {
            match cells.get_mut(*index) {
                Some(cell) if path.is_empty() => *cell = TableCell::Null,
                Some(TableCell::Nested(json) | TableCell::Text(json)) => {
                    if let Some(blanked) = blank_member(json.as_bytes(), path) {
                        *json = String::from_utf8_lossy(&blanked).into_owned().into();
                    }
                }
                _ => {}
            }
        }
    }
}
