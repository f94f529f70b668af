//! Writes the features of a reply as `PackedFeatures`, in which all features of one type share a flat buffer.

use featuregrid_protocol::wire::v1::FeatureColumn;
use featuregrid_protocol::wire::v1::packed_features::Kind;

use super::column::{ColumnForm, GatheredColumn};
use super::protobuf::{OpenField, ProtobufBuffer as _};
use super::{ReplyLayout, named};

// A field of `GetFeaturesResponse`.
const PACKED: u8 = 6;
// Fields of `PackedFeatures`.
const ENTITIES: u8 = 1;
const LAYOUT: u32 = 2;
const KINDS: u8 = 4;
const SCALES: u8 = 5;
const INTS: u8 = 6;
const FLOATS: u8 = 7;
const BOOLS: u8 = 8;
const VECTORS: u8 = 9;
const OTHERS: u8 = 10;
const NULLS: u8 = 11;
const STATES: u8 = 12;

/// Collects the buffers that features share. Vectors and other large values go into the reply at once.
pub(super) struct PackedWriter {
    message: OpenField,
    rows: usize,
    /// One byte per column: its `Kind`, which tells the client which buffer holds its values.
    kinds: Vec<u8>,
    /// One byte per column: the scale of its decimals, or 0.
    scales: Vec<u8>,
    ints: Vec<u8>,
    floats: Vec<u8>,
    bools: Vec<u8>,
    /// One byte per value, with the status in the low four bits and the flags in the high four.
    states: Vec<u8>,
}

impl PackedWriter {
    /// Opens the message. The column names and types are omitted if the client already has them, as `known_layout`.
    pub(super) fn begin(out: &mut Vec<u8>, layout: &ReplyLayout, known_layout: u64, rows: usize) -> Self {
        let message = out.open(PACKED);
        out.number(ENTITIES, rows as u64);
        prost::encoding::fixed64::encode(LAYOUT, &layout.id, out);
        if known_layout != layout.id {
            out.extend_from_slice(&layout.packed_heads);
        }

        // The numbers are the bytes that one column may add to each buffer.
        let [kinds, scales, ints, floats, bools, states] =
            [1, 1, 8 * rows, 8 * rows, rows, rows].map(|bytes| Vec::with_capacity(bytes * layout.heads.len()));
        Self { message, rows, kinds, scales, ints, floats, bools, states }
    }

    pub(super) fn add(&mut self, out: &mut Vec<u8>, column: &GatheredColumn<'_>) {
        let kind = match column.form {
            ColumnForm::Absent => Kind::Absent,
            ColumnForm::Bools => {
                self.bools.extend(column.words.iter().map(|word| *word as u8));
                Kind::Bools
            }
            ColumnForm::Ints | ColumnForm::Decimals { .. } => {
                column.put_words(&mut self.ints);
                if column.form == ColumnForm::Ints { Kind::Ints } else { Kind::Decimals }
            }
            ColumnForm::Floats => {
                column.put_words(&mut self.floats);
                Kind::Floats
            }
            ColumnForm::Vectors { dimension } => {
                out.nested(VECTORS, |out| column.put_vectors(out, dimension));
                Kind::Vectors
            }
            ColumnForm::Texts | ColumnForm::Mixed => {
                out.nested(OTHERS, |out| named::write_values(out, column, /* packs_vectors */ true));
                Kind::Other
            }
        };

        self.kinds.push(kind as u8);
        self.scales.push(if let ColumnForm::Decimals { scale } = column.form { scale } else { 0 });
        // A column has a single state if it applies to all rows.
        match column.states[..] {
            [all] => self.states.resize(self.states.len() + self.rows, all),
            _ => self.states.extend_from_slice(&column.states),
        }
    }

    pub(super) fn finish(self, out: &mut Vec<u8>) {
        let Self { message, kinds, scales, ints, floats, bools, mut states, .. } = self;
        let is_null = |state: &u8| (u32::from(state >> 4) & FeatureColumn::NO_VALUE) != 0;

        // The bits that are set in any state, and those that are set in all states.
        let mut in_any: u8 = 0;
        let mut in_all = u8::MAX;
        for state in &states {
            in_any |= *state;
            in_all &= *state;
        }

        let has_nulls = is_null(&in_any);
        if has_nulls {
            // A bitmap with one bit per value, least significant bit first.
            let bitmap_byte =
                |eight: &[u8]| eight.iter().rev().fold(0, |bits, state| (bits << 1) | u8::from(is_null(state)));
            out.nested(NULLS, |out| out.extend(states.chunks(8).map(bitmap_byte)));
        }
        if in_any == in_all {
            // All states are equal, so a single one is sent.
            states.truncate(1);
        }

        for (field, buffer) in
            [(KINDS, kinds), (SCALES, scales), (INTS, ints), (FLOATS, floats), (BOOLS, bools), (STATES, states)]
        {
            out.bytes(field, &buffer);
        }
        out.close(message);
    }
}
