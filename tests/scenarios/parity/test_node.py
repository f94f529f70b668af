"""What a node does so that a row has the same features in a read, a push, Feast's API and `eval`."""

import json
import urllib.request

import pytest

from derived_shop import now, text_of
from list_shop import merged
from one_view import sink as sink_status
from servers import WAIT, featuregrid, json_lines, until

SHOP = """project: shop
entities: { user: { join_keys: [user] }, shop: { join_keys: [shop] }, mail: { join_keys: [domain] } }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields:
      user: user
      shop: { path: shop, type: text }
      email: { path: email, type: text }
      domain: { expr: 'capture(email, "@(.*)")' }
      amount: { path: amount, type: decimal(2) }
      doubled: { expr: amount * 2 }
      items: { path: items, type: int }
      note: { path: note, type: text }
      paid_at: { path: paid_at, type: timestamp(s) }
    event_timestamp: ts
  disputes: { kafka: { topic: disputes }, format: json, fields: { shop: shop }, event_timestamp: ts }
feature_views:
  spend: { entity: user, source: payments, features: { total: { sum: amount, window: 1d } } }
"""
SERVICE = """feature_views:
  large: { entity: mail, source: payments, where: amount > 100, features: { n_large: { count: true, window: 1d } } }
  risk: { entity: shop, source: disputes, features: { n_risk: { count: true, window: 1d } } }
feature_services: { model: [risk, large, spend] }
"""
IPHONE = (
    "Mozilla/5.0 (iPhone; CPU iPhone OS 17_5_1 like Mac OS X) AppleWebKit/605.1.15 (KHTML, like Gecko) Version/17.5 "
    "Mobile/15E148 Safari/604.1"
)


def definitions(*parts, version=2):
    return merged({"version": 2} if version == 2 else {}, SHOP, *parts)


def view(features, **keys):
    return {"feature_views": {"v": {"entity": "user", "source": "payments", "features": features} | keys}}


def counting(condition, **keys):
    return {"count": True, "where": condition, "window": "1d"} | keys


class Shop:
    def __init__(self, servers, text, has_store=False, **options):
        self.servers, self.events = servers, []
        self.file = servers.write("definitions.yaml", text)
        self.store = f"file://{servers.path('store')}"
        flags = ["--store", self.store, "--history-every", "1s"] if has_store else []
        self.node = servers.node("--definitions", self.file, "--ranges", 2, *flags, **options).ready()
        self.time = now() - 10_000

    def push(self, *flags, source="payments", check=True, **fields):
        self.time += 1
        event = {"user": "u1", "shop": "s1", "email": "a@b.org", "amount": 10, "ts": self.time} | fields
        self.events += [event] * (source == "payments")
        return self.node.command("push", source, json.dumps(event), "-o", "json", *flags, check=check)

    def pushed(self, *flags, **fields):
        return json.loads(self.push(*flags, **fields).stdout)

    def read(self, name="v", *flags):
        """The values, each with its flags if it has any."""
        [reply] = self.node.json("get", name, "user=u1", "--as-of", text_of(self.time + 1), *flags)
        return with_flags(reply)

    def evaluated(self, name="v", **columns):
        events = self.servers.write_lines("events.jsonl", self.events)
        spine = self.servers.write_lines("spine.jsonl", [{"user": "u1", "as_of": self.time + 1} | columns])
        done = featuregrid("eval", self.file, "--events", f"payments={events}", "--spine", spine, "--features", name)
        return with_flags(json_lines(done.stdout)[0])

    def trained(self, name="v"):
        spine = self.servers.write_lines("spine.jsonl", [{"user": "u1", "as_of": now()}])
        output = self.servers.path("set.jsonl")
        flags = ["--events", self.store, "--known", "as-happened", "--spine", spine, "--features", name]
        featuregrid("training-set", self.file, *flags, *WAIT, "-o", output)
        return with_flags(json_lines(output.read_text())[0])

    def over_http(self, features, query=""):
        body = json.dumps({"features": features, "entities": {"user": ["u1"]}}).encode()
        url = f"http://{self.node.feast}/get-online-features{query}"
        with urllib.request.urlopen(urllib.request.Request(url, body)) as reply:
            return reply.headers, json.load(reply)["results"]

    def apply(self, text, command="apply"):
        file = self.servers.write("definitions.yaml", text)
        done = self.node.command(command, file, *(WAIT if command == "apply" else []), check=False)
        return done.stdout + done.stderr


