"""The paths besides the clients on which a row of a generated service becomes a feature vector.

Each returns a cell for each VIEW:FEATURE, in the order of its output. A status or flags that a path lacks are None.
"""

import json
import queue
import urllib.request
from collections import defaultdict
from datetime import datetime
from decimal import Decimal
from typing import NamedTuple

import mock_http
from client_drivers import Cell
from generated_services import FIELD_TYPES, SHARED_DEFINITIONS, TABLE_ROWS
from servers import DEADLINE, PATIENCE_SECONDS, READ_DEADLINE_SECONDS, featuregrid, json_lines


class ReadRow(NamedTuple):
    keys: dict
    request: dict
    as_of: datetime


def by_full_name(service, values, statuses=None, flags=None):
    """Converts output with short names. An unexpected name stays, and so fails the comparison."""
    full_names = {feature.name: feature.full_name for feature in service.features}
    return {
        full_names.get(name, name): Cell(
            value, None if statuses is None else statuses.get(name), None if flags is None else flags.get(name, [])
        )
        for name, value in values.items()
    }


def of_json_line(service, line):
    return by_full_name(service, line["features"], line["status"], line.get("flags", {}))


def request_flags(request):
    """The command line cannot send a null, but an omitted value is null too."""
    return [f"--request={name}={value}" for name, value in request.items() if value is not None]


def get_arguments(service, row):
    keys = [f"{name}={key}" for name, key in row.keys.items()]
    return ["get", "--service", service.name, "--as-of", row.as_of.isoformat(), *request_flags(row.request), *keys]


def command_get(node, service, row):
    return of_json_line(service, node.json(*get_arguments(service, row))[0])


def rust_get(node, service, row):
    lines = node.json(*get_arguments(service, row), "--rust-client")
    return {line["name"]: Cell(json.loads(line["value"]), line["status"], line["flags"]) for line in lines}


def command_push(node, service, event, payload, all_features):
    """Returns the vectors before and after the event."""
    options = ["--service", service.name, *request_flags(event.sent), *(["--all-features"] if all_features else [])]
    (report,) = node.json("push", event.source, json.dumps(payload), *options, *DEADLINE)
    return [by_full_name(service, report[it], report["status"][it], report["flags"][it]) for it in ("before", "after")]


def feast_columns(row):
    values = row.keys | row.request
    return {name: [str(value) if isinstance(value, Decimal) else value] for name, value in values.items()}


def feast_http(node, service, row):
    """Also returns the missing request values."""
    body = {"feature_service": service.name, "entities": feast_columns(row), "full_feature_names": True}
    url = f"http://{node.feast}/get-online-features?flags=true"
    request = urllib.request.Request(url, json.dumps(body).encode(), {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, timeout=READ_DEADLINE_SECONDS) as reply:
        headers, answer = reply.headers, json.load(reply)
    cells = {
        name.replace("__", ":"): Cell(result["values"][0], None, result["flags"][0])
        for name, result in zip(answer["metadata"]["feature_names"], answer["results"], strict=True)
        if name not in body["entities"]
    }
    assert names_in(headers, "featuregrid-flags") == sorted({flag for cell in cells.values() for flag in cell.flags})
    return cells, names_in(headers, "featuregrid-missing-request-values")


def names_in(headers, name):
    return sorted(headers.get(name, "").replace(",", " ").split())


def feast_plugin(driver, service, row):
    values = driver.call("read", service=service.name, entities=feast_columns(row))["values"]
    return {name.replace("__", ":"): Cell(value, None, None) for name, (value,) in values.items() if "__" in name}


class SinkReceiver:
    """The endpoint of all sinks."""

    def __init__(self, servers):
        self.records = queue.Queue()
        self.url = mock_http.serve(servers, self._answer)

    def _answer(self, _, body):
        self.records.put(json.loads(body))
        return 200, {}, b""

    def vector(self, node, service, event):
        """Waits for the record of the event, and discards earlier ones."""
        try:
            while (record := self.records.get(timeout=PATIENCE_SECONDS))["id"] != event.fields["id"]:
                pass
        except queue.Empty:
            raise AssertionError(f"no record of {event}:\n{node.command('sinks', check=False).stdout}") from None
        others = (*FIELD_TYPES, "seen", "event_timestamp")
        return by_full_name(service, {name: value for name, value in record.items() if name not in others})


class EventFiles:
    """The definitions of one service, its events and its table as files, for `eval` and `training-set`."""

    def __init__(self, servers, service, payloads):
        """`payloads` has pairs of a source and a payload."""
        self.servers = servers
        self.service = service
        by_source = defaultdict(list, {service.table: TABLE_ROWS})
        for source, payload in payloads:
            by_source[source].append(payload)
        parts = (SHARED_DEFINITIONS, service.definitions)
        self.arguments = [servers.write("definitions.yaml", json.dumps(part)) for part in parts]
        self.arguments += ["--service", service.name]
        for source, events in by_source.items():
            self.arguments += ["--events", f"{source}={servers.write_lines('events.jsonl', events)}"]

    def evaluate(self, rows):
        return self._vectors(featuregrid("eval", *self.arguments, "--spine", self._spine(rows)).stdout)

    def training_set(self, rows):
        output = self.servers.path("training.jsonl")
        featuregrid("training-set", *self.arguments, "--spine", self._spine(rows), "--known=as-happened", "-o", output)
        return self._vectors(output.read_text())

    def _spine(self, rows):
        lines = (json.dumps(row.keys | row.request | {"as_of": row.as_of.isoformat()}, default=str) for row in rows)
        return self.servers.write("spine.jsonl", "".join(f"{line}\n" for line in lines))

    def _vectors(self, text):
        return [of_json_line(self.service, line) for line in json_lines(text)]


def training_set_from_store(package, client, store, service, spine):
    """`spine` has the rows of `spine()`, whose tokens reproduce their reads."""
    rows = package.training_set(client, store, spine, service=service.name, decimals="exact", wait=PATIENCE_SECONDS)
    vectors = []
    for given, row in zip(spine, rows, strict=True):
        added = {name: value for name, value in row.items() if name not in given and name != "flags"}
        values = {name: value for name, value in added.items() if not name.endswith("__status")}
        statuses = {name: added[f"{name}__status"] for name in values}
        vectors.append(by_full_name(service, values, statuses, json.loads(row["flags"] or "{}")))
    return vectors
