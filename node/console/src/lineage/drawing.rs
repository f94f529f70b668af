//! Draws the lineage graph as SVG, in columns from upstream to downstream. An edge that skips a column gets a slot of
//! its own in that column, so that it crosses no box.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, html};

use super::{LineageBox, LineageGraph};
use crate::definitions::DefinitionKind;
use crate::view::format;

const BOX_WIDTH: usize = 156;
const BOX_HEIGHT: usize = 46;
const COLUMN_GAP: usize = 44;
const ROW_GAP: usize = 14;
/// The longest name that fits into a box.
const NAME_CHARS_MAX: usize = 18;

struct ColumnLayout<'p> {
    columns: BTreeMap<LineageBox<'p>, usize>,
    /// The vertical center of each slot, by column and box. In the box's own column, the slot holds the box. In a later
    /// column, it holds the box's outgoing edges that pass through.
    centers: BTreeMap<(usize, LineageBox<'p>), usize>,
    height: usize,
}

impl<'p> LineageGraph<'p> {
    pub(crate) fn draw(&self, selected: Option<LineageBox<'p>>) -> Markup {
        let layout = self.layout();
        let width = layout.columns.values().max().map_or(0, |last| left(*last) + BOX_WIDTH + 2);
        html! {
            svg #lineage width=(width) height=(layout.height) role="group" aria-label="Lineage" {
                @for &(from, to) in &self.edges {
                    path.edge d=(layout.path(from, to)) data-from=(from.name) data-to=(to.name) {}
                }
                @for (&vertex, &column) in &layout.columns {
                    @let top = layout.centers[&(column, vertex)] - BOX_HEIGHT / 2;
                    @let is_selected = selected == Some(vertex);
                    a.box.(vertex.kind.section()).selected[is_selected]
                        href=(if is_selected { "catalog".to_owned() } else { vertex.link() }) {
                        title { (vertex.kind.name()) " " (vertex.name) }
                        rect x=(left(column)) y=(top) width=(BOX_WIDTH) height=(BOX_HEIGHT) rx="7" {}
                        circle cx=(left(column) + 15) cy=(top + 14) r="3.5" {}
                        text.kind x=(left(column) + 24) y=(top + 18) { (vertex.kind.name()) }
                        text x=(left(column) + 11) y=(top + 36) { (format::shortened(vertex.name, NAME_CHARS_MAX)) }
                    }
                }
            }
        }
    }

    fn upstream(&self, of: LineageBox<'p>) -> impl Iterator<Item = LineageBox<'p>> {
        self.edges.iter().filter(move |(_, to)| *to == of).map(|(from, _)| *from)
    }

    /// Assigns each box a rank above the ranks of everything upstream. This terminates because the graph has no cycle.
    fn ranks(&self) -> BTreeMap<LineageBox<'p>, usize> {
        let least = |kind| match kind {
            DefinitionKind::Source => 0,
            DefinitionKind::View | DefinitionKind::Table => 1,
            DefinitionKind::JoinedView => 2,
            DefinitionKind::Service => 3,
            DefinitionKind::Sink => 4,
        };
        let mut ranks: BTreeMap<_, usize> = self.boxes.iter().map(|vertex| (*vertex, least(vertex.kind))).collect();
        while let Some((from, to)) = self.edges.iter().find(|(from, to)| ranks[from] >= ranks[to]) {
            ranks.insert(*to, ranks[from] + 1);
        }
        ranks
    }

    fn layout(&self) -> ColumnLayout<'p> {
        // Each rank that is in use becomes a column, so a box's column is the number of lower ranks in use.
        let box_ranks = self.ranks();
        let ranks: BTreeSet<usize> = box_ranks.values().copied().collect();
        let columns: BTreeMap<_, _> =
            self.boxes.iter().map(|vertex| (*vertex, ranks.range(..box_ranks[vertex]).count())).collect();

        let slots_of = |column: usize| self.slots_in(column, &columns);
        let slot_height =
            |column: usize, vertex: &LineageBox<'p>| ROW_GAP + if columns[vertex] == column { BOX_HEIGHT } else { 0 };
        let column_height = |column| slots_of(column).iter().map(|vertex| slot_height(column, vertex)).sum::<usize>();
        let height = (0..ranks.len()).map(column_height).max().unwrap_or_default();

        let mut centers = BTreeMap::new();
        for column in 0..ranks.len() {
            // Placing each slot near its inputs makes few edges cross.
            let mut slots = Vec::from_iter(slots_of(column));
            slots.sort_by_cached_key(|&vertex| {
                // Edges that pass through continue from the slot of the same box.
                let is_passing_through = columns[&vertex] != column;
                let inputs = if is_passing_through { vec![vertex] } else { self.upstream(vertex).collect() };
                mean_input_center(&inputs, column, &centers)
            });

            // Stack the slots, with the whole stack centered vertically.
            let mut top = (height - column_height(column)) / 2;
            for vertex in slots {
                centers.insert((column, vertex), top + slot_height(column, &vertex) / 2);
                top += slot_height(column, &vertex);
            }
        }
        ColumnLayout { columns, centers, height }
    }

    /// A column has a slot for each of its boxes, and a thin one for each earlier box whose edges pass through.
    fn slots_in(&self, column: usize, columns: &BTreeMap<LineageBox<'p>, usize>) -> BTreeSet<LineageBox<'p>> {
        let skipping = self.edges.iter().filter(|(from, to)| columns[from] < column && column < columns[to]);
        let in_column = self.boxes.iter().filter(|vertex| columns[*vertex] == column);
        in_column.chain(skipping.map(|(from, _)| from)).copied().collect()
    }
}

impl<'p> ColumnLayout<'p> {
    /// The SVG path of an edge: one curve for each gap between columns, and an arrowhead.
    fn path(&self, from: LineageBox<'p>, to: LineageBox<'p>) -> String {
        let first = self.columns[&from];
        let last = self.columns[&to];
        let mut y = self.centers[&(first, from)];
        let mut path = format!("M{} {y}", left(first) + BOX_WIDTH);
        for column in first + 1..=last {
            let next = self.centers[&(column, if column == last { to } else { from })];
            let x = left(column);
            let middle = x - COLUMN_GAP / 2;
            // A horizontal line (`H`) to the gap, and a curve (`C`) across it that leaves room for the arrowhead.
            path += &format!("H{}C{middle} {y} {middle} {next} {} {next}", x - COLUMN_GAP, x - 6);
            y = next;
        }
        path + "h5m-4 -4l4 4l-4 4"
    }
}

/// The mean vertical center of `inputs` in the column before `column`. Without inputs, as in column 0, returns a value
/// that sorts last.
fn mean_input_center<'p>(
    inputs: &[LineageBox<'p>],
    column: usize,
    centers: &BTreeMap<(usize, LineageBox<'p>), usize>,
) -> usize {
    if inputs.is_empty() {
        return usize::MAX;
    }
    let sum: usize = inputs.iter().map(|from| centers[&(column - 1, *from)]).sum();
    sum / inputs.len()
}

/// The x coordinate of a column's left edge.
fn left(column: usize) -> usize {
    2 + column * (BOX_WIDTH + COLUMN_GAP)
}
