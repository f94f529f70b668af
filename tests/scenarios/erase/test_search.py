"""The search by which the other scenarios judge an erasure."""

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from stored_texts import files_with

# Every codec shortens it.
TEXT = "ab" * 16


@pytest.mark.quick
def test_search_finds_a_compressed_text(tmp_path):
    def packed(data):
        return pa.compress(data, "zstd", asbytes=True)

    long = packed(bytes(400_000) + TEXT.encode())
    (tmp_path / "frames").write_bytes(b"head" + long[:7] + packed(b"other") + long + b"tail")
    (tmp_path / "nested").write_bytes(packed(long * 3))
    table = pa.table({"headers": [[{"value": (TEXT * 9).encode()}]]})
    pq.write_table(table, tmp_path / "cells", compression="snappy", write_statistics=False)
    files = sorted(tmp_path.iterdir())
    assert not any(TEXT.encode() in it.read_bytes() for it in files)
    assert files_with(TEXT, tmp_path) == list(map(str, files))
    assert files_with(TEXT + "c", tmp_path) == []
