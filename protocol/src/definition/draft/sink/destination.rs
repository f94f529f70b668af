//! Parses the destination of a sink.
//!
//! `choice` returns its first alternative if the key is omitted. `NO_ADDRESS` refuses keys such as `url`, because
//! addresses belong in the settings of the nodes.

use super::options::NO_ADDRESS;
use crate::definition::shape::{SectionKeys, YamlSection, reject};
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, LocatedValue};
use crate::format_level::FormatLevel;
use crate::limits::DURATION_MAX;
use crate::plan::sink::{
    EntityKeyType, HttpDestination, KafkaDestination, RedisDestination, RedisLayout, SinkDestination, SinkFormat,
};
use crate::time::Span;

pub(in crate::definition) const KAFKA: SectionKeys =
    SectionKeys { known: &["topic", "connection", "format", "delivery"], unsupported: NO_ADDRESS };
pub(in crate::definition) const HTTP: SectionKeys = SectionKeys {
    known: &["connection", "path", "batch", "in_flight", "timeout", "limit", "headers", "body"],
    unsupported: NO_ADDRESS,
};
pub(in crate::definition) const REDIS: SectionKeys =
    SectionKeys { known: &["connection", "layout", "ttl", "entity_types"], unsupported: NO_ADDRESS };
pub(in crate::definition) const PARQUET: SectionKeys = SectionKeys { known: &["every", "lists"], unsupported: &[] };

type Parser = fn(&YamlSection<'_>, &mut ErrorCollector) -> Option<SinkDestination>;
/// For each kind of destination: its key in the sink, the keys of its settings, and its parser.
const KINDS: [(&str, &SectionKeys, Parser); 4] =
    [("kafka", &KAFKA, kafka), ("http", &HTTP, http), ("redis", &REDIS, redis), ("parquet", &PARQUET, parquet)];

pub(super) fn read(
    sink: &YamlSection<'_>,
    name: &LocatedText,
    errors: &mut ErrorCollector,
) -> Option<LocatedValue<SinkDestination>> {
    let present: Vec<_> = KINDS.iter().filter_map(|kind| Some((sink.get(kind.0)?, kind))).collect();
    let [(node, (key, keys, parse))] = present[..] else {
        let advice = "write one of `kafka`, `http`, `redis` and `parquet`; for another, add a sink with `from`";
        return reject(
            errors,
            name.at,
            format!("sink {} has {} destinations; {advice}", quoted(&name.value), present.len()),
        );
    };

    let section = YamlSection::with_keys(node, node.at, sink.label(key), keys, errors)?;
    Some(LocatedValue { at: node.at, value: parse(&section, errors)? })
}

fn kafka(section: &YamlSection<'_>, errors: &mut ErrorCollector) -> Option<SinkDestination> {
    let formats = [("json", SinkFormat::Json), ("avro", SinkFormat::Avro), ("protobuf", SinkFormat::Protobuf)];
    let format = section.choice("format", &formats, errors);
    let is_exactly_once = section.choice("delivery", &[("at_least_once", false), ("exactly_once", true)], errors);
    // The connection is optional for Kafka: the default is the cluster of the sources.
    let connection = if section.get("connection").is_some() { section.connection(errors) } else { None };

    section.require("topic", "topic: predictions", errors)?;
    let LocatedText { at, value: topic } = section.text("topic", errors)?;
    // Kafka's own rules for topic names.
    if topic.len() > 249 || !topic.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)) {
        errors.add(at, format!("{}: write at most 249 letters, digits, `.`, `_` and `-`", section.label("topic")));
    }
    Some(SinkDestination::Kafka(KafkaDestination { topic, connection, format, is_exactly_once }))
}

fn http(section: &YamlSection<'_>, errors: &mut ErrorCollector) -> Option<SinkDestination> {
    let spacing = section.text("limit", errors).and_then(|word| {
        let advice = || format!("{}: write requests per s, m or h, for example 10/s", section.label("limit"));
        spacing(&word.value).or_else(|| reject(errors, word.at, advice()))
    });
    Some(SinkDestination::Http(HttpDestination {
        path: section.url_path(errors),
        batch: section.count("batch", 1..=1000, errors).unwrap_or(1),
        in_flight: section.count("in_flight", 1..=256, errors).unwrap_or(8),
        timeout: section.timeout(Span::seconds(5), errors),
        spacing,
        headers: super::request::headers(section, errors).unwrap_or_default(),
        // The body is added later, when its names are resolved together with those of the conditions.
        body: None,
        connection: section.connection(errors)?,
    }))
}

/// Converts a rate such as `10/s` to the time between two requests.
fn spacing(rate: &str) -> Option<Span> {
    let (count, unit) = rate.split_once('/').filter(|(_, unit)| matches!(*unit, "s" | "m" | "h"))?;
    let period = Span::parse(&format!("1{unit}")).ok()?;
    let count: u32 = count.parse().ok()?;
    period.0.checked_div(count.into()).map(Span)
}

fn redis(section: &YamlSection<'_>, errors: &mut ErrorCollector) -> Option<SinkDestination> {
    let types = [("string", EntityKeyType::Text), ("int32", EntityKeyType::Int32), ("int64", EntityKeyType::Int64)];
    let listed = section.get("entity_types");
    let listed = listed.and_then(|node| YamlSection::open(node, node.at, section.label("entity_types"), errors));
    let entity_types = listed.map(|listed| {
        listed.entries.iter().map(|(key, _)| (key.value.clone(), listed.choice(&key.value, &types, errors))).collect()
    });

    Some(SinkDestination::Redis(RedisDestination {
        layout: section.choice("layout", &[("feast", RedisLayout::Feast), ("plain", RedisLayout::Plain)], errors),
        ttl: section.span("ttl", Span::seconds(1)..=DURATION_MAX, errors).map(|ttl| ttl.value),
        entity_types: entity_types.unwrap_or_default(),
        connection: section.connection(errors)?,
    }))
}

fn parquet(section: &YamlSection<'_>, errors: &mut ErrorCollector) -> Option<SinkDestination> {
    section.require("every", "every: 1m", errors)?;
    if let Some(lists) = section.get("lists") {
        errors.require_level(FormatLevel::FOUR, lists.at, "`lists`");
    }
    Some(SinkDestination::Parquet {
        has_native_lists: section.choice("lists", &[("json", false), ("native", true)], errors),
        every: section.span("every", Span::seconds(1)..=Span::seconds(3600), errors)?.value,
    })
}
