"""Joins whose two sides arrive close together, and lookups by the result of another."""

import json

from confluent_kafka import Producer

from derived_shop import (
    MINUTE,
    NO_REPAIR,
    PARENT,
    SECOND,
    DerivedShop,
    await_repair,
    client_of,
    now,
    read,
    text_of,
    values_of,
)
from kafka_topics import Topic
from list_shop import features_of, merged, train
from one_view import start_node
from servers import PATIENCE_SECONDS, WAIT, featuregrid, until

OF_A_TOPIC = """sources:
  enriched: { from: payments, with: { merchant: merchants }, fields: { category: merchant.category } }
feature_views:
  by_category: { entity: category, source: enriched, missing: empty, features: { total: { sum: amount, window: 24h } } }
tables:
  merchants:
    entity: merchant
    kafka: { topic: merchants }
    format: json
    fields: { merchant_id: { from: key }, category: { path: category, type: text } }
"""
CLICKS = """project: ads
entities: { impression: { join_keys: [impression_id] }, campaign: { join_keys: [campaign] } }
sources:
  impressions:
    kafka: { topic: impressions }
    format: json
    reading: 2
    fields: { impression_id: id, campaign: { path: campaign, type: text } }
    event_timestamp: ts
  clicks: { kafka: { topic: clicks }, format: json, reading: 2, fields: { impression_id: id }, event_timestamp: ts }
  matched:
    from: clicks
    with: { impression: { view: shown, wait: 15s }, before: clicked }
    fields: { campaign: impression.shown_for, is_first: before.clicks == 0 }
feature_views:
  shown: { entity: impression, source: impressions, features: { shown_for: { last: campaign, window: 10m, hop: exact } } }
  clicked: { entity: impression, source: clicks, features: { clicks: { count: true, window: 10m } } }
  views: { entity: campaign, source: impressions, features: { views: { count: true, window: 2h } } }
  hits: { entity: campaign, source: matched, features: { hits: { count: true, where: is_first, window: 2h } } }
joined_views:
  rates: { joins: { v: views, h: hits }, derived: { rate: h.hits / v.views } }
"""
VISITS = """project: market
entities: { user: { join_keys: [user_id] }, listing: { join_keys: [listing_id] }, seller: { join_keys: [seller_id] } }
sources:
  visits:
    kafka: { topic: visits }
    format: json
    reading: 2
    fields: { user_id: user_id, listing_id: { path: listing_id, type: text } }
    event_timestamp: ts
  rated:
    from: visits
    with: { listing: listings, seller: { view: sellers, key: { seller_id: listing.seller } } }
    fields: { rating: seller.stars }
feature_views:
  seen:
    entity: user
    source: rated
    missing: empty
    features: { listing: { last: listing_id, window: 7d }, rating: { last: rating, window: 7d } }
tables:
  listings:
    entity: listing
    files: { connection: exports, path: listings.csv }
    fields: { listing_id: listing_id, seller: { path: seller_id, type: text }, price: { path: price, type: int } }
  sellers:
    entity: seller
    files: { connection: exports, path: sellers.csv }
    fields: { seller_id: seller_id, stars: { path: stars, type: int } }
joined_views:
  last_seen:
    request: { budget: int }
    joins: { seen: seen, listing: { view: listings, key: { listing_id: seen.listing } } }
    derived: { share: listing.price / request.budget, affordable: share <= 1, stars: seen.rating }
"""


def sender(topic):
    """Its function returns when Kafka has acknowledged the record."""
    producer = Producer(topic.client | {"linger.ms": 0})

    def send(value, key=None):
        producer.produce(topic.name, json.dumps(value), key)
        assert producer.flush(PATIENCE_SECONDS) == 0

    return send


def totals(node, categories):
    node.digest()
    with client_of(node) as client:
        return [values_of(row)["total"] for row in client.get("by_category", {"category": categories})]


def test_payment_finds_the_row_that_was_acknowledged_before_it(servers, kafka, s3):
    shop = DerivedShop(servers, merged(PARENT, OF_A_TOPIC))
    write_row = sender(Topic(kafka, 2, {"cleanup.policy": "compact"}, "merchants"))
    nodes = shop.start_cluster(kafka, s3, *NO_REPAIR)
    shop.node.command("tables", "sync", "merchants", *WAIT)
    pay = sender(shop.topic)

    def move_and_pay(merchant, category):
        write_row({"category": category}, merchant)
        pay(shop.payment(now(), merchant_id=merchant, amount=1), merchant)

    for category, right in ("food", [5, 0]), ("drinks", [5, 5]):
        for number in range(5):
            move_and_pay(f"shop{number}", category)
        assert totals(shop.node, ["food", "drinks"]) == right

    categories = [f"c{number}" for number in range(1000)]
    for number, category in enumerate(categories):
        move_and_pay(f"m{number % 250}", category)
    for node in nodes:
        assert totals(node, categories) == [1] * 1000
    shop.apply(shop.file.read_text(), "--refill", "enriched")
    assert totals(shop.node, categories) == [1] * 1000

    # The table is quiet from here on, and lacks one merchant.
    for merchant in ("unknown", "shop0"):
        pay(shop.payment(now(), merchant_id=merchant, amount=1), "same")
    assert totals(shop.node, ["drinks"]) == [6]


