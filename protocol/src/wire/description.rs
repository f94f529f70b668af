//! Describes a plan to clients, so that none of them needs to interpret definitions.

use serde::ser::{Serialize, SerializeStruct, Serializer};

use super::v1::data_type::{Kind, Shape};
use super::v1::{
    DataType, Description, JoinDescription, JoinedViewDescription, LookupDescription, Metadata, NamedMetadata,
    ServiceDescription, SourceDescription, SourceField, TypedName, ViewDescription,
};
use crate::expression::ValueType;
use crate::plan::{
    DeclaredMetadata, FieldPlan, JoinPlan, JoinedViewPlan, ObjectKind, PathStep, Plan, PushReturns, ReadableView,
    RecordPart, RequestValue, ResultType, ServicePlan, SourcePlan, ViewPlan,
};

impl From<&Plan> for Description {
    fn from(plan: &Plan) -> Self {
        // Clients look sources up by name. During a replacement two sources have the same name, and served values
        // depend only on the one that is in force.
        let is_shadowed = |source: &SourcePlan| {
            source.past.is_pending
                && plan.sources.iter().any(|other| other.name == source.name && !other.past.is_pending)
        };
        let sources = plan.sources.followed().filter(|(_, source)| !is_shadowed(source));
        Self {
            project: plan.project.clone(),
            sources: sources.map(|(id, source)| describe_source(plan, id.0.into(), source)).collect(),
            views: plan.views.iter().map(|view| describe_view(plan, view)).collect(),
            joined_views: plan.joined_views.iter().map(|view| describe_joined_view(plan, view)).collect(),
            services: plan.services.iter().map(|service| describe_service(plan, service)).collect(),
            entities: describe_named(plan, ObjectKind::Entity),
            sinks: describe_named(plan, ObjectKind::Sink),
        }
    }
}

impl From<&DeclaredMetadata> for Metadata {
    fn from(declared: &DeclaredMetadata) -> Self {
        let DeclaredMetadata { description, owner, tags, is_protected, deprecated } = declared.clone();
        Self { description, owner, tags, is_protected, deprecated }
    }
}

fn describe_named(plan: &Plan, kind: ObjectKind) -> Vec<NamedMetadata> {
    let objects = plan.metadata.of_kind(kind).iter();
    objects.map(|(name, object)| NamedMetadata { name: name.clone(), metadata: Some((&object.own).into()) }).collect()
}

/// The metadata of one output of a view, which inherits the view's owner unless it has its own.
fn result_metadata(plan: &Plan, view: &str, result: &str) -> Option<Metadata> {
    let mut metadata = plan.metadata.of_result(view, result).map(Metadata::from).unwrap_or_default();
    if metadata.owner.is_empty() {
        plan.metadata.owner(ObjectKind::View, view).clone_into(&mut metadata.owner);
    }
    (metadata != Metadata::default()).then_some(metadata)
}

fn describe_source(plan: &Plan, id: u32, source: &SourcePlan) -> SourceDescription {
    // A derived source adds looked-up values (`inputs`) to the events of a parent source.
    let derived = source.derived();
    let record_fields = &source.fields[..source.record_fields()];
    let looked_up = derived.iter().flat_map(|derived| &derived.inputs).map(|input| &source.fields[input.slot]);
    // A pending source is not in the definitions in force, so the views that it looks up may not exist.
    let lookups = match derived {
        Some(derived) if !source.past.is_pending => derived.lookups.as_slice(),
        _ => &[],
    };

    SourceDescription {
        id,
        name: source.name.clone(),
        fields: record_fields.iter().chain(looked_up).map(describe_field).collect(),
        event_timestamp: Some(describe_field(&source.event_timestamp)),
        event_id: source.event_id.as_ref().map(describe_field),
        is_table: source.is_table(),
        push_returns_all: source.push.returns == PushReturns::All,
        row_key: source.row_key().iter().flat_map(|key| &key.parts).map(|(name, _)| name.clone()).collect(),
        metadata: plan.metadata.of(ObjectKind::Source, &source.name).map(Into::into),
        parent: derived.map(|derived| derived.parent_name.clone()).unwrap_or_default(),
        lookups: lookups
            .iter()
            .map(|lookup| LookupDescription { name: lookup.name.clone(), view: lookup.view.clone() })
            .collect(),
    }
}

