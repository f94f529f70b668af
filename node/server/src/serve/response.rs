//! Writes a `GetFeaturesResponse` straight from the answers of the shards.
//!
//! The names are encoded once, in a [`ReplyLayout`]. `column` gathers the values of a feature, which `named` or
//! `packed` writes. `views` adds times and tokens, and `protobuf` has the few rules of the encoding that they need.
//!
//! A *named* reply has one message per feature. In a *packed* reply, all features of one type share a buffer.

mod column;
mod named;
mod packed;
mod protobuf;
mod views;

use featuregrid_access::{AccessRole, CallerIdentity};
use featuregrid_protocol::plan::{Plan, ResultType};
use featuregrid_protocol::value::ValueStatus;
use featuregrid_protocol::wire::v1;
use prost::Message as _;
use xxhash_rust::xxh3::xxh3_64;

use self::column::GatheredColumn;
use self::packed::PackedWriter;
use self::protobuf::ProtobufBuffer as _;
use super::resolved::{AnswerColumns, EncodedWidth, ReplyColumn, ResolvedRead};
use super::rights::CallerRights;
use crate::node::Node;
use crate::telemetry::feature_status;

// Fields of `GetFeaturesResponse`.
const CONTROL_INDEX: u8 = 3;
const SOURCES: u8 = 5;
const DEPRECATIONS: u8 = 7;
const MISSING_REQUEST_VALUES: u8 = 8;
const SPINE: u8 = 9;
/// The estimated overhead of a column or a view: field keys, lengths and a short token.
const OVERHEAD_BYTES: usize = 16;

/// A resolved read with the constant parts of its reply.
#[derive(Debug)]
pub(super) struct ReplyLayout {
    pub(super) resolved: ResolvedRead,
    /// The encoded names of each column.
    heads: Vec<ColumnHead>,
    /// The encoded field `columns` of a packed reply.
    packed_heads: Vec<u8>,
    /// The hash of `packed_heads`, which are omitted for a client that already has this id. Never 0.
    id: u64,
    /// The encoded field `sources` of the reply.
    sources: Vec<u8>,
    /// The encoded field `deprecations` of the reply.
    deprecations: Vec<u8>,
}

/// Encoded fields of a `FeatureColumn`.
#[derive(Debug)]
struct ColumnHead {
    /// The names of the view and the feature.
    names: Vec<u8>,
    /// The same names, followed by the type.
    with_type: Vec<u8>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReplyOptions {
    /// Set if the client wants a packed reply, to the id of the layout that it already has.
    pub(super) packed: Option<u64>,
    pub(super) packs_vectors: bool,
    /// Forces the reply to include types. Set for pushes, and for reads that name their keys.
    pub(super) needs_types: bool,
}

impl ReplyOptions {
    /// Estimates the encoded sizes in bytes. A vector's number is either a raw `f32` or a whole `Value` message.
    pub(super) fn width(self) -> EncodedWidth {
        EncodedWidth { value: 12, vector_number: if self.packed.is_some() || self.packs_vectors { 4 } else { 11 } }
    }
}

impl AsRef<ResolvedRead> for ReplyLayout {
    fn as_ref(&self) -> &ResolvedRead {
        &self.resolved
    }
}

impl ReplyLayout {
    pub(super) fn new(plan: &Plan, caller: &CallerIdentity, resolved: ResolvedRead) -> Self {
        let mut heads = Vec::with_capacity(resolved.columns.len());
        let mut columns = Vec::with_capacity(resolved.columns.len());
        for run in resolved.columns_by_view() {
            let view = plan.reads().readable(run[0].view);
            let results: Vec<&str> = view.results().collect();
            for ReplyColumn { result, .. } in run {
                let mut column = v1::FeatureColumn {
                    view: view.name().into(),
                    feature: results[*result].into(),
                    ..Default::default()
                };
                let names = column.encode_to_vec();
                column.r#type = Some(reply_type(view.result_type(*result)));
                heads.push(ColumnHead { names, with_type: column.encode_to_vec() });
                columns.push(column);
            }
        }
        let packed_heads = v1::PackedFeatures { columns, ..Default::default() }.encode_to_vec();

        let rights = CallerRights::new(caller, plan, &[AccessRole::Read]);
        let mut sources = Vec::new();
        for source in &plan.sources {
            // A hidden or ended source gets an empty name, so that the others keep their positions.
            let name = if !source.has_ended() && rights.sees_source(&source.name) { &source.name } else { "" };
            sources.nested(SOURCES, |out| out.extend_from_slice(name.as_bytes()));
        }

        let mut deprecations = Vec::new();
        for sentence in resolved.deprecations(plan) {
            deprecations.bytes(DEPRECATIONS, sentence.as_bytes());
        }

        Self { resolved, heads, sources, deprecations, id: xxh3_64(&packed_heads).max(1), packed_heads }
    }

