"""restarts [COUNT SECONDS]: the broker of three nodes is stopped or killed at random, under runs of `load --verify` of SECONDS each.

Before each restart, a wrong reply of a proxy causes a fatal error in a producer of dead letters.
"""

import concurrent.futures
import random
import time

from kafka_proxy import KafkaProxy
from kafka_topics import BAD, Topic, halted, origins
from servers import ROOT, Servers, featuregrid, json_lines, until


def main(count=50, seconds=120):
    count, seconds = int(count), int(seconds)
    chance = random.Random(7)
    with Servers() as servers, concurrent.futures.ThreadPoolExecutor() as pool:
        # The optimizing compiler would take half of the CPU time of each start.
        kafka = servers.kafka(JAVA_TOOL_OPTIONS="-XX:TieredStopAtLevel=1")
        proxy = KafkaProxy(servers, kafka)
        topic, dead = Topic(kafka, 4, name="payments"), Topic(kafka)
        flags = ["--definitions", ROOT / "tests/accept/fraud.yaml", "--brokers", proxy.address, "--dead-letters", dead.name, "--ranges", 16]
        nodes = servers.cluster(*flags, "--store", f"{servers.s3().url}/restarts")
        load = ["load", "--verify", "--brokers", kafka.address, "--addresses", ",".join(node.address for node in nodes), "-o", "json"]
        load += ["--events", "50/s", "--reads", "10/s", "--deadline", "5s", "--for", f"{seconds}s"]
        restarts, reports = 0, []
        while restarts < count:
            before = len(topic.records())
            # `load` needs the broker for its first append and for the final comparison.
            last_restart = time.monotonic() + seconds - 10
            running = pool.submit(featuregrid, *load, "--seed", len(reports), check=False, timeout=seconds + 900)
            until("the load has started", lambda: running.done() or len(topic.records()) > before + 50)
            while restarts < count and not running.done():
                proxy.fail_next_producer()
                topic.produce([BAD], partition=chance.randrange(4))
                time.sleep(chance.uniform(0, 5))
                if time.monotonic() > last_restart:
                    break
                kafka(chance.choice(["kill", "stop"]))
                kafka("restart")
                restarts += 1
            done = running.result()
            assert json_lines(done.stdout), done.stderr[-2000:]
            reports.append(json_lines(done.stdout)[-1])
            print(f"{restarts} restarts: {reports[-1]}", flush=True)
        alive = [node for node in nodes if node.process.poll() is None]
        assert not any(reasons := [halted(node) for node in alive]), reasons
        bad = {(record.partition(), record.offset()) for record in topic.records() if record.value() == BAD.encode()}
        until("all dead letters are written", lambda: bad <= origins(dead))
        return {
            "restarts": restarts,
            "fatal_errors": sum(node.log().count("replacing the Kafka producer") for node in nodes),
            "ended": len(nodes) - len(alive),
        } | {figure: sum(report[figure] for report in reports) for figure in ["events", "failed", "compared", "differing"]}