fn describe_field(field: &FieldPlan) -> SourceField {
    let FieldPlan { name, from, path, rules, .. } = field;
    let steps = path.iter().map(|step| match step {
        PathStep::Name(name) => name.clone(),
        PathStep::Index(index) => index.to_string(),
    });
    SourceField {
        name: name.clone(),
        path: if *from == RecordPart::Payload { steps.collect() } else { Vec::new() },
        has_format: rules.unit.is_some() || rules.zone.is_some() || rules.pattern.is_some() || rules.encoding.is_some(),
    }
}

fn describe_view(plan: &Plan, view: &ViewPlan) -> ViewDescription {
    ViewDescription {
        name: view.name.clone(),
        source: plan.source_of(view).name.clone(),
        entity: view.entity.clone(),
        join_keys: view.keys.iter().map(|(name, _)| name.clone()).collect(),
        features: describe_results(plan, ReadableView::Stored(view)),
        request: describe_request(&view.request),
        metadata: plan.metadata.of(ObjectKind::View, &view.name).map(Into::into),
        has_filter: view.filter.is_some(),
    }
}

fn describe_joined_view(plan: &Plan, view: &JoinedViewPlan) -> JoinedViewDescription {
    let describe = |join: &JoinPlan| JoinDescription {
        name: join.name.clone(),
        view: plan.views[join.view].name.clone(),
        read: plan.reads().read_name(join.read),
    };
    JoinedViewDescription {
        name: view.name.clone(),
        joins: view.joins.iter().map(describe).collect(),
        join_keys: view.keys.clone(),
        features: describe_results(plan, ReadableView::Joined(view)),
        request: describe_request(&view.request),
        metadata: plan.metadata.of(ObjectKind::View, &view.name).map(Into::into),
    }
}

fn describe_results(plan: &Plan, view: ReadableView<'_>) -> Vec<TypedName> {
    view.results()
        .enumerate()
        .map(|(result, name)| TypedName {
            metadata: result_metadata(plan, view.name(), name),
            ..typed(name, view.result_type(result), view.sequence_of(result))
        })
        .collect()
}

fn describe_request(values: &[RequestValue]) -> Vec<TypedName> {
    values.iter().map(|value| typed(&value.name, value.kind.into(), value.records.as_deref())).collect()
}

/// `sequence` names the list of records, if any, of which this value is one field.
fn typed(name: &str, of: ResultType, sequence: Option<&str>) -> TypedName {
    TypedName {
        name: name.to_owned(),
        r#type: Some(of.into()),
        sequence: sequence.unwrap_or_default().to_owned(),
        metadata: None,
    }
}

fn describe_service(plan: &Plan, service: &ServicePlan) -> ServiceDescription {
    let features = service.results.iter().map(|result| plan.reads().feature_reference(*result));
    let metadata = plan.metadata.of(ObjectKind::Service, &service.name).map(Into::into);
    ServiceDescription { name: service.name.clone(), features: features.collect(), metadata }
}

impl From<ResultType> for DataType {
    fn from(result: ResultType) -> Self {
        let (shape, dimension) = match result {
            ResultType::Scalar(_) => (Shape::Scalar, 0),
            ResultType::List(_) => (Shape::List, 0),
            ResultType::Counts(_) => (Shape::Counts, 0),
            ResultType::Vector(dimension) => (Shape::List, dimension.into()),
        };
        let item = result.item();
        let kind = match item {
            ValueType::Bool => Kind::Bool,
            ValueType::Int => Kind::Int,
            ValueType::Decimal(_) => Kind::Decimal,
            ValueType::Float => Kind::Float,
            ValueType::Text => Kind::Text,
            ValueType::Timestamp => Kind::Timestamp,
        };
        let max_length = if let ResultType::List(list) = result { list.max.into() } else { 0 };
        Self {
            kind: kind.into(),
            shape: shape.into(),
            scale: item.scale().unwrap_or_default().into(),
            dimension,
            max_length,
        }
    }
}

/// Writes enums by name, as protobuf's JSON mapping does. The other messages of a description derive their form.
impl Serialize for DataType {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // At most one of the optional fields is set: `dimension` for a vector, or `max_length` for a list.
        let mut fields =
            serializer.serialize_struct("DataType", 3 + usize::from(self.dimension > 0 || self.max_length > 0))?;
        fields.serialize_field("kind", self.kind().as_str_name())?;
        fields.serialize_field("shape", self.shape().as_str_name())?;
        fields.serialize_field("scale", &self.scale)?;
        if self.dimension > 0 {
            fields.serialize_field("dimension", &self.dimension)?;
        }
        if self.max_length > 0 {
            fields.serialize_field("max_length", &self.max_length)?;
        }
        fields.end()
    }
}
