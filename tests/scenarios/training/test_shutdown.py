"""The last node to shut down writes the event history, because no later node knows when its events were applied."""

import json

from python_package import import_package
from served_payments import SERVICE, ServedPayments, differing, entity
from servers import featuregrid, json_lines
from stored_history import StoredHistory, event, row


def test_event_from_before_a_restart_keeps_its_arrival_time(servers):
    history = StoredHistory(servers, every="1h")
    history.node.command("push", "s", json.dumps(event(7)))
    assert history.served() == 7

    history.node.stop()
    while_stopped = row()
    history.node.flags[history.node.flags.index("1h")] = "1s"
    history.node.start()
    history.node.ready()
    assert history.train([while_stopped]).values() == [7]


def test_history_covers_all_replies_after_all_nodes_shut_down_at_once(servers):
    payments = ServedPayments(servers, 100, history_every="1h")
    client = servers.enter_context(import_package().Client(payments.address, timeout=60))
    served = [client.get(SERVICE, entity(number)) for number in range(50)]

    for node in payments.nodes:
        node.process.terminate()
    assert [node.process.wait() for node in payments.nodes] == [0] * len(payments.nodes)

    spine = servers.write_lines("spine.jsonl", (reply.spine()[0] for reply in served))
    output = servers.path("training.jsonl")
    featuregrid("training-set", payments.definitions, "--events", payments.store, "--spine", spine, "-o", output)
    assert differing(served, [trained["features"] for trained in json_lines(output.read_text())]) == 0
