"""Sources that are added with a mistake, and sources that a team removes."""

import pytest
import yaml

from kafka_topics import Topic
from servers import WAIT
from two_topics import TwoTopics, read, send

LOGINS = {"kafka": {"topic": "logins"}, "format": "json", "fields": {"user": "user"}, "event_timestamp": "ts"}
COUNT = {"entity": "user", "features": {"n": {"count": True, "window": "1d"}}}


@pytest.mark.quick
def test_plan_warns_of_a_source_that_can_use_no_record(servers, kafka):
    shop = TwoTopics(servers, kafka)
    node = shop.node()
    logins = Topic(kafka, 3, name="logins")

    def warnings(**keys):
        added = {"sources": {"logins": LOGINS | keys}, "feature_views": {"logged": COUNT | {"source": "logins"}}}
        done = node.command("plan", shop.changed(added))
        return done.stdout + done.stderr

    assert "cannot use any" not in warnings(event_timestamp="time")
    send(logins)
    assert "any of the 20 newest records" in (found := warnings(event_timestamp="time")) and "`time`" in found
    assert "join keys" in warnings(fields={"user": "name"})
    logins.produce(["not JSON"])
    assert "cannot use any" not in warnings()


def test_team_renames_its_source_of_changing_rows(servers, kafka):
    shop = TwoTopics(servers, kafka)
    node = shop.node()
    send(Topic(kafka, name="logins"))
    for name in ("sessions", "sessions_v2"):
        source = LOGINS | {"row_key": ["user"]}
        team = {"owner": "growth", "sources": {name: source}, "feature_views": {f"of_{name}": COUNT | {"source": name}}}
        node.command("apply", "--only", servers.write("growth.yaml", yaml.safe_dump(team)), *WAIT)
    assert read(node, "of_sessions_v2") == 1 and "no feature view" in read(node, "of_sessions")
