//! Infers the type of a sampled column from its values and its name, and renders the type as the YAML settings of a
//! field, for `featuregrid init`.
//!
//! ```text
//! column       values                  inferred type    settings
//! amount       12.5, 130.25            Number(3, 2)     type: decimal(2)
//! created_at   1767268800000           Time             type: timestamp(ms)
//! seen         2026-01-01T12:00:00Z    Time             type: timestamp
//! zip          01067, 10115            Text             type: text
//! is_member    true, FALSE             Bool             type: bool
//! ```
//!
//! Empty cells and the usual spellings of null, such as `NA`, are ignored. Many numbers would also be valid times, so a
//! numeric column becomes a time only if its name suggests one.

use std::borrow::Cow;
use std::collections::BTreeSet;

use featuregrid_actors::decode::DecodedField;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::number::{self, SCALE_MAX, WIDE_DIGITS};
use featuregrid_protocol::plan::{FieldRules, NULL_SPELLINGS, ReadingVersion, TimeUnit, ZoneName};
use featuregrid_protocol::time::{Timestamp, epoch};

use crate::names::{self, scalar};
use crate::sample::{ConnectType, SampledColumn};

/// The most decimal places that an inferred type has. Values with more are nearly always measurements, and are rounded.
const SCALE_INFERRED_MAX: usize = 6;
/// A numeric column may hold times if its name ends with one of these words.
const TIME_WORDS: [&str; 14] = [
    "ts",
    "time",
    "timestamp",
    "datetime",
    "date",
    "day",
    "at",
    "epoch",
    "created",
    "updated",
    "ms",
    "us",
    "ns",
    "millis",
];

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ColumnType {
    Bool,
    /// A number, with the most digits that any value has before and after the decimal point.
    Number(usize, usize),
    Time(TimeNotation),
    Text,
    /// Lists, or bytes that are not text.
    Unsupported,
}

/// How the times in a column are written.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct TimeNotation {
    /// The decoder's rules for these times: their unit, pattern and zone.
    pub(crate) rules: FieldRules,
    /// Whether the times need a zone that the user has not given. `rules` then assumes UTC.
    pub(crate) lacks_zone: bool,
}

/// A sampled column with its inferred type.
pub(crate) struct TypedColumn {
    pub(crate) sampled: SampledColumn,
    pub(crate) of: ColumnType,
}

