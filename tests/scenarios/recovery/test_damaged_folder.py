"""A node with a damaged data folder serves the right values, or ends with exit code 1 and the name of the file."""

import random
import re
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest

from forms import sizes
from one_view import definitions, pay, start_node
from servers import WAIT, until

USERS = [f"u{number}" for number in range(8)]
DEFINITIONS = definitions({"spend": {"sum": "amount", "window": "lifetime"}}, event_timestamp="at")
SERVED = "served"


class StoppedNode:
    """A data folder with snapshots, a change of definitions, a dead letter, and events after the last snapshot."""

    def __init__(self, servers):
        self.servers = servers
        node = start_node(servers, DEFINITIONS, "--snapshot-interval", "1h").ready()
        for amount in (11, 20, 300):
            node.command("snapshot", "wait", *WAIT)
            for user in USERS:
                pay(node, user, amount)
        pay(node, age_seconds=600)
        node.command(
            "apply",
            servers.write(
                "more.yaml", DEFINITIONS.replace('"spend": {', '"n": {"count": true, "window": "1h"}, "spend": {')
            ),
            *WAIT,
        )
        pay(node, "u0", 4000)
        node.digest()
        node.kill()
        self.data = node.data
        self.flags = node.flags
        self.values = [4331] + [331] * 7

    def start_after(self, damage):
        """Starts on a damaged copy. Returns SERVED, or the message with which the node has ended."""
        node = self.servers.node(*self.flags, prepare=lambda data: damage(shutil.copytree(self.data, data)))
        until("the node is ready or has ended", lambda: not node.is_alive() or node.http("/readyz")[0] == 200, 120)
        if node.is_alive() and node.command("state", "digest", *WAIT, check=False).returncode == 0:
            assert node.online_features(["v:spend"], {"user": USERS})[0] == self.values
            node.kill()
            outcome = SERVED
        else:
            assert node.process.wait(60) == 1, node.log()
            outcome = "\n".join(line for line in node.log().splitlines() if not re.search("INFO|WARN", line))
        assert "panicked" not in node.log(), node.log()
        shutil.rmtree(node.data)
        return outcome


@pytest.fixture
def stopped(servers):
    return StoppedNode(servers)


def edit(path, change):
    path.write_bytes(change(path.read_bytes()))


def test_changed_or_lost_log_and_lost_part_end_the_start(stopped):
    def zero_pages(content):
        pages = [content[at : at + 4096] for at in range(0, len(content), 4096)]
        return b"".join(bytes(4096) if b'"amount": 4000' in page else page for page in pages)

    for change in (lambda it: it.replace(b'"amount": 4000', b'"amount": 9000'), zero_pages, lambda it: b""):
        message = stopped.start_after(lambda data, change=change: edit(data / "log.redb", change))
        assert "log.redb" in message and "backup" in message, message
    assert "log.redb is missing" in stopped.start_after(lambda data: (data / "log.redb").unlink())
    assert "part/" in stopped.start_after(lambda data: [it.unlink() for it in data.glob("objects/part/*/*/*")])
    message = stopped.start_after(lambda data: edit(data / "dead_letters.redb", lambda it: it[:5000]))
    assert "dead_letters.redb is damaged" in message and "delete it" in message


def test_log_from_an_older_backup_than_the_snapshots_is_refused(servers):
    node = start_node(servers, DEFINITIONS).ready()
    pay(node)
    node.stop()
    backup = (node.data / "log.redb").read_bytes()
    pay(node.start().ready())
    node.command("snapshot", "wait", *WAIT)
    node.stop()
    (node.data / "log.redb").write_bytes(backup)
    assert node.start().process.wait(120) == 1 and "log.redb has lost records" in node.log()


@sizes("seeds", 200, soak=5000)
def test_any_changed_byte_or_truncation_is_harmless_or_named(stopped, seeds):
    kinds = {}
    for path in sorted(
        it.relative_to(stopped.data) for it in stopped.data.rglob("*") if it.is_file() and it.stat().st_size
    ):
        kinds.setdefault(path.parts[:2], []).append(path)
    assert len(kinds) >= 7, kinds

    def try_seed(seed):
        draw = random.Random(seed)
        # Every third case is the log, which alone has events that are nowhere else.
        path = draw.choice(kinds["log.redb",] if seed % 3 == 0 else list(kinds.values())[seed // 3 % len(kinds)])
        content = bytearray((stopped.data / path).read_bytes())
        # Most bytes of a database are unused.
        at = draw.choice([at for at, byte in enumerate(content) if byte])
        if draw.random() < 0.3:
            del content[at:]
        else:
            content[at] ^= draw.randrange(1, 256)
        try:
            outcome = stopped.start_after(lambda data: (data / path).write_bytes(content))
            name = path.name if "part" in path.parts else str(path).removeprefix("objects/")
            assert outcome == SERVED or name in outcome, outcome
        except AssertionError as error:
            return f"seed {seed}, {path} at {at} of {len(content)}: {error}"[:900]
        return outcome == SERVED

    # A start mostly waits for the lease of the killed node.
    with ThreadPoolExecutor(6) as pool:
        outcomes = list(pool.map(try_seed, range(seeds)))
    assert [it for it in outcomes if isinstance(it, str)] == [] and {True, False} <= set(outcomes)
