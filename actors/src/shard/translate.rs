//! Translates rows decoded under an older plan for the pages of a newer one.
//!
//! A *plan* is the compiled definitions, numbered by its control index. A *page* is the state of one entity in one
//! *ladder*, a series of tiles that each aggregate a slice of time. Each *column* of a ladder aggregates one *measure*
//! (a filter and an input), from the control index `since` on.
//!
//! After a switch of plans, pages have only the new plan's columns, while records before the activation are still
//! decoded under the old plan. Such a row feeds only the columns that already existed under its plan. Measures may have
//! moved, so they are matched by id.
//!
//! For example, plan 4 has the measures `[fee, amount]`, and plan 5 has `[amount, tip]`. In a row of plan 4, `amount`
//! moves from index 1 to 0, and `fee` is dropped. The column of `tip` has `since` 5, and ignores the row.

use featuregrid_protocol::ids::ControlIndex;

use featuregrid_protocol::plan::{LadderPlan, Plan, ViewPlan};
use featuregrid_protocol::row::{Row, RowHead, TextBuffer};

/// Buffers for the values of a translated row.
#[derive(Debug, Default)]
pub(crate) struct TranslatedValues {
    pub(crate) numbers: Vec<i64>,
    pub(crate) texts: TextBuffer,
}

/// Maps the measures of an old view to those of one new ladder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RowTranslation {
    /// (older measure, newer measure), ascending in the newer.
    measures: Vec<(usize, usize)>,
    /// Bit c is set if column c already existed under the old plan.
    pub(crate) columns: u64,
}

impl RowTranslation {
    /// The translation for rows of control index `index`; `None` if the ladder was added later.
    pub(crate) fn new(old: &ViewPlan, index: ControlIndex, new: &ViewPlan, ladder: &LadderPlan) -> Option<Self> {
        // The first column counts the rows, and is as old as the ladder.
        if ladder.columns.first()?.since > index {
            return None;
        }

        let mut columns = 0_u64;
        let mut measures = Vec::new();
        for (number, column) in ladder.columns.iter().enumerate().filter(|(_, column)| column.since <= index) {
            columns |= 1 << number;
            let id = new.measures[column.measure].id;
            if let Some(old_measure) = old.measures.iter().position(|measure| measure.id == id) {
                measures.push((old_measure, column.measure));
            }
        }
        measures.sort_unstable_by_key(|(_, new_measure)| *new_measure);
        measures.dedup();
        Some(Self { measures, columns })
    }

    /// Returns the translated header and writes the numbers and texts to `values`.
    pub(crate) fn row(&self, old: &ViewPlan, row: &Row<'_>, values: &mut TranslatedValues) -> RowHead {
        // Bit m of `present` is set if the row counts for measure m, and bit m of `bad` if its value is invalid.
        let bit = |bits: u64, measure: usize| (bits >> measure) & 1;
        let has_number = |measure: usize| {
            bit(row.head.present & !row.head.bad, measure) == 1 && old.measures[measure].value.is_some()
        };
        let mut head = RowHead { present: 0, bad: 0, ..*row.head };
        let has_text = |measure: usize| has_number(measure) && old.measures[measure].has_text();

        let TranslatedValues { numbers, texts } = values;
        numbers.clear();
        texts.clear();
        // The numbers of a table's row are its packed content, which is copied unchanged.
        if old.table.is_some() {
            numbers.extend(row.numbers);
        }

        // A row stores numbers and texts only for the measures that have one, so an index is the count of earlier ones.
        for (from, to) in &self.measures {
            head.present |= bit(row.head.present, *from) << to;
            head.bad |= bit(row.head.bad, *from) << to;
            if has_number(*from) {
                let at = (0..*from).filter(|measure| has_number(*measure)).count();
                numbers.extend(row.numbers.get(at));
            }
            if has_text(*from) {
                let at = (0..*from).filter(|measure| has_text(*measure)).count();
                texts.push(row.texts.clone().nth(at).unwrap_or_default());
            }
        }
        head.number_len = numbers.len() as u16;
        head
    }
}

/// A view's index in the new plan, and a translation for each of its ladders. A ladder with `None` ignores old rows.
type ViewTranslation = (usize, Vec<Option<RowTranslation>>);