def with_flags(row):
    flags = row.get("flags", {})
    return {name: (value, *flags[name]) if flags.get(name) else value for name, value in row["features"].items()}


@pytest.mark.quick
def test_push_returns_its_whole_service(servers):
    shop = Shop(servers, definitions(SERVICE))
    shop.push(source="disputes")
    shop.push(amount=500)
    # No view of the domain takes this event, so its computed key must come from the event itself.
    small = shop.pushed("--service", "model", amount=5)
    assert list(small["before"].items()) == [("n_risk", 1), ("n_large", 1), ("total", 500)]
    assert small["after"] == {"n_risk": 1, "n_large": 1, "total": 505}

    without_shop = shop.pushed("--service", "model", shop=None)
    assert without_shop["status"]["after"] == {"n_risk": "NOT_FOUND", "n_large": "PRESENT", "total": "PRESENT"}


def test_push_names_the_views_that_it_leaves_out(servers):
    shop = Shop(servers, definitions(SERVICE, version=1))
    done = shop.push("--service", "model")
    assert list(json.loads(done.stdout)["after"]) == ["total"] and "left out: risk, large" in done.stderr
    done = shop.push("--service", "model", "--all-features")
    assert list(json.loads(done.stdout)["after"]) == ["n_risk", "n_large", "total"] and not done.stderr


def test_push_without_a_field_for_a_key_is_refused_before_the_append(servers):
    shop = Shop(servers, definitions(SERVICE))
    refused = shop.push("--features", "spend", source="disputes", check=False)
    assert "`spend` has the join key `user`, for which source `disputes` has no field" in refused.stderr
    assert shop.pushed("--features", "risk", source="disputes")["after"] == {"n_risk": 1}


def test_push_reads_a_view_at_a_looked_up_key_although_its_filter_fails(servers):
    lookups = """entities: { topic: { join_keys: [subject] } }
sources: { noted: { from: payments, with: { before: v }, fields: { subject: before.latest }, every: 100ms } }
feature_views:
  subjects: { entity: topic, source: noted, where: amount > 100, features: { n: { count: true, window: 1d } } }
"""
    shop = Shop(servers, definitions(view({"latest": {"last": "note", "window": "1d"}}), lookups))
    shop.push(note="tea")
    flags = ["--features", "subjects", "--deadline", "60s"]
    assert [shop.pushed(*flags, amount=amount)["after"] for amount in (500, 5)] == [{"n": 1}] * 2


REQUEST = view(
    {"total": {"sum": "amount", "window": "1d"}},
    request={"amount": "decimal(2)", "doubled": "decimal(2)", "paid_at": "timestamp", "tip": "int", "unused": "int"},
    derived={"share": "request.amount / total", "twice": "request.doubled", "year": "year(request.paid_at)"}
    | {"tipped": "request.tip"},
)


@pytest.mark.quick
def test_push_takes_request_values_from_its_event_and_names_the_others(servers):
    shop = Shop(servers, definitions(REQUEST))
    shop.push(amount=10)
    done = shop.push("--features", "v", amount=900, paid_at=1_800_000_000)
    assert json.loads(done.stdout)["before"] == {"total": 10, "share": 90, "twice": 1800, "year": 2027, "tipped": None}
    assert "`tip`" in done.stderr and "unused" not in done.stderr

    done = shop.push("--features", "v", "--request", "amount=91", "--request", "tip=1", amount=5)
    assert json.loads(done.stdout)["before"]["share"] == 0.1 and not done.stderr
    assert "`amount`" in shop.node.command("get", "v:share", "user=u1").stderr
    assert shop.over_http(["v:share"])[0]["featuregrid-missing-request-values"] == "amount"