impl SampledColumn {
    /// The values that are not missing, null, empty, or one of the texts in `nulls`.
    pub(crate) fn present<'c>(&'c self, nulls: &'c [&str]) -> impl Iterator<Item = &'c DecodedField<'static>> + Clone {
        self.values.iter().filter(|value| match value {
            DecodedField::Missing | DecodedField::Null => false,
            value => !text(value).is_some_and(|text| text.is_empty() || nulls.contains(&&*text)),
        })
    }

    pub(crate) fn texts(&self) -> impl Iterator<Item = Cow<'_, str>> {
        self.values.iter().filter_map(text)
    }

    /// The usual spellings of null that occur in the column.
    pub(crate) fn null_spellings(&self) -> impl Iterator<Item = &'static str> {
        let texts: BTreeSet<_> = self.texts().collect();
        NULL_SPELLINGS.into_iter().filter(move |null| texts.contains(*null))
    }

    /// The number of distinct non-null values.
    pub(crate) fn distinct(&self, nulls: &[&str]) -> usize {
        self.present(nulls).filter_map(text).collect::<BTreeSet<_>>().len()
    }

    /// The last word of the column's name in lower case, such as `at` for `createdAt`.
    pub(crate) fn last_word(&self) -> String {
        // MongoDB's type names say nothing about the column, except for `$date`.
        let name = self.path.iter().rfind(|name| *name != "$oid" && !name.starts_with("$number"));
        names::last_word(name.map_or("", String::as_str))
    }

    /// Infers the column's type. `zone` is the user's zone for local times. If `is_time` is set, the column was chosen
    /// as the event time, so numbers are read as times whatever its name is.
    pub(crate) fn infer(&self, zone: Option<&str>, is_time: bool) -> ColumnType {
        if let Some(ConnectType::Timestamp { unit }) = self.connect_type {
            let rules = self.localize(FieldRules { unit: Some(unit), ..FieldRules::of(ReadingVersion::Two) }, zone);
            return ColumnType::Time(TimeNotation { rules, lacks_zone: false });
        }

        let values = || self.present(&NULL_SPELLINGS);
        if values().any(|value| matches!(value, DecodedField::Composite(_) | DecodedField::Invalid(_))) {
            return ColumnType::Unsupported;
        }
        if values().next().is_none() {
            return ColumnType::Text;
        }

        let number_type = self.number_type();
        let is_numeric = number_type.is_some();
        if let Some(notation) = self.time_notation(zone, is_numeric)
            && (!is_numeric || is_time || self.name_suggests_time(&notation))
        {
            return ColumnType::Time(notation);
        }

        match number_type {
            Some(number_type) => number_type,
            None if values().all(is_bool) => ColumnType::Bool,
            None => ColumnType::Text,
        }
    }

    /// The narrowest number type for all values; `None` if a value is not a number, or is too large for any decimal.
    fn number_type(&self) -> Option<ColumnType> {
        let mut whole_max: usize = 0;
        let mut scale_max: usize = 0;
        for value in self.present(&NULL_SPELLINGS) {
            let (whole, scale) = digit_counts(value)?;
            whole_max = whole_max.max(whole);
            scale_max = scale_max.max(scale);
        }

        let fits_widest_decimal = whole_max + SCALE_INFERRED_MAX <= usize::from(WIDE_DIGITS);
        fits_widest_decimal.then_some(ColumnType::Number(whole_max, scale_max))
    }

    /// Whether the name of a numeric column supports reading its numbers as times in this notation.
    fn name_suggests_time(&self, notation: &TimeNotation) -> bool {
        let word = self.last_word();
        if matches!(notation.rules.unit, Some(TimeUnit::Days | TimeUnit::Excel)) {
            // Counts of days are small numbers, which a duration such as `latency_ms` could also be.
            matches!(word.as_str(), "date" | "datetime" | "day")
        } else {
            TIME_WORDS.contains(&word.as_str())
        }
    }

    /// The notation in which the most values are times, provided that at least 90 % are. A number counts only if it
    /// yields a plausible date.
    fn time_notation(&self, zone: Option<&str>, is_numeric: bool) -> Option<TimeNotation> {
        let values = self.present(&NULL_SPELLINGS);
        let count_readable = |rules: &FieldRules| {
            let times = values.clone().filter_map(|value| value.timestamp(rules, FormatLevel::NEWEST));
            times.filter(|time| !is_numeric || epoch::implausibility(*time).is_none()).count()
        };

        // `max_by_key` returns the last maximum. Reversing lets the preferred candidate win a tie, so that a zone is
        // added only if some value needs it.
        let candidates = candidate_time_rules(zone, is_numeric).into_iter().rev();
        let (readable, rules) =
            candidates.map(|rules| (count_readable(&rules), rules)).max_by_key(|(readable, _)| *readable)?;
        if 10 * readable < 9 * values.count() {
            return None;
        }

        let lacks_zone = rules.zone.is_some() && zone.is_none();
        Some(TimeNotation { rules: self.localize(rules, zone), lacks_zone })
    }

    /// Whether `rules` would read the wall-clock times of a database as UTC.
    pub(crate) fn assumes_utc(&self, rules: &FieldRules) -> bool {
        let is_typed = || self.values.iter().any(|value| matches!(value, DecodedField::Time { .. }));
        self.has_wall_clock_numbers && rules.zone.is_none() && (rules.unit.is_some() || is_typed())
    }

    /// Applies the user's zone to numbers that hold wall-clock times.
    fn localize(&self, rules: FieldRules, zone: Option<&str>) -> FieldRules {
        match zone.filter(|zone| *zone != "UTC" && self.assumes_utc(&rules)) {
            Some(zone) => FieldRules { zone: ZoneName::new(zone), is_local: true, ..rules },
            None => rules,
        }
    }
}

