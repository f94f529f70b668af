"""Pages of listings, and history file names that exist only in listings."""

import bisect
from collections.abc import Callable, Container, Sequence
from dataclasses import dataclass
from datetime import date, timedelta
from xml.sax.saxutils import escape

from .messages import Reply

PAGE_SIZE = 1000
TOKEN_PREFIX = "proxy."
# Sorts after every character that occurs in a key.
LAST_CHARACTER = "\x7f"

# The XML element of each listed key or common prefix.
Entries = dict[str, str]


def object_entry(key: str, modified: str, etag: str, size: int) -> str:
    details = f"<LastModified>{modified}</LastModified><ETag>{etag}</ETag><Size>{size}</Size>"
    return f"<Contents><Key>{escape(key)}</Key>{details}</Contents>"


@dataclass(frozen=True)
class Listing:
    """A request for one page."""

    prefix: str
    delimiter: str
    after: str
    size: int

    @classmethod
    def from_query(cls, query: dict[str, str]) -> "Listing":
        after = query.get("start-after", "")
        if token := query.get("continuation-token"):
            after = bytes.fromhex(token.removeprefix(TOKEN_PREFIX)).decode()
        size = min(int(query.get("max-keys", PAGE_SIZE)), PAGE_SIZE)
        return cls(query.get("prefix", ""), query.get("delimiter", ""), after, size)

    def select(self, keys: Sequence[str], describe: Callable[[str], str], deleted: Container[str] = ()) -> Entries:
        """The entries that the sorted `keys` contribute to this page, and one more if the listing continues."""
        entries: Entries = {}
        at = max(bisect.bisect_left(keys, self.prefix), bisect.bisect_right(keys, self.after))
        while at < len(keys) and len(entries) <= self.size and (key := keys[at]).startswith(self.prefix):
            at += 1
            if key in deleted:
                continue
            end = key.find(self.delimiter, len(self.prefix)) if self.delimiter else -1
            if end < 0:
                entries[key] = describe(key)
                continue

            folder = key[: end + len(self.delimiter)]
            at = bisect.bisect_right(keys, folder + LAST_CHARACTER)
            # Like S3, omit a common prefix that does not sort after the start of the page.
            if folder > self.after:
                entries[folder] = f"<CommonPrefixes><Prefix>{escape(folder)}</Prefix></CommonPrefixes>"
        return entries

    def reply(self, entries: Entries) -> Reply:
        names = sorted(entries)[: self.size]
        is_truncated = 0 < self.size < len(entries)
        elements = [f"<KeyCount>{len(names)}</KeyCount><IsTruncated>{str(is_truncated).lower()}</IsTruncated>"]
        if is_truncated:
            elements.append(f"<NextContinuationToken>{TOKEN_PREFIX}{names[-1].encode().hex()}</NextContinuationToken>")
        elements += [entries[name] for name in names]
        return Reply(200, f"<ListBucketResult>{''.join(elements)}</ListBucketResult>".encode())


class SyntheticHistory(Sequence[str]):
    """The sorted names of `count` history files, computed on demand. Each partition's offsets count up from zero."""

    def __init__(self, folder: str, count: int, last_day: str, partitions: list[int], files_per_day: int) -> None:
        self.folder = folder.rstrip("/")
        self.length = count
        self.partitions = sorted(partitions)
        self.files_per_day = files_per_day
        days = -(-count // (len(partitions) * files_per_day))
        self.days = [str(date.fromisoformat(last_day) - timedelta(ago)) for ago in reversed(range(days))]

    def __len__(self) -> int:
        return self.length

    def __getitem__(self, number: int) -> str:
        if not 0 <= number < self.length:
            raise IndexError(number)
        day, within_day = divmod(number, len(self.partitions) * self.files_per_day)
        partition, file = divmod(within_day, self.files_per_day)
        offset = day * self.files_per_day + file
        return f"{self.folder}/day={self.days[day]}/{self.partitions[partition]:05}-{offset:020}.parquet"

    def overlaps(self, prefix: str) -> bool:
        return prefix.startswith(self.folder) or self.folder.startswith(prefix)

    def describe(self, key: str) -> str:
        day = key.rpartition("day=")[2].partition("/")[0]
        return object_entry(key, f"{day}T23:59:59Z", '"synthetic"', 400_000)
