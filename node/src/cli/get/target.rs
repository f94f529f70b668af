//! What `featuregrid get` reads: which features, and of which entity.

use anyhow::{Context, bail, ensure};
use featuregrid_base::remark;
use featuregrid_protocol::wire::v1::{Description, EntityKey, GetFeaturesRequest, KeyColumn};

use crate::cli::selection::SelectionArguments;

pub(super) struct ReadTarget<'a> {
    names: RequestedNames<'a>,
    pub(super) keys: Vec<KeyArgument<'a>>,
    /// The heading of the output: the entity as typed or, without an entity, the names of what is read.
    pub(super) title: String,
}

enum RequestedNames<'a> {
    View(&'a str),
    Service(&'a str),
    Features(Vec<String>),
}

impl<'a> RequestedNames<'a> {
    /// Parses `VIEW`, or a list such as `VIEW:FEATURE,VIEW:FEATURE`.
    fn parse(word: &'a str) -> Self {
        if word.contains([':', ',']) {
            Self::Features(word.split(',').map(str::to_owned).collect())
        } else {
            Self::View(word)
        }
    }
}

pub(super) struct KeyArgument<'a> {
    pub(super) name: String,
    pub(super) value: &'a str,
}

impl<'a> ReadTarget<'a> {
    /// `words` are the positional arguments.
    pub(super) fn parse(words: &[&'a str], selection: &'a SelectionArguments) -> anyhow::Result<Self> {
        // Without --service and --features, clap requires a first word, which names the view or the features.
        let (names, pairs) = if selection.is_empty() {
            (RequestedNames::parse(words[0]), &words[1..])
        } else if let Some(service) = &selection.service {
            (RequestedNames::Service(service), words)
        } else {
            (RequestedNames::Features(selection.features.clone()), words)
        };

        let key = |pair: &&'a str| pair.split_once('=').map(|(name, value)| KeyArgument { name: name.into(), value });
        let advice = if selection.is_empty() { "" } else { ", and do not combine a view with --service or --features" };
        let keys = pairs.iter().map(key).collect::<Option<_>>();
        let keys = keys.with_context(|| format!("write the entity as KEY=VALUE, for example user_id=u1{advice}"))?;

        let title = match &names {
            _ if !pairs.is_empty() => pairs.join(" "),
            RequestedNames::View(name) | RequestedNames::Service(name) => (*name).to_owned(),
            RequestedNames::Features(features) => features.join(","),
        };
        Ok(Self { names, keys, title })
    }

    /// The name of the view, if one whole view is read.
    pub(super) fn view(&self) -> Option<&str> {
        if let RequestedNames::View(view) = self.names { Some(view) } else { None }
    }

    /// Checks the keys against the join keys of the views. Names that are not in `description` are left for the node to
    /// validate.
    pub(super) fn match_keys(&mut self, description: &Description) -> anyhow::Result<()> {
        let find_service = |name: &str| description.services.iter().find(|service| service.name == name);
        let entries: &[String] = match &self.names {
            &RequestedNames::View(name) => {
                return match join_keys(description, name) {
                    Some(expected) => self.order_keys(name, expected),
                    None if find_service(name).is_some() => {
                        bail!("`{name}` is a feature service; write `--service {name}`")
                    }
                    None => Ok(()),
                };
            }
            RequestedNames::Service(name) => {
                let Some(service) = find_service(name) else { return Ok(()) };
                &service.features
            }
            RequestedNames::Features(features) => features,
        };

        // Each entry is VIEW or VIEW:FEATURE.
        for view in entries.iter().filter_map(|entry| entry.split(':').next()) {
            for name in join_keys(description, view).unwrap_or_default() {
                ensure!(self.keys.iter().any(|key| key.name == *name), "`{view}` needs an entity; add {name}=VALUE");
            }
        }
        Ok(())
    }

    /// Sorts the keys into the order of the view's join keys. If the names do not match, keys are assigned by position.
    fn order_keys(&mut self, view: &str, join_keys: &[String]) -> anyhow::Result<()> {
        if self.keys.len() != join_keys.len() {
            // Only a missing entity is reported locally. The node reports any other wrong number of keys.
            ensure!(!self.keys.is_empty(), "`{view}` needs an entity; add {}=VALUE", join_keys.join("=VALUE "));
            return Ok(());
        }

        let names_match = join_keys.iter().all(|name| self.keys.iter().any(|key| key.name == *name));
        if names_match {
            self.keys.sort_by_key(|key| join_keys.iter().position(|name| *name == key.name));
        } else {
            let listed = join_keys.join(", ");
            remark!("warning: `{view}` has the join keys {listed}; the values are taken in this order");
            for (key, name) in self.keys.iter_mut().zip(join_keys) {
                key.name.clone_from(name);
            }
        }
        Ok(())
    }

    /// Builds the request. A whole view is requested with positional keys, which nodes of every release accept. Other
    /// reads name their keys.
    pub(super) fn request(&self) -> GetFeaturesRequest {
        let mut request = GetFeaturesRequest::default();
        match &self.names {
            RequestedNames::View(view) => request.views = vec![(*view).to_owned()],
            RequestedNames::Service(service) => request.service = (*service).to_owned(),
            RequestedNames::Features(features) => request.features.clone_from(features),
        }

        if self.view().is_some() {
            let parts = self.keys.iter().map(|key| key.value.to_owned()).collect();
            request.entities = vec![EntityKey { parts, as_of_micros: None }];
        } else {
            let column = |key: &KeyArgument<'_>| KeyColumn {
                name: key.name.clone(),
                values: vec![key.value.to_owned()],
                nulls: Vec::new(),
            };
            request.keys = self.keys.iter().map(column).collect();
        }
        request
    }
}

fn join_keys<'d>(description: &'d Description, name: &str) -> Option<&'d [String]> {
    let stored = description.views.iter().find(|view| view.name == name).map(|view| &*view.join_keys);
    stored.or_else(|| description.joined_views.iter().find(|view| view.name == name).map(|view| &*view.join_keys))
}