def test_after_an_outage_a_payment_finds_only_the_rows_that_came_within_wait(servers, kafka):
    """Trace L9."""
    shop = DerivedShop(servers, merged(PARENT, OF_A_TOPIC))
    merchants = Topic(kafka, name="merchants")
    merchants.produce([{"key": "m0", "value": json.dumps({"category": "food"}), "timestamp": shop.now - 5 * MINUTE}])
    shop.use_kafka(kafka, 1)
    shop.start().command("tables", "sync", "merchants", *WAIT)
    shop.node.kill()
    written = now()
    for merchant, amount, paid in ("m1", 7, written - MINUTE), ("m2", 5, written - SECOND):
        shop.topic.produce([json.dumps(shop.payment(paid, merchant_id=merchant, amount=amount))], timestamp=paid)
        merchants.produce([{"key": merchant, "value": json.dumps({"category": "toys"})}], timestamp=written)
    assert totals(shop.node.start().ready(), ["toys"]) == [5]
    shop.apply(shop.file.read_text(), "--refill", "enriched")
    assert totals(shop.node, ["toys"]) == [5]


def test_first_click_counts_for_the_campaign_of_its_impression(servers, kafka):
    show, click = (sender(Topic(kafka, name=name)) for name in ("impressions", "clicks"))
    for number in range(4):
        show({"id": f"o{number}", "campaign": "old", "ts": now() - (40 - 10 * number) * MINUTE})
    for number in range(3):
        click({"id": f"o{number}", "ts": now() - (39 - 10 * number) * MINUTE})
    node = start_node(servers, CLICKS, "--brokers", kafka.address, "--backfill-repair", "1s").ready()

    shown = now() - SECOND
    for number in range(4):
        show({"id": f"a{number}", "campaign": "a", "ts": shown})
    for delay, impression in enumerate(["a0", "a0", "a1", "b0"], 1):
        click({"id": impression, "ts": shown + delay})
    until("the click is applied before its impression", lambda: read(node, "clicked", impression_id="b0")["clicks"])
    show({"id": "b0", "campaign": "b", "ts": shown})
    await_repair(node, "matched")
    assert [read(node, "rates", campaign=it)["rate"] for it in ("old", "a", "b")] == [0.75, 0.5, 1]


def test_visit_finds_the_seller_of_its_listing(servers):
    tables = {
        "listings": "listing_id,seller_id,price\nl1,s1,500\nl2,s2,80\n",
        "sellers": "seller_id,stars\ns1,5\ns2,3\n",
    }
    for name, rows in tables.items():
        (servers.folder / f"{name}.csv").write_text(rows)
    visits = [{"user_id": "u1", "listing_id": it, "ts": now() - age * MINUTE} for it, age in (("l1", 6), ("l2", 1))]
    file = servers.write_lines("visits.jsonl", visits)
    keys = [{"user_id": user, "budget": 100} for user in ("u1", "u2")]
    right = [{"share": 0.8, "affordable": True, "stars": 3}, {"share": None, "affordable": None, "stars": None}]

    events = [f"visits={file}", *(f"{name}={servers.folder / name}.csv" for name in tables)]
    spine = [it | {"as_of": text_of(now())} for it in keys]
    assert features_of(train(servers, VISITS, spine, "--views", "last_seen", events=events), right[0]) == right
    node = start_node(servers, VISITS, connections={"exports": {"url": f"file://{servers.folder}"}}).ready()
    node.command("push", "visits", "--events", file)
    node.digest()
    assert [read(node, "last_seen", **it) for it in keys] == right


def test_joined_view_keeps_its_two_rounds(servers):
    third = {"joins": {"seller": {"view": "sellers", "key": {"seller_id": "listing.seller"}}}}
    file = servers.write("third.yaml", merged(VISITS, {"joined_views": {"last_seen": third}}))
    done = featuregrid("validate", file, check=False)
    assert done.returncode == 1 and "`listing.seller` is not available here" in done.stderr, done.stderr
