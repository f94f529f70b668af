"""Names and types of a view's results, from its definition.

A column without a value has no type in a reply. The rules are those of `Operator::result_type` in
protocol/src/plan/operator.rs, and tests/test_operators.py compares the two.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any, Literal


@dataclass(frozen=True)
class ResultType:
    """Only the program infers types of expressions and untyped fields, so these are `number` or `unknown`."""

    item: Literal["int", "decimal", "float", "bool", "text", "timestamp", "number", "unknown"]
    shape: Literal["scalar", "list", "counts"] = "scalar"
    scale: int = 0


_OPERATOR_GROUPS = {
    "count distinct_count anomaly_count": ResultType("int"),
    "any all": ResultType("bool"),
    "time_since_first time_since_last": ResultType("decimal", scale=6),
    "mean variance variance_sample stddev stddev_sample inter_arrival_mean rate": ResultType("float"),
    "decayed_count decayed_sum decayed_mean decayed_variance decayed_stddev": ResultType("float"),
    "mode_share entropy anomaly_rate": ResultType("float"),
    "top_k_share": ResultType("float", "list"),
    "sum min max percentile median": ResultType("number"),
    "first last mode min_by max_by": ResultType("unknown"),
    "first_n last_n last_n_distinct top_k": ResultType("unknown", "list"),
    "histogram": ResultType("unknown", "counts"),
}
OPERATORS = {name: result for names, result in _OPERATOR_GROUPS.items() for name in names.split()}
_WINDOW_KINDS = ("rolling", "tumbling", "hopping", "series", "calendar", "session", "last")


def view_results(view: Mapping[str, Any], fields: Mapping[str, Any]) -> dict[str, ResultType]:
    results: dict[str, ResultType] = {}
    for name, feature in view["features"].items():
        results |= dict.fromkeys(_result_names(name, feature), _result_type(feature, fields))
    return results | dict.fromkeys(view.get("derived", ()), ResultType("number"))


def _result_type(feature: Mapping[str, Any], fields: Mapping[str, Any]) -> ResultType:
    operator = next((key for key in feature if key in OPERATORS), None)
    if operator is None:
        return ResultType("unknown")
    result = OPERATORS[operator]
    field = fields.get(feature[operator])
    if result.item not in ("number", "unknown") or not isinstance(field, dict):
        return result
    item, _, scale = field.get("type", "").rstrip(")").partition("(")
    return replace(result, item=item, scale=int(scale or 0)) if item in ("int", "decimal", "bool", "text") else result


def _result_names(name: str, feature: Mapping[str, Any]) -> Iterator[str]:
    for written in feature.get("windows") or [feature.get("window", "lifetime")]:
        window = _window_map(written) if isinstance(written, str) else written
        stem = f"{name}_{_suffix(window)}" if "windows" in feature else name
        if "series" in window:
            yield from (f"{stem}_{number + 1}" for number in range(int(window["count"])))
        else:
            yield stem


def _window_map(short_form: str) -> dict[str, str]:
    """The keys of the map form on which names depend."""
    kind, *words = short_form.split()
    if not words:
        return {"rolling": kind}
    if kind == "series":
        return {kind: words[0], "count": words[-1]}
    return {kind: words[0], "which": "last" if "last" in words else "current"}


def _suffix(window: Mapping[str, str]) -> str:
    kind = next((kind for kind in _WINDOW_KINDS if kind in window), "rolling")
    if kind in ("rolling", "series"):
        return window[kind]
    prefix = "last_" if window.get("which") == "last" else ""
    return f"{prefix}{kind}_{window[kind]}"
