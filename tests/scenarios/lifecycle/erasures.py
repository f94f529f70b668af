"""The erasures of a life cycle become complete, and then nothing is left of what they have erased."""

import re

import pyarrow.parquet as pq

from .definitions import SOURCE, USER
from .deployment import until
from .tables.definitions import KEY
from .world import Fault, require

EVENT_ID = re.compile(rb'"id": ?"(e\d+)"')


def erasure_status(world):
    return world.despite_crash(lambda: world.deployment.call("GetErasures"))


def await_erasures(world):
    world.deployment.note("featuregrid", "erase", "status", "--wait", "1h")
    try:
        until("the erasures are complete", lambda: erasure_status(world).complete)
    except AssertionError as error:
        raise Fault("erasure stays incomplete", f"{error}; {erasure_status(world)}") from error


def has_data(world, join_key, value):
    if join_key == USER:
        return any(event.user == value for event, _ in world.model.events())
    if join_key == KEY:
        return any(key == value for loaded in world.tables.loaded.values() for key, _ in loaded.rows)
    return any(it.belongs_to(join_key, value) for rows in world.orders.versions for it in rows.orders.values())


def may_have_data(world, join_key, value):
    """Band: what has come since the erasure may be stored although it does not count, such as a replaced import."""
    erasure = world.model.erasures[join_key, value]
    later = world.model.stored_after(erasure)
    if any(it.key_for(event) == (join_key, value) for it in world.lookups.used for event in later):
        return True
    if join_key == USER:
        return any(event.user == value for event in later)
    if join_key == KEY:
        return value in world.tables.written_keys
    return any(order.belongs_to(join_key, value) for order in world.orders.stored())


def verify(world, keys):
    """Returns the places that have any of the keys."""
    world.deployment.note("featuregrid", "erase", "verify", *map("=".join, keys))
    reply = world.deployment.call("VerifyErasure", keys=[{"join_key": name, "value": value} for name, value in keys])
    require(not reply.problems, "verify: problems", reply.problems)
    return [it.place for it in reply.found]


def check_verify(world):
    join_keys = world.model.definitions.join_keys()
    keys = [key for key in world.model.erasures if key[0] in join_keys]
    if gone := [key for key in keys if not may_have_data(world, *key)]:
        places = verify(world, gone)
        require(not places, "verify: erased key is found", f"{gone} in {places}")
        world.counts["verify that finds nothing"] += 1
    if returned := next((key for key in keys if has_data(world, *key)), None):
        require(verify(world, [returned]), "verify: later data is not found", returned)
        world.counts["verify that finds later data"] += 1


def stored_bytes(deployment):
    for path in deployment.objects().glob(f"history/source={SOURCE}/*/*.parquet"):
        payloads = pq.ParquetFile(path).read(["payload"], use_threads=False)["payload"]
        yield path, b"".join(filter(None, payloads.cast("binary").to_pylist()))
    for node in deployment.nodes:
        yield from ((path, path.read_bytes()) for path in node.data.glob("*.redb"))


def check_stored_events(world):
    """Unlike `erase verify`, it tells the erased events of a user from the later ones."""
    erased = {event.id.encode() for event in world.model.erased - world.model.copies}
    for path, content in stored_bytes(world.deployment):
        left = erased.intersection(EVENT_ID.findall(content))
        require(not left, "erased event is stored", f"{path} has {sorted(left)}")


def check_table_warnings(world):
    of_files = [it for it in world.tables.loaded.values() if it.table.kind != "topic"]
    if returned := {key for it in of_files for key, _ in it.rows if (KEY, key) in world.model.erasures}:
        is_warned = any("written later" in it for it in erasure_status(world).warnings)
        require(is_warned, "erase status: no warning of a newer file", sorted(returned))
        world.counts["newer file with an erased key"] += 1


def check_erasures(world):
    if world.model.erasures:
        await_erasures(world)
        check_verify(world)
        check_stored_events(world)
        check_table_warnings(world)
