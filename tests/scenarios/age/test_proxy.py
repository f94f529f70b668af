"""The proxy that the other scenarios of this topic rely on."""

import base64
import hashlib
import re
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from slow_proxy.upstream import signed

from servers import featuregrid
from slow_s3 import call, round_trips

FOLDER = "c/history/source=payments"
both_buckets = pytest.mark.parametrize(
    "in_memory", [pytest.param(True, marks=pytest.mark.quick, id="memory"), pytest.param(False, id="server")]
)


def send(s3, method, path, query=None, body=b"", headers=None):
    request = signed(method, s3.host, f"/grid{path}", query or {}, body)
    return call(s3.host, method, request.target, body, request.headers | (headers or {})).decode()


def listed(s3, prefix, **options):
    query = {"list-type": "2", "prefix": prefix} | {name.replace("_", "-"): value for name, value in options.items()}
    names = []
    while True:
        page = send(s3, "GET", "", query)
        names += re.findall("(?:<Key>|<CommonPrefixes><Prefix>)(.*?)<", page)
        if not (token := re.search("<NextContinuationToken>([^<]+)<", page)):
            return names
        query["continuation-token"] = token[1]


@both_buckets
def test_listings_merge_synthetic_names_with_real_objects(servers, in_memory):
    s3 = servers.slow_s3(in_memory, read_ms=0, write_ms=0)
    s3.add_history(FOLDER, 30_000_000)
    s3.write({"c/a": b"", f"{FOLDER}/day=2999-01-01/a": b"", f"{FOLDER}/day=2999-01-02/a": b"", "c/lease/a": b""})
    assert listed(s3, "c/", delimiter="/", max_keys="1") == ["c/a", "c/history/", "c/lease/"]
    days = listed(s3, f"{FOLDER}/", delimiter="/")
    assert len(days) == 1086 + 2 and days == sorted(set(days))

    prefix = f"{days[500]}00003-"
    real = f"{prefix}{500 * 288 + 9:020}.real"
    s3.write({real: b"0123456789"})
    names = sorted([real, *(f"{prefix}{500 * 288 + file:020}.parquet" for file in range(288))])
    assert listed(s3, prefix, max_keys="11") == names
    assert listed(s3, prefix, start_after=names[4], max_keys="100") == names[5:]
    assert send(s3, "GET", f"/{real}", headers={"range": "bytes=2-4"}) == "234"

    batch = f"<Delete>{''.join(f'<Object><Key>{name}</Key></Object>' for name in names[:20])}</Delete>".encode()
    send(s3, "POST", "", {"delete": ""}, batch, {"content-md5": base64.b64encode(hashlib.md5(batch).digest())})
    assert listed(s3, prefix) == names[20:]
    assert [request.keys for request in s3.requests("DELETE_BATCH")] == [names[:20]]


def test_lockstep_counts_the_rounds_of_a_slow_client(servers):
    s3 = servers.slow_s3(in_memory=True, read_ms=0)
    s3.write({"a": b""})
    with s3.lockstep(quiet_ms=2000, longest_ms=60_000) as requests, ThreadPoolExecutor(8) as pool:
        for _ in range(16):
            pool.submit(send, s3, "GET", "/a")
            time.sleep(0.02)
    assert (len(requests), round_trips(requests)) == (16, 2)


@pytest.mark.parametrize("in_memory", [True, False], ids=["memory", "server"])
def test_proxy_passes_the_self_test_of_stores(servers, in_memory):
    s3 = servers.slow_s3(in_memory, read_ms=1, write_ms=2)
    featuregrid("selftest", "store", "--store", f"{s3.url}/c", "--writers", 4, "--rounds", 3)