/// The ways in which a column could encode times, in order of preference.
fn candidate_time_rules(zone: Option<&str>, is_numeric: bool) -> Vec<FieldRules> {
    let absolute = FieldRules::of(ReadingVersion::Two);
    let local = FieldRules { zone: ZoneName::new(zone.unwrap_or("UTC")), ..absolute.clone() };
    if !is_numeric {
        return vec![absolute, local];
    }

    // A number is either a date without separators, such as 20260131, or a count of units since an epoch.
    let mut candidates = Vec::new();
    for pattern in ["%Y%m%d%H%M%S", "%Y%m%d"] {
        candidates.push(FieldRules { pattern: Some(pattern.to_owned()), ..local.clone() });
    }
    for unit in TimeUnit::ALL {
        // Excel counts days in local time.
        let base = if unit == TimeUnit::Excel { &local } else { &absolute };
        candidates.push(FieldRules { unit: Some(unit), ..base.clone() });
    }
    candidates
}

fn is_bool(value: &DecodedField<'_>) -> bool {
    text(value).is_some_and(|word| word.eq_ignore_ascii_case("true") || word.eq_ignore_ascii_case("false"))
}

/// The text of a scalar value, with booleans as `true` and `false`.
pub(crate) fn text<'v>(value: &'v DecodedField<'_>) -> Option<Cow<'v, str>> {
    if let DecodedField::Bool(truth) = value { Some(truth.to_string().into()) } else { value.text() }
}

/// How many digits a number has before and after the decimal point. Returns `None` for any other value, including codes
/// such as `007` and `+49`.
fn digit_counts(value: &DecodedField<'_>) -> Option<(usize, usize)> {
    let written = value.text()?;
    let is_code = matches!(written.trim_start_matches('-').as_bytes(), [b'+', ..] | [b'0', b'0'..=b'9', ..]);
    if is_code || matches!(value, DecodedField::Time { .. }) {
        return None;
    }

    let normalized = number::shortest(&written)?;
    let whole = normalized.trim_start_matches(['-', '0']).split('.').next()?.len();
    let scale = number::digits_beyond(&normalized, 0).unwrap_or(0);
    Some((whole, scale))
}

/// Whether numbers with these digit counts, after rounding, exceed an ordinary decimal and need `decimal(38, s)`.
fn needs_wide_decimal(whole: usize, scale: usize) -> bool {
    whole + scale.min(SCALE_INFERRED_MAX) > usize::from(SCALE_MAX)
}

/// Whether `text` is a number with a currency or a percent sign, such as `$12.50`, `12 EUR` or `7 %`.
fn is_number_with_symbol(text: &str) -> bool {
    const CURRENCY_CODES: [&str; 7] = ["USD", "EUR", "GBP", "CHF", "JPY", "INR", "R$"];
    let is_symbol = |c: char| matches!(c, '$' | '%' | '¢'..='¥' | '₠'..='⃀');
    let without_codes = CURRENCY_CODES.iter().fold(text.to_owned(), |rest, code| rest.replace(code, ""));
    let rest = without_codes.replace(is_symbol, "");

    let had_symbol = rest.len() < text.len();
    let is_number_char = |c: char| c.is_ascii_digit() || c.is_whitespace() || ".,'+-()".contains(c);
    had_symbol && rest.chars().all(is_number_char) && rest.contains(|c: char| c.is_ascii_digit())
}

impl TimeNotation {
    pub(crate) fn read(&self, value: &DecodedField<'_>) -> Option<Timestamp> {
        value.timestamp(&self.rules, FormatLevel::NEWEST)
    }

    /// The YAML settings for the unit, the pattern and the zone. A plain `type: timestamp` is left to the caller.
    pub(crate) fn settings(&self) -> Vec<String> {
        let FieldRules { unit, zone, is_local, pattern, .. } = &self.rules;
        let settings = [
            unit.map(|unit| format!("type: timestamp({})", unit.name())),
            pattern.as_deref().map(|pattern| format!("pattern: {}", scalar(pattern))),
            zone.map(|zone| format!("zone: {}", scalar(zone.name()))),
            is_local.then(|| "local: true".to_owned()),
        ];
        settings.into_iter().flatten().collect()
    }
}

impl TypedColumn {
    /// The YAML settings that declare the column's type. Settings from a schema in the records take precedence over the
    /// inferred type. Only the fields of a table can be floats.
    pub(crate) fn settings(&self, is_table: bool) -> String {
        match (self.sampled.connect_type, self.sampled.encoding) {
            (Some(ConnectType::Decimal { scale }), _) => format!("type: decimal({scale}), encoding: base64"),
            (_, Some(encoding)) => format!("{}, encoding: {}", self.type_settings(false), encoding.name()),
            (_, None) => self.type_settings(is_table),
        }
    }