def test_join_key_fills_the_request_value_of_its_name(servers):
    joined = """feature_views:
  sales: { entity: shop, source: payments, features: { n: { count: true, window: 1d } } }
joined_views:
  match:
    request: { shop: text }
    joins: { user: v, candidate: sales }
    derived: { seen: request.shop in user.shops, sold: candidate.n }
"""
    shop = Shop(servers, definitions(view({"shops": {"last_n": "shop", "n": 9, "window": "1d"}}), joined))
    assert shop.pushed("--features", "match")["after"] == {"seen": True, "sold": 1}
    assert shop.read("match", "shop=s1") == shop.evaluated("match", shop="s1") == {"seen": True, "sold": 1}
    assert "true" in shop.node.command("explain", "match:seen", "user=u1", "shop=s1").stdout


@pytest.mark.quick
def test_user_agent_is_kept_and_a_longer_text_is_flagged_for_every_consumer(servers):
    features = {
        "latest": {"last": "note", "window": "1d"},
        "usual": {"mode": "note", "window": "1d"},
        "short": {"last": "note", "max_text_bytes": 128, "window": "1d"},
        "cut": {"last": "truncate(note, 128)", "max_text_bytes": 128, "window": "1d"},
    }
    shop = Shop(servers, definitions(view(features, derived={"doubt": "flags(short)", "sure": "flags(latest)"})))
    assert "`max_text_bytes`, 128" in shop.push(note=IPHONE).stderr
    shop.push(note="a" + "é" * 1000)
    wanted = {"latest": "a" + "é" * 1000, "usual": (IPHONE, "inexact_input"), "short": (None, "inexact_input")}
    wanted |= {"cut": "a" + "é" * 63, "doubt": 2, "sure": 0}
    assert shop.read() == shop.evaluated() == wanted
    shop.node.stop()
    shop.node.start().ready()
    assert shop.read() == wanted

    headers, results = shop.over_http(["v:latest", "v:short"], "?flags=true")
    assert headers["featuregrid-flags"] == "inexact_input"
    assert [result["flags"] for result in results] == [[[]], [[]], [["inexact_input"]]]
    headers, results = shop.over_http(["v:latest"])
    assert "featuregrid-flags" not in headers and "flags" not in results[1]


UNDECIDED = {
    "refunds": {"sum": "amount", "where": '"refund" in split(note, " ")', "window": "1d"},
    "others": counting('!("refund" in split(note, " "))'),
    "dear": counting("amount / items > 1"),
    "numbered": counting('split("x 1", " ").exists(word, int(word) > items + 5)'),
    "decided": counting("coalesce(amount / items > 1, false)"),
    "settled": counting("amount < 0 && amount / items > 1"),
    "absent": counting('capture(note, "(zzz)") == "zzz"'),
}


def test_filter_that_cannot_be_evaluated_flags_its_features(servers):
    shop = Shop(servers, definitions(view(UNDECIDED)))
    shop.push(amount=3, items=1, note="refund")
    shop.push(amount=10, items=0, note="refund" + " word" * 820)
    wanted = {"refunds": 3, "others": 0, "dear": 1, "numbered": 0}
    wanted = {name: (value, "inexact_input") for name, value in wanted.items()} | {
        "decided": 1,
        "settled": 0,
        "absent": 0,
    }
    assert shop.read() == shop.evaluated() == wanted
    shop.node.stop()
    shop.node.start().ready()
    assert shop.read() == wanted


def test_split_takes_any_text_of_4_kib_from_the_upgrade_on(servers):
    features = {"refunds": counting('"refund" in split(note, " ")')}
    shop = Shop(servers, definitions(view(features), version=1), has_store=True, level=4)
    note = "a " * 2045 + "refund"
    shop.push(note=note)
    shop.node.command("upgrade")
    shop.push(note=note)
    assert shop.read() == shop.trained() == {"refunds": 1}
    shop.node.stop()
    shop.node.start().ready()
    assert shop.read() == {"refunds": 1} and shop.evaluated() == {"refunds": 2}


def test_lists_of_a_thousand_codes_and_domains_need_the_upgrade(servers):
    domains = json.dumps([f"mail-{number}.example.org" for number in range(1000)])
    features = {
        "known": counting(f"domain in {domains}"),
        "unknown": counting(f"!(items in {list(range(-500, 1500, 2))})"),
        "named": counting(f'split(note, " ").exists(word, word in {domains})'),
    }
    shop = Shop(servers, definitions(version=1), level=4)
    assert "featuregrid upgrade" in shop.apply(text := definitions(view(features), version=1))
    shop.node.command("upgrade")
    shop.apply(text)
    shop.push(email="a@mail-999.example.org", items=-498, note="see mail-0.example.org")
    shop.push(email="a@mail-1000.example.org", items=7, note="see mail")
    shop.push(email="a@mail-7.example.org", items=1498)
    assert shop.read() == {"known": 2, "unknown": 1, "named": 1}


