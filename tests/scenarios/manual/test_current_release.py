"""The benchmarks are of one commit and one machine, and the other pages describe a new cluster."""

import re

import pytest

from manual_pages import DOCS
from servers import ROOT, run

pytestmark = pytest.mark.quick
BENCHMARKS = DOCS / "reference/benchmarks.md"
# Not in the address of a cited source.
COMMIT = r"(?<!/blob/)(?<![\w-])(?=\d*[a-f])(?=[a-f]*\d)(?:[0-9a-f]{7,12}|[0-9a-f]{40})(?![\w-])"
# Also with a link or a line break in it.
LEVEL = r"(?i:\blevels?)(?:\]\([^)]*\))?\s+\d\b"
MAY_NAME_THE_PAST = ("docs/reference/benchmarks.md", "docs/operate/upgrades.md", "docs/internals/", "CHANGELOG.md")
PEERS = {
    "Reads": ["Redis MGET", "Feast with Redis"],
    "Events": ["polling alone", "Flink"],
    "Freshness": ["plain consumer"],
    "Recovery": [],
    "Memory": [],
    "Training": ["Polars", "DuckDB"],
}


def rows(text):
    """The rows of all tables, each as its cells by their headers."""
    for table in re.findall(r"(?:^\|.*\n)+", text, re.MULTILINE):
        header, _, *lines = ([cell.strip() for cell in line.split("|")[1:-1]] for line in table.splitlines())
        yield from (dict(zip(header, line, strict=True)) for line in lines)


def test_benchmarks_name_one_commit_and_one_machine():
    text = BENCHMARKS.read_text()
    origins = [it for it in rows(text) if "machine" in it]
    assert len(origins) == 1 and set(re.findall(COMMIT, text)) <= {origins[0]["commit"]}


def test_tables_are_those_of_the_stored_results():
    run(ROOT / "tests/bench/page", "--check")


def test_benchmarks_begin_with_six_subjects_beside_their_peers():
    sections = dict(it.split("\n", 1) for it in BENCHMARKS.read_text().split("\n## ")[1:7])
    assert list(sections) == list(PEERS)
    for subject, peers in PEERS.items():
        places = []
        for row in rows(sections[subject]):
            (_, title), *cells = row.items()
            places += [f"{title}: {header}" for header, cell in cells if re.match(r"\d", cell)]
        for peer in peers:
            assert {peer in it for it in places} == {True, False}, f"{subject} has no figure beside {peer}"


@pytest.mark.parametrize("peer", ["Feast with Redis", "Redis alone", "Flink", "Pathway", "Polars", "DuckDB"])
def test_values_of_the_peer_were_equal(peer):
    assert {it.get("differing values") for it in rows(BENCHMARKS.read_text()) if peer in it} == {"0"}


def test_other_pages_name_no_commit_and_no_format_level():
    found = []
    for name in run("git", "ls-files", "*.md", ":!tests/data", cwd=ROOT).stdout.splitlines():
        text = (ROOT / name).read_text()
        if not name.startswith(MAY_NAME_THE_PAST) and not text.startswith("<!-- Generated"):
            for it in re.finditer(f"{COMMIT}|{LEVEL}", text):
                found.append(f"{name}:{len(text[: it.end()].splitlines())}: {it[0]}")
    assert not found, "move these to docs/operate/upgrades.md:\n" + "\n".join(found)
