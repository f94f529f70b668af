//! The object store flags, shared by all commands that open a store.

use anyhow::Context;
use featuregrid_server::config::{Config, Given};
use featuregrid_server::object_store::settings::StoreSettings;

use super::node::effective;

/// Location and access settings of an object store. Unset ones come from the environment, the configuration file or the
/// defaults (`featuregrid config show`).
#[derive(Debug, clap::Args)]
pub(super) struct StoreArguments {
    /// Object store: s3://BUCKET/PREFIX or file:///FOLDER.
    ///
    /// Credentials are found as by the AWS command line: environment, profile, web identity or instance role.
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// Endpoint of an S3-compatible server other than AWS.
    #[arg(long, value_name = "URL")]
    store_endpoint: Option<String>,
    /// Region of the bucket.
    #[arg(long, value_name = "REGION")]
    store_region: Option<String>,
    /// Path-style requests: auto, true or false [default: auto, which is true with --store-endpoint].
    #[arg(long, value_name = "WHEN")]
    store_path_style: Option<String>,
    /// Server-side encryption: bucket (its default encryption), AES256 or aws:kms [default: bucket].
    #[arg(long, value_name = "HOW")]
    store_sse: Option<String>,
    /// KMS key for --store-sse aws:kms.
    #[arg(long, value_name = "KEY")]
    store_kms_key: Option<String>,
}

impl StoreArguments {
    /// The flags that were set, as overrides of settings.
    pub(super) fn given(&self) -> Vec<Given> {
        let given = [
            ("store.url", "--store", &self.store),
            ("store.endpoint", "--store-endpoint", &self.store_endpoint),
            ("store.region", "--store-region", &self.store_region),
            ("store.path_style", "--store-path-style", &self.store_path_style),
            ("store.sse", "--store-sse", &self.store_sse),
            ("store.kms_key", "--store-kms-key", &self.store_kms_key),
        ];
        let given =
            given.into_iter().filter_map(|(name, flag, value)| Some(Given { name, flag, value: value.clone()? }));
        given.collect()
    }

    /// The configured store, for commands that require one.
    pub(super) fn settings(&self) -> anyhow::Result<StoreSettings> {
        required(self.named()?)
    }

    /// The configured store, if any.
    pub(super) fn named(&self) -> anyhow::Result<Option<StoreSettings>> {
        settings(&self.given())
    }
}

/// The store at a URL from a flag other than `--store`. Its access settings come from the environment or the
/// configuration file.
pub(super) fn named(url: &str, flag: &'static str) -> anyhow::Result<StoreSettings> {
    required(settings(&[Given { name: "store.url", flag, value: url.to_owned() }])?)
}

fn required(settings: Option<StoreSettings>) -> anyhow::Result<StoreSettings> {
    settings.context("no object store; set --store s3://BUCKET/PREFIX or --store file:///FOLDER")
}

fn settings(given: &[Given]) -> anyhow::Result<Option<StoreSettings>> {
    let Config { store, bucketed, prices, .. } = Config::of(&effective(None, given)?)?;
    Ok(store.map(|place| StoreSettings { place, bucketed, prices }))
}