/// One entry for each of `old.all_views()`, which is `None` if the view was removed.
pub(crate) fn translations(old: &Plan, new: &Plan) -> Vec<Option<ViewTranslation>> {
    old.all_views().enumerate().map(|(index, view)| view_translations(old, new, index, view)).collect()
}

/// The entry of `translations` for `view`, which has `index` among all views of `old`.
fn view_translations(old: &Plan, new: &Plan, index: usize, view: &ViewPlan) -> Option<ViewTranslation> {
    // The views from `first_view` on are prepared views: hidden ones in which a backfill builds ladders for a served
    // view.
    let prepared_by = old.backfill().filter(|backfill| index >= backfill.first_view);
    let served_id = prepared_by.map_or(view.id, |backfill| backfill.served_id(view));
    let (new_index, new_view) = new.served_views().enumerate().find(|(_, other)| other.id == served_id)?;

    // During a backfill, an event can have a row in both the served and the prepared view, and both map to `new_view`.
    // To count the event one time, the prepared view feeds only the ladders that its backfill built, and the served
    // view feeds only the others.
    let is_fed = |ladder: &LadderPlan| {
        let is_backfilled =
            old.backfill().is_some() && ladder.columns.first().is_some_and(|column| column.since == old.index);
        if prepared_by.is_some() { is_backfilled } else { !is_backfilled }
    };
    let translation = |ladder| RowTranslation::new(view, old.index, new_view, ladder).filter(|_| is_fed(ladder));
    Some((new_index, new_view.ladders.iter().map(translation).collect()))
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::expression::{Expression, ValueType};
    use featuregrid_protocol::ids::{ColumnId, SourceId, ViewId};
    use featuregrid_protocol::key::KeyHash;
    use featuregrid_protocol::number::NumericDomain;
    use featuregrid_protocol::plan::{AccumulatorSet, ColumnPlan, Measure, MeasureType};
    use featuregrid_protocol::row::PackedTexts;
    use featuregrid_protocol::time::Timestamp;

    use super::*;

    fn view(measures: &[u64], columns: &[(usize, u64)]) -> ViewPlan {
        let measure = |id: &u64| Measure {
            id: ColumnId(*id),
            filter: None,
            value: (*id > 0).then(|| (Expression::input(0, ValueType::Int), MeasureType::Numbers(NumericDomain::Int))),
            rank: None,
            exact_up_to: None,
            text_limit: None,
            marks: None,
        };
        let column = |(measure, since): &(usize, u64)| ColumnPlan {
            measure: *measure,
            accumulators: AccumulatorSet::ALL,
            since: ControlIndex(*since),
        };
        let columns = columns.iter().map(column).collect();
        ViewPlan {
            id: ViewId(1),
            name: "view".into(),
            entity: "user".into(),
            source: SourceId(0),
            keys: Vec::new(),
            filter: None,
            measures: measures.iter().map(measure).collect(),
            max_age: None,
            missing: featuregrid_protocol::plan::MissingPolicy::NotFound,
            derived: Vec::new().into(),
            request: Vec::new(),
            ladders: vec![LadderPlan { levels: Vec::new(), lifetime: true, exact: false, quarters: None, columns }],
            features: Vec::new().into(),
            backfilled: None,
            table: None,
            is_label: false,
        }
    }

    #[test]
    fn measures_are_found_by_id_and_only_since_their_column_began() {
        let old = view(&[0, 7, 8, 9], &[]);
        let new = view(&[0, 9, 8, 7, 6], &[(0, 1), (3, 1), (1, 1), (2, 2), (4, 2)]);
        let head = RowHead {
            hash: KeyHash(1),
            ts: Timestamp(0),
            place: Default::default(),
            present: 0b1111,
            bad: 0b0010,
            view: 0,
            key_len: 0,
            number_len: 2,
        };
        let row = Row { head: &head, key: b"", numbers: &[80, 90], texts: PackedTexts::default(), id: None };
        let mut values = TranslatedValues::default();
        let translation = RowTranslation::new(&old, ControlIndex(1), &new, &new.ladders[0]).unwrap();
        let got = translation.row(&old, &row, &mut values);
        assert_eq!((got.present, got.bad, values.numbers), (0b1011, 0b1000, vec![90]));
        assert_eq!(RowTranslation::new(&old, ControlIndex(0), &new, &new.ladders[0]), None);
    }
}
