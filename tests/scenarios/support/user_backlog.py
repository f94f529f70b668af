"""A day of events of more users than fit into memory, and the sums of a thousand of them."""

import json
import random
import re
import urllib.request
from pathlib import Path

from kafka_topics import Topic, millis
from servers import READ_DEADLINE_SECONDS

DEFINITIONS = """project: scale
entities: { user: { join_keys: [u] } }
sources:
  s: { kafka: { topic: TOPIC }, format: json, reading: 2, event_timestamp: t, fields: { u: u, x: { path: x, type: int } } }
feature_views:
  v:
    entity: user
    source: s
    features:
      n: { count: true, windows: [1h, 24h, 7d] }
      total: { sum: x, windows: [1h, 24h, 7d, lifetime] }
"""
DAY_MILLIS = 86_400_000
PARTITIONS = 12


class UserBacklog:
    """The users are drawn evenly. Without `users`, each event has its own."""

    def __init__(self, kafka, events, users=None):
        self.topic = Topic(kafka, PARTITIONS)
        self.definitions = DEFINITIONS.replace("TOPIC", self.topic.name)
        self.extended = self.definitions + "      largest: { max: x, window: lifetime }\n"
        self.amounts = {}
        draw, first = random.Random(1), millis() - DAY_MILLIS

        def records():
            for number in range(events):
                user = draw.randrange(users) if users else number
                if user in self.amounts or len(self.amounts) < 1000:
                    self.amounts.setdefault(user, []).append(number % 97)
                value = f'{{"u":"u{user}","x":{number % 97},"t":{first + number * DAY_MILLIS // events}}}'
                yield {"value": value, "partition": user % PARTITIONS}

        self.topic.produce(records())

    def assert_values(self, feast, feature="total_lifetime", aggregate=sum):
        """Reads at this address of Feast's API."""
        body = json.dumps({"features": [f"v:{feature}"], "entities": {"u": [f"u{it}" for it in self.amounts]}})
        headers = {"Content-Type": "application/json"}
        request = urllib.request.Request(f"http://{feast}/get-online-features", body.encode(), headers)
        with urllib.request.urlopen(request, timeout=READ_DEADLINE_SECONDS) as reply:
            values = json.load(reply)["results"][1]["values"]
        assert len(values) == 1000 and values == list(map(aggregate, self.amounts.values()))


def resident_mib(node, name):
    """A line of the status of its process, such as VmHWM."""
    return int(re.search(rf"{name}:\s+(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())[1]) >> 10
