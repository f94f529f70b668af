"""Searches files for a text, also where it is compressed. It relies on no format or code of the program."""

import contextlib
import os
import re
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

ZSTD_MAGIC = re.compile(re.escape(b"\x28\xb5\x2f\xfd"))
REPEATED_BYTE_BLOCK = 1


def zstd_frame(data, start):
    """The bytes of the frame that begins there, by section 3.1.1 of RFC 8878."""
    descriptor = data[start + 4]
    is_single_segment, has_checksum = descriptor >> 5 & 1, descriptor >> 2 & 1
    end = start + 6 - is_single_segment + (0, 1, 2, 4)[descriptor & 3] + (is_single_segment, 2, 4, 8)[descriptor >> 6]
    is_last = False
    while not is_last and end < len(data):
        header = int.from_bytes(data[end : end + 3], "little")
        is_last = header & 1
        end += 3 + (1 if header >> 1 & 3 == REPEATED_BYTE_BLOCK else header >> 3)
    return data[start : end + 4 * has_checksum]


def parquet_cells(data):
    table = pq.ParquetFile(pa.BufferReader(data)).read()
    with pa.ipc.new_stream(cells := pa.BufferOutputStream(), table.schema) as writer:
        writer.write_table(table)
    return cells.getvalue().to_pybytes()


def contents(data):
    """The bytes, and all that is compressed in them."""
    yield data
    if data.startswith(b"PAR1") and data.endswith(b"PAR1"):
        yield parquet_cells(data)
    for magic in ZSTD_MAGIC.finditer(data):
        # The magic number also occurs by chance, and in freed pages that are partly overwritten.
        with contextlib.suppress(OSError, IndexError):
            yield from contents(pa.CompressedInputStream(pa.py_buffer(zstd_frame(data, magic.start())), "zstd").read())


def files_with(text, *folders):
    found = []
    for folder in folders:
        assert folder.is_dir(), folder
        for file in (Path(parent, name) for parent, _, names in os.walk(folder) for name in names):
            # Running nodes delete files.
            with contextlib.suppress(FileNotFoundError):
                if any(text.encode() in it for it in contents(file.read_bytes())):
                    found.append(str(file))
    return sorted(found)