def test_trending_item_among_four_thousand(servers):
    trending = {"top_k": "note", "k": 1, "exact_up_to": 4096, "window": "1h"}
    whole = {"entities": {"all": {"join_keys": []}}} | view({"trending": trending}, entity="all")
    shop = Shop(servers, definitions(whole))
    events = [{"user": "u1", "note": note, "ts": shop.time} for it in range(3999) for note in ("kite", f"i{it}")]
    shop.node.command("push", "payments", "--events", servers.write_lines("sales.jsonl", events))
    [reply] = shop.node.json("get", "v", "--as-of", text_of(shop.time + 1))
    assert with_flags(reply) == {"trending": ["kite"]}


def test_undecided_filter_of_a_view_flags_from_the_upgrade_on(servers):
    features = {"n": {"count": True, "window": "1d"}, "total": {"sum": "amount", "window": "1d"}}
    features["recent"] = {"count": True, "window": "last 5 within 1d"}
    shop = Shop(servers, definitions(view(features, where="amount / items > 1"), version=1), has_store=True, level=4)
    shop.push(items=1)
    shop.push(items=0)
    assert shop.read() == shop.trained() == {"n": 1, "total": 10, "recent": 1}

    shop.node.command("upgrade")
    assert shop.read() == shop.trained() == {"n": 1, "total": 10, "recent": 1}
    shop.push(items=0)
    wanted = {"n": (1, "inexact_input"), "total": (10, "inexact_input"), "recent": (1, "inexact_input")}
    assert shop.read() == shop.trained() == wanted
    shop.node.stop()
    shop.node.start().ready()
    assert shop.read() == wanted


def test_undecided_filter_of_a_view_neither_triggers_its_sink_nor_widens_a_push(servers):
    features = view({"n": {"count": True, "window": "1d"}}, where="amount / items > 1")
    sink = {"sinks": {"out": {"trigger": "event", "features": ["v"], "parquet": {"every": "1s"}}}}
    shop = Shop(servers, definitions(features, sink, version=1), has_store=True)
    assert [shop.pushed("--features", "v", items=items)["after"] for items in (0, 1)] == [{}, {"n": 1}]
    until("the sink has sent everything", lambda: 0 < (it := sink_status(shop.node, "out"))["sent"] == it["triggered"])
    assert sink_status(shop.node, "out")["triggered"] == 1


def test_push_warns_of_each_view_that_leaves_out_its_event(servers):
    features = view({"n": counting("amount / items > 1")})
    features["feature_views"]["w"] = features["feature_views"]["v"] | {"where": "amount / items > 2"}
    warnings = Shop(servers, definitions(features)).push("--features", "w", items=0).stderr
    assert "of `v` skips the event" in warnings and "of `w` skips the event" in warnings


def test_push_warns_of_a_derived_source_only_for_a_null_key(servers):
    derived = """sources: { rich: { from: payments, with: { before: spend }, fields: { earlier: before.total } } }
feature_views:
  v: { entity: shop, source: rich, where: amount > 100, features: { n: { count: true, window: 1d } } }
"""
    shop = Shop(servers, definitions(derived))
    assert "no view" not in shop.push("--features", "v", "--deadline", "1m").stderr
    assert "join key `shop` is null" in shop.push("--features", "v", "--deadline", "1m", amount=500, shop=None).stderr


def test_selected_features_are_null_for_a_null_key(servers):
    file = servers.write("definitions.yaml", definitions(SERVICE))
    events = servers.write_lines("events.jsonl", [{"user": "u1", "shop": "s1", "amount": 1, "ts": now() - 1000}])
    rows = [{"user": user, "shop": "s1", "domain": "b.org", "as_of": now()} for user in ("u1", None)]
    flags = ["--events", f"payments={events}", "--events", f"disputes={events}", "--service", "model"]
    flags += ["--spine", servers.write_lines("spine.jsonl", rows)]
    featuregrid("training-set", file, *flags, "--known", "as-happened", "-o", output := servers.path("set.jsonl"))
    for text in (output.read_text(), featuregrid("eval", file, *flags).stdout):
        assert [list(row["features"].values()) for row in json_lines(text)] == [[1, 0, 1], [1, 0, None]]