    fn type_settings(&self, allows_float: bool) -> String {
        match &self.of {
            ColumnType::Bool => "type: bool".to_owned(),
            ColumnType::Number(_, scale) if allows_float && *scale > SCALE_INFERRED_MAX => "type: float".to_owned(),
            ColumnType::Number(whole, scale) => match SCALE_INFERRED_MAX.min(*scale) {
                scale if needs_wide_decimal(*whole, scale) => format!("type: \"decimal(38, {scale})\""),
                0 => "type: int".to_owned(),
                scale => format!("type: decimal({scale})"),
            },
            ColumnType::Time(notation) if !notation.lacks_zone => {
                let mut settings = notation.settings();
                if notation.rules.unit.is_none() {
                    settings.insert(0, "type: timestamp".to_owned());
                }
                settings.join(", ")
            }
            ColumnType::Time(_) | ColumnType::Text | ColumnType::Unsupported => "type: text".to_owned(),
        }
    }

    /// Summarizes the column for a YAML comment, such as `5% null, 12 distinct, 1 to 99`. `rows` is the number of rows
    /// that should have a value.
    pub(crate) fn describe(&self, rows: usize, nulls: &[&str]) -> String {
        let values = self.sampled.present(nulls);
        let null_count = rows.saturating_sub(values.clone().count());
        let mut facts = vec![
            format!("{}% null", (100 * null_count).div_ceil(rows)),
            format!("{} distinct", self.sampled.distinct(nulls)),
        ];

        match &self.of {
            // With settings from a schema, the sampled values are still encoded, so their range means nothing.
            _ if self.sampled.connect_type.is_some() => {}
            ColumnType::Number(..) => {
                let numbers = values.filter_map(|value| Some((value.text()?.parse::<f64>().ok()?, value.text()?)));
                let by_number = |one: &(f64, _), other: &(f64, _)| one.0.total_cmp(&other.0);
                if let Some((_, low)) = numbers.clone().min_by(by_number)
                    && let Some((_, high)) = numbers.max_by(by_number)
                {
                    facts.push(format!("{low} to {high}"));
                }
            }
            ColumnType::Time(notation) if notation.lacks_zone => facts.push("a timestamp if you add a zone".to_owned()),
            ColumnType::Time(notation) => {
                let times = values.filter_map(|value| notation.read(value));
                if let Some(first) = times.clone().min()
                    && let Some(last) = times.max()
                {
                    facts.push(format!("{first} to {last}"));
                }
            }
            ColumnType::Bool | ColumnType::Text | ColumnType::Unsupported => {}
        }
        facts.join(", ")
    }

    /// In a text column that consists mostly of numbers, the first value that is not a number.
    pub(crate) fn stray_text(&self) -> Option<Cow<'_, str>> {
        let values = self.sampled.present(&NULL_SPELLINGS).filter_map(text);
        let mut non_numbers = values.clone().filter(|value| number::shortest(value).is_none());
        let is_mostly_numeric = 2 * non_numbers.clone().count() < values.count();
        if self.of == ColumnType::Text && is_mostly_numeric { non_numbers.next() } else { None }
    }

    /// In a text column where at least half of the values look like `$12.50` or `7 %`, the first such value.
    pub(crate) fn number_with_symbol(&self) -> Option<Cow<'_, str>> {
        let values = self.sampled.present(&NULL_SPELLINGS).filter_map(text);
        let mut amounts = values.clone().filter(|value| is_number_with_symbol(value));
        let is_mostly_amounts = 2 * amounts.clone().count() >= values.count();
        if self.of == ColumnType::Text && is_mostly_amounts { amounts.next() } else { None }
    }

    /// Whether the column is a number that can be retracted from a sum when its row changes. `decimal(38, s)` cannot.
    pub(crate) fn is_subtractable(&self) -> bool {
        match self.sampled.connect_type {
            Some(declared) => matches!(declared, ConnectType::Decimal { .. }),
            None => matches!(self.of, ColumnType::Number(whole, scale) if !needs_wide_decimal(whole, scale)),
        }
    }

    /// Whether some values have more decimal places than an inferred decimal keeps.
    pub(crate) fn is_rounded(&self) -> bool {
        matches!(self.of, ColumnType::Number(_, scale) if scale > SCALE_INFERRED_MAX)
    }
}
