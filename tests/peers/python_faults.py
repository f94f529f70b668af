"""Both clients read from three nodes, of which one is killed or frozen every 20 s. Training sets then repeat every value."""

import argparse
import asyncio
import contextlib
import itertools
import os
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import featuregrid as fg
from python_feast_repository import historical_features
from served_payments import SERVICE, ServedPayments, differing, entity
from servers import PROGRAM, Servers

FAULT_EVERY = 20
FAULT_SECONDS = 8
SLOW_SECONDS = 0.25


def disturb(nodes, end):
    """Returns the number of faults. A node has recovered before the next one fails."""
    due = time.monotonic() + FAULT_EVERY / 4
    for count in itertools.count():
        if max(due, time.monotonic()) >= end:
            return count
        time.sleep(max(0, due - time.monotonic()))
        due += FAULT_EVERY
        node = nodes[count % len(nodes)]
        if count % 2 == 0:
            node.kill()
            time.sleep(FAULT_SECONDS)
            node.start()
        else:
            node.process.send_signal(signal.SIGSTOP)
            time.sleep(FAULT_SECONDS)
            node.process.send_signal(signal.SIGCONT)
            # If the others have fenced its lease meanwhile, the node ends, and a supervisor restarts it.
            with contextlib.suppress(subprocess.TimeoutExpired):
                node.process.wait(timeout=5)
                assert "the lease is lost" in node.log()[-2000:], node.log()[-2000:]
                node.start()
        node.ready()


async def read_during_faults(payments, seconds, rate):
    """Starts each read at its time, whether or not earlier ones have ended. The clients take turns."""
    report = {"failed": {"sync": 0, "async": 0}, "slow": 0}
    served = []
    spine = []

    async def read(kind, call):
        begin = time.monotonic()
        try:
            row = await call
            # Plain dicts, as a service would log them: retained results would lengthen the pauses of Python's collector.
            served.append(dict(row))
            spine.extend(row.spine())
        except fg.Error as error:
            report["failed"][kind] += 1
            print(f"{kind}: {error!r}", file=sys.stderr)
        report["slow"] += time.monotonic() - begin > SLOW_SECONDS

    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(rate))
    begin = time.monotonic()
    with fg.Client(payments.address) as blocking:
        async with fg.AsyncClient(payments.address) as client, asyncio.TaskGroup() as tasks:
            faults = tasks.create_task(asyncio.to_thread(disturb, payments.nodes, begin + seconds))
            for number in range(seconds * rate):
                await asyncio.sleep(begin + number / rate - time.monotonic())
                if number % 2:
                    tasks.create_task(read("async", client.get(SERVICE, entity(number))))
                else:
                    tasks.create_task(read("sync", asyncio.to_thread(blocking.get, SERVICE, entity(number))))
    return report | {"reads": seconds * rate, "faults": faults.result()}, served, spine


def outcome_without_wait(client, store):
    try:
        fg.training_set(client, store, client.get(SERVICE, entity(0)).spine(), features=SERVICE)
    except fg.Error as error:
        return type(error).__name__
    return "accepted"


def main(argv):
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", default=PROGRAM)
    parser.add_argument("--for", dest="seconds", default="5m", type=lambda text: int(text[:-1]) * {"s": 1, "m": 60}[text[-1]])
    parser.add_argument("--events", type=int, default=500, help="per second")
    parser.add_argument("--reads", type=int, default=100, help="per second")
    arguments = parser.parse_args(argv)
    os.environ["FEATUREGRID_PROGRAM"] = arguments.program
    with Servers() as servers:
        payments = ServedPayments(servers, arguments.events, "1m", arguments.program)
        report, served, spine = asyncio.run(read_during_faults(payments, arguments.seconds, arguments.reads))
        assert payments.producer.poll() is None, "the producer has ended"
        with fg.Client(payments.address, timeout=60) as client:
            report["without_wait"] = outcome_without_wait(client, payments.store)
            payments.producer.kill()
            trained = fg.training_set(client, payments.store, spine, features=SERVICE, wait=600)
        by_feast = historical_features(payments.address, payments.store, spine, SERVICE)
        return report | {"differing": {"training_set": differing(served, trained), "feast": differing(served, by_feast)}}
