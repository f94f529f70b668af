//! Output of the live demo: a table that is redrawn in place, or one JSON line per second.

use std::fmt::Write as _;

use featuregrid_base::convert::json::to_json;
use featuregrid_base::say;
use featuregrid_base::terminal::{TerminalStyle, thousands};
use featuregrid_protocol::value::Value;
use serde_json::{Map, json};

use crate::load::workload::WorkloadDisplay;

/// The terminal width that the table is laid out for.
const COLUMNS: usize = 100;

/// The data shown for one second.
pub(super) struct ScreenUpdate {
    /// Entities, and the values of the features that are shown; `None` where the view has no row.
    pub(super) rows: Vec<(String, Vec<Option<Value>>)>,
    /// Records appended since the second before.
    pub(super) rate: u64,
    /// Records read, including late and dead-letter records.
    pub(super) records: u64,
    pub(super) late: u64,
    pub(super) dead_lettered: u64,
    pub(super) keys: u64,
    pub(super) state_bytes: u64,
    pub(super) accounting_holds: bool,
    /// Milliseconds from event time to visible: p50, p99.
    pub(super) freshness: Option<(f64, f64)>,
}

pub(super) struct DemoScreen {
    shown: WorkloadDisplay,
    style: TerminalStyle,
    /// Print JSON lines instead of a table.
    lines: bool,
    /// A command to try in another terminal.
    query: String,
    /// Number of lines currently on the screen.
    drawn: usize,
}

impl DemoScreen {
    pub(super) fn new(shown: WorkloadDisplay, style: TerminalStyle, lines: bool, query: String) -> Self {
        Self { shown, style, lines, query, drawn: 0 }
    }

    pub(super) fn show(&mut self, update: &ScreenUpdate) {
        if self.lines {
            say!("{}", self.line(update));
            return;
        }

        let picture = self.picture(update);
        // Move the cursor to the top of the table and clear everything below.
        let home =
            if self.style.redraws && self.drawn > 0 { format!("\x1b[{}A\x1b[J", self.drawn) } else { String::new() };
        self.drawn = picture.lines().count();
        featuregrid_base::terminal::print_styled(&(home + picture.trim_end_matches('\n')));
    }

    fn line(&self, update: &ScreenUpdate) -> serde_json::Value {
        let entity = |(name, values): &(String, Vec<Option<Value>>)| {
            let values = self.shown.features.iter().zip(values).map(|(feature, value)| {
                let value = value.as_ref().map_or(json!(null), |value| json!(to_json(value)));
                ((*feature).to_owned(), value)
            });
            (name.clone(), serde_json::Value::Object(values.collect()))
        };
        let features: Map<String, serde_json::Value> = update.rows.iter().map(entity).collect();
        json!({
            "view": self.shown.view, "features": features, "events_per_second": update.rate,
            "records": update.records, "late": update.late, "dead_lettered": update.dead_lettered,
            "keys": update.keys, "state_bytes": update.state_bytes,
            "accounting": if update.accounting_holds { "holds" } else { "catching up" },
            "freshness_ms": {
                "p50": update.freshness.map(|(p50, _)| p50),
                "p99": update.freshness.map(|(_, p99)| p99),
            },
        })
    }

