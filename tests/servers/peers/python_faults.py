"""Both clients read from three nodes, of which one is killed or frozen at a time. Training sets then repeat every value."""

import argparse
import asyncio
import itertools
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import featuregrid as fg
from clusters import balanced
from python_feast_repository import historical_features
from served_payments import SERVICE, ServedPayments, differing, entity
from servers import PROGRAM, READ_DEADLINE_SECONDS, Servers, until

SLOW_SECONDS = 0.25


def disturb(nodes, faults):
    """A node is away until others own its ranges, and has recovered before the next one fails."""
    for count in range(faults):
        balanced(nodes)
        node = nodes[count % len(nodes)]
        if count % 2 == 0:
            node.kill()
            nodes.taken_over()
        else:
            node.freeze()
            nodes.taken_over()
            node.resume()
            node.process.wait()
            assert "the lease is lost" in node.log()[-2000:], node.log()[-2000:]
        node.start()
        nodes.complete()


async def read_during_faults(payments, count, rate):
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
    with fg.Client(payments.address, timeout=READ_DEADLINE_SECONDS) as blocking:
        async with fg.AsyncClient(payments.address, timeout=READ_DEADLINE_SECONDS) as client, asyncio.TaskGroup() as tasks:
            faults = tasks.create_task(asyncio.to_thread(disturb, payments.nodes, count))
            for number in itertools.takewhile(lambda _: not faults.done(), itertools.count()):
                await asyncio.sleep(begin + number / rate - time.monotonic())
                if number % 2:
                    tasks.create_task(read("async", client.get(SERVICE, entity(number))))
                else:
                    tasks.create_task(read("sync", asyncio.to_thread(blocking.get, SERVICE, entity(number))))
    return report | {"reads": number + 1}, served, spine


def is_refused_without_wait(client, store):
    try:
        fg.training_set(client, store, client.get(SERVICE, entity(0)).spine(), features=SERVICE)
    except fg.IncompleteHistory:
        return True
    return False


def main(argv):
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", default=PROGRAM)
    parser.add_argument("--faults", type=int, default=15)
    parser.add_argument("--events", type=int, default=500, help="per second")
    parser.add_argument("--reads", type=int, default=100, help="per second")
    arguments = parser.parse_args(argv)
    os.environ["FEATUREGRID_PROGRAM"] = arguments.program
    with Servers() as servers:
        payments = ServedPayments(servers, arguments.events, "20s")
        report, served, spine = asyncio.run(read_during_faults(payments, arguments.faults, arguments.reads))
        assert payments.producer.poll() is None, "the producer has ended"
        with fg.Client(payments.address, timeout=60) as client:
            # The history may have been written just after the read.
            until("a row is newer than the history", lambda: is_refused_without_wait(client, payments.store))
            payments.producer.kill()
            trained = fg.training_set(client, payments.store, spine, features=SERVICE, wait=600)
        by_feast = historical_features(payments.address, payments.store, spine, SERVICE)
        return report | {"differing": {"training_set": differing(served, trained), "feast": differing(served, by_feast)}}
