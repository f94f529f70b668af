"""Three nodes with Kafka and S3 erase a person, also through kills, outages and eviction."""

import shutil
import time

import pytest

from clusters import balanced
from erasure_shop import EXAMPLE, NOT_FOUND, PLACES, SINK_FILES, ErasureShop, arguments, event, new_key
from servers import WAIT, Servers, until
from stored_texts import files_with

EVICTED = 'featuregrid_actors{state="passivated"}'
RELOADED = "featuregrid_reloaded_entities_total"
FILLERS = 5_000


@pytest.fixture(scope="module")
def shared():
    with Servers() as servers:
        shop = ErasureShop(servers, EXAMPLE, kafka=servers.kafka(), s3=servers.s3(), users=2_000)
        shop.first_person = shop.fill(50_000)
        yield shop


@pytest.fixture
def shop(shared):
    """Each test erases another person."""
    start_all(shared.nodes)
    return shared


def start_all(nodes):
    for node in nodes:
        if not node.is_alive():
            node.start()
    nodes.complete()
    balanced(nodes)


def stored_person(shop):
    shop.await_stored(person := shop.fill(), *PLACES)
    return person


def absent_nodes(shop):
    return shop.status()["erasures"][-1]["absent_nodes"]


def test_person_leaves_reads_at_once_and_then_all_files(shop, report):
    person, others = shop.first_person, shop.of_others()
    assert others["sales"] == shop.sales_to(*{it["user_id"] for it in shop.payments})
    shop.await_stored(person, *PLACES, SINK_FILES)
    assert shop.verify(person)["found"]

    began = time.monotonic()
    shop.erase(person)
    report(erase_seconds=round(time.monotonic() - began, 1))
    shop.assert_not_found(person)
    assert shop.of_others() == others
    shop.node.command("selftest", "grid", *WAIT)
    shop.await_completion()
    report(complete_seconds=round(time.monotonic() - began, 1))
    shop.assert_erased(person, others)


@pytest.mark.parametrize("point", ["before_erasure_decision", "after_erasure_decision", "during_erasure_rewrite"])
def test_erasure_survives_a_kill(shop, point):
    nodes = shop.nodes
    # The owner of the first range rewrites the objects.
    [victim] = [node for node in nodes if node.name == shop.node.json("ranges")[0]["owner"]]
    victim.env["FEATUREGRID_CRASH_AT"] = f"{point}:1"
    nodes.restart(victim)
    del victim.env["FEATUREGRID_CRASH_AT"]
    balanced(nodes)
    person, others = stored_person(shop), shop.of_others()

    done = victim.command("erase", *arguments(person), check=False)
    until(f"the node is killed at {point}", lambda: not victim.is_alive())
    assert f"killed at {point}" in victim.log()
    nodes.taken_over()
    start_all(nodes)
    if point == "before_erasure_decision":
        assert done.returncode != 0
        shop.erase(person)
    shop.assert_erased(person, others)


def test_range_that_moves_after_its_new_base_does_not_hold_up_the_erasure(shop):
    shop.erase(person := stored_person(shop))
    shop.node.command("snapshot", "wait", *WAIT)
    shop.nodes.restart(shop.node)
    shop.assert_nothing_stored(person)


def test_node_that_was_stopped_erases_at_its_start(shop):
    person, others = stored_person(shop), shop.of_others()
    absent = next(node for node in shop.nodes if "dead_letters" in str(files_with(person, node.data)))
    assert absent.stop() == 0
    shop.nodes.taken_over()
    shop.erase(person)
    shop.await_completion()
    assert absent_nodes(shop) == [absent.name] and files_with(person, absent.data)

    absent.start().ready()
    shop.assert_not_found(person)
    start_all(shop.nodes)
    until("no node is absent", lambda: absent_nodes(shop) == [])
    shop.assert_erased(person, others)


def test_nothing_brings_back_the_events_that_the_topic_still_has(shop):
    person = stored_person(shop)
    everybody = {it["user_id"] for it in shop.payments} - set(shop.users)
    shop.erase(*everybody)
    assert any(person.encode() in it.value() for it in shop.topics["payments"].records())
    # First, so that the dead letters may still be in the files.
    assert sum(node.json("dlq", "replay")[0]["replayed"] for node in shop.nodes) > 0
    assert "only this node's dead letters" in shop.node.command("dlq", "replay", "--dry-run").stderr
    shop.catch_up()
    shop.assert_not_found(person)
    others = shop.of_others()
    shop.rebuild("spend")
    shop.assert_not_found(person)

    for node in shop.nodes:
        node.kill()
        shutil.rmtree(node.data)
    start_all(shop.nodes)
    shop.catch_up()
    shop.assert_erased(person, others)

    shop.pay(event(person, 5))
    assert shop.of_users("spend", person) == [5]
    sales = zip(shop.of_merchants("sales"), shop.sales_to(*everybody), strict=True)
    shop.rebuild("sales")
    assert shop.of_merchants("sales") == [served - erased for served, erased in sales]


def test_evicted_entity_is_erased(shop):
    person, returning = shop.fill(), stored_person(shop)
    others = shop.of_others()
    for node in shop.nodes:
        node.flags += ["--memory-budget", "4MiB"]
        shop.nodes.restart(node)
    balanced(shop.nodes)

    def total(metric):
        return sum(node.metric(metric) for node in shop.nodes)

    def send(source, events):
        """A digest would read all evicted entities."""
        shop.send(source, events)
        shop.node.command("snapshot", "wait", *WAIT)

    def evict():
        """The long keys of these entities take more than the budget."""
        before = total(EVICTED)
        send("visits", [event("u0", merchant=new_key() * 30) for _ in range(FILLERS)])
        until("entities are evicted", lambda: total(EVICTED) > before + FILLERS)

    def was_evicted(user):
        evict()
        before = total(RELOADED)
        shop.of_users("spend", user)
        return total(RELOADED) > before

    # Only a read tells that one entity is evicted, and loads it. So it is evicted in the same way again.
    until("the person is evicted", lambda: was_evicted(person))
    evict()
    shop.erase(person, returning)
    send("payments", [event(returning, 5, merchant="another")])
    until("the payment is served", lambda: shop.of_users("spend", returning) != [NOT_FOUND])
    assert shop.of_users("spend", returning) == [5]
    shop.assert_erased(person, others)
