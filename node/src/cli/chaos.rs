//! `featuregrid chaos`: runs a local cluster through injected faults. This file validates the input, starts the run and
//! writes the report. It also contains `chaos-node`, the hidden command that runs each node.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::ValueEnum as _;
use featuregrid_base::terminal::{escaped, thousands};
use featuregrid_base::{remark, say};
use featuregrid_files::schemas::RegistryClient;
use featuregrid_kafka::KafkaCluster;
use featuregrid_lab::chaos::node_faults::{FaultFiles, NodeFaults};
use featuregrid_lab::chaos::plan::{ChaosFault, ChaosPlan, ChaosSchedule};
use featuregrid_lab::chaos::run::{self, ChaosResult, ChaosSettings};
use featuregrid_lab::chaos::sample::ChaosSample;
use featuregrid_lab::load::workload::SimulatedWorkload;
use featuregrid_lab::processes::local_cluster::{RANGES, REPLICAS};
use featuregrid_lab::processes::{exit_with_parent, is_launched};
use featuregrid_object_store::settings::StoreSettings;
use featuregrid_protocol::definition::DefinitionSet;
use featuregrid_server::config::{EffectiveSettings, FlagValue, NodeConfig, SettingOrigin, effective};
use featuregrid_server::disk::WorkFolder;
use featuregrid_simulations::cli::parse_ranges;
use featuregrid_simulations::timeline::{FaultSpan, RunVerdict, seconds};

use super::huge_pages::HugePages;
use super::output::{OutputFormat, print_warnings, table};
use super::produce::rate;
use super::serve::{self, ServeArguments};
use super::variables::VariableArguments;
use super::{duration, find_mutation, millis, shutdown_signal};

const BAD_INPUT: u8 = 2;
const INCONCLUSIVE: u8 = 3;
/// The limit of `--store-latency`. A write is delayed twice as long, and must meet the deadline of a lease renewal.
const STORE_LATENCY_MS_MAX: u64 = 400;
/// Names or name prefixes of the settings that the nodes get from `--config` and the environment. The run chooses all
/// other settings.
const NODE_SETTINGS: [&str; 10] = [
    "node.shards",
    "node.memory_",
    "node.disk_budget",
    "node.one_partition_",
    "gossip.profile",
    "store.snapshot_interval",
    "serve.max_reads",
    "serve.outage_staleness",
    "health.sample",
    "history.every",
];

/// `featuregrid chaos`
#[derive(Debug, clap::Args)]
pub(super) struct ChaosArguments {
    /// Definitions: a YAML file, or a folder of them [default: the fraud demo's definitions].
    definitions: Option<PathBuf>,
    #[command(flatten)]
    variables: VariableArguments,
    /// Input for each source and table, as SOURCE=FILE. Use JSON lines files or event history files.
    #[arg(long, value_name = "SOURCE=FILE", num_args = 1..)]
    events: Vec<String>,
    /// Repeat the faults from an earlier run's plan.json. The new run uses the same cluster size and, by default, the
    /// same definitions and events.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["nodes", "copies", "ranges", "partitions", "faults", "rounds", "seed"])]
    plan: Option<PathBuf>,
    /// Number of nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(2..=16))]
    nodes: u8,
    /// Number of replicas of each range [default: the value in the --config file, otherwise 2].
    #[arg(long)]
    copies: Option<u32>,
    /// Number of ranges, a power of two [default: the value in the --config file, otherwise 64].
    #[arg(long, value_parser = parse_ranges)]
    ranges: Option<u32>,
    /// Number of partitions per source.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=256))]
    partitions: u32,
    /// Faults in each round, comma-separated [default: all].
    #[arg(long, value_enum, value_delimiter = ',')]
    faults: Vec<ChaosFault>,
    /// Number of times each fault occurs.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
    /// Random seed for the fault order, the affected nodes and the reads.
    #[arg(long, default_value_t = 7)]
    seed: u64,
    /// Reads per second.
    #[arg(long, value_name = "R/s", value_parser = rate, default_value = "100/s")]
    reads: u64,
    /// Deadline for each read.
    #[arg(long, value_name = "TIME", value_parser = millis, default_value = "250ms")]
    deadline: Duration,
    /// How long to wait for a fault to take effect, and for the cluster to recover afterwards.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "2m")]
    recover: Duration,
    /// Fail if more than this many reads fail in the whole run.
    #[arg(long, value_name = "N")]
    max_failed_reads: Option<u64>,
    /// Fail if a recovery takes longer than this.
    #[arg(long, value_name = "TIME", value_parser = millis)]
    max_recovery: Option<Duration>,
    /// Configuration file for the nodes [env: FEATUREGRID_CONFIG]. Server addresses in the file are ignored.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Bootstrap servers of the Kafka cluster in which the run creates its topics [default: built-in brokers].
    #[arg(long)]
    brokers: Option<String>,
    /// Object store to use. The run stores its data under a new prefix [default: a temporary folder].
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// Add this much latency to each object store read, and twice as much to each write. To simulate S3, try 30ms.
    #[arg(long, value_name = "TIME", value_parser = millis)]
    store_latency: Option<Duration>,
    /// Schema registry URL, for decoding Avro or Protobuf records that carry schema ids.
    #[arg(long, value_name = "URL")]
    schema_registry: Option<String>,
    /// Empty folder for report.html, result.json, plan.json and the logs [default: a new temporary folder].
    #[arg(long, value_name = "FOLDER")]
    out: Option<PathBuf>,
    /// Enable a known bug in the nodes; needs a build with `--features plants`.
    #[arg(long = "plant")]
    mutation: Option<String>,
    /// Output format.
    #[arg(short, long, visible_alias = "report", value_enum, default_value = "table")]
    output: OutputFormat,
}

