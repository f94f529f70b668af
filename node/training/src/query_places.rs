//! Remembers the spine row and the read index of each query of a pass, and supplies its request values to the replay.

use featuregrid_protocol::plan::{FieldKind, Plan};
use featuregrid_protocol::request::{TypedRequestColumns, TypedRequestValue};

use crate::queries::SpineQuery;
use crate::spine::Spine;

pub(crate) struct QueryPlaces<'a> {
    plan: &'a Plan,
    spine: &'a Spine,
    places: Vec<(u32, u16)>,
    has_request_values: bool,
    /// The index in `values` at which those of each query begin. Empty without request values.
    starts: Vec<usize>,
    /// The converted values of the reads that declare only small ones. Texts and lists are converted again when they
    /// are needed, because a copy would double their memory.
    values: Vec<TypedRequestValue>,
}

impl<'a> QueryPlaces<'a> {
    pub(crate) fn new(plan: &'a Plan, spine: &'a Spine) -> Self {
        let has_request_values = spine.reads(plan).into_values().any(|view| !plan.views[view].request.is_empty());
        Self { plan, spine, places: Vec::new(), has_request_values, starts: Vec::new(), values: Vec::new() }
    }

    pub(crate) fn push(&mut self, query: &SpineQuery<'_>) {
        self.places.push((query.row as u32, query.read as u16));
        if self.has_request_values {
            self.starts.push(self.values.len());
            let count = self.kept_values(query.read).unwrap_or(0);
            self.values.extend((0..count).map(|at| query.sent.row(0).get(at).clone()));
        }
    }

    /// The number of request values of a read index, or `None` if they are not kept.
    fn kept_values(&self, read: usize) -> Option<usize> {
        let declared = self.plan.reads().readable(read).request();
        let is_large = |kind| matches!(kind, FieldKind::Text | FieldKind::List(_) | FieldKind::Vector(_));
        declared.iter().all(|value| !is_large(value.kind)).then_some(declared.len())
    }

    pub(crate) fn len(&self) -> usize {
        self.places.len()
    }

    /// The memory of the request values.
    pub(crate) fn bytes(&self) -> usize {
        size_of_val(&*self.starts) + size_of_val(&*self.values)
    }

    /// The spine row and the read index of a query.
    pub(crate) fn get(&self, query: usize) -> (usize, usize) {
        let (row, read) = self.places[query];
        (row as usize, read.into())
    }

    pub(crate) fn request_values(&self, queries: &[u32]) -> Vec<TypedRequestColumns> {
        if !self.has_request_values {
            return Vec::new();
        }

        // Each lookup has its own loop, so that the cache misses overlap.
        let places =
            Vec::from_iter(queries.iter().map(|query| (self.get(*query as usize), self.starts[*query as usize])));
        for (_, start) in &places {
            std::hint::black_box(self.values.get(*start).map(std::mem::discriminant));
        }
        let columns = places.into_iter().map(|((row, read), start)| match self.kept_values(read) {
            Some(count) => self.values[start..start + count].iter().map(|value| vec![value.clone()]).collect(),
            // Cannot fail: the values were validated when the query was built.
            None => self.spine.request_values(self.plan, read, row).unwrap_or_default(),
        });
        columns.collect()
    }
}
