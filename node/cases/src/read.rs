//! A feature read in a test case: its time, join keys, request values and expected results.

use std::collections::BTreeSet;

use featuregrid_files::input::cell::TableCell;
use featuregrid_protocol::diagnostics::location::TextLocation;
use featuregrid_protocol::limits::KEY_PART_BYTES_MAX;
use featuregrid_protocol::plan::{Plan, ViewPlan};
use featuregrid_protocol::request::{self, RawRequestValue, TypedRequestColumns};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::yaml::YamlNode;

use crate::document::{CaseEntry, CaseMistake, by_keys, cell, entries, entries_of};
use crate::expectation::{ExpectedPart, ViewExpectation};

pub(crate) struct CaseRead<'y> {
    pub(crate) at: TextLocation,
    pub(crate) as_of: Timestamp,
    keys: Vec<CaseEntry<'y>>,
    request: Vec<CaseEntry<'y>>,
    pub(crate) expected: Vec<ViewExpectation<'y>>,
}

impl<'y> CaseRead<'y> {
    pub(crate) fn parse(plan: &Plan, node: &'y YamlNode) -> Result<Self, CaseMistake> {
        let at = node.at;
        let [as_of, keys, request, expect, status] =
            by_keys(entries(node)?, "key of a read", ["as_of", "keys", "request", "expect", "status"])?;
        let no_time = || CaseMistake::new(at, "the read has no time; add, for example, `as_of: 2026-01-01T12:00:00Z`");
        let as_of = as_of.ok_or_else(no_time)?.time()?;

        let mut expected = Vec::new();
        for (section, part) in [(expect, ExpectedPart::Value), (status, ExpectedPart::Status)] {
            for view in entries_of(section)? {
                expected.push(ViewExpectation::parse(plan, view, part)?);
            }
        }
        if expected.is_empty() {
            let advice = "add `expect: { VIEW: { FEATURE: VALUE } }`, or `expect: { VIEW: }` for --update to fill in";
            return Err(CaseMistake::new(at, format!("the read has no expected values; {advice}")));
        }

        let read = Self { at, as_of, keys: entries_of(keys)?, request: entries_of(request)?, expected };
        read.check_names(plan)?;
        Ok(read)
    }

    /// Rejects unknown join keys and request values. A misspelt request value would otherwise be silently null.
    fn check_names(&self, plan: &Plan) -> Result<(), CaseMistake> {
        let views = self.expected.iter().map(|expected| plan.reads().readable(expected.view));
        let keys = distinct(views.clone().flat_map(|view| view.join_keys()));
        for key in &self.keys {
            key.position_in("join key of the views of this read", &keys)?;
        }

        let fields = views.flat_map(|view| view.request());
        // A request may send a list of records, whose members are declared as separate fields. `field.records` is then
        // the name of the list, which is accepted besides the field's own name.
        let declared =
            distinct(fields.flat_map(|field| field.records.as_deref().into_iter().chain([field.name.as_str()])));
        for value in &self.request {
            value.position_in("request value of the views of this read", &declared)?;
        }
        Ok(())
    }

    /// The encoded key of the entity to read from `view`.
    pub(crate) fn key(&self, plan: &Plan, view: &ViewPlan) -> Result<Vec<u8>, CaseMistake> {
        let mut parts = Vec::new();
        for (name, _) in &view.keys {
            let missing = || CaseMistake::new(self.at, format!("add `{name}` to `keys`; `{}` needs it", view.name));
            let entry = self.keys.iter().find(|key| key.name == name).ok_or_else(missing)?;
            let text = entry.text()?;
            if text.len() > KEY_PART_BYTES_MAX {
                return Err(entry.mistake(format!("the key exceeds the limit of {KEY_PART_BYTES_MAX} bytes")));
            }

            // A number must become the same key text as it does in the source's events.
            let is_number = matches!(cell(entry.value), TableCell::Number(_));
            parts.push(if is_number { plan.source_of(view).reading.number_key(text) } else { text.into() });
        }
        Ok(plan.key_encoder().encode_read_key(view, parts.iter().map(AsRef::as_ref)))
    }

    /// The typed request values for the readable view with index `view`.
    pub(crate) fn request_values(&self, plan: &Plan, view: usize) -> Result<TypedRequestColumns, CaseMistake> {
        let sent = |name: &str| -> Option<RawRequestValue<'_>> {
            Some(cell(self.request.iter().find(|value| value.name == name)?.value).into())
        };
        let at = self.request.first().map_or(self.at, |first| first.at);
        request::of_row(plan, view, sent).map_err(|error| CaseMistake::new(at, error))
    }
}

fn distinct<'n>(names: impl Iterator<Item = &'n str>) -> Vec<&'n str> {
    BTreeSet::from_iter(names).into_iter().collect()
}
