"""Clusters of nodes, and the load that they must survive."""

import base64
import secrets
import signal
import subprocess

from servers import DEADLINE, FRAUD, PROGRAM, WAIT, featuregrid, free_address, host_of, json_lines, until


def running(nodes):
    return [node for node in nodes if node.is_alive() and not node.is_frozen()]


def balanced(nodes):
    node = running(nodes)[0]
    until("each range is at its place", lambda: all([it["owner"]] == it["placed"][:1] for it in node.json("ranges")))


class Cluster(list):
    """Nodes that are ready and know each other. The flags must name definitions, brokers and store.

    With `on_machines`, node N runs on machine N + 1 of tests/servers/net.
    """

    def __init__(self, servers, *flags, size=3, on_machines=False, **options):
        self.servers = servers
        self.flags = flags
        self.options = options
        self.keys = {"FEATUREGRID_GOSSIP__KEYS": base64.b64encode(secrets.token_bytes(32)).decode()}
        machines = [number + 1 if on_machines else None for number in range(size)]
        self.seeds = [free_address(host_of(machine)) for machine in machines]
        for seed, machine in zip(self.seeds, machines, strict=True):
            self.add(seed, machine=machine)
        self.complete()

    def add(self, gossip=None, **options):
        """Starts another node."""
        name = f"node-{len(self)}"
        flags = ["--name", name, "--gossip", gossip or free_address(), "--seeds", ",".join(self.seeds)]
        node = self.servers.node(*self.flags, *flags, env=dict(self.keys), **self.options | options)
        node.name = name
        self.append(node)
        return node

    def complete(self):
        """Waits until the running nodes are ready and know each other."""
        for node in (nodes := running(self)):
            node.ready().command("members", "--wait-for", len(nodes), *WAIT)

    def restart(self, node, program=None):
        assert node.stop() == 0
        node.program = program or node.program
        node.start()
        self.complete()

    def ranges_of(self, node, seen_by=None):
        return [it["range"] for it in (seen_by or running(self)[0]).json("ranges") if it["owner"] == node.name]

    def taken_over(self):
        """Waits until running nodes own all ranges."""
        nodes = running(self)
        names = {node.name for node in nodes}
        until("the ranges are taken over", lambda: {it["owner"] for it in nodes[0].json("ranges")} <= names)


def payments_cluster(servers, kafka, store, *flags, prefill=5000, **options):
    """A cluster with the definitions of `demo fraud`, on the new topic `payments`."""
    featuregrid("produce", "payments", "--brokers", kafka.address, "--create", 4, "--count", prefill)
    cluster = Cluster(
        servers, "--definitions", FRAUD, "--brokers", kafka.address, "--store", store, "--ranges", 64, *flags, **options
    )
    balanced(cluster)
    return cluster


class Load:
    """`featuregrid load --verify` during a `with` block. Afterwards `report` is its result, in which no value differs."""

    def __init__(self, cluster, kafka, *flags, events=100, reads=20):
        self.cluster = cluster
        self.reads = reads
        addresses = ",".join(node.address for node in cluster)
        self.command = [PROGRAM, "load", "--brokers", kafka.address, "--addresses", addresses, *flags, *DEADLINE]
        self.command += ["--events", f"{events}/s", "--reads", f"{reads}/s", "--for", "6h", "--verify", "-o", "json"]

    def __enter__(self):
        self.process = self.cluster.servers.spawn(*self.command, stdout=subprocess.PIPE)
        self.await_reads()
        return self

    def await_reads(self, seconds=1, nodes=None):
        """Waits until the nodes have answered the reads of this many seconds."""
        nodes = nodes or running(self.cluster)

        def answered():
            assert self.process.poll() is None, "the load has ended"
            return sum(node.metric("featuregrid_read_seconds_count") for node in nodes)

        goal = answered() + seconds * self.reads
        until("reads are answered", lambda: answered() >= goal, seconds + 300)

    def __exit__(self, error, *_):
        if error:
            return
        self.await_reads()
        self.process.send_signal(signal.SIGINT)
        output = self.process.communicate()[0]
        print(output[-4000:])
        assert self.process.returncode == 130
        self.report = json_lines(output)[-1]
        assert self.report["compared"] > 0 and self.report["differing"] == 0
