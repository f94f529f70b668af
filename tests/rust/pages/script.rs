//! Parser of the examples in the documentation: what happens, and what is expected.
//!
//! ```text
//! source KEY: VALUE          adds to the example's source; `field`, `view`, `feature`, `request` and `derived` alike
//! event [pN] TIME USER [FIELD=VALUE ...] [logged=TIME] [gap=N] [admit] [-> FATE]
//!                            FATE is `routed` by default; `gap`: N offsets before the event hold no record
//! record [pN] PAYLOAD -> FATE
//! read TIME USER [VALUE=JSON ...] -> RESULT, ...      VALUE is a request value; `read now TIME` has no `as_of`, and
//!                            TIME is the node's clock
//! happened TIME USER -> RESULT, ...         the row of a training set `as-happened`, with all events so far
//! push TIME USER [FIELD=VALUE ...] -> before RESULT, ...; after RESULT, ...
//! change KIND KEY: VALUE     changes the definitions
//! books NAME TOTAL = NAME COUNT + ...       counters: `records` of all partitions, or `rows` of the view
//! ```
//!
//! A RESULT is `NAME VALUE [STATUS] [FLAG ...]`; the default status is PRESENT. In place of a result, `instant TIME` is
//! the evaluation time, `newest TIME` the entity's newest event, and `rounded` the flag of the evaluation time.

use std::collections::BTreeSet;

use featuregrid_protocol::time::Timestamp;

/// A page: shared definitions, sections and examples.
pub(super) struct ExamplePage {
    pub(super) definitions: String,
    pub(super) sections: Vec<String>,
    pub(super) examples: Vec<ExampleScript>,
}

/// One example.
pub(super) struct ExampleScript {
    pub(super) section: String,
    /// Each with its page and line number.
    pub(super) lines: Vec<(String, ScriptLine)>,
}

pub(super) enum ScriptLine {
    Define(ScriptDefinition),
    Change(ScriptDefinition),
    Record(ScriptRecord),
    Read(ScriptRead),
    Happened(ScriptRead),
    Push(ScriptRecord, Vec<ExpectedResult>, Vec<ExpectedResult>),
    Counters(Vec<(String, u64)>),
}

#[derive(Clone)]
pub(super) struct ScriptDefinition {
    pub(super) kind: String,
    pub(super) text: String,
}

pub(super) struct ScriptRecord {
    pub(super) partition: u32,
    /// None is a tombstone.
    pub(super) payload: Option<String>,
    pub(super) user: String,
    pub(super) ts: Timestamp,
    pub(super) logged: Timestamp,
    /// Number of offsets before it that hold no record.
    pub(super) gap: u64,
    pub(super) admit: bool,
    pub(super) outcome: String,
}

pub(super) struct ScriptRead {
    pub(super) now: bool,
    pub(super) at: Timestamp,
    pub(super) user: String,
    /// Request values by name, as JSON.
    pub(super) sent: Vec<(String, String)>,
    pub(super) expected: Vec<ExpectedResult>,
    pub(super) evaluation_time: Option<Timestamp>,
    pub(super) newest: Option<Timestamp>,
    pub(super) rounded: bool,
}

pub(super) struct ExpectedResult {
    pub(super) name: String,
    pub(super) value: String,
    pub(super) status: String,
    pub(super) flags: BTreeSet<String>,
}

/// `12:00` or `12:00:00.5` on 2026-01-01, or `01-03T12:00` for another day of 2026.
fn time(text: &str) -> Result<Timestamp, String> {
    let (day, clock) = text.split_once('T').unwrap_or(("01-01", text));
    let clock = if clock.len() == 5 { format!("{clock}:00") } else { clock.to_owned() };
    Timestamp::parse(&format!("2026-{day}T{clock}Z")).map_err(|error| format!("{text}: {error}"))
}