def test_changing_row_from_before_the_upgrade_is_retracted_as_it_was_added(servers):
    orders = """sources:
  orders:
    kafka: { topic: orders }
    format: json
    row_key: [id]
    fields: { id: id, user: user, items: { path: items, type: int } }
    event_timestamp: ts
feature_views:
  v: { entity: user, source: orders, where: 10 / items > 1, features: { n: { count: true, window: lifetime } } }
"""
    shop = Shop(servers, definitions(orders, version=1), has_store=True, level=4)

    def count_after(id, items):
        shop.push(source="orders", id=id, items=items)
        shop.node.command("tables", "sync", "orders", *WAIT)
        served = with_flags(shop.node.json("get", "v", "user=u1")[0])
        assert shop.trained() == served
        return served["n"]

    assert [count_after(1, 1), count_after(2, 0)] == [1, 1]
    shop.node.command("upgrade")
    upgraded = now()
    until("a millisecond has passed", lambda: now() > upgraded + 1)
    assert [count_after(2, 1), count_after(3, 0)] == [2, (3, "inexact_input")]
    shop.node.stop()
    shop.node.start().ready()
    assert count_after(3, 100) == 2


@pytest.mark.parametrize(("version", "six", "first"), [(1, 0, None), (2, 1, "Zü")])
def test_patterns_count_characters_with_version_two(servers, version, six, first):
    features = {"six": counting('matches(note, "^.{6}$")'), "first": {"last": 'capture(note, "^(..)")', "window": "1d"}}
    shop = Shop(servers, definitions(view(features), version=version))
    shop.push(note="Zürich")
    assert shop.read() == shop.evaluated() == {"six": six, "first": first}


def test_running_cluster_moves_to_version_two(servers):
    features = view({"latest": {"last": "note", "window": "1d"}, "plain": counting('matches(note, "^Moz")')})
    shop = Shop(servers, definitions(features, version=1), level=4)
    shop.push(note=IPHONE)
    assert "featuregrid upgrade" in shop.apply(definitions(features))
    shop.node.command("upgrade")
    assert "write `reading: 1` in source `payments`" in shop.apply(definitions(features))

    moved = definitions(features, {"sources": {"payments": {"reading": 1}, "disputes": {"reading": 1}}})
    plan = shop.apply(moved, "plan")
    changes = " ".join(line for line in plan.splitlines() if line.startswith("changed"))
    assert "may return more features" in changes and "latest" in changes and "plain" not in changes, plan
    shop.apply(moved)
    assert shop.read() == {"latest": IPHONE, "plain": 1}


def test_version_holds_for_one_file_of_a_folder(servers):
    folder = servers.path("folder")
    folder.mkdir()
    (folder / "shop.yaml").write_text(SHOP)
    (folder / "team.yaml").write_text("version: 2\n" + SERVICE)
    node = servers.node("--definitions", folder, "--ranges", 2).ready()
    [reply] = node.json("get", "--service", "model", "user=u1", "shop=s1", "domain=b.org")
    assert reply["features"] == {"n_risk": 0, "n_large": 0, "total": None}


CART = """sources:
  carts:
    kafka: { topic: carts }
    format: json
    explode: items
    fields: { user: user, shop: { path: items.shop, type: text }, price: { path: items.price, type: int } }
    event_timestamp: ts
feature_views:
  dear: { entity: shop, source: carts, where: price > 5, features: { sold: { count: true, window: 1d } } }
  buyer:
    entity: user
    source: carts
    features: { lines: { count: true, window: 1d } }
    request: { shop: text, at: timestamp }
    derived: { asked: request.shop, hour: hour_of_day(request.at) }
"""


