//! The flags with which `get`, `training-set` and `eval` select a feature service or single features.

use clap::builder::NonEmptyStringValueParser;
use featuregrid_training::selection::FeatureSelection;

#[derive(Debug, clap::Args)]
pub(super) struct SelectionArguments {
    /// Use this feature service's features, in the order that the service lists them.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new(), conflicts_with = "features")]
    pub(super) service: Option<String>,
    /// Use these features, comma-separated, in this order. A view name alone selects all of the view's features.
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
