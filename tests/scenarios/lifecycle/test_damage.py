"""A store with a damaged or lost object gives the same values, or an error with the name of that object."""

import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from servers import PROGRAM, WAIT, Servers, until
from stored_shop import IMPORTED, USERS, StoredShop, complaint, objects, values, verify

TOTAL = IMPORTED + 1 + 20
SCORE = 30
# For each kind of object: a pattern, and which of its matches is damaged.
KINDS = {
    "first entry": ("control/*[0-9]", 0),
    "entry": ("control/*[0-9]", 1),
    "last entry": ("control/*[0-9]", -1),
    "decision": ("control/*.decision", 0),
    "last decision": ("control/*.decision", -1),
    "lease": ("lease/*/*", -1),
    "manifest": ("manifest/*/*", 0),
    "part": ("part/0/1/*", "named"),
    "ends of the log": ("ends/log", 0),
    "ends of the history": ("ends/history", 0),
    "starts of the history": ("begin/history", 0),
    "bookmark": ("bookmark/*", 0),
    "bookmark of the table": ("bookmark/*", -1),
    "first history file": ("history/source=payments/*/*", 0),
    "last history file": ("history/source=payments/*/*", -1),
    "first history file of the table": ("history/source=profile/*/*", 0),
    "last history file of the table": ("history/source=profile/*/*", -1),
    "import file": ("import/*/*/0*", 0),
    "import index": ("import/*/*/index", 0),
    "first segment": ("table/*/*", 0),
    "last segment": ("table/*/*", -1),
}