struct CheckedInput {
    settings: ChaosSettings,
    /// The input records of the run.
    sample: ChaosSample,
    /// The folder for the report and the logs.
    out: PathBuf,
    /// The names of the declared sinks, which the run leaves out.
    sinks: Vec<String>,
}

pub(super) async fn run(arguments: ChaosArguments) -> anyhow::Result<ExitCode> {
    let work = WorkFolder::open(None)?;
    let CheckedInput { settings, sample, out, sinks } =
        match tokio::task::block_in_place(|| arguments.check(work.path())) {
            Ok(input) => input,
            Err(error) => {
                remark!("{error:#}");
                return Ok(BAD_INPUT.into());
            }
        };
    // Without event files, the run uses the demo's records. Some are malformed on purpose, so warnings are omitted.
    if !settings.plan.events.is_empty() {
        print_warnings(&sample.warnings);
    }

    let mut result = run::run(&settings, sample, shutdown_signal()).await?;
    result.timeline.command = command_line();
    if let Some(millis) = settings.plan.store_latency_ms {
        let note = format!("The object store delays reads by {millis} ms, and writes by {} ms.", 2 * millis);
        result.timeline.notes.push(note);
    }
    if !sinks.is_empty() {
        result.timeline.notes.insert(1, format!("Sinks are left out: {}.", sinks.join(", ")));
    }

    let report = out.join("report.html");
    write(&report, &result.timeline.to_html())?;
    write(&out.join("result.json"), &serde_json::to_string_pretty(&result)?)?;
    match arguments.output {
        OutputFormat::Json => say!("{}", serde_json::to_string(&result)?),
        OutputFormat::Table => print_result(&result),
    }
    remark!("the report is in {}", report.display());
    Ok(match result.verdict {
        RunVerdict::Passed => ExitCode::SUCCESS,
        RunVerdict::Failed => ExitCode::FAILURE,
        RunVerdict::Inconclusive => INCONCLUSIVE.into(),
    })
}

impl ChaosArguments {
    /// Validates the arguments and prepares the run. Writes nothing outside of `work` unless all input is valid.
    fn check(&self, work: &Path) -> anyhow::Result<CheckedInput> {
        if let Some(out) = self.out.as_ref().filter(|out| out.exists()) {
            ensure!(
                out.read_dir().is_ok_and(|mut files| files.next().is_none()),
                "--out {} is not an empty folder; choose another",
                out.display()
            );
        }
        if let Some(name) = &self.mutation {
            find_mutation(name)?;
        }

        let effective = self.effective()?;
        let node_settings = self.node_settings(&effective);
        // Resolve the settings again from only what the nodes get, which drops the server addresses of `--config`.
        let variables = node_settings.iter().cloned();
        let config = NodeConfig::of(&EffectiveSettings::resolve(None, variables, &self.server_flags())?)?;

        let plan = self.plan(&effective)?;
        let definitions = match &plan.definitions {
            Some(path) => self.variables.input(vec![path.clone()]).read()?,
            None => DefinitionSet::of_text(SimulatedWorkload::Payments.definitions(), "the fraud demo"),
        };
        let compiled = Arc::new(definitions.plan()?);

        let registry = config.schema_registry.map(RegistryClient::new).transpose()?;
        let events = event_files(&plan, work)?;
        let sample = ChaosSample::read(&compiled, &events, registry.clone(), plan.partitions)?;
        if self.brokers.is_none() {
            sample.check_fits_mock(&compiled)?;
        }

        let brokers = config.brokers.map(|brokers| KafkaCluster::new(&brokers, config.kafka_settings)).transpose()?;
        let store = config.store.map(|location| StoreSettings { location, options: config.bucket, prices: None });

        let out = match &self.out {
            Some(out) => out.clone(),
            None => tempfile::Builder::new().prefix("featuregrid-chaos-").tempdir()?.keep(),
        };
        let log_folder = out.join("logs");
        std::fs::create_dir_all(&log_folder).with_context(|| format!("--out {}", out.display()))?;
        write(&out.join("plan.json"), &serde_json::to_string_pretty(&plan)?)?;

        let Self { reads, deadline, recover, max_failed_reads, max_recovery, .. } = *self;
        let settings = ChaosSettings {
            plan,
            definitions: definitions.text().to_owned(),
            brokers,
            store,
            registry,
            node_settings,
            mutation: self.mutation.clone(),
            reads,
            deadline,
            recover,
            max_failed_reads,
            max_recovery,
            work_folder: work.to_owned(),
            log_folder,
        };
        Ok(CheckedInput { settings, sample, out, sinks: compiled.sinks.iter().map(|sink| sink.name.clone()).collect() })
    }

