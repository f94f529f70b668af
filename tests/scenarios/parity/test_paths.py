"""A property test: for generated services, the same row gives the same feature vector on every path."""

import json
import os
import re
from collections import Counter
from datetime import UTC, datetime
from decimal import Decimal

import pytest

import vector_paths
from client_drivers import MICROSECOND, Driver
from generated_services import SHARED_DEFINITIONS, TABLE_ROWS, GeneratedService
from servers import PATIENCE_SECONDS, ROOT
from vector_clients import cells_of_row, flag_bits
from vector_paths import EventFiles, ReadRow, SinkReceiver

SEEDS_PER_NODE = 10
SOAK_SEEDS = 200
EARLIER_EVENTS = 6
PUSHERS = ["python", "go", "java", "command"]
PATHS = {
    *(f"{client} {call}" for client in PUSHERS for call in ("get", "push")),
    *("rust get", "Feast HTTP", "Feast plugin", "sink", "eval", "training from files", "training from the store"),
}


def seed_groups():
    if chosen := os.environ.get("PARITY_SEEDS"):
        return [range(*map(int, chosen.split("..")))]
    soak = [range(start, start + SEEDS_PER_NODE) for start in range(0, SOAK_SEEDS, SEEDS_PER_NODE)]
    return [pytest.param(range(4), marks=pytest.mark.quick), *(pytest.param(it, marks=pytest.mark.soak) for it in soak)]


@pytest.fixture(scope="module")
def feast():
    with Driver([ROOT / "tests/servers/peers/run", "python", "feast_driver"]) as driver:
        yield driver


class Deployment:
    """One node with several services, and all paths to it."""

    def __init__(self, servers, package, connect, feast, services):
        self.servers, self.package, self.feast = servers, package, feast
        self.sink = SinkReceiver(servers)
        self.store = f"file://{servers.path('store')}"
        (folder := servers.path("definitions")).mkdir()
        for number, part in enumerate([SHARED_DEFINITIONS, *(service.definitions for service in services)]):
            (folder / f"{number}.yaml").write_text(json.dumps(part, indent=1))
        settings = servers.write("node.yaml", json.dumps({"connections": {"web": {"url": self.sink.url}}}))
        flags = ["--definitions", folder, "--config", settings, "--store", self.store, "--ranges", 2]
        self.node = servers.node(*flags).ready()

        self.clients = connect(self.node)
        self.python = self.clients["python"].client
        for service in services:
            for row in TABLE_ROWS:
                self.python.push(service.table, row)
        self.declared = list(self.python.describe().features)
        logged = feast.call("connect", addresses=[self.node.address])["warnings"]
        reordered = {service.name for service in services if service.names != self.order_in_feast(service.names)}
        assert set(re.findall(r"service `(\w+)` in another order", "".join(logged))) == reordered
        for service in services:
            self.python.sync_table(service.table, timeout=PATIENCE_SECONDS)

    def order_in_feast(self, names):
        """By view, and in each view's own order, as in all releases. The plugin warns if the service has another."""
        views = [name.split(":")[0] for name in names]
        return sorted(names, key=lambda name: (views.index(name.split(":")[0]), self.declared.index(name)))


