"""upgrade [EVENTS_PER_SECOND READS_PER_SECOND]: replaces the nodes of release 0.1.0 one by one under `load --verify`, goes back, forward again,
and raises the format level while a node is killed. Definitions change in the mixed cluster and after the upgrade."""

import base64
import collections
import secrets
import subprocess
import sys
import time

from servers import PROGRAM, ROOT, Servers, featuregrid, json_lines, released, until

DEFINITIONS = ROOT / "tests/accept/fraud.yaml"
LOAD_SECONDS = 60
# A step begins only if the load lasts at least this much longer.
STEP_SECONDS = 20
# Shorter than a takeover, so a read that waits for one fails. Latency is judged in tests/accept/grid.sh.
READ_DEADLINE = "3s"


class Load:
    """Consecutive runs of `featuregrid load --verify`, as many as the steps take."""

    def __init__(self, servers, flags):
        self.servers = servers
        self.flags = flags
        self.process = None
        self.totals = collections.Counter()

    def step(self, name):
        if self.process and time.monotonic() + STEP_SECONDS > self.end:
            self.finish()
        if not self.process:
            command = [PROGRAM, "load", *self.flags, "--for", f"{LOAD_SECONDS}s", "--seed", str(self.totals["runs"])]
            self.process = subprocess.Popen([*command, "--deadline", READ_DEADLINE, "--verify", "-o", "json"], stdout=subprocess.PIPE, text=True)
            self.servers.callback(self.process.kill)
            self.end = time.monotonic() + LOAD_SECONDS
            time.sleep(3)
        print(time.strftime("%T"), name, file=sys.stderr)

    def finish(self):
        output, _ = self.process.communicate()
        self.process = None
        print(output[-2000:], file=sys.stderr)
        report = json_lines(output)[-1]
        self.totals.update({key: report[key] for key in ("events", "reads", "failed", "compared", "differing")}, runs=1)


def rejoin(node, program):
    node.program = program
    node.start().ready()
    node.command("members", "--wait-for", 3, "--wait", "120s")


def format_level(node):
    return node.json("status", check=False)[-1]["format_level"]


def main(events="500", reads="100"):
    old = released()
    with Servers() as servers:
        brokers = servers.kafka().address
        featuregrid("produce", "payments", "--brokers", brokers, "--create", 4, "--count", 10 * int(events))
        flags = ["--definitions", DEFINITIONS, "--brokers", brokers, "--store", f"{servers.s3().url}/upgrade", "--ranges", 16]
        flags += ["--snapshot-interval", "10s", "--history-every", "10s"]
        nodes = first, second, third = servers.cluster(*flags, program=old, env={"FEATUREGRID_GOSSIP__KEYS": base64.b64encode(secrets.token_bytes(32)).decode()})
        addresses = ",".join(node.address for node in nodes)
        load = Load(servers, ["--brokers", brokers, "--addresses", addresses, "--entities", "4", "--events", f"{events}/s", "--reads", f"{reads}/s"])

        def replace(program, *replaced):
            for node in replaced:
                load.step(f"node-{nodes.index(node)} to the {'old' if program == old else 'new'} release")
                assert node.stop() == 0, node.log()[-2000:]
                rejoin(node, program)

        def add_feature(node, amount):
            load.step(f"apply at node-{nodes.index(node)}")
            feature = f"      above_{amount}: {{ count: true, where: amount > {amount}, windows: [5s, 1h] }}\n"
            node.command("apply", servers.write("more.yaml", node.command("definitions").stdout + feature), "--wait", "120s")

        replace(PROGRAM, first)
        refused = first.command("upgrade", check=False)
        assert refused.returncode == 1 and "node-1, node-2" in refused.stderr, refused.stderr
        add_feature(first, 10)
        replace(PROGRAM, second)
        add_feature(third, 20)
        replace(PROGRAM, third)
        assert format_level(first) == 1
        replace(old, *nodes)
        replace(PROGRAM, *nodes)

        load.step("upgrade, with kill -9 of node-2")
        holds = first.log().count("log readers are paused")
        upgrade = subprocess.Popen([PROGRAM, "upgrade", "--address", first.address, "--wait", "120s"], stdout=sys.stderr)
        while upgrade.poll() is None and first.log().count("log readers are paused") == holds:
            time.sleep(0.002)
        third.kill()
        assert upgrade.wait() == 0
        until("both nodes are at level 2", lambda: format_level(first) == format_level(second) == 2)

        load.step("node-2 starts with the old release")
        third.program = old
        logged = len(third.log())
        old_release_refused = third.start().process.wait(120) == 1 and "newer" in third.log()[logged:]
        print(third.log()[-300:], file=sys.stderr)
        # The refused process has left an active lease, which must not block changes.
        add_feature(second, 30)
        load.step("node-2 starts with the new release")
        rejoin(third, PROGRAM)
        load.finish()
        if load.totals["failed"] or load.totals["differing"]:
            for node in nodes:
                problems = [line for line in node.log().splitlines() if "WARN" in line or "ERROR" in line]
                print(node.address, *problems[-15:], sep="\n", file=sys.stderr)
        return dict(load.totals, old_release_refused=old_release_refused, format_level=format_level(third))
