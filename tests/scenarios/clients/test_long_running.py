"""One client outlasts renewed certificates, proxies, lost machines and changes of the cluster.

The Rust client has its tests of these in protocol/src/client.
"""

import contextlib
import socket
import time
from collections.abc import Iterator
from typing import Any

import pytest

from access_rules import Access, payment, replace
from client_drivers import LANGUAGES, ClientError, error_of, start_driver, values
from client_shop import requests_of
from clusters import Cluster
from kafka_topics import Topic, millis
from one_view import start_node
from relay import Relay
from servers import PUSH, Node, Servers, until

ALL_LANGUAGES = ("python", *LANGUAGES)
READ = ["spend"], {"user_id": ["u1"]}
# Twice the interval at which clients look for changed files.
RELOAD_SECONDS = 2
# An HTTP/2 frame which says that the peer has processed no stream, and that there is no error.
GOAWAY = bytes([0, 0, 8, 7]) + bytes(13)
MARK = "the-proxy-acts-here"


@pytest.fixture(params=ALL_LANGUAGES)
def client(request: pytest.FixtureRequest) -> Iterator[Any]:
    with start_driver(request.param) as driver:
        yield driver


@pytest.fixture
def clients() -> Iterator[dict[str, Any]]:
    """All languages at once, for scenarios that mostly wait."""
    with contextlib.ExitStack() as drivers:
        yield {language: drivers.enter_context(start_driver(language)) for language in ALL_LANGUAGES}


@pytest.fixture
def node(servers: Servers) -> Node:
    return servers.node("--definitions", PUSH, "--ranges", 2).ready()


def can_read(client: Any) -> bool:
    with contextlib.suppress(ClientError):
        return bool(client.read(*READ, timeout_ms=2000))
    return False


def count_of(client: Any) -> int:
    return values(client.read(*READ)["spend:count_1h"])[0]


def close_connections(relay: Relay) -> None:
    for connection in list(relay.connections):
        relay.silent.add(connection)
        with contextlib.suppress(OSError):
            connection.shutdown(socket.SHUT_RDWR)


def relay_that_loses_a_reply(servers: Servers, node: Node, before_loss: Any = lambda: None) -> Relay:
    """Closes the connection of the first push with MARK when its event is in the log."""
    pushes, losses = [], []

    def note(data: bytes) -> None:
        if MARK.encode() in data and not pushes:
            pushes.append(node.total("records"))

    def lose(_: bytes) -> None:
        if pushes and not losses:
            losses.append(until("the event is in the log", lambda: node.total("records") > pushes[0]))
            before_loss()
            close_connections(relay)

    relay = Relay(servers, node.address, note, lose)
    return relay


def test_new_connection_uses_renewed_files_or_else_the_last_valid_ones(servers: Servers, client: Any) -> None:
    def node_with_new_authority() -> tuple[Access, Node]:
        access = Access(servers)
        access.grant("certificate:scorer.example", "read")
        return access, access.node(tls="required")

    (old, old_node), (new, new_node) = node_with_new_authority(), node_with_new_authority()
    ca = servers.write("ca.pem", old.ca.read_text())
    key, certificate = old.authority.issue("scorer.example")
    relay = Relay(servers, old_node.address)
    client.connect(relay, ca=ca, certificate=certificate, key=key)
    client.read(*READ)

    for file, renewed in zip((ca, key, certificate), (new.ca, *new.authority.issue("scorer.example")), strict=True):
        replace(file, renewed.read_text())
    relay.target = new_node.address
    close_connections(relay)
    until("the client uses the renewed files", lambda: can_read(client))

    key_of_another_certificate = new.authority.issue("scorer.example")[0].read_text()
    for damage in (lambda: replace(key, key_of_another_certificate), lambda: replace(ca, ""), certificate.unlink):
        damage()
        time.sleep(RELOAD_SECONDS)
        client.read(*READ)
        close_connections(relay)
        until("the client uses the last valid files", lambda: can_read(client))


