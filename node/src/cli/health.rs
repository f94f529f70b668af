//! `featuregrid health`: shows the distributions of served values and their drift, measured as the population stability
//! index (PSI). `health reference` sets the training set that they are compared with.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use clap::Subcommand;
use featuregrid_actors::health::ProfileRecord as _;
use featuregrid_base::say;
use featuregrid_base::terminal::{escaped, thousands};
use featuregrid_files::input::{DecimalMark, TableNotation};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1;
use featuregrid_server::client;
use featuregrid_server::health::reference;
use serde_json::{Value as Json, json};

use super::bucket_files::BucketFiles;
use super::errors::needing;
use super::exit_code;
use super::output::{OutputFormat, print_warnings, table};

/// `featuregrid health`
#[derive(Debug, clap::Args)]
pub(super) struct HealthArguments {
    #[command(subcommand)]
    command: Option<HealthCommand>,
    /// Show only this view.
    view: Option<String>,
    /// Exit with code 1 if a feature has drifted.
    #[arg(long)]
    check: bool,
    /// Address of any node of the cluster.
    #[arg(long, global = true, default_value = super::ADDRESS)]
    address: String,
    /// Output format.
    #[arg(short, long, global = true, value_enum, default_value = "table")]
    output: OutputFormat,
}

#[derive(Debug, Subcommand)]
enum HealthCommand {
    /// Use a training set as the reference for detecting drift in served values.
    ///
    /// Without a reference, values are compared with the same hours one day earlier. A new reference replaces the old
    /// one.
    Reference {
        /// A file written by `training-set`, in Parquet, CSV or JSON lines format. The file must have at least 1,000
        /// rows.
        #[arg(required_unless_present = "clear")]
        file: Option<PathBuf>,
        /// Use only the features of this view; may be repeated.
        #[arg(long = "view", value_name = "VIEW")]
        views: Vec<String>,
        /// Decimal separator to assume if the numbers in a CSV file are ambiguous.
        #[arg(long, value_enum)]
        decimal_mark: Option<DecimalMark>,
        /// Remove the reference.
        #[arg(long, conflicts_with_all = ["file", "views"])]
        clear: bool,
    },
}

pub(super) async fn run(arguments: HealthArguments) -> anyhow::Result<ExitCode> {
    let HealthArguments { command, view, check, address, output } = arguments;
    match command {
        None => show_health(&address, view, check, output).await,
        Some(reference) => set_reference(&address, reference, output).await,
    }
}

async fn show_health(
    address: &str,
    view: Option<String>,
    check: bool,
    output: OutputFormat,
) -> anyhow::Result<ExitCode> {
    let mut admin = client::admin(address, Duration::ZERO).await?;
    let request = v1::GetFeatureHealthRequest { view: view.unwrap_or_default(), feature: String::new() };
    let report = admin.get_feature_health(request).await.map_err(needing("feature health"))?.into_inner();
    match output {
        OutputFormat::Table => print(&report),
        OutputFormat::Json => say!("{}", as_json(&report)),
    }

    let fails_check = check && report.features.iter().any(|feature| feature.has_drifted);
    Ok(exit_code(!fails_check))
}