def flip(file):
    data = bytearray(file.read_bytes())
    data[len(data) // 2] ^= 1
    file.write_bytes(data)


def cut(file):
    file.write_bytes(file.read_bytes()[: file.stat().st_size // 2])


def delete(file):
    file.unlink()


@pytest.fixture(scope="module")
def shop():
    """A stopped node whose snapshots have the import. Its history also has later payments and a later row."""
    with Servers() as servers:
        shop = StoredShop(servers, "--snapshot-interval", "1h", "--history-every", "1s")
        shop.import_past()
        shop.pay(1)
        shop.snapshot()
        shop.train(shop.store, shop.spine(), *WAIT)
        shop.pay(20)
        shop.score(SCORE)
        shop.rows = shop.spine()
        assert shop.train(shop.store, shop.rows, *WAIT)[1] == [(str(TOTAL), str(SCORE))] * len(USERS)
        shop.node.stop()
        yield shop


def chosen(shop, kind):
    pattern, which = KINDS[kind]
    paths = objects(shop.store, pattern)
    if which == "named":
        manifest = (shop.store / "manifest/0/1").read_bytes()
        return next(it for it in paths if it.rsplit("/", 1)[1].encode() in manifest)
    return paths[which]


def failures(shop, path, damage):
    """The message of each use that fails after the damage. The others have the right values."""
    store = shop.clone()
    damage(store / path)
    verified = verify(store)
    failed = {"verify": verified.stdout.replace("manifest of range ", "manifest/")} if verified.returncode else {}
    trained, rows = shop.train(store, shop.rows)
    if rows is None:
        failed["training"] = trained.stderr
    else:
        assert rows == [(str(TOTAL), str(SCORE))] * len(USERS), (damage.__name__, trained.stderr)
    node = shop.start_on(store)
    if said := complaint(node, path):
        failed["start"] = said
    elif (synced := node.command("tables", "sync", "profile", *WAIT, check=False)).returncode:
        failed["table"] = synced.stderr
    else:
        assert (values(node, "spend:total"), values(node, "profile:score")) == ([TOTAL] * 4, [SCORE] * 4)
        applied = node.command("apply", shop.wider, "--rebuild", "profile", *WAIT, check=False)
        if applied.returncode:
            failed["backfill"] = applied.stdout + applied.stderr
        else:
            assert (values(node, "more:again"), values(node, "profile:score")) == ([TOTAL] * 4, [SCORE] * 4)
    node.kill()
    return failed


@pytest.mark.parametrize("kind", KINDS)
def test_damaged_object_changes_no_value_or_is_named(shop, kind):
    path = chosen(shop, kind)
    # The message about a part has its range beside its name.
    name = path.rsplit("/", 1)[1] if kind == "part" else path
    with ThreadPoolExecutor() as threads:
        outcomes = {it.__name__: threads.submit(failures, shop, path, it) for it in (flip, cut, delete)}
    for damage, outcome in outcomes.items():
        failed = outcome.result()
        assert not failed or "verify" in failed, (damage, failed)
        assert not {use: message for use, message in failed.items() if name not in message}, (damage, name)


def test_every_folder_of_the_store_is_damaged_above(shop):
    folders = {path.split("/")[0] for path in objects(shop.store)}
    assert folders - {"health"} <= {pattern.split("/")[0] for pattern, _ in KINDS.values()}
    assert verify(shop.store).stdout.endswith(" damaged=0\n")


@pytest.mark.parametrize("kind", ["first entry", "decision", "last entry", "last decision"])
def test_lost_control_object_is_refused_and_nothing_is_written(shop, kind):
    store, path = shop.clone(), chosen(shop, kind)
    delete(store / path)
    before = objects(store)
    for said in (verify(store).stdout, shop.train(store, shop.rows)[0].stderr, complaint(shop.start_on(store), path)):
        assert f"{path} is missing" in said and "restore it from a copy" in said
    assert objects(store) == before
    shutil.copy(shop.store / path, store / path)
    assert values(shop.start_on(store).ready(), "spend:total") == [TOTAL] * 4


def test_manifest_that_is_lost_after_an_import_is_named_and_can_be_restored(shop):
    store, path = shop.clone(), "manifest/0/1"
    delete(store / path)
    assert f"{path} is missing, and the log alone cannot rebuild" in complaint(shop.start_on(store), path)
    shutil.copy(shop.store / path, store / path)
    assert values(shop.start_on(store).ready(), "spend:total") == [TOTAL] * 4


def test_damaged_and_lost_schemas_are_named(shop):
    store = shop.clone()
    for path, content in (("schema/7", b"FGR1"), ("schema-use/00000/8", b"")):
        (store / path).parent.mkdir(parents=True)
        (store / path).write_bytes(content)
    printed = verify(store).stdout
    assert "schema/7: " in printed and "schema/8 is missing" in printed and printed.endswith(" damaged=2\n")


def test_deleted_manifest_is_rebuilt_from_the_log_and_one_ahead_of_the_control_log_is_refused(servers):
    shop = StoredShop(servers)
    shop.pay(1)
    early = shutil.copytree(shop.store / "control", servers.path("control"))
    shop.node.command("apply", shop.wider, "--from-now", *WAIT)
    shop.pay(20)
    shop.snapshot()
    shop.node.stop()

    store = shop.clone()
    delete(store / "manifest/0/1")
    assert "manifest/0/1 is missing" in verify(store).stdout
    node = shop.start_on(store).ready()
    assert (values(node, "spend:total"), values(node, "more:again")) == ([21] * 4, [20] * 4)

    store = shop.clone()
    shutil.rmtree(store / "control")
    early.rename(store / "control")
    expected = f"control/{1:020} is missing, although manifest/0/1 was written after it"
    assert expected in verify(store).stdout and expected in complaint(shop.start_on(store), expected)


def test_lost_segment_halts_its_table_until_it_is_restored(servers):
    shop = StoredShop(servers, "--snapshot-interval", "1h", "--history-every", "1h")
    shop.score(20)
    path = objects(shop.store, "table/*/*")[-1]
    shop.score(300)
    shop.node.kill()
    saved = (shop.store / path).rename(servers.path("segment"))
    assert f"{path} is missing" in verify(shop.store).stdout
    node = shop.node.start().ready()
    table = until("the table halts", lambda: [it for it in node.json("tables")[0]["tables"] if it["state"] == "halted"])
    assert path in table[0]["reason"] and path in node.command("status", check=False).stdout
    assert path in node.command("tables", "sync", "profile", *WAIT, check=False).stderr
    node.kill()
    saved.rename(shop.store / path)
    assert values(node.start().ready(), "profile:score") == [300] * 4


def test_damaged_segment_is_no_outage(servers):
    shop = StoredShop(servers, "--snapshot-interval", "1h", "--history-every", "1h")
    shop.score(20)
    segment = shop.store / objects(shop.store, "table/*/*")[-1]
    shop.score(300)
    shop.node.kill()
    segment.write_bytes((whole := segment.read_bytes())[:-1])
    node, sync = shop.node.start(), ["tables", "sync", "profile", "--detailed-exit-code"]
    until("the damage is reported", lambda: node.command(*sync, "--wait", "4s", check=False).returncode == 4)
    segment.write_bytes(whole)
    node.command(*sync, *WAIT)
    assert values(node.ready(), "profile:score") == [300] * 4


def test_start_that_cannot_read_a_part_names_its_manifest_as_an_obstacle(shop):
    store = shop.clone()
    part = store / chosen(shop, "part")
    saved = part.rename(shop.servers.path("part"))
    part.symlink_to(part)
    node = shop.start_on(store)
    assert "waiting for the restore of manifest/0/1" in complaint(node, "manifest/0/1")
    assert "manifest/0/1" in node.status()["obstacles"][0]["waiting_for"]
    saved.rename(part)
    assert values(node.ready(), "spend:total") == [TOTAL] * 4


def test_command_names_the_node_that_dies_during_its_request(servers):
    shop = StoredShop(servers)
    (shop.exports / "profile.csv").unlink()
    node = shop.node
    command = [PROGRAM, "tables", "sync", "profile", "--address", node.address, *WAIT]
    sync = servers.spawn(*command, stderr=subprocess.PIPE)
    until("the request has started a load", lambda: node.json("tables")[0]["tables"][0]["state"] == "waiting")
    node.kill()
    said = sync.communicate()[1]
    assert sync.returncode == 1 and f"node at {node.address}" in said and "may or may not have taken effect" in said