    /// A buffer size that is enough for most replies, excluding their texts and lists.
    pub(super) fn capacity(&self, rows: usize, options: ReplyOptions) -> usize {
        self.packed_heads.len() + self.heads.len() * OVERHEAD_BYTES + rows * self.resolved.size(options.width()).fixed
    }

    /// Appends the message to `out`, and counts its statuses. `is_unsupplied` tests the name of a request value.
    pub(super) fn write(
        &self,
        out: &mut Vec<u8>,
        node: &Node,
        plan: &Plan,
        answers: AnswerColumns<'_>,
        options: ReplyOptions,
        is_unsupplied: impl Fn(&str) -> bool,
    ) {
        let counters = node.metrics.feature_status(plan);
        self.write_features(out, answers, options, |view, counts| feature_status::add(&counters, view, counts));
        views::write(out, node, plan, answers);
        out.number(CONTROL_INDEX, plan.index.0);
        if self.has_types(options) {
            out.extend_from_slice(&self.sources);
        }
        out.extend_from_slice(&self.deprecations);
        for name in self.resolved.missing_request_values(is_unsupplied) {
            out.bytes(MISSING_REQUEST_VALUES, name.as_bytes());
        }
    }

    /// Whether the reply includes types and source names, with which a client can decode it without calling `Describe`.
    fn has_types(&self, options: ReplyOptions) -> bool {
        options.needs_types || self.resolved.has_table || self.resolved.has_joined_view || self.resolved.has_timestamps
    }

    /// Writes all columns. `count` receives the index of each view, with the number of its values in each status.
    fn write_features(
        &self,
        out: &mut Vec<u8>,
        answers: AnswerColumns<'_>,
        options: ReplyOptions,
        count: impl Fn(usize, [u64; ValueStatus::ALL.len()]),
    ) {
        let mut packed = options.packed.map(|known| PackedWriter::begin(out, self, known, answers.rows()));
        let mut column = GatheredColumn::new(answers.rows());
        let mut heads =
            self.heads.iter().map(|head| if self.has_types(options) { &head.with_type } else { &head.names });

        for run in self.resolved.columns_by_view() {
            let mut counts = [0; ValueStatus::ALL.len()];
            column.set_view(answers.of_view(run[0].view));
            for (ReplyColumn { place, .. }, head) in run.iter().zip(&mut heads) {
                column.gather(*place, &mut counts);
                match &mut packed {
                    Some(packed) => packed.add(out, &column),
                    None => named::write(out, head, &column, options.packs_vectors),
                }
            }
            count(run[0].view, counts);
        }

        if let Some(packed) = packed {
            packed.finish(out);
        }
    }
}

/// Appends the rows of a spine to a message that [`ReplyLayout::write`] has written.
pub(super) fn write_spine(out: &mut Vec<u8>, rows: &[String]) {
    for row in rows {
        out.bytes(SPINE, row.as_bytes());
    }
}

/// The type as it is sent. The list types from before format level 4 omit their maximum length, so that their replies
/// stay the same; `Describe` reports it.
fn reply_type(result_type: ResultType) -> v1::DataType {
    match result_type {
        ResultType::List(list) if !list.needs_level_four() => v1::DataType { max_length: 0, ..result_type.into() },
        _ => result_type.into(),
    }
}

#[cfg(test)]
mod tests;