/// Computes the distribution (*profile*) of each feature in the file locally, and sends the profiles to the cluster.
/// With `--clear` there is no file, and no profiles are sent.
async fn set_reference(address: &str, command: HealthCommand, output: OutputFormat) -> anyhow::Result<ExitCode> {
    let HealthCommand::Reference { file, views, decimal_mark, clear } = command;
    let mut admin = client::admin(address, Duration::ZERO).await?;
    let described = client::connect(address, Duration::ZERO).await?.describe(v1::DescribeRequest {}).await;
    let description = described.map_err(needing("feature health"))?.into_inner().description.unwrap_or_default();
    let notation = TableNotation { decimal_mark, ..TableNotation::default() };
    let profile = |file: PathBuf| {
        BucketFiles::with(|files| reference::profile(&description, &files.download(file, "FILE")?, &views, &notation))
    };
    let profiled = tokio::task::block_in_place(|| file.map(profile)).transpose()?;

    // The cluster's format level selects an encoding that all nodes can read.
    let status = admin.get_status(v1::GetStatusRequest {}).await.map_err(needing("feature health"))?.into_inner();
    let level = FormatLevel(status.format_level);
    let profiles = match &profiled {
        Some(profiled) => profiled.encode(level).context(reference::TOO_LARGE)?,
        None => Vec::new(),
    };
    admin
        .set_health_reference(v1::SetHealthReferenceRequest { profiles, clear })
        .await
        .map_err(needing("feature health"))?;

    let rows = profiled.as_ref().map_or(0, |profiled| profiled.rows);
    let features: Vec<String> = match profiled {
        Some(profiled) => profiled.features.into_keys().map(|(view, name)| format!("{view}:{name}")).collect(),
        None => Vec::new(),
    };
    match output {
        OutputFormat::Json => say!("{}", json!({ "rows": rows, "features": features })),
        OutputFormat::Table if clear => say!("the reference is removed; values are compared with the previous day"),
        OutputFormat::Table => {
            say!("the reference has {} rows of these features: {}", thousands(rows), features.join(", "))
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Formats an integer in full, and any other number with three significant digits, the precision of the histograms.
fn number(number: f64) -> String {
    let decimals = (2.0 - number.abs().log10().floor()).clamp(0.0, 9.0) as usize;
    if number.fract() == 0.0 { format!("{number}") } else { format!("{number:.decimals$}") }
}

fn print(report: &v1::GetFeatureHealthResponse) {
    print_warnings(&report.warnings);
    let reference = report.reference.as_ref().map_or_else(
        || "the previous day".to_owned(),
        |reference| format!("{} ({} rows)", escaped(&reference.file), thousands(reference.rows)),
    );
    say!("served since {}, compared with {reference}", Timestamp(report.since_micros));

    let row = |health: &v1::FeatureHealth| {
        let served = health.served.clone().unwrap_or_default();
        let quantile = |percent| served.quantiles.get(&percent).copied().map(number).unwrap_or_default();
        let remark = match health.psi {
            Some(_) if health.has_drifted => "DRIFT",
            None if health.reference.is_none() => "no reference",
            None => "too few rows",
            Some(_) => "",
        };
        vec![
            format!("{}:{}", health.view, health.feature),
            served.rows.to_string(),
            served.missing_ratio.map(|share| format!("{:.1}%", share * 100.0)).unwrap_or_default(),
            quantile(5),
            quantile(50),
            quantile(95),
            health.psi.map(|psi| format!("{psi:.2}")).unwrap_or_default(),
            remark.to_owned(),
        ]
    };

    let served = report.features.iter().filter(|health| health.served.as_ref().is_some_and(|served| served.rows > 0));
    let rows: Vec<_> = served.map(row).collect();
    if rows.is_empty() {
        return say!("nothing was served");
    }
    table(&["feature", "served", "missing", "p5", "p50", "p95", "PSI", ""], &rows);
    match report.features.len() - rows.len() {
        0 => {}
        1 => say!("not served: 1 other feature"),
        others => say!("not served: {others} other features"),
    }
}

fn as_json(report: &v1::GetFeatureHealthResponse) -> Json {
    let quantiles = |summary: &v1::ValueSummary| -> Json {
        summary.quantiles.iter().map(|(percent, value)| (format!("p{percent}"), *value)).collect()
    };
    let millis = |micros: Option<i64>| micros.map(|micros| micros as f64 / 1000.0);
    let feature = |health: &v1::FeatureHealth| {
        let served = health.served.clone().unwrap_or_default();
        let reference = health.reference.as_ref().map(|reference| {
            json!({
                "kind": health.reference_kind, "rows": reference.rows, "missing_ratio": reference.missing_ratio,
                "quantiles": quantiles(reference),
            })
        });
        json!({
            "view": health.view, "feature": health.feature, "measure": health.measure, "rows": served.rows,
            "sampled_rows": served.sampled_rows, "missing_ratio": served.missing_ratio, "statuses": served.statuses,
            "flags": served.flags, "quantiles": quantiles(&served),
            "staleness_ms_p50": millis(health.staleness_micros_p50),
            "staleness_ms_p99": millis(health.staleness_micros_p99), "psi": health.psi,
            "has_drifted": health.has_drifted, "reference": reference,
        })
    };

    let reference = report.reference.as_ref().map(|reference| {
        let stored = Timestamp(reference.stored_micros).to_string();
        json!({ "file": reference.file, "rows": reference.rows, "stored": stored })
    });
    json!({
        "since": Timestamp(report.since_micros).to_string(), "drift_threshold": report.drift_threshold,
        "reference": reference, "warnings": report.warnings, "features": report.features.iter().map(feature).collect::<Vec<_>>(),
    })
}
