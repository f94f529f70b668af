//! The active definitions, as far as the caller may see them, in three forms: the node's description, the YAML text
//! that the user wrote, and the plan compiled from that text.
//!
//! `views` presents all kinds of views uniformly, and `dependencies` finds a feature's inputs and users in the plan.

mod dependencies;
mod views;

use axum::http::StatusCode;
use featuregrid_protocol::definition::{self, WrittenDefinitions};
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::wire::v1::Description;
use featuregrid_protocol::yaml::{YamlFile, YamlNode, YamlValue};

pub(crate) use self::dependencies::FeatureInput;
pub(crate) use self::views::{DefinitionKind, DescribedView, FeatureName};
use crate::calls::NodeCalls;
use crate::error::PageError;

pub(crate) struct CurrentDefinitions {
    pub(crate) description: Description,
    /// The definition of each feature as the user wrote it, for display.
    pub(crate) written: WrittenDefinitions,
    /// The compiled text. For a caller with limited rights, the plan omits objects that refer to hidden ones, and is
    /// `None` if the rest does not compile.
    plan: Option<Plan>,
    text: String,
    yaml: YamlFile,
}

impl CurrentDefinitions {
    pub(crate) async fn fetch(calls: &NodeCalls) -> Result<Self, PageError> {
        // `None` requests the latest version.
        let (mut reply, description) = tokio::try_join!(calls.definitions(None), calls.description())?;
        let text = reply.versions.pop().unwrap_or_default().text;
        let description = description.cloned();

        // Compiling large definitions on a worker thread would delay feature reads.
        let compiled = tokio::task::spawn_blocking(move || Self::compile(text, reply.is_partial, description)).await;
        let compiled = compiled.unwrap_or_else(|error| Err(error.to_string()));
        compiled.map_err(|message| PageError::new(StatusCode::INTERNAL_SERVER_ERROR, message))
    }

    /// Compiles `text`. `is_partial` means that the node has left out the objects that the caller may not see. If the
    /// node sent no description, one is derived from the plan.
    pub(crate) fn compile(text: String, is_partial: bool, description: Option<Description>) -> Result<Self, String> {
        let unreadable = |errors| format!("this release cannot read the cluster's definitions: {errors}");
        let plan = match is_partial {
            true => definition::compile_part(&text).ok(),
            false => Some(definition::compile(&text, "definitions", None, ControlIndex(0)).map_err(unreadable)?),
        };
        Ok(Self {
            description: description.or_else(|| plan.as_ref().map(Description::from)).unwrap_or_default(),
            written: WrittenDefinitions::parse(&text),
            plan,
            yaml: YamlFile::parse(text.trim_start_matches('\u{feff}')),
            text,
        })
    }

    pub(crate) fn views(&self) -> impl Iterator<Item = DescribedView<'_>> {
        DescribedView::all(&self.description)
    }

    pub(crate) fn view(&self, name: &str) -> Result<DescribedView<'_>, PageError> {
        let unknown = || PageError::unknown("view", name, self.views().map(|view| view.name));
        self.views().find(|view| view.name == name).ok_or_else(unknown)
    }

    /// A view with the same join keys as `view`, whose events can supply example keys. Prefers `view` itself, but a
    /// joined view has no events of its own.
    pub(crate) fn view_with_keys<'d>(&'d self, view: DescribedView<'d>) -> Option<&'d str> {
        // Try `view` itself, then the views that it joins (if any), and then all views.
        let as_joined = self.description.joined_views.iter().filter(|joined| joined.name == view.name);
        let join_targets = as_joined.flat_map(|joined| &joined.joins).filter_map(|join| self.view(&join.view).ok());
        let mut candidates = [view].into_iter().chain(join_targets).chain(self.views());
        candidates
            .find(|candidate| candidate.kind != DefinitionKind::JoinedView && candidate.has_same_keys(view))
            .map(|candidate| candidate.name)
    }

    /// The names in a section of the text.
    pub(crate) fn names(&self, section: &str) -> Vec<&str> {
        self.entry(&[section]).into_iter().flat_map(|(_, node)| node.members()).map(|(name, _)| name).collect()
    }

    /// The line of the key at this path, and its value.
    fn entry(&self, path: &[&str]) -> Option<(usize, &YamlNode)> {
        let mut line = 0;
        let mut node = self.yaml.documents.first()?;
        for name in path {
            let YamlValue::Map(entries) = &node.value else { return None };
            let (key, value) = entries.iter().find(|(key, _)| key.value == *name)?;
            line = key.at.line;
            node = value;
        }
        Some((line, node))
    }

    /// The word, or the list of words, at this path.
    pub(crate) fn words(&self, path: &[&str]) -> Vec<&str> {
        let nodes = self.entry(path).map_or(&[][..], |(_, node)| match &node.value {
            YamlValue::List(nodes) => nodes,
            _ => std::slice::from_ref(node),
        });
        nodes.iter().filter_map(YamlNode::text).collect()
    }

    /// The number of the line with the key at this path, and the text of that entry.
    pub(crate) fn excerpt(&self, path: &[&str]) -> Option<(usize, String)> {
        let (number, _) = self.entry(path)?;
        let indent = |line: &str| line.bytes().take_while(|byte| *byte == b' ').count();

        let mut lines = self.text.lines().skip(number.saturating_sub(1));
        let first = lines.next()?;
        let rest = lines.filter(|line| !line.trim().is_empty()).take_while(|line| indent(line) > indent(first));
        let unindented: Vec<_> = [first].into_iter().chain(rest).map(|line| &line[indent(first)..]).collect();
        Some((number, unindented.join("\n")))
    }
}
