//! The definitions in force: compiled, and as the user wrote them.

use axum::http::StatusCode;
use featuregrid_protocol::definition::{self, WrittenDefinitions};
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::{FormulaInput, Plan, ReadableView};
use featuregrid_protocol::yaml::{YamlFile, YamlNode, YamlValue};

use crate::calls::NodeCalls;
use crate::error::PageError;

pub(crate) struct CurrentDefinitions {
    pub(crate) plan: Plan,
    pub(crate) written: WrittenDefinitions,
    text: String,
    yaml: YamlFile,
}

/// What a feature is computed from.
#[derive(PartialEq, Eq)]
pub(crate) enum FeatureInput<'p> {
    Field(&'p str),
    Request(&'p str),
    Feature { view: &'p str, feature: &'p str },
}

impl CurrentDefinitions {
    pub(crate) async fn fetch(calls: &NodeCalls) -> Result<Self, PageError> {
        let text = calls.definitions().await?.pop().unwrap_or_default().text;
        // Large definitions take long enough to delay the reads on a worker thread.
        let compiled = tokio::task::spawn_blocking(|| Self::compile(text)).await;
        let compiled = compiled.unwrap_or_else(|error| Err(error.to_string()));
        compiled.map_err(|message| PageError::new(StatusCode::INTERNAL_SERVER_ERROR, message))
    }

    pub(crate) fn compile(text: String) -> Result<Self, String> {
        let plan = definition::compile(&text, "definitions", None, ControlIndex(0));
        let plan = plan.map_err(|errors| format!("this release cannot read the cluster's definitions: {errors}"))?;
        Ok(Self {
            plan,
            written: WrittenDefinitions::parse(&text),
            yaml: YamlFile::parse(text.trim_start_matches('\u{feff}')),
            text,
        })
    }

    pub(crate) fn view(&self, name: &str) -> Result<ReadableView<'_>, PageError> {
        let views = || self.plan.readable_views();
        let unknown = || PageError::unknown("view", name, views().map(ReadableView::name));
        views().find(|view| view.name() == name).ok_or_else(unknown)
    }

    /// The line of the key at this path, and its value.
    fn entry(&self, path: &[&str]) -> Option<(usize, &YamlNode)> {
        path.iter().try_fold((0, self.yaml.documents.first()?), |(_, node), name| {
            let YamlValue::Map(entries) = &node.value else { return None };
            entries.iter().find(|(key, _)| key.value == *name).map(|(key, node)| (key.at.line, node))
        })
    }

    /// The word, or the list of words, at this path.
    pub(crate) fn words(&self, path: &[&str]) -> Vec<&str> {
        let nodes = self.entry(path).map_or(&[][..], |(_, node)| match &node.value {
            YamlValue::List(nodes) => nodes,
            _ => std::slice::from_ref(node),
        });
        let words = nodes.iter().filter_map(|node| match &node.value {
            YamlValue::Scalar(word) => Some(word.text.as_str()),
            _ => None,
        });
        words.collect()
    }

    /// The number of the line with the key at this path, and the text of that entry.
    pub(crate) fn excerpt(&self, path: &[&str]) -> Option<(usize, String)> {
        let (number, _) = self.entry(path)?;
        let indent = |line: &str| line.bytes().take_while(|byte| *byte == b' ').count();
        let mut lines = self.text.lines().skip(number.saturating_sub(1));
        let first = lines.next()?;
        let rest = lines.filter(|line| !line.trim().is_empty()).take_while(|line| indent(line) > indent(first));
        let lines: Vec<_> = [first].into_iter().chain(rest).map(|line| &line[indent(first)..]).collect();
        Some((number, lines.join("\n")))
    }

    /// `result` is an index among the results of the view.
    pub(crate) fn inputs<'p>(&'p self, view: ReadableView<'p>, result: usize) -> Vec<FeatureInput<'p>> {
        let feature = |view: ReadableView<'p>, result: usize| {
            Some(FeatureInput::Feature { view: view.name(), feature: view.results().nth(result)? })
        };
        let request = |index: usize| Some(FeatureInput::Request(&view.request().get(index)?.name));
        match view {
            ReadableView::Joined(joined) => {
                let inputs = joined.derived.get(result).into_iter().flat_map(|it| it.formula.inputs());
                let input = |(input, _)| match (joined.formula_input(input), joined.inputs.get(input)) {
                    (FormulaInput::Request(index), _) => request(index),
                    (_, Some(it)) => feature(self.plan.readable(joined.joins[it.join].view), it.result),
                    (_, None) => feature(view, input - joined.inputs.len()),
                };
                inputs.filter_map(input).collect()
            }
            ReadableView::Stored(stored) => match stored.features.get(result) {
                Some(aggregate) => {
                    let measure = &stored.measures[stored.ladders[aggregate.ladder].columns[aggregate.column].measure];
                    let value = measure.value.as_ref().map(|(value, _)| value);
                    let expressions = [value, measure.rank.as_ref(), measure.filter.as_ref(), stored.filter.as_ref()];
                    let used: Vec<_> = expressions.into_iter().flatten().flat_map(|it| it.inputs()).collect();
                    let fields = self.plan.source_of(stored).slots().enumerate();
                    let fields = fields.filter(|(slot, _)| used.iter().any(|(used, _)| used == slot));
                    fields.map(|(_, field)| FeatureInput::Field(&field.name)).collect()
                }
                None => {
                    let derived = stored.derived.get(result - stored.features.len());
                    let input = |(input, _)| match stored.formula_input(input) {
                        FormulaInput::Result(result) => feature(view, result),
                        FormulaInput::Request(index) => request(index),
                    };
                    derived.into_iter().flat_map(|it| it.formula.inputs()).filter_map(input).collect()
                }
            },
        }
    }
}

/// The index of a feature among the results of its view.
pub(crate) fn result_index(view: ReadableView<'_>, feature: &str) -> Result<usize, PageError> {
    view.results().position(|it| it == feature).ok_or_else(|| PageError::unknown("feature", feature, view.results()))
}
