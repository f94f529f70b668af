//! The answers to a read. To avoid copies, they stay in the tables in which shards and other nodes returned them.

use featuregrid_actors::host::AnswerCharge;
use featuregrid_actors::shard::{AnswerTable, ViewAnswer};

use super::ReadError;

/// An answer for each entity and each selection (a view with its requested features) of a
/// [`RoutedRead`](super::RoutedRead).
#[derive(Debug, PartialEq)]
pub struct ReadAnswers {
    entities: usize,
    selections: usize,
    /// Each table with the charge that accounts for its memory.
    tables: Vec<(AnswerTable, AnswerCharge)>,
    /// The location of each answer in `tables`, ordered by entity and then by selection.
    places: Vec<AnswerPlace>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct AnswerPlace {
    table: u32,
    row: u32,
}

impl AnswerPlace {
    const MISSING: Self = Self { table: u32::MAX, row: u32::MAX };
}

impl ReadAnswers {
    /// Every answer is missing at first. The router returns only answers that have passed [`Self::complete`].
    pub(super) fn new(entities: usize, selections: usize) -> Self {
        Self { entities, selections, tables: Vec::new(), places: vec![AnswerPlace::MISSING; entities * selections] }
    }

    /// Adds answers from a table. `rows` yields `((entity, selection), row in the table)`.
    pub(super) fn add(
        &mut self,
        table: AnswerTable,
        charge: AnswerCharge,
        rows: impl IntoIterator<Item = ((usize, usize), usize)>,
    ) {
        let mut is_used = false;
        for ((entity, selection), row) in rows {
            self.places[entity * self.selections + selection] =
                AnswerPlace { table: self.tables.len() as u32, row: row as u32 };
            is_used = true;
        }

        // Unused tables are dropped, because a read that waits gets one from each attempt.
        if is_used {
            self.tables.push((table, charge));
        }
    }

    /// Adds the complete answers to a read of only these entities.
    pub(super) fn add_subset(&mut self, entities: &[usize], subset: Self) {
        let first = self.tables.len() as u32;
        for (entity, places) in entities.iter().zip(subset.places.chunks(self.selections.max(1))) {
            for (selection, place) in places.iter().enumerate() {
                self.places[entity * self.selections + selection] =
                    AnswerPlace { table: first + place.table, ..*place };
            }
        }
        self.tables.extend(subset.tables);
    }

    /// Repeats the answers of a single entity for `entities` entities.
    pub(crate) fn repeated(self, entities: usize) -> Self {
        Self { entities, places: self.places.repeat(entities), ..self }
    }

    /// Fails if an answer is missing.
    pub(super) fn complete(self) -> Result<Self, ReadError> {
        if self.places.contains(&AnswerPlace::MISSING) { Err(ReadError::NoReplica) } else { Ok(self) }
    }

    /// # Panics
    /// If the read has no such entity or selection.
    #[inline]
    #[must_use]
    pub fn at(&self, entity: usize, selection: usize) -> ViewAnswer<'_> {
        assert!(selection < self.selections, "the read has this selection");
        let AnswerPlace { table, row } = self.places[entity * self.selections + selection];
        self.tables[table as usize].0.row(row as usize)
    }

    /// The answers for one selection, in entity order.
    pub fn of_selection(&self, selection: usize) -> impl ExactSizeIterator<Item = ViewAnswer<'_>> + Clone {
        (0..self.entities).map(move |entity| self.at(entity, selection))
    }

    /// The answers for one entity, in selection order.
    pub fn of_entity(&self, entity: usize) -> impl Iterator<Item = ViewAnswer<'_>> {
        (0..self.selections).map(move |selection| self.at(entity, selection))
    }

    /// For each selection, its answers by entity.
    pub fn columns(&self) -> impl Iterator<Item = Vec<ViewAnswer<'_>>> {
        (0..self.selections).map(|selection| self.of_selection(selection).collect())
    }

    /// All answers, ordered by entity and then by selection.
    pub fn iter(&self) -> impl Iterator<Item = ViewAnswer<'_>> {
        (0..self.entities).flat_map(|entity| self.of_entity(entity))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempt_without_an_answer_leaves_nothing_behind() {
        let mut answers = ReadAnswers::new(1, 1);
        answers.add(AnswerTable::with_capacity(1, 30), AnswerCharge::default(), []);
        assert_eq!(answers, ReadAnswers::new(1, 1));
        assert_eq!(answers.complete(), Err(ReadError::NoReplica));
    }
}