impl ExamplePage {
    pub(super) fn parse(name: &str, text: &str) -> Result<Self, String> {
        let mut page = Self { definitions: String::new(), sections: Vec::new(), examples: Vec::new() };
        let mut fence: Option<&str> = None;
        for (number, line) in text.lines().enumerate().map(|(at, line)| (format!("{name}:{}", at + 1), line)) {
            if let Some(kind) = line.strip_prefix("```") {
                match (fence, kind) {
                    (Some(_), "") => fence = None,
                    (None, "yaml") if page.definitions.is_empty() => fence = Some("yaml"),
                    (None, "example") => {
                        let section = page.sections.last().cloned().ok_or(format!("{number}: before any section"))?;
                        page.examples.push(ExampleScript { section, lines: Vec::new() });
                        fence = Some("example");
                    }
                    _ => {
                        return Err(format!(
                            "{number}: `{line}`: this block does not run; write ```example, or indent it by four spaces"
                        ));
                    }
                }
                continue;
            }
            match (fence, page.examples.last_mut()) {
                (Some("yaml"), _) => page.definitions += &format!("{line}\n"),
                (Some(_), Some(example)) if !line.trim().is_empty() => {
                    let line = ScriptLine::parse(line).map_err(|why| format!("{number}: {why}"))?;
                    example.lines.push((number, line));
                }
                (None, _) => page.sections.extend(line.strip_prefix("## ").map(|title| format!("{name}: {title}"))),
                _ => {}
            }
        }
        Ok(page)
    }
}

impl ExampleScript {
    /// The shared definitions with those of the example.
    pub(super) fn definitions(&self, shared: &str) -> String {
        let own = self.lines.iter().filter_map(|(_, line)| match line {
            ScriptLine::Define(definition) => Some(definition.clone()),
            _ => None,
        });
        definitions(shared, &own.collect::<Vec<_>>())
    }

    pub(super) fn partitions(&self) -> Vec<u32> {
        let all: BTreeSet<u32> = self.lines.iter().filter_map(|(_, line)| line.partition()).collect();
        all.into_iter().collect()
    }

    pub(super) fn expectations(&self) -> usize {
        let count = |line: &ScriptLine| match line {
            ScriptLine::Define(_) | ScriptLine::Change(_) => 0,
            ScriptLine::Record(_) | ScriptLine::Counters(_) => 1,
            ScriptLine::Read(read) | ScriptLine::Happened(read) => read.expected.len(),
            ScriptLine::Push(_, before, after) => before.len() + after.len(),
        };
        self.lines.iter().map(|(_, line)| count(line)).sum()
    }

    /// Whether `eval` can run it: one partition, no headers, no clock, no changes, and all reads exact and after the
    /// last event.
    pub(super) fn is_supported_by_eval(&self) -> bool {
        let last = self.lines.iter().rposition(|(_, line)| line.partition().is_some());
        let first = self.lines.iter().position(|(_, line)| line.as_read().is_some());
        let plain = |line: &ScriptLine| match line {
            // A file has no append times.
            ScriptLine::Define(definition) => !definition.text.starts_with("lateness_clock"),
            ScriptLine::Counters(_) | ScriptLine::Happened(_) => true,
            ScriptLine::Change(_) | ScriptLine::Push(..) => false,
            ScriptLine::Record(record) => {
                record.partition == 0 && record.gap == 0 && !record.admit && record.outcome != "dead future"
            }
            ScriptLine::Read(read) => {
                let served = |expected: &ExpectedResult| expected.status != "OUT_OF_RANGE";
                !read.now && !read.rounded && read.expected.iter().all(served)
            }
        };
        first.is_some() && last < first && self.lines.iter().all(|(_, line)| plain(line))
    }
}

