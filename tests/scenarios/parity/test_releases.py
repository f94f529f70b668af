"""Released clients with this node, and these clients with a released node, for definitions without `version: 2`."""

import json
import shlex
import sys
from datetime import UTC, datetime

import pytest

from client_drivers import LANGUAGES, Driver, error_of
from one_view import start_node
from python_package import released_package
from servers import LAST_RELEASE, PATIENCE_SECONDS, ROOT, run

DEFINITIONS = """
project: shop
entities:
  user: { join_keys: [user_id] }
  shop: { join_keys: [shop_id] }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields: { user_id: user_id, shop_id: { path: shop_id, type: text }, amount: { path: amount, type: decimal(2) } }
    event_timestamp: ts
  logins: { kafka: { topic: logins }, format: json, fields: { user_id: user_id }, event_timestamp: ts }
feature_views:
  spend:
    entity: user
    source: payments
    features: { total: { sum: amount, window: 24h } }
    request: { amount: decimal(2) }
    derived: { share: request.amount / total }
  large: { entity: user, source: payments, where: amount > 100, features: { large: { count: true, window: 24h } } }
  sales: { entity: shop, source: payments, features: { sales: { count: true, window: 24h } } }
  logins: { entity: user, source: logins, features: { logins: { count: true, window: 24h } } }
joined_views:
  joined: { joins: { spend: spend, sales: sales }, derived: { product: spend.total * sales.sales } }
feature_services:
  scoring: [spend, large, sales, logins, joined]
"""
VIEWS = ["spend", "large", "sales", "logins", "joined"]
READ_NAMES = ["total", "share", "large", "sales", "logins", "product"]
# The fields of a payment, and the features that its push returns.
PUSHES = [
    ({"shop_id": "s1", "amount": 500}, ["total", "share", "large", "sales", "product"]),
    ({"shop_id": "s1", "amount": 5}, ["total", "share", "sales", "product"]),
    ({"shop_id": None, "amount": 5}, ["total", "share"]),
]
PYTHON_CLIENT = """
import json, sys, featuregrid as fg
grid = fg.Client(sys.argv[1], timeout=float(sys.argv[2]))
pushes = [grid.push("payments", event, service="scoring") for event in json.load(sys.stdin)]
read = grid.get("scoring", {"user_id": "u1", "shop_id": "s1"})
print(json.dumps([list(row) for done in pushes for row in (done.before, done.after)] + [list(read)]))
"""


def payment(fields):
    return {"user_id": "u1", "ts": datetime.now(UTC).isoformat()} | fields


def released_driver(servers, language):
    """Builds the driver of the last release, and returns its command."""
    (tree := servers.path("release")).mkdir()
    run("sh", "-c", 'git -C "$0" archive "$2" protocol LICENSE | tar -x -C "$1"', ROOT, tree, LAST_RELEASE)
    built = run(tree / "protocol" / language / "driver", env={"CARGO_TARGET_DIR": str(tree / "target")})
    return shlex.split(built.stdout.splitlines()[-1])


def names_in_released_client(servers, language, nodes):
    """For each node, the names before and after each push, and then those of a read."""
    if language == "python":
        env = released_package(servers, LAST_RELEASE)
        for node in nodes:
            events = json.dumps([payment(fields) for fields, _ in PUSHES])
            done = run(sys.executable, "-c", PYTHON_CLIENT, node.address, PATIENCE_SECONDS, input=events, env=env)
            yield json.loads(done.stdout)
        return
    with Driver(released_driver(servers, language)) as client:
        for node in nodes:
            client.connect(node)
            pushes = [client.push("payments", json.dumps(payment(fields)), VIEWS) for fields, _ in PUSHES]
            rows = [done[part] for done in pushes for part in ("before", "after")]
            rows.append(client.read("scoring", {"user_id": ["u1"], "shop_id": ["s1"]}))
            yield [[name.split(":")[1] for name in row] for row in rows]


@pytest.mark.parametrize("language", ["python", *LANGUAGES])
def test_released_client_gets_the_same_features_as_from_its_own_release(servers, released, language):
    nodes = [start_node(servers, DEFINITIONS, program=released).ready(), start_node(servers, DEFINITIONS).ready()]
    expected = [names for _, names in PUSHES for _ in ("before", "after")] + [READ_NAMES]
    assert list(names_in_released_client(servers, language, nodes)) == [expected, expected]


def test_all_features_fails_as_appended_at_a_released_node(servers, released, connect):
    node = start_node(servers, DEFINITIONS, program=released).ready()
    for pushes, (language, client) in enumerate(connect(node).items(), 1):
        error = error_of(client.push, "payments", payment(PUSHES[0][0]), "scoring", all_features=True)
        assert (error.kind, error.outcome) == ("unsupported_node", "appended"), language
        assert client.read(["large"], {"user_id": "u1"}).cells["large:large"].value == pushes


def test_python_names_the_views_that_a_released_node_omits(servers, released, connect):
    python = connect(start_node(servers, DEFINITIONS, program=released).ready())["python"]
    assert python.push("payments", payment(PUSHES[1][0]), "scoring").omitted_views == ["large", "logins"]