def test_calls_that_cross_a_goaway_succeed_and_count_once(servers: Servers, node: Node, client: Any) -> None:
    planned = []

    def go_away(data: bytes) -> None:
        if planned and MARK.encode() in data:
            planned.clear()
            relay.silent.add(relay.connections[-1])
            relay.connections[-1].sendall(GOAWAY)

    relay = Relay(servers, node.address, go_away)
    client.connect(relay, discover=False)
    client.read(*READ)
    # By default, gRPC keeps at most 1 MiB of a request for its retry.
    large = payment(id=None, padding="x" * (2 << 20), note=MARK * 2)
    for call in (
        lambda: client.read(["spend"], {"user_id": [MARK]}),
        lambda: client.push("payments", payment(id=None, note=MARK)),
        lambda: client.push("payments", large),
    ):
        planned.append(GOAWAY)
        call()
        assert not planned

    assert count_of(client) == node.total("records") == 2


def test_silent_connection_is_replaced(servers: Servers, node: Node, clients: dict[str, Any]) -> None:
    relay = Relay(servers, node.address)
    for client in clients.values():
        client.connect(relay, discover=False)
        client.read(*READ)

    relay.silent.update(relay.connections)

    for language, client in clients.items():
        until(f"{language} reads on a new connection", lambda: can_read(client))


def test_node_tolerates_the_pings_of_idle_clients(servers: Servers, node: Node, clients: dict[str, Any]) -> None:
    # The header of an HTTP/2 frame that acknowledges a ping.
    acknowledgement = bytes([0, 0, 8, 6, 1, 0, 0, 0, 0])
    replies: dict[str, list[bytes]] = {language: [] for language in clients}
    relays = {language: Relay(servers, node.address, holds_replies=replies[language].append) for language in clients}
    for language, client in clients.items():
        client.connect(relays[language], discover=False)
        client.read(*READ)
        replies[language].clear()

    # Servers of the gRPC project close a connection at the third ping without a call.
    for language, client in clients.items():
        until(f"{language} has pinged", lambda: b"".join(replies[language]).count(acknowledgement) >= 4)
        client.read(*READ)
        assert len(relays[language].connections) == 1


def test_new_node_gets_the_reads_of_running_clients(
    servers: Servers, kafka: Any, s3: Any, clients: dict[str, Any]
) -> None:
    Topic(kafka, 1, name="payments")
    flags = ["--definitions", PUSH, "--brokers", kafka.address, "--store", s3.url, "--ranges", 2]
    cluster = Cluster(servers, *flags, size=1)
    for client in clients.values():
        client.connect(cluster[0])
        client.read(*READ)

    added = cluster.add()
    cluster.complete()
    waiting = set(clients)

    def have_all_moved() -> bool:
        for language in list(waiting):
            before = requests_of(added, language)
            for _ in range(5):
                clients[language].read(*READ)
            if requests_of(added, language) >= before + 5:
                waiting.remove(language)
        return not waiting

    until("each client has chosen the new node", have_all_moved)


def test_push_with_an_event_id_is_repeated_and_counts_once(servers: Servers, node: Node, client: Any) -> None:
    client.connect(relay_that_loses_a_reply(servers, node), discover=False)

    client.push("payments", payment(note=MARK))

    assert (count_of(client), node.total("records")) == (1, 2)


def test_push_without_an_event_id_is_not_repeated(servers: Servers, node: Node, client: Any) -> None:
    client.connect(relay_that_loses_a_reply(servers, node), discover=False)

    error = error_of(client.push, "payments", payment(id=None, note=MARK))

    assert (error.kind, error.outcome, node.total("records")) == ("unavailable", "unknown", 1)


@pytest.mark.parametrize("change", ["added", "removed"])
def test_push_is_not_repeated_if_the_event_id_changes_meanwhile(servers: Servers, client: Any, change: str) -> None:
    with_id = PUSH.read_text()
    without_id = with_id.replace("    event_id: id\n", "")
    before, after = (without_id, with_id) if change == "added" else (with_id, without_id)
    node = start_node(servers, before).ready()
    changed = servers.write("changed.yaml", after)
    client.connect(relay_that_loses_a_reply(servers, node, lambda: node.command("apply", changed)), discover=False)

    error = error_of(client.push, "payments", payment(note=MARK))

    assert (error.kind, error.outcome, node.total("records")) == ("unavailable", "unknown", 1)