/// Inserts the lines of an example into the shared definitions, each kind at its place.
pub(super) fn definitions(shared: &str, own: &[ScriptDefinition]) -> String {
    let of = |kind: &str, indent: &str| -> String {
        own.iter().filter(|more| more.kind == kind).map(|more| format!("{indent}{}\n", more.text)).collect()
    };
    let views = "feature_views:\n";
    let [request, derived] = ["request", "derived"].map(|kind| {
        let lines = of(kind, "      ");
        if lines.is_empty() { lines } else { format!("    {kind}:\n{lines}") }
    });
    let source = of("source", "    ");
    let fields: String =
        own.iter().filter(|more| more.kind == "field").map(|more| format!("{}, ", more.text)).collect();
    let shared = shared.replacen("fields: { ", &format!("fields: {{ {fields}"), 1);
    let shared = shared.replacen(views, &format!("{source}{views}"), 1);
    format!("{shared}{}    features:\n{}{request}{derived}", of("view", "    "), of("feature", "      "))
}

impl ScriptLine {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (text, expected) = match text.split_once(" -> ") {
            Some((text, expected)) => (text, Some(expected.trim())),
            None => (text, None),
        };
        let (verb, rest) = text.trim().split_once(' ').ok_or(format!("`{text}` is incomplete"))?;
        let rest = rest.trim();
        match (verb, expected) {
            ("source" | "field" | "view" | "feature" | "request" | "derived", None) => {
                Ok(Self::Define(ScriptDefinition { kind: verb.to_owned(), text: rest.to_owned() }))
            }
            ("change", None) => match rest.split_once(' ') {
                Some((kind @ ("source" | "view" | "feature" | "request" | "derived"), text)) => {
                    Ok(Self::Change(ScriptDefinition { kind: kind.to_owned(), text: text.trim().to_owned() }))
                }
                _ => Err(format!("`{rest}` is not a change; write, for example, `change feature n: ...`")),
            },
            ("event", outcome) => Ok(Self::Record(event(rest, outcome.unwrap_or("routed"))?)),
            ("record", Some(outcome)) => Ok(Self::Record(record(rest, outcome))),
            ("read", Some(expected)) => Ok(Self::Read(ScriptRead::parse(rest, expected)?)),
            ("happened", Some(expected)) => Ok(Self::Happened(ScriptRead::parse(rest, expected)?)),
            ("push", Some(expected)) => {
                let halves = expected.strip_prefix("before ").and_then(|rest| rest.split_once("; after "));
                let (before, after) = halves.ok_or("a push expects `before ...; after ...`")?;
                Ok(Self::Push(event(rest, "routed")?, results(before)?, results(after)?))
            }
            ("books", None) => {
                let words: Vec<&str> = rest.split([' ', '=', '+']).filter(|word| !word.is_empty()).collect();
                let pair = |pair: &[&str]| match pair {
                    [name, count] => {
                        Ok(((*name).to_owned(), count.parse().map_err(|_| format!("`{count}` is not a count"))?))
                    }
                    _ => Err(format!("`{rest}` is not an equation")),
                };
                Ok(Self::Counters(words.chunks(2).map(pair).collect::<Result<_, String>>()?))
            }
            _ => Err(format!("`{text}` is not a statement of the examples")),
        }
    }

    fn produced(&self) -> Option<&ScriptRecord> {
        match self {
            Self::Record(record) | Self::Push(record, ..) => Some(record),
            _ => None,
        }
    }

    pub(super) fn partition(&self) -> Option<u32> {
        self.produced().map(|record| record.partition)
    }

    pub(super) fn payload(&self) -> Option<Option<&str>> {
        self.produced().map(|record| record.payload.as_deref())
    }

    pub(super) fn as_read(&self) -> Option<&ScriptRead> {
        match self {
            Self::Read(read) => Some(read),
            _ => None,
        }
    }
}

