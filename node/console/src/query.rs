//! The parameters of a page, and relative links to other pages.

use std::collections::HashMap;
use std::str::FromStr;

use featuregrid_protocol::time::Timestamp;
use url::form_urlencoded;

use crate::error::PageError;

/// The query parameters of a page. Empty values are dropped, because forms also send the fields that were left empty.
#[derive(Clone, Debug, Default)]
pub(crate) struct PageQuery(Vec<(String, String)>);

impl PageQuery {
    pub(crate) fn parse(text: &str) -> Self {
        Self(form_urlencoded::parse(text.as_bytes()).into_owned().filter(|(_, value)| !value.is_empty()).collect())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub(crate) fn require(&self, name: &str) -> Result<&str, PageError> {
        self.get(name).ok_or_else(|| PageError::bad_input(format!("the URL is missing the parameter `{name}`")))
    }

    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, PageError> {
        let invalid = |text| PageError::bad_input(format!("`{name}` must be a whole number, but is `{text}`"));
        self.get(name).map(|text| text.parse().map_err(|_| invalid(text))).transpose()
    }

    pub(crate) fn time_micros(&self, name: &str) -> Result<Option<i64>, PageError> {
        let Some(text) = self.get(name) else { return Ok(None) };
        let time = Timestamp::parse(text).map_err(|error| PageError::bad_input(format!("`{name}`: {error}")))?;
        Ok(Some(time.0))
    }

    /// The parameters whose names begin with `prefix`, keyed by the rest of the name.
    pub(crate) fn prefixed(&self, prefix: &str) -> HashMap<String, String> {
        self.0.iter().filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.to_owned(), value.clone()))).collect()
    }

    /// Replaces a parameter. An empty value removes it.
    pub(crate) fn with(&self, name: &str, value: &str) -> Self {
        let mut parameters: Vec<_> = self.0.iter().filter(|(key, _)| key != name).cloned().collect();
        if !value.is_empty() {
            parameters.push((name.to_owned(), value.to_owned()));
        }
        Self(parameters)
    }

    /// The link to a page with these parameters. An empty `page` is the current one.
    pub(crate) fn link(&self, page: &str) -> String {
        format!("{page}?{}", form_urlencoded::Serializer::new(String::new()).extend_pairs(&self.0).finish())
    }
}

pub(crate) fn link(page: &str, parameters: &[(&str, &str)]) -> String {
    parameters.iter().fold(PageQuery::default(), |query, (name, value)| query.with(name, value)).link(page)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_returns_its_parameters() {
        let key = "a&b=c #\u{202e}+";
        let link = link("entity", &[("key.user_id", key), ("as_of", "")]);
        let query = PageQuery::parse(link.strip_prefix("entity?").unwrap());
        assert_eq!(query.prefixed("key.")["user_id"], key);
        assert_eq!(query.get("as_of"), None);
    }
}
