"""Large replies and clients that do not fetch them, on a node with the least memory."""

import json
import re
import time
import urllib.error
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from clusters import Cluster, balanced
from kafka_topics import Topic
from raw_reads import entities, peak_mib, reader, unfetched_read
from servers import PUSH, WAIT, until

TEXTS = [f"t{number}" for number in range(15)]


def start(servers, types, rows):
    (folder := servers.path("exports")).mkdir()
    (folder / "t.jsonl").write_text("\n".join(map(json.dumps, rows)))
    fields = {"user_id": "user_id"} | {name: {"path": name, "type": kind} for name, kind in types.items()}
    table = {"entity": "user", "files": {"connection": "exports", "path": "t.jsonl"}, "fields": fields}
    definitions = servers.write("definitions.yaml", f"{PUSH.read_text()}tables: {json.dumps({'t': table})}\n")
    env = {"FEATUREGRID_CONNECTIONS__EXPORTS__URL": f"file://{folder}"}
    node = servers.node("--definitions", definitions, "--ranges", 2, "--memory-limit", "256MiB", env=env).ready()
    node.command("tables", "sync", "t", *WAIT)
    return node


@pytest.mark.quick
def test_reply_that_can_never_fit_is_refused_with_the_entities_that_do(servers, report):
    rows = [{"user_id": key} | dict.fromkeys(TEXTS, "x" * length) for key, length in [("long", 4096), ("short", 1)]]
    read = reader((node := start(servers, dict.fromkeys(TEXTS, "text"), rows)).address)
    assert read(views=["t"], entities=entities(["short"] * 4096)).features[14].texts.values == ["x"] * 4096
    # The second reads little, and repeats it in the reply.
    for features in (["t"], ["t:t0"] * 100):
        with pytest.raises(grpc.RpcError) as refused:
            read(features=features, entities=entities(["long"] * 4096))
        assert refused.value.code() == grpc.StatusCode.RESOURCE_EXHAUSTED
        fitting = int(re.search(r"at most (\d+) entities", refused.value.details())[1])
        assert read(features=features, entities=entities(["long"] * fitting)).ByteSize() > 60 << 20
    with pytest.raises(urllib.error.HTTPError, match="400"):
        node.online_features([f"t:{name}" for name in TEXTS], {"user_id": ["long"] * 4096})
    assert peak_mib(node) <= 256 and node.metric("featuregrid_reads_refused_total") == 3
    report(peak_mib=peak_mib(node))


def test_clients_that_do_not_fetch_lose_their_calls_and_hold_up_no_other(servers, report):
    node = start(servers, {"v": "vector(4096)"}, [{"user_id": "u1", "v": list(range(4096))}])
    read, large = reader(node.address), {"views": ["t"], "entities": entities(["u1"] * 2048), "packed_vectors": True}
    sockets = []
    for _ in range(12):
        sockets.append(unfetched_read(node.address, **large))
        assert read(**large | {"entities": entities(["u1"])}).features[0].vectors.values[7] == 7
    assert len(read(**large).features[0].vectors.values) == 2048 * 4096
    assert peak_mib(node) <= 256 and node.metric("featuregrid_reads_refused_total") >= 10
    for it in sockets:
        it.close()
    until("the memory of all replies is free", lambda: node.metric("featuregrid_reply_bytes") == 0)
    report(peak_mib=peak_mib(node))


def test_forwarded_lists_fit_and_reads_that_wait_hold_no_memory(servers, kafka, s3):
    topic, now = Topic(kafka, name="payments"), int(time.time()) * 1000
    events = [json.dumps({"id": it, "user_id": "u1", "note": "x" * 128, "ts": now}) for it in range(65)]
    text = PUSH.read_text().replace("fields: {", "fields: { note: { path: note, type: text },")
    lists = "".join(f"      notes{n}: {{ last_n: note, n: {n}, window: 1h }}\n" for n in (62, 63, 64))
    flags = ["--definitions", servers.write("lists.yaml", text + lists), "--brokers", kafka.address, "--store", s3.url]
    topic.produce(events[:64])
    cluster = Cluster(servers, *flags, "--ranges", 8, "--copies", 1, "--memory-limit", "256MiB", size=2)
    balanced(cluster)
    readers = [reader(node.address) for node in cluster]
    for read in readers:
        assert read(views=["spend"], entities=entities(["u1"] * 600), at_least={"offsets": {0: 64}}).ByteSize() > 14e6
        with pytest.raises(grpc.RpcError, match="RESOURCE_EXHAUSTED"):
            read(views=["spend"], entities=entities(["u1"] * 4096))

    def total(metric):
        return sum(node.metric(f"featuregrid_{metric}") for node in cluster)

    until("the reads have ended", lambda: total("reads_in_flight") == 0)
    later = {"features": ["spend:count_24h"], "entities": entities(["u1"] * 200), "at_least": {"offsets": {0: 65}}}
    with ThreadPoolExecutor() as pool:
        waiting = [pool.submit(read, **later) for read in readers]
        until("they wait without memory", lambda: total("reads_in_flight") >= 2 and total("reply_bytes") == 0)
        topic.produce(events[64:])
    assert [it.result().features[0].ints.values for it in waiting] == [[65] * 200] * 2