fn event(rest: &str, outcome: &str) -> Result<ScriptRecord, String> {
    let mut words = rest.split_whitespace().peekable();
    let partition = partition(words.peek().copied());
    if partition.is_some() {
        words.next();
    }
    let at = words.next().ok_or("an event needs a time")?;
    let ts = time(at)?;
    let user = words.next().ok_or("an event needs a user")?.to_owned();
    let mut fields = vec![format!("\"ts\":{:?}", ts.to_string())];
    let mut logged = ts;
    let mut gap = 0;
    let mut admit = false;
    if user != "-" {
        fields.push(format!("\"user_id\":{user:?}"));
    }
    for word in words {
        match word.split_once('=') {
            None if word == "admit" => admit = true,
            Some(("logged", at)) => logged = time(at)?,
            Some(("gap", count)) => gap = count.parse().map_err(|_| format!("`{word}` is not a number of offsets"))?,
            Some((field, value)) => fields.push(format!("{field:?}:{}", json(value))),
            None => return Err(format!("`{word}` is not FIELD=VALUE")),
        }
    }
    let payload = Some(format!("{{{}}}", fields.join(",")));
    let outcome = outcome.to_owned();
    Ok(ScriptRecord { partition: partition.unwrap_or(0), payload, user, ts, logged, gap, admit, outcome })
}

/// JSON is used as it is written; everything else becomes a JSON string.
fn json(value: &str) -> String {
    match serde_json::from_str::<&serde_json::value::RawValue>(value) {
        Ok(_) => value.to_owned(),
        Err(_) => format!("{value:?}"),
    }
}

fn record(rest: &str, outcome: &str) -> ScriptRecord {
    let (first, other) = rest.split_once(' ').unwrap_or((rest, ""));
    let (number, payload) = match partition(Some(first)) {
        Some(number) => (number, other),
        None => (0, rest),
    };
    let payload = (payload != "null").then(|| payload.to_owned());
    let user = String::new();
    let outcome = outcome.to_owned();
    let ts = Timestamp::MAX;
    ScriptRecord { partition: number, payload, user, ts, logged: ts, gap: 0, admit: false, outcome }
}

fn partition(word: Option<&str>) -> Option<u32> {
    word?.strip_prefix('p')?.parse().ok()
}

impl ScriptRead {
    fn parse(rest: &str, expected: &str) -> Result<Self, String> {
        let (now, rest) = rest.strip_prefix("now ").map_or((false, rest), |rest| (true, rest.trim()));
        let mut words = rest.split_whitespace();
        let (at, user) = words.next().zip(words.next()).ok_or("a read needs a time and a user")?;
        let value = |word: &str| match word.split_once('=') {
            Some((name, value)) => Ok((name.to_owned(), json(value))),
            None => Err(format!("`{word}` is not a request value, NAME=JSON")),
        };
        let sent = words.map(value).collect::<Result<_, _>>()?;
        let mut evaluation_time = None;
        let mut newest = None;
        let mut rounded = false;
        let mut result_parts = Vec::new();
        for part in expected.split(", ") {
            match part.split_once(' ') {
                Some(("instant", at)) => evaluation_time = Some(time(at)?),
                Some(("newest", at)) => newest = Some(time(at)?),
                None if part == "rounded" => rounded = true,
                _ => result_parts.push(part),
            }
        }
        let expected = results(&result_parts.join(", "))?;
        Ok(Self { now, at: time(at)?, user: user.to_owned(), sent, expected, evaluation_time, newest, rounded })
    }
}

fn results(text: &str) -> Result<Vec<ExpectedResult>, String> {
    let result = |part: &str| {
        let mut words = part.split_whitespace();
        let (name, value) = words.next().zip(words.next()).ok_or(format!("`{part}` is not a result"))?;
        let rest: Vec<&str> = words.collect();
        let (status, flags): (Vec<&str>, Vec<&str>) = rest
            .into_iter()
            .partition(|word| word.chars().all(|character| character.is_ascii_uppercase() || character == '_'));
        let status = match (status.as_slice(), value) {
            ([], "null") => return Err(format!("`{part}`: a null value needs a status")),
            ([], _) => "PRESENT",
            ([status], _) => *status,
            _ => return Err(format!("`{part}` has two statuses")),
        };
        let flags = flags.into_iter().map(str::to_owned).collect();
        Ok(ExpectedResult { name: name.to_owned(), value: value.to_owned(), status: status.to_owned(), flags })
    };
    text.split(", ").map(result).collect()
}
