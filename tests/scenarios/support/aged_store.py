"""Ages the store of a cluster quickly, by adding copies of objects that real nodes have written."""

import re
import struct
from collections.abc import Iterable, Iterator

from slow_s3 import SlowS3

DAY_SECONDS = 86_400
# A stored record begins with its kind and version, the length of its body, and the CRC-32C of the body.
HEADER_BYTES = 16
# The first byte of a variable-length integer tells its size.
U16_MARKER = 251
INTEGER_BYTES = {U16_MARKER: 3, 252: 5, 253: 9}
ABORTED_DECISION_BYTES = HEADER_BYTES + 1
WRITE_BATCH = 500


def _crc_table() -> list[int]:
    table = list(range(256))
    for _ in range(8):
        table = [(value >> 1) ^ (0x82F63B78 * (value & 1)) for value in table]
    return table


CRC_TABLE = _crc_table()


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc = CRC_TABLE[(crc ^ byte) & 255] ^ (crc >> 8)
    return crc ^ 0xFFFFFFFF


class RecordTemplate:
    """Makes copies of a stored record that differ in one of its leading integer fields."""

    def __init__(self, record: bytes, field: int) -> None:
        start = HEADER_BYTES
        for _ in range(field):
            start += INTEGER_BYTES.get(record[start], 1)
        end = start + INTEGER_BYTES.get(record[start], 1)
        self.kind, self.before, self.after = record[:8], record[HEADER_BYTES:start], record[end:]

        # A CRC is linear, so 17 passes over the body give the checksums of all copies.
        self.zero_crc = crc32c(self._body(0))
        self.bit_crcs = [crc32c(self._body(1 << bit)) ^ self.zero_crc for bit in range(16)]

    def _body(self, number: int) -> bytes:
        return self.before + struct.pack("<BH", U16_MARKER, number) + self.after

    def numbered(self, number: int) -> bytes:
        crc = self.zero_crc
        for bit, bit_crc in enumerate(self.bit_crcs):
            if number >> bit & 1:
                crc ^= bit_crc
        body = self._body(number)
        return self.kind + struct.pack("<II", len(body), crc) + body


class AgedStore:
    """The store at `url`, in a folder of the bucket. For thousands of objects, keep the bucket in memory."""

    def __init__(self, s3: SlowS3, folder: str = "cluster") -> None:
        self.s3 = s3
        self.folder = folder
        self.url = f"{s3.url}/{folder}"

    def keys(self, prefix: str) -> list[str]:
        return self.s3.keys(f"{self.folder}/{prefix}")

    def last_control_index(self) -> int:
        return number_in(self.keys("control/")[-1])

    def add_control_entries(self, count: int, cycle: int = 1) -> None:
        """Continues the control log of a stopped cluster by repeating its last `cycle` active entries.

        All copies are activated at the offsets of the last entry. Changes of definitions and erasures can be repeated.
        A completed backfill cannot, because the snapshots would lack its rows.
        """
        decisions = [key for key in self.keys("control/") if key.endswith(".decision")]
        active = [key for key in decisions if len(self.s3.read(key)) > ABORTED_DECISION_BYTES][-cycle:]
        assert len(active) == cycle, "apply the changes to repeat before the cluster stops"
        templates = [RecordTemplate(self.s3.read(key.removesuffix(".decision")), field=0) for key in active]
        decision = self.s3.read(active[-1])
        first = self.last_control_index() + 1

        def objects() -> Iterator[tuple[str, bytes]]:
            for index in range(first, first + count):
                key = f"{self.folder}/control/{index:020}"
                yield key, templates[(index - first) % cycle].numbered(index)
                yield f"{key}.decision", decision

        self._write(objects())

    def add_leases(self, count: int, age_seconds: int = DAY_SECONDS) -> None:
        """Adds past starts to a stopped cluster, evenly over its nodes. Each ended like the last start of its node."""
        newest = {key.rsplit("/", 1)[0]: key for key in self.keys("lease/")}
        for folder, key in newest.items():
            template = RecordTemplate(self.s3.read(key), field=1)
            first = number_in(key) + 1
            boots = range(first, first + count // len(newest))
            self._write((f"{folder}/{boot:020}", template.numbered(boot)) for boot in boots)
        self.s3.backdate(f"{self.folder}/lease/", age_seconds)

    def add_old_segments(self, count: int, log: str = "table/", age_seconds: int = DAY_SECONDS) -> None:
        """Adds segments after the first one under the prefix `log`, and makes all segments there look old.

        The copies are only fit to be listed and deleted. So the first segment needs more than `count` records, and
        snapshots and history must have passed it.
        """
        first, second, *_ = self.keys(log)
        offsets = range(number_in(first) + 1, number_in(second))[:count]
        assert len(offsets) == count, f"{first} has too few records"
        folder, body = first.rsplit("/", 1)[0], self.s3.read(second)
        self._write((f"{folder}/{offset:020}", body) for offset in offsets)
        self.s3.backdate(f"{self.folder}/{log}", age_seconds)

    def _write(self, objects: Iterable[tuple[str, bytes]]) -> None:
        batch = {}
        for key, body in objects:
            batch[key] = body
            if len(batch) == WRITE_BATCH:
                self.s3.write(batch)
                batch = {}
        self.s3.write(batch)


def number_in(key: str) -> int:
    """The control index, incarnation number or offset in a key."""
    return int(re.findall(r"\d{20}", key)[-1])
