//! Remembers the spine row and the read index of each query of a pass, and supplies its request values to the replay.

use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::request::{TypedRequestColumns, TypedRequestValue};

use crate::queries::QueryRound;
use crate::spine::{SmallValues, Spine};

pub(crate) struct QueryPlaces<'a> {
    plan: &'a Plan,
    spine: &'a Spine,
    places: Vec<QueryPlace>,
    /// By read index.
    reads: Vec<ReadValues<'a>>,
    stored_values: usize,
}

#[derive(Clone, Copy)]
struct QueryPlace {
    row: u32,
    read: u16,
    /// The number of the query among those of its read, if that stores its values.
    number: u32,
}

/// The request values of the queries of one read.
enum ReadValues<'a> {
    Undeclared,
    /// The converted values, query by query.
    Stored(SmallValues<'a>, Vec<TypedRequestValue>),
    /// Texts and lists are converted again when they are needed, because a copy would double their memory.
    Large,
}

impl<'a> QueryPlaces<'a> {
    pub(crate) fn new(plan: &'a Plan, round: &QueryRound<'a>) -> Self {
        let spine = round.spine;
        let values_of = |read: usize| match spine.small_values(plan, read) {
            Some(values) if values.count() == 0 => ReadValues::Undeclared,
            Some(values) => {
                let stored = Vec::with_capacity(spine.rows.len() * values.count());
                ReadValues::Stored(values, stored)
            }
            None => ReadValues::Large,
        };

        let mut reads = Vec::new();
        for read in round.reads() {
            reads.resize_with(reads.len().max(read + 1), || ReadValues::Undeclared);
            reads[read] = values_of(read);
        }
        Self { plan, spine, places: Vec::with_capacity(round.queries_max()), reads, stored_values: 0 }
    }

    /// # Errors
    /// A request value of the row is invalid.
    pub(crate) fn push(&mut self, row: usize, read: usize) -> anyhow::Result<()> {
        let mut number = 0;
        match &mut self.reads[read] {
            ReadValues::Undeclared => {}
            ReadValues::Stored(values, stored) => {
                number = (stored.len() / values.count()) as u32;
                values.append(row, stored)?;
                self.stored_values += values.count();
            }
            ReadValues::Large => drop(self.spine.request_values(self.plan, read, row)?),
        }
        self.places.push(QueryPlace { row: row as u32, read: read as u16, number });
        Ok(())
    }

    pub(crate) fn len(&self) -> usize {
        self.places.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        size_of_val(&*self.places) + self.stored_values * size_of::<TypedRequestValue>()
    }

    /// The spine row and the read index of a query.
    pub(crate) fn get(&self, query: usize) -> (usize, usize) {
        let QueryPlace { row, read, .. } = self.places[query];
        (row as usize, read.into())
    }

    pub(crate) fn request_values(&self, queries: &[u32]) -> TypedRequestColumns {
        if self.reads.iter().all(|values| matches!(values, ReadValues::Undeclared)) {
            return TypedRequestColumns::default();
        }

        // The places have their own loop, so that the cache misses overlap.
        let places = Vec::from_iter(queries.iter().map(|query| self.places[*query as usize]));
        let mut columns = TypedRequestColumns::default();
        for (at, QueryPlace { row, read, number }) in places.into_iter().enumerate() {
            match &self.reads[usize::from(read)] {
                ReadValues::Undeclared => {}
                ReadValues::Stored(values, stored) => {
                    let own = &stored[number as usize * values.count()..][..values.count()];
                    columns.set_row(at, queries.len(), own.iter().cloned());
                }
                ReadValues::Large => {
                    // Cannot fail: `push` has validated the values.
                    let converted = self.spine.request_values(self.plan, read.into(), row as usize).unwrap_or_default();
                    columns.set_row(at, queries.len(), converted.into_first_row());
                }
            }
        }
        columns
    }
}