    /// Renders the feature table and the statistics below it.
    fn picture(&self, update: &ScreenUpdate) -> String {
        let style = self.style;
        let mut out = String::new();
        let widths: Vec<usize> = self.shown.features.iter().map(|name| name.len().max(10)).collect();
        let used: usize = 2 + 10 + widths.iter().map(|width| width + 2).sum::<usize>();
        // Spread out, as far as a terminal of the usual width allows.
        let gap = 2 + (COLUMNS.saturating_sub(used) / (2 * widths.len())).min(3);
        let cells = |texts: &mut dyn Iterator<Item = String>| {
            texts.zip(&widths).map(|(text, width)| format!("{:gap$}{text:>width$}", "")).collect::<String>()
        };

        let heading = cells(&mut self.shown.features.iter().map(|name| (*name).to_owned()));
        // Writing to a String cannot fail.
        let _ = writeln!(out, "\n  {}", style.bold(&format!("{:<10}{heading}", self.shown.key)));
        for (name, values) in &update.rows {
            let _ = writeln!(out, "  {name:<10}{}", cells(&mut values.iter().map(|value| text(value.as_ref()))));
        }

        let label = |name: &str| style.dim(&format!("{name:<10}"));
        let (p50, p99) = update.freshness.map_or(("-".to_owned(), "-".to_owned()), |(p50, p99)| (ms(p50), ms(p99)));
        let accounting = if update.accounting_holds { style.green("holds") } else { style.red("catching up") };
        let _ = writeln!(out, "\n  {}p50 {p50}   p99 {p99}   from event to read", label("freshness"));
        let _ = writeln!(
            out,
            "  {}{} per second, {} so far: {} late, {} dead letters, accounting {accounting}",
            label(self.shown.records),
            update.rate,
            thousands(update.records),
            thousands(update.late),
            thousands(update.dead_lettered),
        );
        let mib = update.state_bytes as f64 / f64::from(1 << 20);
        let _ = writeln!(out, "  {}{} keys, {mib:.1} MiB", label("state"), thousands(update.keys));
        let _ = writeln!(out, "\n  {} {}", style.dim("in another terminal:"), style.bold(&self.query));
        let _ = writeln!(out, "  {}", style.dim("Ctrl-C stops it"));
        out
    }
}

fn ms(millis: f64) -> String {
    format!("{millis:.1} ms")
}

fn text(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null) => "-".to_owned(),
        Some(Value::Float(float)) => format!("{float:.2}"),
        // Print all digits of the scale, so that decimal points line up.
        Some(Value::Decimal { unscaled, scale }) => {
            let one = 10u128.checked_pow((*scale).into()).unwrap_or(u128::MAX);
            let sign = if *unscaled < 0 { "-" } else { "" };
            let digits = unscaled.unsigned_abs();
            format!("{sign}{}.{:0scale$}", digits / one, digits % one, scale = usize::from(*scale))
        }
        Some(value) => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::workload::SimulatedWorkload;

    fn update() -> ScreenUpdate {
        let values = vec![
            Some(Value::Int(12)),
            Some(Value::Decimal { unscaled: 123_450, scale: 2 }),
            None,
            Some(Value::Float(101.237)),
            Some(Value::Null),
        ];
        ScreenUpdate {
            rows: (1..=8).map(|user| (format!("u{user}"), values.clone())).collect(),
            rate: 200,
            records: 20_200,
            late: 204,
            dead_lettered: 21,
            keys: 1000,
            state_bytes: 4_400_000,
            accounting_holds: true,
            freshness: Some((3.5, 9.9)),
        }
    }

    fn screen(workload: SimulatedWorkload, lines: bool) -> DemoScreen {
        let shown = workload.display();
        let query = format!("featuregrid get {} {}={}1", shown.view, shown.key, shown.key_prefix);
        DemoScreen::new(shown, TerminalStyle { colours: false, redraws: false }, lines, query)
    }

    #[test]
    fn every_table_fits_a_hundred_columns() {
        for workload in [SimulatedWorkload::Payments, SimulatedWorkload::Sensors, SimulatedWorkload::Clicks] {
            let picture = screen(workload, false).picture(&update());
            let widest = picture.lines().map(|line| line.chars().count()).max();
            assert!(widest <= Some(COLUMNS), "{widest:?}\n{picture}");
            for word in workload.display().features.iter().chain(&["freshness", "in another terminal"]) {
                assert!(picture.contains(word), "{word} in\n{picture}");
            }
        }
    }

    #[test]
    fn decimals_are_padded_to_their_scale() {
        let decimal = |unscaled| text(Some(&Value::Decimal { unscaled, scale: 2 }));
        assert_eq!([decimal(99_230), decimal(-5), decimal(0)], ["992.30", "-0.05", "0.00"]);
    }

    #[test]
    fn json_line_has_exact_values() {
        let line = screen(SimulatedWorkload::Payments, true).line(&update());
        let values = &line["features"]["u1"];
        assert_eq!((values["spend_1h"].to_string(), values["events_5m"].to_string()), ("1234.5".into(), "12".into()));
        assert!(values["purchases_24h"].is_null() && line["freshness_ms"]["p50"].is_number(), "{line}");
    }
}
