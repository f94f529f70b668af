//! Gathers the values of one feature from the answers of all entities. The buffers are reused for each feature of a
//! reply.

use featuregrid_actors::shard::ViewAnswer;
use featuregrid_base::convert::encode;
use featuregrid_protocol::value::{CompactValue, EdgePrecision, PackedKind, PackedReading, Value, ValueStatus};

/// The most compact form that holds all values of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ColumnForm {
    /// All values are null.
    Absent,
    Bools,
    /// Integers or timestamps.
    Ints,
    Decimals {
        scale: u8,
    },
    Floats,
    Texts,
    Vectors {
        dimension: usize,
    },
    /// Each value is encoded separately, with its own type.
    Mixed,
}

pub(super) struct GatheredColumn<'a> {
    rows: &'a [ViewAnswer<'a>],
    /// Whether the evaluation time of some row was rounded, which sets the flag `rounded` on all values of that row.
    has_rounded_edge: bool,
    /// The index of the current feature in the readings of each row.
    place: usize,
    pub(super) form: ColumnForm,
    /// The raw bits of each row's boolean or number; 0 for a null.
    pub(super) words: Vec<u64>,
    /// Statuses and flags as in `PackedFeatures.states`: one byte per row, or a single byte for all rows.
    pub(super) states: Vec<u8>,
}

impl<'a> GatheredColumn<'a> {
    pub(super) fn new(rows: usize) -> Self {
        let states = Vec::with_capacity(rows);
        Self { rows: &[], has_rounded_edge: false, place: 0, form: ColumnForm::Absent, words: vec![0; rows], states }
    }

    pub(super) fn set_view(&mut self, rows: &'a [ViewAnswer<'a>]) {
        self.rows = rows;
        self.has_rounded_edge = rows.iter().any(|row| row.context.edge == EdgePrecision::Rounded);
    }

    /// Gathers the readings at `place`, and adds their statuses to `counts`.
    #[inline]
    pub(super) fn gather(&mut self, place: usize, counts: &mut [u64; ValueStatus::ALL.len()]) {
        let Some(first) = self.rows.first().map(|row| row.readings.packed(place)) else { return };
        // Uniform rows have the same type, status and flags, and differ only in their words.
        let mut is_uniform = !self.has_rounded_edge;
        for (word, row) in self.words.iter_mut().zip(self.rows) {
            let reading = row.readings.packed(place);
            *word = reading.word();
            is_uniform &= reading.is_like(first);
        }

        self.place = place;
        self.states.clear();
        if is_uniform {
            self.states.push(state(first));
            counts[first.status() as usize] += self.rows.len() as u64;
            self.form = form(first);
        } else {
            self.gather_states(counts);
        }

        // Values that do not fit into a word (`Large`) are `Mixed` at first, but may have a more compact form.
        if self.form == ColumnForm::Mixed {
            self.narrow_form();
        }
    }

    /// The slow path for rows that differ: records the state of each row, and checks whether all values have one type.
    fn gather_states(&mut self, counts: &mut [u64; ValueStatus::ALL.len()]) {
        let readings = self.rows.iter().map(|row| row.readings.packed(self.place));
        let first_non_null =
            readings.clone().find(|reading| reading.kind() != PackedKind::Null).unwrap_or(PackedReading::NULL);
        let mut has_one_type = true;
        self.states.extend(readings.zip(self.rows).map(|(reading, row)| {
            counts[reading.status() as usize] += 1;
            let has_same_type = (reading.kind() == first_non_null.kind()) & (reading.scale() == first_non_null.scale());
            has_one_type &= has_same_type | (reading.kind() == PackedKind::Null);
            let is_rounded = self.has_rounded_edge && row.context.edge == EdgePrecision::Rounded;
            // `with_flags` only adds flags, so `false` leaves a flag as it is.
            state(reading.with_flags(/* inexact_input */ false, /* partial_coverage */ false, is_rounded))
        }));
        self.form = if has_one_type { form(first_non_null) } else { ColumnForm::Mixed };
    }

    /// The values of a feature have one type, so the first one shows whether they are texts, vectors or timestamps.
    fn narrow_form(&mut self) {
        self.form = match self.values().find(|value| *value != CompactValue::Null) {
            Some(CompactValue::Large(Value::Text(_))) => ColumnForm::Texts,
            Some(CompactValue::Large(Value::Vector(numbers))) => ColumnForm::Vectors { dimension: numbers.len() },
            Some(CompactValue::Large(Value::Timestamp(_))) => {
                for (value, word) in self.values().zip(&mut self.words) {
                    *word = if let CompactValue::Large(Value::Timestamp(at)) = value { at.0 as u64 } else { 0 };
                }
                ColumnForm::Ints
            }
            _ => ColumnForm::Mixed,
        };
    }

    pub(super) fn values(&self) -> impl Iterator<Item = CompactValue<'a>> + use<'a> {
        let place = self.place;
        self.rows.iter().map(move |row| row.readings.at(place).value)
    }

    /// Appends the words, little-endian.
    #[inline]
    pub(super) fn put_words(&self, out: &mut Vec<u8>) {
        out.extend(self.words.iter().flat_map(|word| word.to_le_bytes()));
    }

    /// Appends the numbers of all vectors, with zeros for a null.
    pub(super) fn put_vectors(&self, out: &mut Vec<u8>, dimension: usize) {
        for value in self.values() {
            match value {
                CompactValue::Large(Value::Vector(numbers)) => {
                    for number in numbers.iter() {
                        out.extend_from_slice(&number.to_le_bytes());
                    }
                }
                _ => out.resize(out.len() + dimension * size_of::<f32>(), 0),
            }
        }
    }
}

/// Packs the status into the low four bits, and the flags into the high four.
#[inline(always)]
fn state(reading: PackedReading) -> u8 {
    encode::status(reading.status()) as u8 | (reading.flags() << 4)
}

#[inline(always)]
fn form(reading: PackedReading) -> ColumnForm {
    match reading.kind() {
        PackedKind::Null => ColumnForm::Absent,
        PackedKind::Bool => ColumnForm::Bools,
        PackedKind::Int => ColumnForm::Ints,
        PackedKind::Decimal => ColumnForm::Decimals { scale: reading.scale() },
        PackedKind::Float => ColumnForm::Floats,
        PackedKind::Large => ColumnForm::Mixed,
    }
}
