//! `featuregrid init`: writes first definitions for a file or a topic, and prints the commands that use them.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, ensure};
use featuregrid_base::terminal::escaped;
use featuregrid_base::{clock, remark, say, text_file};
use featuregrid_init::{InferenceOptions, InferredDefinitions, InferredKind, InferredView, NewestEvent};
use featuregrid_kafka::{KafkaCluster, KafkaSettings};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::yaml::{YamlFile, YamlNode, YamlScalar, YamlStyle, YamlValue};
use serde_json::Value;

use super::ReportFormat;
use super::bucket_files::BucketFiles;
use super::event_files::FileFormatArguments;
use super::output::print_warnings;

/// If the newest event is older than this, the suggested `get` command has `--as-of`. The age is half of the shortest
/// window that `init` writes, so the command still shows values some hours later.
const RECENT_AGE_MAX: Span = Span::seconds(12 * 3600);

/// `featuregrid init`
#[derive(Debug, clap::Args)]
pub(super) struct InitArguments {
    /// Event file (JSON, CSV or Parquet) or folder to sample, either local or in a bucket (s3://, gs://, az://). With
    /// --brokers, give a topic name instead.
    #[arg(value_name = "FILE|TOPIC")]
    input: String,
    /// File to write, which must not already exist. Use `-` to write to stdout.
    ///
    /// A starter test case is written to NAME.test.yaml, next to NAME.yaml, unless that file exists.
    #[arg(short, long, default_value = "definitions.yaml")]
    output: PathBuf,
    /// Columns that identify an entity (its join keys), comma-separated [default: detected if exactly one column has a
    /// name like user_id and contains repeated values].
    ///
    /// A nested value is named by its path, such as user.id, and the key of a Kafka record is record.key.
    #[arg(long, value_name = "COLUMN", value_delimiter = ',')]
    key: Vec<String>,
    /// Column that contains the event time [default: detected if exactly one column contains timestamps].
    ///
    /// The timestamp of a Kafka record is record.timestamp.
    #[arg(long, value_name = "COLUMN")]
    time: Option<String>,
    /// Treat the input as change data capture (CDC): each record is a new version of a database row, identified by the
    /// record key [default: on for Debezium, Maxwell and DMS records].
    #[arg(long)]
    changes: bool,
    /// Generate a table definition for any CDC input. Without this flag, rows that have an entity key and an event time
    /// are aggregated instead.
    #[arg(long, conflicts_with_all = ["key", "time"])]
    table: bool,
    /// Name of the project and the source [default: the file or topic name].
    #[arg(long)]
    name: Option<String>,
    /// Number of records to sample: the first records in a file, or the newest records in a topic.
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    sample: u32,
    #[command(flatten)]
    format: FileFormatArguments,
    /// Kafka bootstrap servers.
    #[arg(long)]
    brokers: Option<String>,
    /// A librdkafka setting; may be repeated.
    #[arg(long = "kafka-setting", value_name = "NAME=VALUE", requires = "brokers")]
    kafka_settings: Vec<String>,
    /// File with the Avro or Protobuf schema to use for records that have no schema id.
    #[arg(long, value_name = "FILE")]
    schema: Option<PathBuf>,
    /// Message type to use, if the Protobuf schema has several.
    #[arg(long, requires = "schema")]
    message: Option<String>,
    /// Column names for CSV records in a topic, comma-separated [default: column_1 and so on].
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    columns: Vec<String>,
    /// Output format of the summary on stdout (`json` also includes the definitions).
    #[arg(long, value_enum, default_value = "text")]
    report: ReportFormat,
}

