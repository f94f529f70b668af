//! Finds the type of a column from its values, and describes them.

use std::borrow::Cow;
use std::collections::BTreeSet;

use featuregrid_actors::decode::DecodedField;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::number::{self, SCALE_MAX, WIDE_DIGITS};
use featuregrid_protocol::plan::{FieldRules, NULL_SPELLINGS, ReadingVersion, TimeUnit, ZoneName};
use featuregrid_protocol::time::{Timestamp, epoch};

use crate::names::{self, scalar};
use crate::sample::SampledColumn;

/// More digits after the point are nearly always those of a measurement, and are rounded.
const SCALE_INFERRED_MAX: usize = 6;
/// The last words of names that make a number a time.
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
    /// The digits before and after the point.
    Number(usize, usize),
    Time(TimeNotation),
    Text,
    /// Lists, or bytes that are no text.
    Unsupported,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct TimeNotation {
    /// With the zone UTC if it needs one and the user has named none.
    pub(crate) rules: FieldRules,
    pub(crate) lacks_zone: bool,
}

pub(crate) struct TypedColumn {
    pub(crate) sampled: SampledColumn,
    pub(crate) of: ColumnType,
}

impl SampledColumn {
    /// Those that are not null, nor among `nulls`.
    pub(crate) fn present<'c>(&'c self, nulls: &'c [&str]) -> impl Iterator<Item = &'c DecodedField<'static>> + Clone {
        self.values.iter().filter(|value| match value {
            DecodedField::Missing | DecodedField::Null => false,
            value => !text(value).is_some_and(|text| text.is_empty() || nulls.contains(&&*text)),
        })
    }

    /// The spellings of null that it has.
    pub(crate) fn null_spellings(&self) -> impl Iterator<Item = &'static str> {
        let texts: BTreeSet<_> = self.values.iter().filter_map(text).collect();
        NULL_SPELLINGS.into_iter().filter(move |null| texts.contains(*null))
    }

    pub(crate) fn distinct(&self, nulls: &[&str]) -> usize {
        self.present(nulls).filter_map(text).collect::<BTreeSet<_>>().len()
    }

    pub(crate) fn last_word(&self) -> String {
        names::last_word(self.path.last().map_or("", String::as_str))
    }

    /// A number is a time only if its name says that, or `is_time`.
    pub(crate) fn infer(&self, zone: Option<&str>, is_time: bool) -> ColumnType {
        let values = self.present(&NULL_SPELLINGS);
        if values.clone().any(|value| matches!(value, DecodedField::Composite(_) | DecodedField::Invalid(_))) {
            return ColumnType::Unsupported;
        }
        let is_bool =
            |value| text(value).is_some_and(|it| it.eq_ignore_ascii_case("true") || it.eq_ignore_ascii_case("false"));
        let widest =
            |(whole, scale): (usize, usize), value| digits(value).map(|own| (whole.max(own.0), scale.max(own.1)));
        let number = values
            .clone()
            .try_fold((0, 0), widest)
            .filter(|(whole, _)| whole + SCALE_INFERRED_MAX <= WIDE_DIGITS.into());
        let may_be_time = number.is_none() || is_time || TIME_WORDS.contains(&self.last_word().as_str());
        match (self.time_notation(zone, number.is_some()).filter(|_| may_be_time), number) {
            _ if values.clone().next().is_none() => ColumnType::Text,
            // Durations such as `latency_ms` can look like days.
            (Some(notation), _)
                if is_time || number.is_none() || !counts_days(&notation) || self.last_word().starts_with("da") =>
            {
                ColumnType::Time(notation)
            }
            (_, Some((whole, scale))) => ColumnType::Number(whole, scale),
            _ if values.clone().all(is_bool) => ColumnType::Bool,
            _ => ColumnType::Text,
        }
    }

    /// The rules under which nearly all values are times. Numbers must be plausible ones.
    fn time_notation(&self, zone: Option<&str>, are_numbers: bool) -> Option<TimeNotation> {
        let plain = FieldRules::of(ReadingVersion::Two);
        let local = FieldRules { zone: ZoneName::new(zone.unwrap_or("UTC")), ..plain.clone() };
        let with_pattern = |pattern: &str| FieldRules { pattern: Some(pattern.to_owned()), ..local.clone() };
        let with_unit = |unit| FieldRules {
            unit: Some(unit),
            ..if unit == TimeUnit::Excel { local.clone() } else { plain.clone() }
        };
        let candidates: Vec<FieldRules> = match are_numbers {
            true => {
                ["%Y%m%d%H%M%S", "%Y%m%d"].map(with_pattern).into_iter().chain(TimeUnit::ALL.map(with_unit)).collect()
            }
            false => vec![plain.clone(), local.clone()],
        };
        let values = self.present(&NULL_SPELLINGS);
        let readable = |rules: &FieldRules| {
            let times = values.clone().filter_map(|value| value.timestamp(rules, FormatLevel::NEWEST));
            times.filter(|time| !are_numbers || epoch::implausibility(*time).is_none()).count()
        };
        // The first of the best: a zone is added only if some value needs it.
        let (count, rules) =
            candidates.into_iter().rev().map(|rules| (readable(&rules), rules)).max_by_key(|(count, _)| *count)?;
        (10 * count >= 9 * values.count())
            .then(|| TimeNotation { lacks_zone: rules.zone.is_some() && zone.is_none(), rules })
    }
}

