"""The packages of earlier releases, with a cluster that has sequences, declared lists and a view without keys."""

import sys
from datetime import UTC, datetime

import pytest

from python_package import released_package
from servers import LAST_RELEASE, PATIENCE_SECONDS, RELEASE_0_2, ROOT, run

OLD_VIEW = """feature_views:
  spend:
    entity: user
    source: clicks
    features: { total: { sum: price, window: 24h }, items: { last_n: item, n: 3, window: 24h } }
    request: { price: decimal(2) }
    derived: { ratio: request.price / total }
"""
CLIENT = """
import sys, featuregrid as fg
address, timeout, time = sys.argv[1:]
grid = fg.Client(address, timeout=float(timeout))
event = {"user_id": "u1", "item": "tea", "price": 4.5, "ts": time}
done = grid.push("clicks", event, features="spend", request={"price": 9})
rows = grid.get("spend", [{"user_id": "u1"}, {"user_id": "u9"}], request={"price": 9}, at_least=done.token)
print([dict(done.after), *rows.to_dicts()])
"""


@pytest.mark.parametrize("release", [RELEASE_0_2, LAST_RELEASE])
def test_released_package_reads_the_views_that_use_nothing_new(servers, release):
    definitions = (ROOT / "protocol/python/tests/lists.yaml").read_text().replace("feature_views:\n", OLD_VIEW)
    definitions = definitions.replace("k: 2,", "k: 100, exact_up_to: 200,")
    node = servers.node("--definitions", servers.write("definitions.yaml", definitions), "--ranges", 4).ready()
    arguments = [node.address, PATIENCE_SECONDS, datetime.now(UTC).isoformat()]
    printed = run(sys.executable, "-c", CLIENT, *arguments, env=released_package(servers, release)).stdout
    known = {"total": 4.5, "items": ["tea"], "ratio": 2.0}
    assert printed == f"{[known, known, dict.fromkeys(known)]}\n"
