//! Generates `docs/reference/operators.md`, the reference of operators and window types.

use std::fmt::Write as _;

use featuregrid_actors::aggregate::narrow_bytes;
use featuregrid_protocol::limits::{EVALUATION_TIME_STEP, TEXT_BYTES_MAX, TILES_MAX};
use featuregrid_protocol::number::NumericDomain;
use featuregrid_protocol::plan::{
    CalendarUnit, CalendarWindow, ExactLimits, LadderLevel, LadderPlan, MeasureType, Operator, OperatorArgument, Window,
};
use featuregrid_protocol::time::Span;

use super::catalogue::{WINDOW_TYPES, combinations};
use super::descriptions::{STATE, describe};

/// The input type that the sizes on the page assume.
const NUMBERS: MeasureType = MeasureType::Numbers(NumericDomain::Int);
/// Time zones whose midnights are multiples of a day, an hour, 30 and 15 minutes.
const ZONES: [&str; 4] = ["UTC", "Europe/Berlin", "Asia/Kolkata", "Asia/Kathmandu"];

const INTRODUCTION: &str = "\
# Operators and windows

This page lists all aggregation operators and window types. You can also print it with `featuregrid ops`. For the
detailed rules, see the pages on [aggregation functions](aggregates.md), [time decay and anomalies](decay.md),
[windows](windows.md) and [sessions](sessions.md).

## Operators

The first column shows each operator with its parameters. `n` can be at most 1,024. `k` cannot exceed the feature's
`exact_up_to` setting, which is the number of distinct values that the feature counts exactly. `baseline` is either a
window, such as `24h`, or a half-life, such as `decay 1h`. Results do not depend on the order in which events arrive.

