"""Events that reach a node more than once: deliveries over HTTP, and retried pushes."""

import json

import grpc

from event_senders import batch, firehose, pubsub
from python_package import import_package

from ..definitions import LATENESS, MINUTE, SOURCE
from ..deployment import PATIENCE_SECONDS, Receipt, payload
from ..lookups.definitions import in_force
from ..model import USERS
from ..world import require
from .action import ViewAction, choice
from .events import record, send


def is_redelivery_unsafe(world):
    """Each lookup of the derived source is the join key of a view."""
    return bool(in_force(world.model.definitions))


class Deliver(ViewAction):
    """A sender delivers an event over HTTP, and then again."""

    sender: str = choice("pubsub", "firehose", "batch")
    minutes: int = choice(0, 0, 12, 180, 26 * 60)
    user: int = choice(0, 1, 2)

    def needs(self):
        # With Kafka, the model chooses the timestamp of each record.
        return [("serve", "--http-events"), "one node"]

    def prepare(self, world):
        world.deployment.env["FEATUREGRID_SERVE__HTTP_EVENTS"] = "true"

    def run(self, world):
        model = world.model
        event = model.new_event(USERS[self.user], model.now - 1 - self.minutes * MINUTE)
        is_unsafe = is_redelivery_unsafe(world)
        is_refused = is_unsafe and self.sender != "batch"
        for _ in range(1 if is_unsafe else 2):
            reply = self.post(world, event)
            require(reply.status_code == (400 if is_refused else 200), "delivery: status", reply.text)
            if self.sender == "batch":
                require(reply.json()["idempotent"] != is_unsafe, "delivery: idempotent", reply.text)
            appended = new_records(world)
            require(len(appended) == (not is_refused), "delivery: records", appended)
            for receipt in appended:
                record(world, event, receipt)
        world.counts["refused delivery"] += is_refused

    def post(self, world, event):
        node, text = world.deployment.nodes[0], payload(event)
        world.deployment.note("#", self.sender, "delivers", text)
        match self.sender:
            case "pubsub":
                return pubsub(node, text.encode(), "17")
            case "firehose":
                return firehose(node, [text.encode()], "first", clock=world.deployment.now)
        return batch(node, [json.loads(text)])


def new_records(world):
    """The records of the source that the model lacks. A reply to Firehose names no offsets."""
    ends = world.model.ends()
    partitions = [it for it in world.deployment.call("GetStatus").partitions if it.source == SOURCE]
    return [Receipt(it.id, offset) for it in partitions for offset in range(ends.get(it.id, 0), it.next)]


class RetryPush(ViewAction):
    """A client has lost the reply to a push, and asks the node whether it may repeat it."""

    minutes: int = choice(0, 0, 12, 180)
    user: int = choice(0, 1, 2)

    def needs(self):
        return [("serve", "--http-events"), "one node"]

    def run(self, world):
        deployment, model = world.deployment, world.model
        event = model.new_event(USERS[self.user], model.now - 1 - self.minutes * MINUTE)
        header = ("featuregrid-retry", f"{deployment.call('GetStatus').control_index},1000")
        send(world, event)

        deployment.note("#", "the push is retried")
        method = import_package()._wire.PUSH
        push = deployment.channel.unary_unary(method.path, method.request.SerializeToString, method.response.FromString)
        request = method.request(source=SOURCE, payload=payload(event).encode(), key=event.user.encode())
        try:
            done = push(request, timeout=PATIENCE_SECONDS, metadata=[header])
        except grpc.RpcError as error:
            may_be_refused = is_redelivery_unsafe(world) or self.minutes * MINUTE >= LATENESS
            require(may_be_refused and "is not repeated" in error.details(), "retry: refused", error.details())
            require(not new_records(world), "retry: refused and appended", error.details())
            world.counts["refused retry"] += 1
            return
        require(not is_redelivery_unsafe(world), "retry: accepted despite a lookup", done)
        require(model.fate(event, done.partition) != "accepted", "retry: counts", done)
        record(world, event, Receipt(done.partition, done.offset, done.late, done.warning))
