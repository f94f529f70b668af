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

This page lists all aggregation operators and window types. `featuregrid ops` prints it. Other pages have the rules of
[aggregation functions](aggregates.md), [time decay and anomalies](decay.md), [windows](windows.md) and
[sessions](sessions.md).

## Operators

`n` is at most 1,024, and `k` at most `exact_up_to`. `baseline` is a window or, for example, `decay 1h`. Results do
not depend on the order in which events arrive.

| operator | input | result | without events | state per tile | bytes per tile | exactness |
|---|---|---|---|---|---|---|
";

const STATE_OF_TILES: &str = "
An entity stores a *tile* for each interval that contains events (see [Tiles](#tiles)). Features with the same input
share this state: `mean` next to `sum` needs no more memory. The sizes hold for `n` and `k` of 3, a window as
`baseline`, counts of 32 bits and sums of 64 bits. Tiles grow for larger numbers, so sums do not overflow. Tiles of
numbers also count the invalid ones. Lists, distinct values, distributions and counts per value have a size limit that
depends only on the events; each stored text adds up to `max_text_bytes`.

| state | how two tiles are merged |
|---|---|
| count | added |
";

const TILES: &str = "
## Tiles

| window | length of a tile |
|---|---|
| rolling | the hop |
| tumbling, series, hopping | the length of the window, or its `every` |
| calendar | see the next table |
| session | [at most the gap](sessions.md#how-far-back) |
| half-life | the half-life |
| lifetime, last events | one total for the whole past; with a `ttl` or `within`, the hop |

Windows begin and end between tiles. Only exact windows can end inside a tile: they use separate tiles, which store up
to 256 single events each.

Calendar quarters and years have tiles of their own. Those that are old enough are as long as a quarter.

The next table shows the largest number of tiles of the other calendar windows. Their default time zone is UTC.

| time zone | length of a tile | hour | day | week | month | month, last |
|---|---|---|---|---|---|---|
";

const COMBINATIONS: &str = "
## Combinations

Every operator works with every window type, except:

- `rate` needs a window with a fixed length: not lifetime, session, calendar or last events.
- The `decayed_` operators take a half-life, and only they do.
- `anomaly_count` and `anomaly_rate` do not support exact windows.
- `min_by` and `max_by` do not support last events.

With last events, the state of every operator is the last `n` events per tile. `featuregrid ops --verify` starts a node
and tests every combination.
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

    page.push_str("\n## Windows\n\n| window | definition | events at evaluation time `t` |\n|---|---|---|\n");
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
        let tile = if hour == day { day } else { format!("{day} (hours: {hour})") };
        let _ = writeln!(text, "| {zone} | {tile} | {} | {last} |", current.join(" | "));
    }

    let _ = writeln!(
        text,
        "\nAn entity of a view can have at most {TILES_MAX} tiles. `featuregrid validate` prints the tiles and bytes of each view."
    );
    text
}
