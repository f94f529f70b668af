//! Reads the request values that are lists from the columns of a CSV spine. The columns stay as they are written,
//! because the output copies them.

use std::collections::BTreeMap;

use anyhow::anyhow;
use featuregrid_files::input::cell::TableCell;
use featuregrid_files::input::{ItemKind, ListRewriter, ListShape, UnclearList};
use featuregrid_protocol::expression::ResultType;
use featuregrid_protocol::plan::{Plan, RequestValue};

use super::Spine;

/// The cells of one column as JSON, for the reads that declare the same type for it.
#[derive(Debug)]
pub(super) struct RewrittenLists {
    column: usize,
    shape: ListShape,
    reads: Vec<usize>,
    /// The cells that were not JSON, by row.
    cells: BTreeMap<usize, String>,
}

impl Spine {
    /// Converts the lists that the selected views read.
    pub(super) fn rewrite_lists(&mut self, plan: &Plan) -> anyhow::Result<()> {
        for read in self.outputs(plan).into_iter().chain(self.reads(plan).into_keys()) {
            let request = plan.reads().readable(read).request();
            for value in request {
                let Some((column, shape)) = self.list_column(value, request) else { continue };
                match self.lists.iter_mut().find(|known| known.column == column && known.shape == shape) {
                    Some(known) => known.reads.push(read),
                    None => {
                        let cells = self.rewrite_column(column, shape.clone())?;
                        self.lists.push(RewrittenLists { column, shape, reads: vec![read], cells });
                    }
                }
            }
        }
        Ok(())
    }

    /// The CSV column that supplies `value`, if that is a list. `request` has all request values of its view.
    fn list_column(&self, value: &RequestValue, request: &[RequestValue]) -> Option<(usize, ListShape)> {
        let (column, shape) = match self.column(&value.name) {
            Some(column) => (column, ListShape::of(value.kind)?),
            None => {
                let records = value.records.as_ref()?;
                let fields = request.iter().filter(|other| other.records == value.records);
                // The name of a field's list is `RECORDS_FIELD`.
                let members = fields.map(|field| {
                    (field.name[records.len() + 1..].to_owned(), ItemKind::Typed(ResultType::from(field.kind).item()))
                });
                (self.column(records)?, ListShape::Members(members.collect()))
            }
        };
        self.origin.untyped_columns.contains(&column).then_some((column, shape))
    }

    fn rewrite_column(&mut self, column: usize, shape: ListShape) -> anyhow::Result<BTreeMap<usize, String>> {
        let mut rewriter = ListRewriter::new(shape, self.zone.as_deref());
        let texts = (0..self.rows.len()).map(|row| match self.columns[column].cells.cell(row) {
            TableCell::Text(text) => Some(text),
            _ => None,
        });
        let cells = rewriter.rewrite(texts).map_err(|UnclearList { row, message }| {
            anyhow!("{}, column `{}`: {message}", self.location(row), self.columns[column].name)
        })?;

        self.origin.has_local_times |= rewriter.has_applied_zone();
        if let Some(warning) = rewriter.warning(&self.columns[column].name) {
            self.origin.warnings.push(format!("the spine: {warning}"));
        }
        self.bytes += cells.values().map(|json| size_of::<(usize, String)>() + json.capacity()).sum::<usize>();
        Ok(cells)
    }

    /// The cell that supplies a request value of the read index `read`.
    pub(super) fn request_cell(&self, read: usize, column: usize, row: usize) -> TableCell<'_> {
        let lists = self.lists.iter().find(|lists| lists.column == column && lists.reads.contains(&read));
        match lists.and_then(|lists| lists.cells.get(&row)) {
            Some(json) => TableCell::Text(json.as_str().into()),
            None => self.columns[column].cells.cell(row),
        }
    }
}