fn counts_days(notation: &TimeNotation) -> bool {
    matches!(notation.rules.unit, Some(TimeUnit::Days | TimeUnit::Excel))
}

pub(crate) fn text<'v>(value: &'v DecodedField<'_>) -> Option<Cow<'v, str>> {
    if let DecodedField::Bool(truth) = value { Some(truth.to_string().into()) } else { value.text() }
}

/// The digits of a number before and after the point. Codes such as `007` and `+49` are no numbers.
fn digits(value: &DecodedField<'_>) -> Option<(usize, usize)> {
    let written = value.text().filter(|_| !matches!(value, DecodedField::Time { .. }))?;
    let is_code = matches!(written.trim_start_matches('-').as_bytes(), [b'+', ..] | [b'0', b'0'..=b'9', ..]);
    let number = number::shortest(&written).filter(|_| !is_code)?;
    let whole = number.trim_start_matches(['-', '0']).split('.').next()?.len();
    Some((whole, number::digits_beyond(&number, 0).unwrap_or(0)))
}

fn is_number_with_symbol(text: &str) -> bool {
    const CODES: [&str; 7] = ["USD", "EUR", "GBP", "CHF", "JPY", "INR", "R$"];
    let is_symbol = |c: char| matches!(c, '$' | '%' | '¢'..='¥' | '₠'..='⃀');
    let rest = CODES.iter().fold(text.to_owned(), |rest, code| rest.replace(code, "")).replace(is_symbol, "");
    let is_of_number = |c: char| c.is_ascii_digit() || c.is_whitespace() || ".,'+-()".contains(c);
    rest.len() < text.len() && rest.chars().all(is_of_number) && rest.contains(|c: char| c.is_ascii_digit())
}

impl TimeNotation {
    pub(crate) fn read(&self, value: &DecodedField<'_>) -> Option<Timestamp> {
        value.timestamp(&self.rules, FormatLevel::NEWEST)
    }

    /// Its settings apart from `type: timestamp`.
    pub(crate) fn settings(&self) -> Vec<String> {
        let FieldRules { unit, zone, pattern, .. } = &self.rules;
        let settings = [
            unit.map(|unit| format!("type: timestamp({})", unit.name())),
            pattern.as_deref().map(|pattern| format!("pattern: {}", scalar(pattern))),
            zone.map(|zone| format!("zone: {}", scalar(zone.name()))),
        ];
        settings.into_iter().flatten().collect()
    }
}

