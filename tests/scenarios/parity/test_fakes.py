"""The fakes of Python, Go and Java pass the same cases as a node, apart from the differences that their guides list."""

import importlib
import json
from datetime import UTC, datetime
from decimal import Decimal

import pytest

from client_drivers import Cell, ClientError, tagged
from one_view import start_node
from python_package import import_package
from servers import READ_DEADLINE_SECONDS, ROOT, Servers
from vector_clients import DriverClient, Pushed, PythonClient, Reading, flag_bits

pytestmark = pytest.mark.quick

GUIDES = {"python": "docs/reference/python.md", "go": "docs/use/go.md", "java": "docs/use/java.md"}
SERVICES = {"scoring": ["spend:total", "sales:count", "logins:logins", "spend:last_shop"]}
DEFINITIONS = f"""
project: shop
entities:
  user: {{ join_keys: [user_id] }}
  shop: {{ join_keys: [shop_id] }}
sources:
  payments:
    kafka: {{ topic: payments }}
    format: json
    reading: 2
    fields:
      user_id: user_id
      shop_id: {{ path: shop_id, type: text }}
      amount: {{ path: amount, type: decimal(2) }}
    event_timestamp: ts
  logins: {{ kafka: {{ topic: logins }}, format: json, fields: {{ user_id: user_id }}, event_timestamp: ts }}
feature_views:
  spend:
    entity: user
    source: payments
    features: {{ total: {{ sum: amount, window: 24h }}, last_shop: {{ last: shop_id, window: 24h }} }}
  sales: {{ entity: shop, source: payments, features: {{ count: {{ count: true, window: 24h }} }} }}
  logins: {{ entity: user, source: logins, features: {{ logins: {{ count: true, window: 24h }} }} }}
  bonus:
    entity: user
    source: logins
    missing: empty
    features: {{ visits: {{ count: true, window: 24h }} }}
    request: {{ rate: int }}
    derived: {{ points: "coalesce(request.rate, 1) * visits" }}
feature_services: {json.dumps(SERVICES)}
"""
EVENTS = [
    ("payments", {"user_id": "u1", "shop_id": "s1", "amount": 12.5}),
    ("payments", {"user_id": "u2", "shop_id": "s1", "amount": "much"}),
    ("logins", {"user_id": "u1"}),
]
U1, U2, S1 = {"user_id": "u1"}, {"user_id": "u2"}, {"shop_id": "s1"}
# What the events give. Each fake gets these values.
VALUES = [
    ("spend:total", U1, Cell(Decimal("12.5"), "PRESENT", [])),
    ("spend:last_shop", U1, Cell("s1", "PRESENT", [])),
    ("spend:total", U2, Cell(Decimal(0), "PRESENT", ["inexact_input"])),
    ("spend:last_shop", U2, Cell("s1", "PRESENT", [])),
    ("sales:count", S1, Cell(2, "PRESENT", [])),
    ("logins:logins", U1, Cell(1, "PRESENT", [])),
    ("bonus:visits", U1, Cell(1, "PRESENT", [])),
    ("bonus:points", U1, Cell(1, "PRESENT", [])),
]


def push(client, source, features, fields=None, **options):
    """Pushes an event of entities that no read uses."""
    now = datetime.now(UTC).isoformat()
    event = {"user_id": f"user {now}", "shop_id": f"shop {now}", "amount": 1, "ts": now} | (fields or {})
    return client.push(source, event, features, **options)


def shape(pushed):
    return list(pushed.before), list(pushed.after), pushed.omitted_views