class ServiceCheck:
    """Pushes the events of one service, and compares each path with Python's `get`."""

    def __init__(self, deployment, service, seen):
        self.deployment, self.service, self.seen = deployment, service, seen
        self.payloads = []
        self.rows, self.spine, self.expected = [], [], []

    def run(self):
        for _ in range(EARLIER_EVENTS):
            event = self.service.next_event()
            self.deployment.python.push(event.source, self.record(event)[0])
        for pusher in PUSHERS:
            event = self.service.next_event()
            # The command line cannot send a null.
            while pusher == "command" and None in event.sent.values():
                event = self.service.next_event()
            self.check_event(event, pusher)
        self.check_training()

    def record(self, event):
        """Returns the payload and the time of an event that happens now."""
        time = datetime.now(UTC)
        payload = event.fields | {"ts": time.isoformat()}
        self.payloads.append((event.source, payload))
        return payload, time

    def check_event(self, event, pusher):
        deployment, service = self.deployment, self.service
        payload, time = self.record(event)
        keys, request = service.keys_of(event), service.request_of(event)
        missing = sorted(set(service.request) - keys.keys() - request.keys())

        all_features = service.version == 1
        if pusher == "command":
            pushed = vector_paths.command_push(deployment.node, service, event, payload, all_features)
        else:
            pushed = deployment.clients[pusher].push(event.source, payload, service.name, event.sent, all_features)
            named = sorted([*missing, *service.unusable_fields(event)])
            assert (pushed.omitted_views, pushed.missing_request_values) == ([], named), f"{pusher} push of {event}"

        before, after = ReadRow(keys, request, time), ReadRow(keys, request, time + MICROSECOND)
        self.compare(f"{pusher} push", pushed[0], self.read_expected(before), event)
        self.compare(f"{pusher} push", pushed[1], expected := self.read_expected(after), event)

        for language, client in deployment.clients.items():
            reading = client.read(service.name, *after)
            self.compare(f"{language} get", reading.cells, expected, after)
            assert reading.missing_request_values == missing, f"{language} get of {after}"
            assert reading.flag_matrix == [flag_bits(cell.flags) for cell in expected.values()], language
        if None not in keys.values():
            self.compare("command get", vector_paths.command_get(deployment.node, service, after), expected, after)
            self.compare("rust get", vector_paths.rust_get(deployment.node, service, after), expected, after)

        # Feast reads the present, which has no later event. Its HTTP API has null in place of an empty list.
        in_http = {name: it._replace(value=None) if it.value == [] else it for name, it in expected.items()}
        cells, named = vector_paths.feast_http(deployment.node, service, after)
        self.compare("Feast HTTP", cells, in_http, after)
        assert named == missing, f"Feast HTTP of {after}"
        self.compare("Feast plugin", vector_paths.feast_plugin(deployment.feast, service, after), expected, after)
        if not event.sent:
            self.compare("sink", deployment.sink.vector(deployment.node, service, event), expected, event)

    def read_expected(self, row):
        """Reads with Python, checks what the generator knows about the result, and keeps the row for training."""
        service = self.service
        result = self.deployment.python.get(
            service=service.name, entities=row.keys, request=row.request, as_of=row.as_of
        )
        cells = cells_of_row(result)
        assert (list(result), list(cells)) == ([it.name for it in service.features], service.names)
        for feature in service.features:
            cell = cells[feature.full_name]
            if not feature.has_keys_in(row.keys):
                assert cell.status == "NOT_FOUND", f"{feature} of {row}"
                self.seen["null key"] += 1
            elif feature.flags_of and cell.status != "NOT_FOUND":
                assert (cell.value, cell.flags) == (flag_bits(cells[feature.flags_of].flags), []), f"{feature} of {row}"
                self.seen["flag"] += cell.value != 0
            elif feature.name.startswith("sent_"):
                given = (row.keys | row.request)[feature.request]
                assert cell.value == (given and Decimal(given)), f"{feature} of {row}"
                self.seen["request value"] += 1
            self.seen["long text"] += isinstance(cell.value, str) and len(cell.value.encode()) > 128

        self.rows.append(row)
        self.spine += result.spine()
        self.expected.append(cells)
        return cells

    def check_training(self):
        deployment = self.deployment
        files = EventFiles(deployment.servers, self.service, self.payloads)
        from_store = vector_paths.training_set_from_store(
            deployment.package, deployment.python, deployment.store, self.service, self.spine
        )
        vectors = zip(files.evaluate(self.rows), files.training_set(self.rows), from_store, strict=True)
        for row, expected, (evaluated, of_files, of_store) in zip(self.rows, self.expected, vectors, strict=True):
            self.compare("training from the store", of_store, expected, row)
            self.compare("eval", evaluated, expected, row)
            self.compare("training from files", of_files, expected, row)

    def compare(self, path, found, expected, subject):
        where = re.sub(r"(.)\1{20,}", r"\1...", f"{self.service.name}, {path}, {subject}")
        order = self.deployment.order_in_feast(expected) if path == "Feast plugin" else list(expected)
        assert list(found) == order, where
        for name, cell in found.items():
            wanted = expected[name]
            # A sink writes decimals as text.
            is_digits = path == "sink" and isinstance(wanted.value, Decimal) and cell.value is not None
            assert comparable(Decimal(cell.value) if is_digits else cell.value) == comparable(wanted.value), (
                name,
                where,
            )
            assert cell.status in (None, wanted.status), (name, where)
            assert cell.flags in (None, wanted.flags), (name, where)
        self.seen[path] += 1


def comparable(value):
    """JSON does not tell the types of numbers. The generated decimals are short enough for doubles to distinguish."""
    is_number = isinstance(value, int | float | Decimal) and not isinstance(value, bool)
    return repr(float(value) if is_number else value)


# Training sets warn about the invalid numbers and null keys in the events.
@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("seeds", seed_groups(), ids=lambda seeds: f"{seeds.start}..{seeds.stop}")
def test_row_gives_the_same_vector_on_every_path(servers, package, feast, connect, report, seeds):
    services = [GeneratedService(seed) for seed in seeds]
    deployment = Deployment(servers, package, connect, feast, services)
    seen = Counter()
    for service in services:
        ServiceCheck(deployment, service, seen).run()

    report(vectors=sum(seen[path] for path in PATHS))
    if len(seeds) >= 4:
        assert set(+seen) == PATHS | {"null key", "flag", "request value", "long text"}
