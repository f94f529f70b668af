"""Derived sources in the console, and in `events`, `explain`, `test`, `snapshot verify` and `chaos`."""

import json
import re
from pathlib import Path

from console_shop import ANY_PORT, console_of, fetch
from derived_shop import DAY, HOUR, LOOKED_UP, MINUTE, NO_REPAIR, PARENT, WHOLE, DerivedShop, await_repair
from explanations import checked, explain
from list_shop import merged
from servers import DEADLINE, featuregrid, json_lines

CASE = """cases:
  a merchant moves:
    events:
      payments:
        - { id: a, user_id: u1, merchant_id: m1, amount: 10, ts: 2026-03-05T10:00:00Z }
        - { id: b, user_id: u1, merchant_id: m1, amount: 30, ts: 2026-03-05T12:00:00Z }
        - { id: c, user_id: u1, merchant_id: m2, amount: 5, ts: 2026-03-05T12:30:00Z, $outcome: partly_used }
        - { id: d, user_id: u1, merchant_id: m1, amount: 99, ts: 2026-03-05T08:00:00Z, $outcome: late }
    rows:
      merchants:
        - { merchant_id: m1, category: food, since: 2026-03-01T00:00:00Z }
        - { merchant_id: m1, category: toys, since: 2026-03-05T11:00:00Z }
    reads:
      - as_of: 2026-03-05T13:00:00Z
        keys: { user_id: u1, category: toys }
        expect:
          by_category: { total: 30 }
          habits: { payments: 3, above: 1 }
"""


def page(node, path):
    return fetch(console_of(node) + path).text


def words(html):
    return " ".join(re.sub("<[^>]*>", " ", html).split())


def test_console_shows_lineage_marks_and_the_reason_of_a_flag(servers):
    shop = DerivedShop(servers, merged(WHOLE, {"sources": {"payments": {"allowed_lateness": "1h", "slack": "5m"}}}))
    node = shop.start(*NO_REPAIR, *ANY_PORT)
    for user, age in (("u1", 31 * MINUTE), ("u2", 0), ("u1", 30 * MINUTE)):
        shop.send([shop.payment(shop.now - age, user_id=user)])
        node.digest()
    overview = words(page(node, ""))
    assert re.search(r"enriched ready needs repair payments .* 0 3 0 1 0 0", overview), overview
    edges = re.findall(r'data-from="(\w+)" data-to="enriched"', page(node, "catalog?select=sources.enriched"))
    assert sorted(edges) == ["merchants", "payments", "user_history"]
    assert "above" in words(page(node, "feature?view=user_history&feature=mean"))
    explained = words(page(node, "explain?view=habits&feature=above&key.user_id=u1&events=yes"))
    assert "before.mean has the mark later in 1 of the listed events" in explained
    assert len(re.findall(r"before.mean=\S+ later", explained)) == 1


def test_description_has_the_lookups_but_not_their_marks(servers):
    [report] = json_lines(featuregrid("validate", DerivedShop(servers).file, "-o", "json").stdout)
    sources = {it["name"]: it for it in report["description"]["sources"]}
    derived = sources["enriched"]
    assert derived["parent"] == "payments" and "parent" not in sources["payments"]
    assert {it["name"]: it["view"] for it in derived["lookups"]} == {"merchant": "merchants", "before": "user_history"}
    own = {it["name"] for it in derived["fields"] if not it["path"]}
    assert own == {"merchant.category", "before.mean", "before.last_lat", "before.last_lon"}


def test_events_and_explain_have_the_lookups_of_each_part_of_the_past(servers):
    shop = DerivedShop(servers, merged(PARENT, LOOKED_UP), users=4)
    node = shop.start()
    shop.import_until(DAY, shop.past(10, 20 * DAY, DAY), "--complete")
    shop.send(shop.present(10))
    shop.apply(WHOLE)
    shop.send(shop.present(10))
    shop.history()
    shop.send(shop.present(10))
    await_repair(node)
    expected = sorted(shop.enriched(), key=lambda it: it["ts"])
    events = [event for record in node.json("events", "enriched", "--limit", 100) for event in record["events"]]
    found = {it["event_id"]: it["merchant.category"] for it in events}
    assert found == {it["id"]: it["category"] for it in expected}
    for user in shop.users:
        report = explain(node, "habits:above", f"user_id={user}", "--events")
        assert checked(report) == shop.expected()["above", user]
        categories = [it["category"] for it in expected if it["user_id"] == user]
        assert [it["lookups"][0]["value"] for it in report["events"]] == categories


def test_lost_end_of_a_derived_log_is_named(servers):
    shop = DerivedShop(servers)
    shop.start()
    shop.send(shop.present(10))
    shop.history()
    shop.node.stop()
    featuregrid("snapshot", "verify", "--store", shop.store)
    (last := max(Path(shop.store.removeprefix("file://")).glob("derived/*/bundles/*/0*"))).unlink()
    for command in (["snapshot", "verify", "--store", shop.store], ["store", "copy", shop.store, shop.store + "-copy"]):
        done = featuregrid(*command, check=False)
        assert done.returncode == 1 and f"{last} is missing" in done.stdout + done.stderr


def test_cases_compute_and_show_lookups(servers):
    definitions = DerivedShop(servers).file

    def failure(case):
        definitions.with_suffix(".test.yaml").write_text(case)
        done = featuregrid("test", definitions, check=False)
        return done.stdout + done.stderr if done.returncode else ""

    assert failure(CASE) == ""
    assert 'counted; merchant.category is "toys"; before.mean is 10' in failure(CASE.replace("above: 1", "above: 2"))
    assert "in `enriched`: merchant.category" in failure(CASE.replace(", $outcome: partly_used", ""))
    assert "is derived from `payments`" in failure(CASE.replace("payments:\n", "enriched:\n"))


def test_chaos_checks_derived_views_and_counts(servers):
    shop = DerivedShop(servers)
    shop.past(2000, 2 * HOUR, HOUR)
    flags = ["--faults", "kill,store_outage", "--ranges", 8, *DEADLINE, "--out", servers.path("run"), "-o", "json"]
    result = json.loads(featuregrid("chaos", shop.file, "--events", *shop.files(), *flags).stdout.splitlines()[-1])
    details = {it["name"]: it["detail"] for it in result["checks"]}
    assert details["each record is derived one time"] == "`enriched` has copied 2000 and refused 0 of 2000"
    assert result["verdict"] == "passed"