impl TypedColumn {
    /// The settings of its field, apart from its place. Only a table can have floats.
    pub(crate) fn settings(&self, is_table: bool) -> String {
        if let Some(settings) = &self.sampled.settings {
            return settings.clone();
        }
        match &self.of {
            ColumnType::Bool => "type: bool".to_owned(),
            ColumnType::Number(_, scale) if is_table && *scale > SCALE_INFERRED_MAX => "type: float".to_owned(),
            ColumnType::Number(whole, scale) => match SCALE_INFERRED_MAX.min(*scale) {
                scale if whole + scale > SCALE_MAX.into() => format!("type: \"decimal(38, {scale})\""),
                0 => "type: int".to_owned(),
                scale => format!("type: decimal({scale})"),
            },
            ColumnType::Time(notation) if !notation.lacks_zone => {
                let kind = notation.rules.unit.is_none().then(|| "type: timestamp".to_owned());
                kind.into_iter().chain(notation.settings()).collect::<Vec<_>>().join(", ")
            }
            ColumnType::Time(_) | ColumnType::Text | ColumnType::Unsupported => "type: text".to_owned(),
        }
    }

    /// The share of nulls among `rows`, the distinct count and the range.
    pub(crate) fn describe(&self, rows: usize, nulls: &[&str]) -> String {
        let values = self.sampled.present(nulls);
        let null = rows.saturating_sub(values.clone().count());
        let mut facts = vec![
            format!("{}% null", (100 * null).div_ceil(rows)),
            format!("{} distinct", self.sampled.distinct(nulls)),
        ];
        match &self.of {
            _ if self.sampled.settings.is_some() => {}
            ColumnType::Number(..) => {
                let numbers = values.filter_map(|value| Some((value.text()?.parse::<f64>().ok()?, value.text()?)));
                let order = |one: &(f64, _), other: &(f64, _)| one.0.total_cmp(&other.0);
                let range = numbers.clone().min_by(order).zip(numbers.max_by(order));
                facts.extend(range.map(|((_, low), (_, high))| format!("{low} to {high}")));
            }
            ColumnType::Time(notation) if notation.lacks_zone => facts.push("a timestamp if it gets a zone".to_owned()),
            ColumnType::Time(notation) => {
                let times = values.filter_map(|value| notation.read(value));
                facts.extend(times.clone().min().zip(times.max()).map(|(first, last)| format!("{first} to {last}")));
            }
            ColumnType::Bool | ColumnType::Text | ColumnType::Unsupported => {}
        }
        facts.join(", ")
    }

    /// The first value that is no number, if most of the texts are numbers.
    pub(crate) fn stray_text(&self) -> Option<Cow<'_, str>> {
        let values = self.sampled.present(&NULL_SPELLINGS).filter_map(text);
        let others = values.clone().filter(|value| number::shortest(value).is_none());
        others.clone().next().filter(|_| self.of == ColumnType::Text && 2 * others.count() < values.count())
    }

    /// The first value such as `$12.50` or `7 %`, if most of the texts are like that.
    pub(crate) fn number_with_symbol(&self) -> Option<Cow<'_, str>> {
        let values = self.sampled.present(&NULL_SPELLINGS).filter_map(text);
        let amounts = values.clone().filter(|value| is_number_with_symbol(value));
        amounts.clone().next().filter(|_| self.of == ColumnType::Text && 2 * amounts.count() >= values.count())
    }

    /// Whether its field is a number that can be taken out of a sum again, which `decimal(38, s)` cannot.
    pub(crate) fn is_subtractable(&self) -> bool {
        let settings = self.settings(false);
        settings == "type: int" || settings.starts_with("type: decimal(")
    }

    pub(crate) fn is_rounded(&self) -> bool {
        matches!(self.of, ColumnType::Number(_, scale) if scale > SCALE_INFERRED_MAX)
    }
}
