"""The book builds, is complete and agrees with the program. Its checks name each mistake with file and line."""

import json
import re
import tomllib
from pathlib import Path
from xml.etree import ElementTree

import pytest
import yaml

from manual_pages import DOCS, copy_sources, section
from servers import LAST_RELEASE, ROOT, featuregrid, run


def reference(name):
    return (DOCS / f"reference/{name}.md").read_text()


def described(page, column=-1):
    """The names in the first column of a page's tables whose row has a description."""
    rows = [re.split(r"(?<!\\)\|", line)[1:-1] for line in reference(page).splitlines() if line.startswith("| `")]
    assert page == "grpc" or not [row for row in rows if not row[column].strip()]
    return {row[0].split("`")[1] for row in rows if row[column].strip()}


def test_book_builds_without_warnings(servers):
    run(ROOT / ".ci/setup", "book")
    built = run("mdbook", "build", DOCS, "--dest-dir", book := servers.path("book"))
    assert not re.search("WARN|ERROR", built.stderr), built.stderr
    assert 'id="featuregridreadsfail"' in (book / "runbook.html").read_text() and list(book.glob("searchindex*"))
    run(ROOT / ".ci/pages")


@pytest.mark.quick
def test_generated_text_is_current():
    run(ROOT / ".ci/generate", "--check")


def test_each_command_setting_metric_key_and_call_is_described(servers):
    def commands(*parent):
        listed = featuregrid(*parent, "-h").stdout
        names = [name for name in re.findall(r"^  ([a-z][a-z0-9-]*) ", listed, re.MULTILINE) if name != "help"]
        return [command for name in names for command in commands(*parent, name)] or [" ".join(parent)]

    explained = set(re.findall(r"^#+ (.+)\n\n\w", reference("commands"), re.MULTILINE))
    assert len(all_commands := set(commands())) > 40 and all_commands - explained == set()

    sections = yaml.safe_load(featuregrid("config", "show").stdout)
    assert {f"{name}.{key}" for name, keys in sections.items() for key in keys} <= described("settings", 1)

    node = servers.node("--definitions", DOCS / "examples/definitions.yaml").ready()
    exported = set(re.findall(r"^# TYPE (featuregrid_\w+)", node.http("/metrics")[1], re.MULTILINE))
    assert len(exported) > 20 and exported - described("metrics") == set()

    maps = json.loads((ROOT / "protocol/src/definition/schema.json").read_text())["$defs"].values()
    assert {key for schema in maps for key in schema.get("properties", [])} == described("definition-keys")

    protos = "".join(it.read_text() for it in (ROOT / "protocol/proto/featuregrid").rglob("*.proto"))
    assert set(re.findall(r"rpc (\w+)\(", protos)) - described("grpc") == set()


def test_ordinary_questions_have_a_section():
    questions = Path(__file__).with_name("questions.txt").read_text().splitlines()[1:]
    assert len(questions) == 55
    for _, page, heading in (line.split(" | ") for line in questions):
        assert len(section(page, heading).split()) > 30, heading


def test_examples_of_the_last_release_are_kept():
    """The stage `unit` runs them."""
    released = run("git", "grep", "-h", "", LAST_RELEASE, "--", "*.md", cwd=ROOT).stdout
    examples = re.findall(r"^```example\n.*?^```", released, re.DOTALL | re.MULTILINE)
    book = "".join(it.read_text() for it in DOCS.glob("reference/*.md"))
    assert len(examples) > 50 and [it for it in examples if it not in book] == []


def test_figures_stand_in_the_benchmarks():
    tables = re.findall(r"(?:^\|.*\n)+", reference("benchmarks"), re.MULTILINE)
    for table in tables:
        header, _, *rows = ([cell.strip() for cell in line.split("|")] for line in table.splitlines())
        # A table with several results begins with that of featuregrid.
        column = header.index("result") if "result" in header else 2
        assert rows and all(row[column] for row in rows), table
    factors = re.search(r"(?:^\|.*\n)+", section("docs/operate/sizing.md", "Size the nodes"), re.MULTILINE)[0]
    figure = re.compile(r"\d[\d,.]* (?:µs|ms|s|bytes|cores)\b")
    figures = figure.findall(" ".join(section("README.md", "Figures").split()) + factors)
    assert len(figures) >= 9 and set(figures) - set(figure.findall("".join(tables))) == set()


def test_program_chart_package_and_changelog_have_one_version():
    version = featuregrid("--version").stdout.split()[1]
    chart = yaml.safe_load((ROOT / "chart/Chart.yaml").read_text())
    assert version != "0.1.0" and chart["version"] == chart["appVersion"] == version
    assert re.search(r"^## (\S+)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)[1] == version
    source = tomllib.loads((ROOT / "protocol/python/pyproject.toml").read_text())["tool"]["hatch"]["version"]
    assert re.search(source["pattern"], (ROOT / "protocol/python" / source["path"]).read_text())["version"] == version
    assert ElementTree.parse(ROOT / "protocol/java/pom.xml").findtext("{*}version") == version


@pytest.fixture
def copy(servers):
    copy_sources(clone := servers.path("clone"))
    run("git", "init", clone)
    return clone


def append(file, text):
    """Returns the number of the new line."""
    with file.open("a") as opened:
        opened.write(f"{text}\n")
    return file.read_text().count("\n")


def test_each_mistake_is_named_with_file_line_and_remedy(copy):
    mistakes = [
        ("docs/use/sinks.md", "See [this](missing.md).", "correct the path"),
        ("docs/use/sinks.md", "See [this](models.md#missing).", "has no heading #missing: use one of"),
        ("docs/use/sinks.md", "word " * 25, "wrap it"),
        ("docs/use/sinks.md", "| " + "a " * 31 + "|", "into a paragraph"),
        ("docs/use/new.md", "# New", "add it to docs/SUMMARY.md"),
        ("node/NEW.md", "# New", "move it to docs/"),
        ("node/src/cli.rs", "/// See docs/use/missing.md.", "correct the path"),
        ("chart/files/alerts.yaml", "# RUNBOOK.md#missing", "has no heading"),
    ]
    expected = [(f"{name}:{append(copy / name, text)}: ", remedy) for name, text, remedy in mistakes]
    done = run(copy / ".ci/pages", check=False)
    assert done.returncode == 1 and f"pages: {len(mistakes)} problems" in done.stdout, done.stdout
    for place, remedy in expected:
        assert any(it.startswith(place) and remedy in it for it in done.stdout.splitlines()), (place, done.stdout)


def test_outdated_generated_text_is_named_and_rewritten(copy):
    line = append(copy / "docs/reference/metrics.md", "| `by_hand` | | | |")
    done = run(copy / ".ci/generate", "--check", check=False)
    assert done.returncode == 1 and re.fullmatch(
        rf"docs/reference/metrics.md:{line}: .* run .ci/generate\n", done.stdout
    )
    run(copy / ".ci/generate")
    assert (copy / "docs/reference/metrics.md").read_text() == reference("metrics")