    fn server_flags(&self) -> Vec<FlagValue> {
        let flags = [
            ("kafka.brokers", "--brokers", &self.brokers),
            ("store.url", "--store", &self.store),
            ("schema_registry.url", "--schema-registry", &self.schema_registry),
        ];
        flags
            .into_iter()
            .filter_map(|(name, flag, value)| Some(FlagValue { name, flag, value: value.clone()? }))
            .collect()
    }

    /// The settings from `--config`, the environment and the flags.
    fn effective(&self) -> anyhow::Result<EffectiveSettings> {
        effective(self.config.as_deref(), &self.server_flags())
    }

    /// The settings for the nodes, as environment variables. Settings of Kafka, the object store and the schema
    /// registry are only included if a flag names that server.
    fn node_settings(&self, effective: &EffectiveSettings) -> Vec<(String, String)> {
        let is_passed = |name: &str| {
            NODE_SETTINGS.into_iter().any(|prefix| name.starts_with(prefix))
                || (self.store.is_some() && name.starts_with("store."))
                || (self.schema_registry.is_some() && name.starts_with("schema_registry."))
        };
        let variable = |name: &str| format!("FEATUREGRID_{}", name.replace('.', "__").to_uppercase());
        let mut variables = Vec::new();
        for (name, setting) in effective.iter() {
            if is_passed(&name)
                && setting.origin != SettingOrigin::Default
                && let Some(value) = &setting.value
            {
                variables.push((variable(&name), value.clone()));
            }
        }

        let kafka: Vec<String> = effective
            .kafka()
            .filter_map(|(name, setting)| Some(format!("{name}={}", setting.value.as_ref()?)))
            .collect();
        if self.brokers.is_some() && !kafka.is_empty() {
            variables.push((variable("kafka.settings"), kafka.join("\n")));
        }
        variables
    }

    /// The cluster's size and the schedule of faults: read from `--plan`, or generated from the seed.
    fn plan(&self, effective: &EffectiveSettings) -> anyhow::Result<ChaosPlan> {
        let mut plan = match &self.plan {
            Some(path) => ChaosPlan::read(path)?,
            None => self.generate_plan(effective),
        };

        // These arguments also override a plan that was read from a file.
        plan.definitions = self.definitions.clone().or(plan.definitions);
        if let Some(latency) = self.store_latency {
            plan.store_latency_ms = Some(latency.as_millis() as u64);
        }
        ensure!(
            plan.store_latency_ms.is_none_or(|millis| millis <= STORE_LATENCY_MS_MAX),
            "--store-latency must be at most {STORE_LATENCY_MS_MAX}ms, because nodes cannot keep a lease on a slower store"
        );
        if !self.events.is_empty() {
            plan.events.clone_from(&self.events);
        }
        plan.check().map(|()| plan)
    }

