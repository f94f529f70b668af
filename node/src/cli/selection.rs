//! The flags with which `get`, `training-set` and `eval` select a feature service or single features.

use clap::builder::NonEmptyStringValueParser;
use featuregrid_training::selection::FeatureSelection;

#[derive(Debug, clap::Args)]
pub(super) struct SelectionArguments {
    /// Select the features of this feature service, in the order that the service lists them.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new(), conflicts_with = "features")]
    pub(super) service: Option<String>,
    /// Features to select, as a comma-separated list of VIEW:FEATURE. The output uses the same order. A view name on
    /// its own selects all of that view's features.
    #[arg(long, value_name = "VIEW:FEATURE", value_delimiter = ',')]
    pub(super) features: Vec<String>,
}

impl SelectionArguments {
    pub(super) fn is_empty(&self) -> bool {
        self.service.is_none() && self.features.is_empty()
    }

    /// The selected features, or `views` if neither flag is set.
    pub(super) fn or_views<'a>(&'a self, views: &'a [String]) -> FeatureSelection<'a> {
        match &self.service {
            Some(service) => FeatureSelection::Service(service),
            None if self.features.is_empty() => FeatureSelection::Views(views),
            None => FeatureSelection::Features(&self.features),
        }
    }
}
