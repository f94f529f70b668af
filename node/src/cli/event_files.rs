//! Flags for reading event files, shared by `eval`, `training-set`, `import`, `push` and `init`.

use clap::ValueEnum;
use clap::builder::PossibleValue;
use featuregrid_actors::training::{EventOrder, TrainingMode};
use featuregrid_files::input::{DateOrder, DecimalMark, TableNotation, ZoneScope};
use featuregrid_files::schemas::RegistryClient;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::zone;
use featuregrid_server::config::{FlagValue, effective, registry_settings};
use featuregrid_server::machine::{cores, memory_budget};
use featuregrid_training::TrainingOptions;

#[derive(Debug, clap::Args)]
pub(super) struct EventFileArguments {
    /// Whether events are processed in event-time order or in the order in which they appear in the files [default:
    /// `time` if the input is CSV, Parquet or a JSON array and has no `offset` column; otherwise `arrival`].
    #[arg(long, value_enum)]
    order: Option<OrderArgument>,
    /// Spine column that contains the timestamps [default: as_of].
    #[arg(long, value_name = "COLUMN")]
    as_of_column: Option<String>,
    /// Prefix every feature column with its view's name, as in VIEW__RESULT, so that column names stay the same if you
    /// add a view later.
    #[arg(long)]
    pub(super) full_names: bool,
    #[command(flatten)]
    format: FileFormatArguments,
    /// Memory to use, for example 8GiB [default: half of the total memory].
    ///
    /// The events that do not fit alongside the spine and its values spill to a temporary file in TMPDIR.
    #[arg(long, value_parser = featuregrid_base::memory::parse_size)]
    memory: Option<usize>,
    /// Number of threads that decode events and compute values [default: one for each core].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1024))]
    threads: Option<u16>,
}

#[derive(Debug, clap::Args)]
pub(super) struct NotationArguments {
    /// Time zone for timestamps that have no UTC offset, for example UTC or Europe/Berlin. Applies to CSV files,
    /// Parquet files and spines.
    ///
    /// The `zone` of a field in the definitions takes precedence. Parquet events stay in UTC, with a warning, if the
    /// command also has a CSV file or a spine with such times.
    #[arg(long, value_parser = known_zone)]
    zone: Option<String>,
    /// Decimal separator used in CSV files [default: detected per column].
    #[arg(long, value_enum)]
    decimal_mark: Option<DecimalMark>,
    /// Order of day and month in CSV dates such as 3/5/2026 [default: detected per column].
    #[arg(long, value_enum)]
    date_order: Option<DateOrder>,
}

#[derive(Debug, clap::Args)]
pub(super) struct FileFormatArguments {
    #[command(flatten)]
    notation: NotationArguments,
    /// Schema registry URL, for decoding files whose Avro or Protobuf records carry schema ids.
    ///
    /// The settings `schema_registry.*` are also read from FEATUREGRID_CONFIG and the environment.
    #[arg(long, value_name = "URL")]
    schema_registry: Option<String>,
    /// For the Python package: the zone was also applied to input that the program does not see.
    #[arg(long, hide = true)]
    shared_zone: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum OrderArgument {
    /// By event time, whatever the order of the rows: no event is late.
    Time,
    /// As in the files, like records of a topic: an event far behind earlier rows is late.
    Arrival,
}

impl EventFileArguments {
    pub(super) fn options(&self, plan: &Plan, mode: TrainingMode) -> anyhow::Result<TrainingOptions> {
        let order = self.order.map(|order| match order {
            OrderArgument::Time => EventOrder::Time,
            OrderArgument::Arrival => EventOrder::Arrival,
        });
        let registry = self.format.registry(plan)?;
        Ok(TrainingOptions {
            known: mode,
            order,
            memory: memory_budget(self.memory),
            threads: self.threads.map_or_else(cores, usize::from),
            registry,
            notation: TableNotation { as_of_column: self.as_of_column.clone(), ..self.format.notation() },
        })
    }
}

impl NotationArguments {
    pub(super) fn notation(&self) -> TableNotation {
        TableNotation {
            decimal_mark: self.decimal_mark,
            date_order: self.date_order,
            zone: self.zone.clone(),
            ..TableNotation::default()
        }
    }
}

impl FileFormatArguments {
    pub(super) fn notation(&self) -> TableNotation {
        let zone_scope = if self.shared_zone { ZoneScope::NotParquet } else { ZoneScope::AllFiles };
        TableNotation { zone_scope, ..self.notation.notation() }
    }

    /// The names and values of the flags that were set, for passing them on to another command.
    pub(super) fn flags(&self) -> Vec<(&'static str, String)> {
        let name = |value: Option<PossibleValue>| value.map(|value| value.get_name().to_owned());
        let flags = [
            ("zone", self.notation.zone.clone()),
            ("decimal-mark", name(self.notation.decimal_mark.and_then(|mark| mark.to_possible_value()))),
            ("date-order", name(self.notation.date_order.and_then(|order| order.to_possible_value()))),
        ];
        flags.into_iter().filter_map(|(flag, value)| Some((flag, value?))).chain(self.registry_flag()).collect()
    }

    pub(super) fn registry_flag(&self) -> Option<(&'static str, String)> {
        self.schema_registry.clone().map(|url| ("schema-registry", url))
    }

    /// The configured schema registry, if a source of `plan` has a binary format.
    pub(super) fn registry(&self, plan: &Plan) -> anyhow::Result<Option<RegistryClient>> {
        if plan.sources.iter().any(|source| source.format.is_binary()) { self.any_registry() } else { Ok(None) }
    }

    /// The schema registry from the flag, the environment or the configuration file, whatever the formats of the
    /// sources.
    pub(super) fn any_registry(&self) -> anyhow::Result<Option<RegistryClient>> {
        registry_client(self.schema_registry.clone())
    }
}

/// The schema registry from the value of `--schema-registry`, the environment or the configuration file.
pub(super) fn registry_client(url: Option<String>) -> anyhow::Result<Option<RegistryClient>> {
    let flag = url.map(|value| FlagValue { name: "schema_registry.url", flag: "--schema-registry", value });
    // Without a path, the configuration file is the one that FEATUREGRID_CONFIG names.
    let settings = effective(None, flag.as_slice())?;
    registry_settings(&settings)?.map(RegistryClient::new).transpose()
}

fn known_zone(name: &str) -> Result<String, &'static str> {
    zone::find(name).map(|_| name.to_owned()).ok_or("write UTC or an IANA time zone name, such as Europe/Berlin")
}
