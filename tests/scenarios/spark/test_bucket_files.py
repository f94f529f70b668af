"""`training-set` on one machine, with its spine and its table in a bucket."""

import random

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from past_payments import LONG, PastPayments, iso, view
from servers import featuregrid


def command(servers, spine, rows):
    """Writes a spine whose labels have 1 KiB each, and returns the arguments without those of spine and output."""
    payments = PastPayments(servers, 1_000, 1)
    keys = [{"user": f"k{row % 500}", "as_of": iso(payments.as_of)} for row in range(rows)]
    spine.parent.mkdir()
    pq.write_table(pa.Table.from_pylist([row | {"label": random.randbytes(512).hex()} for row in keys]), spine)
    events = servers.write_lines("events.jsonl", payments.events)
    return ["training-set", payments.file({"users": view(LONG)}), "--events", events, "--known", "as-happened"]


@pytest.mark.parametrize("rows, is_multipart", [(100, False), (20_000, True)])
def test_spine_and_table_in_a_bucket_equal_local_files(servers, s3, rows, is_multipart):
    arguments = command(servers, spine := s3.files / "labels/spine.parquet", rows)
    featuregrid(*arguments, "--spine", spine, "-o", local := servers.path("table.parquet"))
    featuregrid(*arguments, "--spine", f"{s3.url}/labels/spine.parquet", "-o", f"{s3.url}/tables/table.parquet")
    assert (s3.files / "tables/table.parquet").read_bytes() == local.read_bytes()
    assert (local.stat().st_size > 16 << 20) == is_multipart


@pytest.mark.parametrize("flag", ["--spine", "--output"])
def test_missing_bucket_is_named(servers, s3, flag):
    arguments = command(servers, spine := s3.files / "labels/spine.parquet", 1)
    files = {"--spine": spine, "--output": servers.path("table.parquet"), flag: "s3://missing/file.parquet"}
    done = featuregrid(*arguments, *(f"{name}={path}" for name, path in files.items()), check=False)
    assert done.returncode == 1 and "s3://missing" in done.stderr and "does not exist" in done.stderr