An entity stores a partial aggregate, called a [*tile*](#tiles), for each time interval that contains events. A size
such as `8 + up to 232` means 8 fixed bytes per tile, plus a variable part of up to 232 bytes. In the last column,
*exact quotient, rounded once* means that the division loses no precision, and only the final result is rounded to a
float.

| operator | input | result | result if no events | state per tile | bytes per tile | exactness |
|---|---|---|---|---|---|---|
";

const STATE_OF_TILES: &str = "
Features with the same input share their tile state. For example, if a view already has the `sum` of a field, adding
the `mean` of that field uses no extra memory.

The sizes in the table assume that `n` and `k` are 3, and that `baseline` is a window. They also assume that counts fit
in 32 bits and sums in 64 bits. Tiles grow to accommodate larger numbers, so sums do not overflow. If an operator's
input is numeric, each tile also stores the number of invalid inputs.

Four kinds of state vary in size: lists, distinct values, numeric distributions and counts per value. Their size has an
upper limit, and depends only on which events the tile contains. Each stored text value requires up to `max_text_bytes`
additional bytes.

The next table shows how each kind of state is combined when tiles are merged.

| state | how two tiles are merged |
|---|---|
| count | added |
";

const TILES: &str = "
## Tiles

| window | length of a tile |
|---|---|
| rolling | the hop |
| tumbling, series | the window length |
| hopping | the window's `every` interval |
| calendar | see the next table |
| session | [no longer than the inactivity gap](sessions.md#how-far-back) that closes a session |
| half-life | the half-life |
| lifetime, last events | one tile covers all past events; if `ttl` or `within` is set, each tile is one hop long |

A window normally starts at a tile boundary, but an exact window (`hop: exact`) can start in the middle of a tile. Exact
windows therefore have their own tiles, each of which stores up to 256 individual events.

Quarterly and yearly calendar windows also have their own tiles. For these windows, older events are stored in tiles
that each span a whole quarter.

For shorter calendar windows, the tile length depends on the time zone, which defaults to UTC. The next table shows the
tile length in several zones, and the maximum number of tiles that each window needs. In UTC, hour windows use 1h tiles,
and the other windows use 1d tiles.

| time zone | length of a tile | hour | day | week | month | month, last |
|---|---|---|---|---|---|---|
";

const COMBINATIONS: &str = "
## Combinations

Every operator works with every window type, with these exceptions:

- `rate` requires a fixed-length window, so it does not support lifetime, session, calendar or last-events windows.
- The `decayed_` operators require a half-life instead of a window. No other operator accepts a half-life.
- `anomaly_count` and `anomaly_rate` do not support exact windows.
- `min_by` and `max_by` do not support last-events windows.

With a last-events window such as `last 10`, each tile stores its last 10 events, regardless of the operator.

`featuregrid ops --verify` starts a node and tests every combination.
";

/// Returns the page. Its last line is a comment with the number of operators, window types and combinations.
#[must_use]
pub fn markdown() -> String {
    let mut page = String::from(INTRODUCTION);
    for operator in Operator::ALL {
        let description = describe(operator);
        let input = match operator.argument() {
            OperatorArgument::Rows => "events",
            OperatorArgument::Number => "number",
            OperatorArgument::Bool => "boolean",
            OperatorArgument::Any => "number, text, boolean",
        };
        let accumulators = operator.accumulators(NUMBERS);
        let state = STATE.iter().filter(|(state, ..)| accumulators.has(*state)).map(|(_, name, _)| *name);
        let state: Vec<&str> = std::iter::once("count").chain(state).collect();
        // Writing to a string cannot fail.
        let _ = writeln!(
            page,
            "| {} | {input} | {} | {} | {} | {} | {} |",
            keys(operator),
            description.result,
            description.empty,
            state.join(", "),
            bytes(operator),
            description.exactness
        );
    }

    page.push_str(STATE_OF_TILES);
    for (_, name, merge) in STATE {
        let _ = writeln!(page, "| {name} | {merge} |");
    }

    page.push_str("\n## Windows\n\n| window | definition | contents at evaluation time `t` |\n|---|---|---|\n");
    for kind in WINDOW_TYPES {
        let _ = writeln!(page, "| {} | `{}` | {} |", kind.name, kind.syntax, kind.contents);
    }

    page.push_str(&tiles());
    page.push_str(COMBINATIONS);
    let operators = Operator::ALL.len();
    let windows = WINDOW_TYPES.len();
    let cells = combinations().count();
    let _ = writeln!(page, "\n<!-- ops={operators} windows={windows} cells={cells} -->");
    page
}

/// The keys of an operator: its name and its parameters.
fn keys(operator: Operator) -> String {
    let by = operator.is_ranked().then_some("by");
    match operator.parameter().map(|(key, _)| key).or(by) {
        Some(key) if operator.baseline().is_some() => format!("`{}`, `{key}`, `baseline`", operator.name()),
        Some(key) => format!("`{}`, `{key}`", operator.name()),
        None => format!("`{}`", operator.name()),
    }
}

/// Size of one tile: its cell in narrow form, and its collections of numbers.
fn bytes(operator: Operator) -> String {
    let accumulators = operator.accumulators(NUMBERS);
    let cell = narrow_bytes(operator.argument() != OperatorArgument::Rows, accumulators);
    match accumulators.collected_bytes_max(if operator.is_ranked() { TEXT_BYTES_MAX } else { 0 }, ExactLimits::DEFAULT)
    {
        0 => cell.to_string(),
        most => format!("{cell} + up to {most}"),
    }
}

/// Returns the section on tiles, with the number of tiles of calendar windows.
fn tiles() -> String {
    let mut text = String::from(TILES);
    for zone in ZONES {
        let tile = |unit| CalendarWindow::new(unit, zone).map(|calendar| calendar.hop.to_string()).unwrap_or_default();
        let max_tiles = |unit, is_complete| {
            let tail = Window::Calendar { calendar: CalendarWindow::new(unit, zone)?, is_complete }.tail()?;
            // The finer level covers the slack: the time behind the newest event for which reads are allowed.
            let levels = vec![LadderLevel { hop: EVALUATION_TIME_STEP, span: Span(0) }, tail];
            let tiles = LadderPlan { levels, lifetime: false, exact: false, quarters: None, columns: Vec::new() }
                .tiles_max(Span(0))
                .last()?;
            Some(if tiles > TILES_MAX as i64 { format!("{tiles} (refused)") } else { tiles.to_string() })
        };

        let current = CalendarUnit::SHORT.map(|unit| max_tiles(unit, false).unwrap_or_default());
        let last = max_tiles(CalendarUnit::Month, true).unwrap_or_default();
        let hour = tile(CalendarUnit::Hour);
        let day = tile(CalendarUnit::Day);
        let tile = if hour == day { day } else { format!("{day} ({hour} for hour windows)") };
        let _ = writeln!(text, "| {zone} | {tile} | {} | {last} |", current.join(" | "));
    }

    let _ = writeln!(
        text,
        "\nA view can store at most {TILES_MAX} tiles per entity, so a window that needs more is refused.\n\
         `featuregrid validate` prints the number of tiles and bytes for each view."
    );
    text
}