def start_node_with(servers: Servers, settings: str) -> Node:
    """`settings` replace the source's `event_timestamp`."""
    definitions = PUSH.read_text().replace("event_timestamp: ts", settings.replace("\n", "\n    "))
    return start_node(servers, definitions).ready()


def push_of_another_user(node: Node) -> None:
    """Advances the event time of u1's partition."""
    node.command("push", "payments", payment("u2"), "--key", "u1")


def assert_retry_is_refused(client: Any, event: str, reason: str) -> None:
    error = error_of(client.push, "payments", event)

    assert (error.kind, error.outcome, count_of(client)) == ("unavailable", "unknown", 1)
    assert reason in error.message
    assert "not appended" not in error.message
    assert "again" not in error.message


@pytest.mark.parametrize("limit", ["dedup_window", "allowed_lateness"])
def test_push_is_not_repeated_if_its_id_has_expired(servers: Servers, client: Any, limit: str) -> None:
    node = start_node_with(servers, f"event_timestamp: ts\n{limit}: 5s")
    client.connect(relay_that_loses_a_reply(servers, node, lambda: push_of_another_user(node)), discover=False)

    assert_retry_is_refused(client, payment(ts=millis(-20), note=MARK), "may have expired")


def test_push_is_not_repeated_if_it_would_get_a_much_later_record_timestamp(servers: Servers, client: Any) -> None:
    def outlast_the_id() -> None:
        time.sleep(1.1)
        push_of_another_user(node)

    node = start_node_with(servers, "event_timestamp: { from: record, path: timestamp }\nallowed_lateness: 1s")
    client.connect(relay_that_loses_a_reply(servers, node, outlast_the_id), discover=False)

    assert_retry_is_refused(client, payment(note=MARK), "may have expired")


def test_push_is_not_repeated_if_a_delayed_first_attempt_could_outlast_its_id(servers: Servers, client: Any) -> None:
    node = start_node_with(servers, "event_timestamp: ts\nallowed_lateness: 1h\ndedup_window: 4m")
    client.connect(relay_that_loses_a_reply(servers, node), discover=False)

    assert_retry_is_refused(client, payment(note=MARK), "set a `dedup_window` of at least 5m")


def start_node_with_lookup(servers: Servers, view_settings: str = "") -> Node:
    derived = "  compared: { from: payments, with: { before: spend }, fields: { earlier: before.count_1h } }\n"
    features = "features: { n: { sum: earlier, window: 1h } }"
    view = f"  seen: {{ entity: user, source: compared, {view_settings}{features} }}\n"
    definitions = PUSH.read_text().replace("feature_views:\n", f"{derived}feature_views:\n{view}")
    return start_node(servers, definitions).ready()


def test_push_is_repeated_if_a_lookup_only_supplies_a_value(servers: Servers, client: Any) -> None:
    node = start_node_with_lookup(servers)
    client.connect(relay_that_loses_a_reply(servers, node), discover=False)

    client.push("payments", payment(note=MARK))

    assert count_of(client) == 1


def test_push_is_not_repeated_if_a_lookup_decides_whether_it_counts(servers: Servers, client: Any) -> None:
    node = start_node_with_lookup(servers, "where: earlier > 3, ")
    client.connect(relay_that_loses_a_reply(servers, node), discover=False)

    assert_retry_is_refused(client, payment(note=MARK), "uses a lookup")


def test_push_is_not_repeated_if_its_id_stands_for_null(servers: Servers, client: Any) -> None:
    node = start_node_with(servers, "event_timestamp: ts\nnulls: [NA]")
    client.connect(relay_that_loses_a_reply(servers, node), discover=False)

    assert_retry_is_refused(client, payment(id="NA", note=MARK), "has no `event_id`")


def test_push_is_not_repeated_if_the_event_id_was_removed_and_added(servers: Servers, node: Node, client: Any) -> None:
    without_id = servers.write("changed.yaml", PUSH.read_text().replace("    event_id: id\n", ""))
    client.connect(relay_that_loses_a_reply(servers, node, lambda: node.command("apply", PUSH)), discover=False)
    client.push("payments", payment("u2"))
    node.command("apply", without_id)

    assert_retry_is_refused(client, payment(note=MARK), "changed since the first attempt")
