"""with_pathway.py BROKERS TOPIC MINUTES HOP_MINUTES USERS_BELOW OUTPUT

Computes the ten aggregates of docs/examples/fraud.yaml over one window, up to the end of the topic, and prints the CPU
seconds and wall seconds of the run. It has one worker and no persistence, and writes only the results of a few users.
Its windows have no temporal behavior, which would double the CPU time. All of that favours Pathway.
"""

import json
import math
import os
import sys
import time

# Pathway sends telemetry only if it has a licence key or a monitoring server, and reads both from the environment.
for name in [name for name in os.environ if name.startswith("PATHWAY_")]:
    del os.environ[name]

import pathway as pw  # noqa: E402

MINUTE = 60_000
PATHS = {
    "user_id": "/payload/user_id",
    "type": "/payload/event_type",
    "amount": "/payload/properties/amount",
    "timestamp": "/metadata/timestamp",
}
brokers, topic, minutes, hop_minutes, users_below, output = sys.argv[1:]
this, reducers = pw.this, pw.reducers

payments = pw.io.kafka.read(
    {"bootstrap.servers": brokers, "group.id": f"pathway-{os.getpid()}", "auto.offset.reset": "earliest"},
    topic,
    format="json",
    schema=pw.schema_from_types(user_id=str, type=str, amount=float, timestamp=str),
    json_field_paths=PATHS,
    mode="static",
).select(
    this.user_id,
    this.amount,
    is_purchase=this.type == "purchase",
    ms=pw.cast(int, this.timestamp.dt.strptime("%Y-%m-%dT%H:%M:%S.%fZ").dt.timestamp(unit="ms").num.round(0)),
)
windows = payments.windowby(
    this.ms,
    window=pw.temporal.sliding(hop=int(hop_minutes) * MINUTE, duration=int(minutes) * MINUTE),
    instance=this.user_id,
)
results = windows.reduce(
    user_id=this._pw_instance,
    as_of=this._pw_window_end,
    events=reducers.count(),
    amount_sum=reducers.sum(this.amount),
    amount_min=reducers.min(this.amount),
    amount_max=reducers.max(this.amount),
    purchases=reducers.sum(pw.if_else(this.is_purchase, 1, 0)),
    spend=reducers.sum(pw.if_else(this.is_purchase, this.amount, 0.0)),
    spend_min=reducers.min(pw.if_else(this.is_purchase, this.amount, math.inf)),
    spend_max=reducers.max(pw.if_else(this.is_purchase, this.amount, -math.inf)),
)
sample = results.filter(this.user_id < users_below).with_columns(
    amount_mean=this.amount_sum / this.events,
    spend_mean=pw.if_else(this.purchases > 0, this.spend / this.purchases, None),
    spend_min=pw.if_else(this.purchases > 0, this.spend_min, None),
    spend_max=pw.if_else(this.purchases > 0, this.spend_max, None),
)
pw.io.jsonlines.write(sample, output)

cpu, wall = time.process_time(), time.monotonic()
pw.run(monitoring_level=pw.MonitoringLevel.NONE)
print(json.dumps({"cpu_s": time.process_time() - cpu, "wall_s": time.monotonic() - wall}))
