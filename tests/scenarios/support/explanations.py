"""`explain` as a command and as a call, and definitions with every operator over every window."""

import functools
import json
import random
import re
from decimal import Decimal

import grpc
import yaml
from google.protobuf import message_factory

from access_callers import methods
from past_payments import FIELDS, definitions, iso, view
from servers import PATIENCE_SECONDS, featuregrid

ARGUMENTS = {"events": True, "number": "amount", "boolean": "amount > 20", "number, text, boolean": "lower(kind)"}
OPTIONS = {"n": 3, "k": 3, "p": 90, "sigmas": 1, "by": "amount", "baseline": "1h"}
# An hour, a day, a week and a month end in Berlin 30 minutes later.
START = 1_780_263_000
END = START + 40 * 60 + 7
EVENTS_BY_USER = {"often": 40, "sometimes": 12, "rarely": 3}


def explain(node, feature, key, *flags):
    [report] = node.json("explain", feature, key, *flags)
    return report


def listed(report):
    return [(it["partition"], it["offset"], it["outcome"]) for it in report["events"]]


def checked(report):
    """The value, after the events have given the same."""
    assert (report["check"]["verdict"], report["check"]["value"]) == ("equal", report["value"]), report["check"]
    return report["value"]


def saved_reply(servers, node, *arguments):
    return servers.write("reply.json", node.command("get", *arguments, "-o", "json").stdout)


def node_without(cluster, range_):
    [placed] = [it["placed"] for it in cluster[0].json("ranges") if it["range"] == range_]
    return next(node for node in cluster if node.name not in placed)


@functools.cache
def combinations():
    """Those of `ops --verify`, from the tables that `ops` prints: the features of a view for each operator."""
    page = featuregrid("ops", "--markdown").stdout

    def rows(header):
        return [line.strip("| ").split(" | ") for line in page[page.index(header) :].split("\n\n")[0].splitlines()[2:]]

    windows = {name: yaml.safe_load(f"{{{keys.strip('`')}}}") for name, keys, _ in rows("| window | definition |")}
    views = {}
    for names, argument, *_ in rows("| operator | input |"):
        operator, *options = re.findall("`(.+?)`", names)
        feature = {operator: ARGUMENTS[argument]} | {name: OPTIONS[name] for name in options}
        views[operator] = {
            f"f{number}": feature | window
            for number, (name, window) in enumerate(windows.items())
            if operator.startswith("decayed") == (name == "half-life")
            and (operator != "rate" or name.startswith(("rolling", "tumbling", "hopping", "series")))
            and not ("baseline" in options and name == "rolling, exact")
            and not ("by" in options and name == "last events")
        }
    return views


def operator_definitions(views, **source):
    fields = FIELDS | {"amount": {"path": "amount", "type": "decimal(2)"}}
    return definitions({name: view(it) for name, it in views.items()}, fields=fields, allowed_lateness="1m", **source)


def operator_events():
    """In the order of arrival, up to 50 seconds behind. Each user has one just before `END`, and some are retried."""
    draw = random.Random(7)
    arrivals = [
        (END - 1 - at * draw.randrange(1, 2400) % 2400, user) for user, n in EVENTS_BY_USER.items() for at in range(n)
    ]
    # These are on time, so that the shortest windows and their baselines have values too.
    punctual = {(END - ago - 0.5, "often") for ago in (*range(7), *range(10, 240, 10))}
    for number, (arrival, user) in enumerate(sorted([*arrivals, *punctual])):
        kind, amount = draw.choice(["Purchase", "purchase", "refund", "view"]), draw.randrange(1, 6000) / 100
        delay = 0 if (arrival, user) in punctual else draw.randrange(50_000) / 1000
        event = {"id": f"e{number}", "user": user, "kind": kind, "amount": amount, "at": iso(arrival - delay)}
        yield from [event] * (1 if number % 9 else 2)


class Explainer:
    """Calls `Explain` without starting the program each time."""

    def __init__(self, servers, node):
        method = methods()["Explain"]
        self.request, reply = map(message_factory.GetMessageClass, (method.input_type, method.output_type))
        channel = servers.enter_context(grpc.insecure_channel(node.address))
        self.call = channel.unary_unary(
            "/featuregrid.v1.Admin/Explain", self.request.SerializeToString, reply.FromString
        )

    def __call__(self, **fields):
        return self.call(self.request(**fields), timeout=PATIENCE_SECONDS)

    def faults(self, operator, feature, user, served):
        """How the explanation at `END` differs from the reply of `get`."""
        reply = self(view=operator, feature=feature, keys={"user": user}, as_of_micros=END * 10**6, events=True)
        label, value = f"{operator}:{feature} of {user}", json.loads(reply.value.value or "null")
        status = reply.value.DESCRIPTOR.fields_by_name["status"].enum_type.values_by_number[reply.value.status].name
        if [value, status, reply.value.flags] != [served[it][feature] for it in ("features", "status", "flags")]:
            yield f"{label} is {value} ({status}), and was served as {served['features'][feature]}"
        if reply.check.verdict != "equal":
            yield f"{label} is {reply.check.verdict}: {reply.check.reason}"
        tiles = [tile for tile in reply.tiles if tile.in_window]
        if operator == "count" and sum(tile.events for tile in tiles) != value:
            yield f"{label} is {value}, but its tiles have {[tile.events for tile in tiles]} events"
        has_values = not re.search("session|window: last", reply.definition)
        if operator in ("count", "sum") and has_values:
            total = sum(Decimal(tile.value or 0) for tile in tiles)
            if total != Decimal(reply.value.value):
                yield f"{label} is {value}, but its tiles add up to {total}"