    fn generate_plan(&self, effective: &EffectiveSettings) -> ChaosPlan {
        // The number in a setting, if the user has set it.
        let configured = |name| {
            let value = effective.get(name)?;
            if effective.origin(name) == SettingOrigin::Default { None } else { value.parse().ok() }
        };
        let mut schedule = ChaosSchedule::new(self.seed, self.nodes.into());
        let faults = if self.faults.is_empty() { ChaosFault::value_variants() } else { &self.faults };
        ChaosPlan {
            definitions: None,
            events: Vec::new(),
            seed: self.seed,
            nodes: self.nodes.into(),
            copies: self.copies.or_else(|| configured("gossip.copies")).unwrap_or(REPLICAS),
            ranges: self.ranges.or_else(|| configured("node.ranges")).unwrap_or(RANGES),
            partitions: self.partitions,
            store_latency_ms: None,
            steps: (0..self.rounds).flat_map(|_| schedule.round(faults)).collect(),
        }
    }
}

/// The event files of the run. If the plan names neither events nor definitions, writes the demo's events to `work`.
fn event_files(plan: &ChaosPlan, work: &Path) -> anyhow::Result<Vec<String>> {
    if plan.events.is_empty() && plan.definitions.is_none() {
        let path = work.join("demo.parquet");
        ChaosSample::write_demo(plan.seed, plan.partitions, &path)?;
        return Ok(vec![path.display().to_string()]);
    }
    Ok(plan.events.clone())
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    std::fs::write(path, text).with_context(|| path.display().to_string())
}

/// The command line of this process, quoted for a shell, without `--out` and without passwords in URLs.
fn command_line() -> String {
    let mut words = vec!["featuregrid".to_owned()];
    let mut arguments = std::env::args_os().skip(1).map(|argument| argument.to_string_lossy().into_owned());
    while let Some(mut word) = arguments.next() {
        if word.starts_with("--out=") {
            continue;
        }
        if word == "--out" {
            let folder = arguments.next();
            if folder.is_some() {
                continue;
            }
        }

        // `https://user:password@host` becomes `https://host`.
        if let Some(scheme_end) = word.find("://")
            && let Some(at_sign) = word.rfind('@')
            && scheme_end < at_sign
        {
            word.replace_range(scheme_end + "://".len()..=at_sign, "");
        }
        let is_plain = !word.is_empty() && word.chars().all(|c| c.is_alphanumeric() || "-_=./:,".contains(c));
        words.push(if is_plain { word } else { format!("'{}'", word.replace('\'', r"'\''")) });
    }
    words.join(" ")
}

fn print_result(ChaosResult { verdict, events, reads, failed_reads, timeline, .. }: &ChaosResult) {
    let row = |span: &FaultSpan| {
        vec![
            span.fault.to_owned(),
            span.target.clone(),
            span.recovery_ms.map_or("none".to_owned(), seconds),
            span.failed_reads.to_string(),
        ]
    };
    table(&["fault", "target", "recovery", "failed reads"], &timeline.faults.iter().map(row).collect::<Vec<_>>());
    say!("");

    let checks = timeline
        .checks
        .iter()
        .map(|check| vec![check.name.to_owned(), check.verdict.name().to_owned(), check.detail.clone()]);
    table(&["check", "verdict", ""], &checks.collect::<Vec<_>>());
    say!("");

    for note in &timeline.notes {
        say!("{}", escaped(note));
    }
    if let Some(violation) = &timeline.violation {
        let [expected, served] =
            [&violation.expected, &violation.served].map(|value| value.as_deref().unwrap_or_default());
        say!("{}", escaped(&format!("{}: expected {expected}, served {served}", violation.description)));
    }
    say!(
        "{}: {} events, {} reads, {failed_reads} of them failed",
        verdict.name(),
        thousands(*events as u64),
        thousands(*reads as u64)
    );
}

/// `featuregrid chaos-node`
#[derive(Debug, clap::Args)]
pub(super) struct ChaosNodeArguments {
    /// The brokers are librdkafka's mock cluster.
    #[arg(long)]
    mock_brokers: bool,
    /// The delay of each read from the object store.
    #[arg(long, value_parser = millis)]
    store_latency: Option<Duration>,
    #[command(flatten)]
    serve: ServeArguments,
}

pub(super) async fn run_node(arguments: ChaosNodeArguments, huge_pages: HugePages) -> anyhow::Result<ExitCode> {
    ensure!(is_launched(), "only `featuregrid chaos` starts this command; run a node with `featuregrid serve`");
    // A frozen node cannot notice that its stdin was closed, so the kernel must kill it when the parent dies.
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    exit_with_parent()?;

    // The parent process controls this node's faults through files next to the data folder.
    let files =
        FaultFiles::beside(Path::new(arguments.serve.effective()?.get("node.data").context("--data is missing")?));
    let faults = NodeFaults::follow(files, arguments.mock_brokers, arguments.store_latency).await?;
    serve::run(arguments.serve, huge_pages, Some(faults)).await
}