def test_push_of_all_views_describes_the_first_row_of_a_list(servers):
    shop = Shop(servers, definitions(CART))
    shop.push()

    def after(*items):
        items = [{"shop": name, "price": price} for name, price in items]
        found = shop.pushed("--features", "dear,buyer,spend", source="carts", items=items)["after"]
        return [found[name] for name in ("asked", "sold", "lines", "total")]

    assert after(("a", 1), ("b", 9)) == ["a", 0, 2, 10]
    assert after((None, 9), ("b", 9)) == [None, None, 4, 10]
    assert after(("b", 1)) == ["b", 2, 5, 10]
    assert after() == [None, None, 5, 10]
    # A record without rows is read at its own time too.
    assert shop.pushed("--features", "buyer", source="carts", items=[], ts=shop.time - 1)["before"]["lines"] == 4


def test_joined_view_in_a_push_has_one_row_of_a_list(servers):
    joined = "joined_views: { both: { request: { shop: text }, joins: { own: dear }, derived: { n: own.sold } } }"
    shop = Shop(servers, definitions(CART, joined, version=1))
    shop.push(source="carts", items=[{"shop": "a", "price": 9}] * 3)
    items = [{"shop": "a", "price": 1}, {"shop": "b", "price": 9}]
    assert shop.pushed("--features", "both", source="carts", items=items)["after"] == {"n": 3}
    assert shop.pushed("--features", "dear", source="carts", items=items)["after"] == {"sold": 2}


def test_computed_field_replaces_an_invalid_value_in_a_push(servers):
    source = {"sources": {"payments": {"fields": {"least": {"expr": "coalesce(items, 0) + 1"}}}}}
    features = view({"n": counting("true")}, request={"least": "int"}, derived={"asked": "request.least"})
    assert Shop(servers, definitions(source, features)).pushed("--features", "v", items="many")["after"]["asked"] == 1


def test_key_fills_a_text_value_as_the_entity_spells_it(servers):
    features = view({"n": counting("true")}, request={"shop": "text"}, derived={"asked": "request.shop"})
    shop = Shop(servers, definitions(SERVICE, features))
    shop.push()
    [served] = shop.node.json("get", "v,risk", "user=u1", "shop=7.0")
    assert served["features"]["asked"] == shop.evaluated(shop=7.0)["asked"] == "7"
    assert shop.node.online_features(["v:asked", "risk:n_risk"], {"user": ["u1"], "shop": [7.0]})[0] == ["7"]
    for sent, wanted in (("7.0", "7"), ("007", "007")):
        assert shop.read("v", "--request", f"shop={sent}")["asked"] == shop.evaluated(shop=sent)["asked"] == wanted


def test_rows_imported_before_the_upgrade_stay_unflagged(servers):
    features = view({"n": {"count": True, "window": "1d"}}, where="amount / items > 1")
    shop = Shop(servers, definitions(features, version=1), has_store=True, level=4)

    def import_rows():
        rows = [{"user": "u1", "amount": 10, "items": items, "ts": shop.time - 5000} for items in (0, 1)]
        file = servers.write_lines("past.jsonl", rows)
        shop.node.command("import", "payments", file, "--until", text_of(shop.time - 1000), "--complete", "-y", *WAIT)

    import_rows()
    shop.push(items=1)
    shop.node.command("upgrade")
    assert shop.read() == shop.trained() == {"n": 2}
    shop.node.command("apply", shop.file, "--rebuild", "v", *WAIT)
    assert shop.read() == shop.trained() == {"n": 2}
    import_rows()
    assert shop.read() == shop.trained() == {"n": (2, "inexact_input")}


def test_read_and_spine_accept_a_numeric_key_and_epoch_milliseconds(servers):
    shop = Shop(servers, definitions(CART))
    shop.push()
    noon = 1767268800000
    served = shop.read("buyer", "--request", "shop=5", "--request", f"at={noon}")
    assert served == {"lines": 0, "asked": "5", "hour": 12}
    spine = servers.write_lines("spine.jsonl", [{"user": "u1", "shop": 5, "at": noon, "as_of": shop.time}])
    events = servers.write_lines("carts.jsonl", [{"user": "u2", "items": [{"shop": "a"}], "ts": shop.time}])
    done = featuregrid("eval", shop.file, "--events", f"carts={events}", "--spine", spine, "--features", "buyer")
    assert with_flags(json_lines(done.stdout)[0]) == served
