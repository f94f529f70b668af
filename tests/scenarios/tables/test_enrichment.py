"""A sink adds the values of tables to events, and a source over its topic aggregates by them."""

import json
import random
from collections import Counter

from clusters import balanced
from kafka_topics import Topic, obstacles
from past_payments import write_history
from servers import result_of, until
from shop_tables import DEFINITIONS, Shop, column, payment, profile

ENRICHED = """  enriched:
    kafka: { topic: enriched }
    format: json
    reading: 2
    fields: { category: category, amount: { path: amount, type: decimal(2) } }
    event_timestamp: event_timestamp
feature_views:
  by_category: { entity: category, source: enriched, features: { total: { sum: amount, window: lifetime } } }
"""
SINK = """sinks:
  enrich:
    trigger: event
    fields: [amount]
    features: ["spend:n", merchants, "checkout:age_days"]
    kafka: { topic: enriched, delivery: exactly_once }
"""


def test_each_payment_is_enriched_with_the_row_of_its_time(servers):
    shop = Shop(servers)
    enriched = Topic(shop.kafka, 2, {"message.timestamp.type": "LogAppendTime"}, "enriched")
    categories = {f"m{number}": f"c{number % 3}" for number in range(9)}
    shop.profiles.produce(profile(f"u{number}") for number in range(100))
    entities = DEFINITIONS.replace("sources:\n", "  category: { join_keys: [category] }\nsources:\n")
    nodes = shop.start(entities.replace("feature_views:\n", ENRICHED).replace("merchants.csv", "shops.csv") + SINK)
    draw = random.Random(1)
    amounts = iter(range(1, 2001))
    expected = {}

    def pay(count):
        paid = [(f"u{draw.randrange(200)}", draw.choice(list(categories)), next(amounts)) for _ in range(count)]
        expected.update((amount, categories[merchant]) for _, merchant, amount in paid)
        shop.payments.produce(payment(*it) for it in paid)

    # Before the first load, the sink waits instead of sending nulls (trace J6).
    pay(100)
    until("the sink waits", lambda: any("table `merchants`" in obstacles(node, "sink") for node in nodes))
    shop.exports.merchants(categories, "shops.csv")
    pay(900)
    nodes[1].kill()
    pay(500)
    nodes[1].start()
    nodes.complete()
    balanced(nodes)
    shop.sync("merchants")
    categories["m0"] = "moved"
    shop.exports.merchants(categories, "shops.csv")
    shop.sync("merchants")
    pay(500)

    until("all payments are sent", lambda: len(enriched.records()) >= 2000)
    records = [(json.loads(it.value()), dict(it.headers())) for it in enriched.records()]
    assert sorted((int(float(it["amount"])), it["category"]) for it, _ in records) == sorted(expected.items())
    sums = Counter()
    for amount, category in expected.items():
        sums[category] += amount
    shop.pay([])
    assert column(nodes[2], "by_category:total", "category", sums) == list(sums.values())
    nodes[0].command("sinks", "verify", "enrich", "--brokers", shop.kafka.address)

    # The header of a record is the spine row that reproduces it.
    write_history(nodes)
    rows = [
        {name: it[name] for name in ("user_id", "merchant_id")}
        | {"as_of": it["event_timestamp"], "tokens": json.loads(headers["featuregrid-tokens"])}
        for it, headers in records
    ]
    output = servers.path("table.jsonl")
    flags = ["--spine", servers.write_lines("spine.jsonl", rows), "--views=merchants", "-o", output]
    result_of("training-set", shop.file, "--events", shop.store, *flags)
    trained = [json.loads(line)["features"]["category"] for line in output.read_text().splitlines()]
    assert trained == [it["category"] for it, _ in records]
