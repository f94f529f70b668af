"""The data source that marks a Feast view as computed by featuregrid."""

from collections.abc import Callable, Iterable

from feast import RepoConfig, ValueType
from feast.data_source import DataSource
from feast.protos.feast.core.DataSource_pb2 import DataSource as DataSourceProto


class FeatureGridSource(DataSource):
    """A Feast view with this source is the grid's view of the same name."""

    def __init__(self, name: str = "featuregrid") -> None:
        super().__init__(name=name, timestamp_field="event_timestamp")

    def source_type(self) -> DataSourceProto.SourceType.ValueType:
        return DataSourceProto.CUSTOM_SOURCE

    @staticmethod
    def from_proto(data_source: DataSourceProto) -> "FeatureGridSource":
        return FeatureGridSource(data_source.name)

    def _to_proto_impl(self) -> DataSourceProto:
        return DataSourceProto(
            name=self.name,
            type=self.source_type(),
            data_source_class_type="featuregrid.feast.FeatureGridSource",
            timestamp_field=self.timestamp_field,
            custom_options=DataSourceProto.CustomSourceOptions(),
        )

    def validate(self, config: RepoConfig) -> None:
        """The source has no settings that could be wrong."""

    def get_table_column_names_and_types(self, config: RepoConfig) -> Iterable[tuple[str, str]]:
        """There is no table from which Feast could infer fields, so views declare their schema."""
        return []

    @staticmethod
    def source_datatype_to_feast_value_type() -> Callable[[str], ValueType]:
        return lambda name: ValueType[name]


# Feast stores the module of the class in its registry, where the public name must stand.
FeatureGridSource.__module__ = "featuregrid.feast"