pub(super) fn run(arguments: &InitArguments) -> anyhow::Result<ExitCode> {
    let InitArguments { input, output, report, .. } = arguments;
    let to_stdout = output.as_os_str() == "-";
    let already_exists_message = || {
        format!(
            "{}: the file exists, and `init` does not overwrite files; remove it, or name another with `-o`",
            output.display()
        )
    };
    ensure!(to_stdout || output.symlink_metadata().is_err(), already_exists_message());

    let options = InferenceOptions {
        name: arguments.name.clone(),
        keys: arguments.key.clone(),
        time: arguments.time.clone(),
        has_changes: arguments.changes,
        wants_table: arguments.table,
        records: arguments.sample as usize,
        notation: arguments.format.notation(),
        registry: arguments.format.any_registry()?,
        schema: arguments.schema.as_deref().map(text_file::read).transpose()?,
        message: arguments.message.clone(),
        columns: arguments.columns.clone(),
    };

    // The result of searching a file for its newest event. The search runs only if a `get` command will be suggested.
    let mut newest_search = None;
    let inferred = if let Some(brokers) = &arguments.brokers {
        let settings = KafkaSettings::parse(arguments.kafka_settings.iter().map(String::as_str))?;
        featuregrid_init::from_topic(&KafkaCluster::new(brokers, settings)?, input, &options)?
    } else {
        BucketFiles::with(|files| {
            let path = files.download(input, "FILE")?;
            ensure!(path.exists(), "{input}: there is no such file; if it is a topic, add `--brokers HOST:PORT`");
            let mut inferred = featuregrid_init::from_file(&path, &options)?;
            files.restore_urls(&mut inferred.warnings);
            if *report == ReportFormat::Text && !to_stdout && inferred.view.kind == InferredKind::Events {
                newest_search = Some(featuregrid_init::newest_event(&path, &inferred, &options));
            }
            Ok(inferred)
        })?
    };

    print_warnings(&inferred.warnings);
    if !to_stdout {
        write_new(output, &inferred.text)?;
    }

    match report {
        ReportFormat::Json => {
            let definitions = YamlFile::parse(&inferred.text).documents.first().map(as_json).unwrap_or_default();
            say!(
                r#"{{"records":{},"warnings":{},"definitions":{definitions}}}"#,
                inferred.records,
                Value::from(inferred.warnings.as_slice())
            );
        }
        ReportFormat::Text if to_stdout => say!("{}", inferred.text.trim_end()),
        ReportFormat::Text => print_next_steps(arguments, &inferred, newest_search),
    }

    if !to_stdout {
        write_first_case(output, &inferred);
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints what was written, the suggested commands and further hints. `newest_search` is `None` if the input was not
/// searched for its newest event.
fn print_next_steps(
    arguments: &InitArguments,
    inferred: &InferredDefinitions,
    newest_search: Option<anyhow::Result<NewestEvent>>,
) {
    let InferredView { name, kind, .. } = &inferred.view;
    let kind = if *kind == InferredKind::Table { "table" } else { "feature view" };
    say!("wrote {} with the {kind} {name}, from {} records; next:", arguments.output.display(), inferred.records);
    let newest_event = newest_search.as_ref().and_then(|search| search.as_ref().ok());
    for command in next_commands(arguments, inferred, newest_event) {
        say!("  featuregrid {}", escaped(&command));
    }

    match inferred.view.kind {
        InferredKind::Table if !arguments.table => {
            remark!(
                "for counts and sums over the rows instead, name their entity with --key and their time with --time; a time without an offset also needs --zone"
            );
        }
        InferredKind::ChangingRows => remark!("to read each row by its own key instead, use --table"),
        InferredKind::Table | InferredKind::Events => {}
    }
    if let Some(Err(why)) = newest_search {
        remark!(
            "if the events are old, pass the newest time that `import` prints to `get` as --as-of; that time could not be determined: {why:#}"
        );
    }
}

fn write_new(path: &Path, text: &str) -> anyhow::Result<()> {
    let mut file = File::create_new(path).with_context(|| path.display().to_string())?;
    let written = file.write_all(text.as_bytes());
    if written.is_err() {
        let _ = std::fs::remove_file(path);
    }
    written.with_context(|| path.display().to_string())
}

/// Writes a first test case. Definitions are useful without one, so a failure changes neither stdout nor the exit code.
fn write_first_case(definitions: &Path, inferred: &InferredDefinitions) {
    let path = featuregrid_cases::file_beside(definitions);
    let command = format!("featuregrid test {}", shell_word(&definitions.to_string_lossy()));
    match featuregrid_init::first_case(inferred).and_then(|text| write_new(&path, &text)) {
        Ok(()) => remark!("wrote {} with a starter test case for `{command}`", path.display()),
        Err(why) => remark!("wrote no case for `{command}`: {why:#}"),
    }
}

/// The commands that are suggested as next steps, without the program name.
fn next_commands(
    arguments: &InitArguments,
    InferredDefinitions { source, view, .. }: &InferredDefinitions,
    newest: Option<&NewestEvent>,
) -> Vec<String> {
    let definitions = shell_word(&arguments.output.to_string_lossy());
    let input = shell_word(&arguments.input);
    let format_flags = |flags: Vec<(&str, String)>| {
        flags.iter().map(|(name, value)| format!(" --{name} {}", shell_word(value))).collect::<Vec<_>>().concat()
    };

    let mut serve = format!("serve --definitions {definitions} --data ./grid");
    let get = get_command(view, newest, clock::wall());
    if let Some(brokers) = &arguments.brokers {
        let mut server_flags = vec![("brokers", brokers.clone())];
        server_flags.extend(arguments.format.registry_flag());
        serve += &format_flags(server_flags);

        let mut commands = vec![format!("{serve} &")];
        // Rows from change data capture are loaded in the background, and `tables sync` waits for them.
        if view.kind == InferredKind::ChangingRows {
            commands.push(format!("tables sync {source}"));
        }
        commands.push(get);
        return commands;
    }

    let notation = format_flags(arguments.format.flags());
    // If the input has a suitable time column, it doubles as the spine: the keys and times of the training set.
    let spine = view
        .as_of_column
        .as_ref()
        .map_or_else(|| "labels.csv".to_owned(), |column| format!("{input} --as-of-column {}", shell_word(column)));
    let training = format!(
        "training-set {definitions} --known as-happened --events {input} --spine {spine}{notation} -o table.parquet"
    );
    // Only plain events can be imported.
    if view.kind != InferredKind::Events {
        return vec![training];
    }
    vec![
        training,
        format!("{serve} &"),
        format!("import {source} {input}{notation} --complete --until $(date -u +%FT%TZ)"),
        get,
    ]
}

/// A `get` command for the entity of the newest event, at a time when the windows contain that event.
fn get_command(view: &InferredView, newest: Option<&NewestEvent>, now: Timestamp) -> String {
    let mut keys = Vec::new();
    for (index, (name, example)) in view.keys.iter().enumerate() {
        let newest_value = newest.and_then(|event| event.keys.get(index));
        keys.push(shell_word(&format!("{name}={}", newest_value.unwrap_or(example))));
    }

    let old = newest.filter(|event| now - event.time > RECENT_AGE_MAX);
    // A window excludes its end, so read at the next whole second.
    let as_of = old.map(|event| format!(" --as-of {}", event.time.floor(Span::seconds(1)) + Span::seconds(1)));
    format!("get {} {}{}", view.name, keys.join(" "), as_of.unwrap_or_default())
}

fn shell_word(text: &str) -> String {
    let is_plain = !text.is_empty() && text.chars().all(|c| c.is_alphanumeric() || "_-./:=,@+".contains(c));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// Converts YAML to JSON text. Members keep their order, because it determines the order of the features.
fn as_json(node: &YamlNode) -> String {
    match &node.value {
        // The only scalars other than strings that `init` writes are `true` and small integers.
        YamlValue::Scalar(YamlScalar { text, style: YamlStyle::Plain, .. })
            if text == "true" || text.parse::<u8>().is_ok() =>
        {
            text.clone()
        }
        YamlValue::Scalar(scalar) => Value::from(&*scalar.text).to_string(),
        YamlValue::List(items) => format!("[{}]", items.iter().map(as_json).collect::<Vec<_>>().join(",")),
        YamlValue::Map(entries) => {
            let members = entries.iter().map(|(key, value)| format!("{}:{}", Value::from(&*key.value), as_json(value)));
            format!("{{{}}}", members.collect::<Vec<_>>().join(","))
        }
    }
}