CASES = {
    "service": lambda it: it.read("scoring", U1 | S1),
    "views": lambda it: it.read(["sales", "spend"], U1 | S1),
    "single features": lambda it: it.read(["spend:last_shop", "logins:logins", "spend:total"], U1),
    "repeated feature": lambda it: len(it.read(["spend:last_shop", "spend"], U1).flag_matrix),
    "flagged value": lambda it: it.read(["spend"], U2),
    "unknown entity": lambda it: it.read("scoring", {"user_id": "u9"} | S1),
    "null key": lambda it: it.read("scoring", U1 | {"shop_id": None}),
    "sent request value": lambda it: it.read(["bonus"], U1, {"rate": 1}),
    "missing key": lambda it: it.read("scoring", U1),
    "unknown feature": lambda it: it.read(["spend:other"], U1),
    "unknown view": lambda it: it.read(["other"], U1),
    "unknown service": lambda it: it.read("other", U1),
    "push without features": lambda it: push(it, "payments", []),
    "push of all features": lambda it: shape(push(it, "payments", "scoring", all_features=True)),
    "push of views": lambda it: shape(push(it, "payments", ["sales", "spend"])),
    "push with a null key": lambda it: push(it, "payments", ["sales"], {"shop_id": None}, all_features=True),
    "push with an unknown service": lambda it: push(it, "payments", "other"),
    "unknown entity of a view with empty windows": lambda it: it.read(["bonus:visits"], {"user_id": "u9"}).cells,
    "values after a push": lambda it: push(it, "payments", ["sales"]).after,
    "push that omits a view": lambda it: shape(push(it, "payments", "scoring")),
    "push without the field of a key": lambda it: shape(push(it, "logins", "scoring", all_features=True)),
    "missing request value": lambda it: it.read(["bonus"], U1).missing_request_values,
    "request value that no feature needs": lambda it: it.read(["bonus:visits"], U1).missing_request_values,
}
NOT_FOUND = Cell(None, "NOT_FOUND", [])
WHOLE_SERVICE = (SERVICES["scoring"], SERVICES["scoring"], [])
# For each case that differs: the fakes, their result, and the sentence of their guides.
DIFFERENCES = {
    "unknown entity of a view with empty windows": (
        GUIDES,
        {"bonus:visits": NOT_FOUND},
        "An unknown entity is NOT_FOUND",
    ),
    "repeated feature": (["java"], 2, "If you request the same feature twice in one read, it is returned only once"),
    "values after a push": (GUIDES, {"sales:count": NOT_FOUND}, "A push does not change the values"),
    "push that omits a view": (GUIDES, WHOLE_SERVICE, "A push returns all requested views"),
    "push without the field of a key": (["go", "java"], WHOLE_SERVICE, "A push is not checked against its source"),
    "missing request value": (["go", "java"], [], "none is reported as missing"),
    "request value that no feature needs": (["python"], ["rate"], "even if no requested feature needs it"),
}


@pytest.fixture(scope="module")
def node():
    with Servers() as servers:
        node = start_node(servers, DEFINITIONS).ready()
        with import_package().Client(node.address, timeout=READ_DEADLINE_SECONDS) as client:
            for source, event in EVENTS:
                client.push(source, event | {"ts": datetime.now(UTC)})
        yield node


def fake_of(language, package, drivers):
    if language == "python":
        fake = importlib.import_module("featuregrid.testing").Fake(DEFINITIONS, decimals="exact")
        for feature, keys, cell in VALUES:
            view, name = feature.split(":")
            fake.set(view, keys, {name: cell.value}, status=cell.status, flags=cell.flags)
        return PythonClient(package, fake)
    values = [
        {"feature": name, "keys": keys, "value": tagged(it.value), "status": it.status, "flags": flag_bits(it.flags)}
        for name, keys, it in VALUES
    ]
    drivers[language].call("fake", values=values, services=SERVICES)
    return DriverClient(drivers[language])


def results_of(client):
    """Lists replace dicts, so that the order counts."""
    results = {}
    for name, case in CASES.items():
        try:
            result = case(client)
        except ClientError as error:
            result = error.kind, error.outcome
        if isinstance(result, Reading | Pushed):
            result = [list(part.items()) if isinstance(part, dict) else part for part in result]
        results[name] = result
    return results


@pytest.mark.parametrize("language", GUIDES)
def test_fake_differs_from_a_node_only_as_its_guide_says(node, connect, package, drivers, language):
    expected = results_of(connect(node)[language])
    guide = " ".join((ROOT / GUIDES[language]).read_text().split())
    for case, (languages, result, sentence) in DIFFERENCES.items():
        if language in languages:
            assert sentence in guide and result != expected[case], case
            expected[case] = result
    assert results_of(fake_of(language, package, drivers)) == expected


def test_cases_give_the_same_results_in_all_clients_of_a_node(node, connect):
    python, *others = map(results_of, connect(node).values())
    # Python has one column for each name.
    assert python["repeated feature"] == 2
    assert others == [python | {"repeated feature": 3}] * 2
    assert python["push that omits a view"][2] == ["logins"]
    assert python["push without the field of a key"] == ("invalid_request", "not_appended")
    assert python["missing request value"] == ["rate"]
