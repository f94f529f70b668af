"""decoding [RECORDS [RUNS]]: instructions for decoding a record in `bench ingest`, by format and in release 0.1.0. Needs valgrind.

The cost is the stage `decode` less the stage `poll`. Only the reading thread counts: the work of librdkafka's threads depends on timing.
"""

import re
import statistics

from servers import PROGRAM, Servers, featuregrid, json_lines, released, run


def main(records=100_000, runs=5):
    with Servers() as servers:
        bench = ["bench", "ingest", "--brokers", servers.kafka().address]

        def instructions(program, stage, flags):
            out = servers.path("callgrind")
            done = run("valgrind", "--tool=callgrind", "--separate-threads=yes", f"--callgrind-out-file={out}", program, *bench, *flags, "--stage", stage)
            assert json_lines(done.stdout)[-1]["events"] == int(records)
            return int(re.search(r"^(?:summary|totals): (\d+)", out.with_name(f"{out.name}-01").read_text(), re.M)[1])

        def cost(program, *flags):
            decode = statistics.median(instructions(program, "decode", flags) for _ in range(int(runs)))
            per_record = (decode - instructions(program, "poll", flags)) / int(records)
            assert per_record > 500, "records are not decoded on the main thread"
            return per_record

        costs = {}
        for name in ("avro", "protobuf", "json"):
            topic = json_lines(featuregrid(*bench, "--events", records, "--format", name, "-o", "json").stdout)[-1]["topic"]
            costs[name] = cost(PROGRAM, "--topic", topic, "--format", name)
        costs["release"] = cost(released(), "--topic", topic)
        return {
            "instructions": {name: round(cost) for name, cost in costs.items()},
            "json_instructions_to_release": round(costs["json"] / costs["release"], 4),
            "avro_to_json": round(costs["avro"] / costs["json"], 4),
            "protobuf_to_json": round(costs["protobuf"] / costs["json"], 4),
        }
