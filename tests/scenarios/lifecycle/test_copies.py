"""`store copy`: a copy of a running cluster starts and has the right values, and no other store is overwritten."""

import random
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from servers import PROGRAM, WAIT, featuregrid, json_lines, until
from stored_shop import IMPORTED, USERS, StoredShop, complaint, objects, url, values, verify

MOMENTS = 10
FLAGS = ["--snapshot-interval", "1s", "--history-every", "1s"]


def copy(source, target):
    return json_lines(featuregrid("store", "copy", source, target, "-o", "json").stdout)[-1]


def refusal(source, target):
    done = featuregrid("store", "copy", url(source), url(target), check=False)
    assert done.returncode == 1
    return done.stderr


def test_store_that_is_copied_during_changes_starts_with_the_right_values(servers):
    shop = StoredShop(servers, *FLAGS)
    shop.pay(1)
    shop.snapshot()
    rows = shop.spine()
    shop.train(shop.store, rows, *WAIT)
    changes = [
        lambda: shop.node.command("apply", shop.wider, *WAIT),
        shop.import_past,
        lambda: shop.node.command("ranges", "split", "--to", 8, *WAIT),
    ]
    draw = random.Random(76)

    def copy_after(barriers, seconds):
        """The delay only chooses the moment; any moment must work."""
        until("the change has begun", lambda: shop.node.barriers() > barriers)
        time.sleep(seconds)
        copy(url(shop.store), url(target := servers.path("copy")))
        return target

    copies = []
    with ThreadPoolExecutor(MOMENTS) as threads:
        for number, change in enumerate(changes):
            before = shop.node.barriers()
            moments = range(number, MOMENTS, len(changes))
            running = [threads.submit(copy_after, before, draw.random() ** 2) for _ in moments]
            change()
            copies += [it.result() for it in running]
    shop.pay(20)
    shop.node.stop()

    def check(store):
        trained = shop.train(store, rows)[1]
        node = shop.start_on(store).ready()
        until("no backfill runs", lambda: (node.status()["backfill"] or {}).get("state") != "running")
        has_import = values(node, "spend:total")[0] > IMPORTED
        total = 21 + IMPORTED * has_import
        assert values(node, "spend:total") == [total] * len(USERS) and values(node, "profile:score") == [1] * len(USERS)
        assert trained in ([(str(it), "1")] * len(USERS) for it in (1, total - 20))
        node.command("apply", shop.wider, *WAIT)
        assert values(node, "more:again") == [total] * len(USERS)
        node.kill()
        return has_import

    with ThreadPoolExecutor(3) as threads:
        imported = list(threads.map(check, copies))
    assert len(imported) == MOMENTS and not any(imported[:4]) and all(imported[7:])


def test_copy_is_refreshed_continued_and_never_replaces_another_store(servers):
    shop = StoredShop(servers, *FLAGS)
    shop.pay(1)
    shop.snapshot()
    source, target = shop.store, servers.path("copy")
    first = copy(url(source), url(target))
    assert first["damaged"] == 0 and first["objects"] == len(objects(target)) - 1
    assert "overlap; choose a separate" in refusal(source, source / "backup")
    assert "does not contain a cluster" in refusal(servers.path("nothing"), servers.path("copy"))
    assert "is not a copy made by this command" in refusal(target, source)
    assert "another cluster" in refusal(StoredShop(servers).store, target)

    shop.import_past()
    shop.pay(20)
    shop.snapshot()
    shop.train(source, shop.spine(), *WAIT)
    shop.node.stop()
    # The copy stops at an object that it cannot read.
    (index,) = source.glob("import/*/*/index")
    saved = index.rename(servers.path("index"))
    index.symlink_to(index)
    interrupted = servers.spawn(PROGRAM, "store", "copy", url(source), url(target), stderr=subprocess.DEVNULL)
    until("the copy has begun", lambda: objects(target, "import/**/*"))
    interrupted.kill()
    interrupted.wait()
    saved.rename(index)
    started = complaint(shop.start_on(target), "interrupted")
    for said in (verify(target).stdout, started, refusal(target, servers.path("copy"))):
        assert "is a copy that was interrupted" in said
    continued = copy(url(source), url(target))
    assert continued["damaged"] == 0 and continued["copied"] < continued["objects"]
    assert verify(target).returncode == 0

    # A loss in the source does not spread to the copy.
    lossy = shop.clone()
    shutil.rmtree(lossy / "import")
    before = objects(target)
    done = featuregrid("store", "copy", url(lossy), url(target), check=False)
    assert done.returncode == 1 and "import/source=payments" in done.stdout and objects(target) == before

    assert values(shop.start_on(target).ready(), "spend:total") == [IMPORTED + 21] * len(USERS)
    assert "a node runs or has run on" in refusal(source, target)


def test_store_is_copied_to_a_bucket_and_back(servers, s3):
    shop = StoredShop(servers, *FLAGS)
    shop.import_past()
    shop.pay(1)
    shop.snapshot()
    digest = shop.node.digest()
    copy(url(shop.store), f"{s3.url}/backup")
    shop.node.stop()
    copy(f"{s3.url}/backup", url(restored := servers.path("restored")))
    for store in (f"{s3.url}/backup", restored):
        node = shop.start_on(store).ready()
        assert values(node, "spend:total") == [IMPORTED + 1] * len(USERS) and node.digest() == digest
