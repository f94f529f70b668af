"""Column types of a Kafka source. Feast does not define the form of `schema_json`, so three common ones are read."""

import json
import re
from typing import Any

FRACTION = "fraction"
"""The type of a column whose digits after the point the user must name."""

_TYPE_GROUPS = {
    "string varchar char": "text",
    "boolean bool": "bool",
    "byte short int integer long tinyint smallint bigint int32 int64": "int",
    "float double real number float32 float64": FRACTION,
}
_TYPES = {name: result for names, result in _TYPE_GROUPS.items() for name in names.split()}


def column_types(schema: str) -> dict[str, str]:
    """Type names by column, from Spark's DDL, a JSON schema, or the JSON of Spark or Avro."""
    try:
        document = json.loads(schema)
    except ValueError:
        # The members of a struct are not columns.
        while (flatter := re.sub(r"<[^<>]*>", "", schema)) != schema:
            schema = flatter
        return dict(re.findall(r"(?:^|,)\s*`?(\w+)`?[\s:]+(\w+(?:\([\d, ]+\))?)", schema))
    match document:
        case {"properties": dict(properties)}:
            return {name: _type_name(column) for name, column in properties.items()}
        case {"fields": list(fields)}:
            return {column["name"]: _type_name(column) for column in fields}
        case _:
            return {}


def field_type(name: str) -> str | None:
    """The type in definitions, `FRACTION`, or None if there is no such type."""
    if match := re.fullmatch(r"decimal\( *\d+ *, *(\d+) *\)", name.lower()):
        return f"decimal({match[1]})"
    return _TYPES.get(name.lower().partition("(")[0])


def _type_name(column: Any) -> str:
    match column:
        case {"type": str(name) | ["null", str(name)] | [str(name), "null"]}:
            return name
        case _:
            return "unknown"
