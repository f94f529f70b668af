"""`featuregrid test`: the examples of the manual, failures, updates and bad input."""

import json
import re
from xml.etree import ElementTree

import pytest
import yaml

from manual_pages import DOCS, Shell, section
from servers import ROOT, featuregrid

SPEND, SPEND_CASE, TABLES, TABLES_CASE = (
    (DOCS / f"examples/{name}.yaml").read_text()
    for name in ("definitions", "definitions.test", "tables", "tables.test")
)
SECOND_EVENT = "{ user_id: u1, amount: 30.00, ts: 2026-03-05T10:15:00Z }"
WITH_LISTS = (
    SPEND.replace("      amount:", "      shop: { path: shop, type: text }\n      amount:")
    + """\
      recent: { last_n: amount, n: 2, window: lifetime }
      shops: { histogram: shop, window: 24h }
      place: { last: shop, window: 24h }
      usual: { mean: amount, window: 24h }
"""
)


class Folder:
    """Definitions with a file of cases."""

    def __init__(self, servers, definitions=SPEND, cases=SPEND_CASE):
        self.path = servers.path("shop")
        self.path.mkdir()
        (self.path / "shop.yaml").write_text(definitions)
        self.cases = self.path / "shop.test.yaml"
        self.cases.write_bytes(cases.encode())

    def run(self, *flags, code, paths=("shop.yaml",)):
        done = featuregrid("test", *paths, *flags, cwd=self.path, check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr


@pytest.mark.quick
def test_guide_runs(servers):
    assert not (problems := Shell(servers).check(ROOT / "docs/use/testing.md")), "\n".join(problems)


@pytest.mark.quick
def test_example_of_the_reference_passes():
    assert TABLES_CASE in section("docs/reference/test-cases.md", "The file")
    assert featuregrid("test", DOCS / "examples/tables.yaml").stdout.endswith("1 passed, 0 failed\n")


def cases_of(example):
    """A case for each read of an example that is after its events. They end at a line that has no translation."""
    events, cases = [], {}
    for line in (it for it in example.splitlines() if not it.startswith("feature ")):
        if not (found := re.fullmatch(r"(event|read) (\d\d:[\d:.]+) (u\d)((?: \w+=[\w.-]+)*)(?: +-> (.*))?", line)):
            break
        kind, time, user, fields, results = found.groups()
        time = f"2026-01-01T{time}{':00' * (len(time) == 5)}Z"
        if kind == "event":
            members = {name: yaml.safe_load(value) for name, value in (it.split("=") for it in fields.split())}
            events.append({"user_id": user, "ts": time, **members})
            if results or isinstance(members.get("amount"), str):
                break
        elif all(event["ts"][:-1] < time[:-1] for event in events):
            results = re.findall(r"(?:^|, )(\w+) (\S+)(?: ([A-Z_]+))?(?=, |$)", results)
            values = {name: json.loads(value) for name, value, _ in results if name != "instant"}
            statuses = {name: status or "PRESENT" for name, _, status in results if name in values}
            if values:
                read = dict(as_of=time, keys={"user_id": user}, expect={"spend": values}, status={"spend": statuses})
                cases[line] = {"events": {"payments": list(events)}, "reads": [read]}
    return cases


def test_examples_of_values_in_the_reference_pass_as_cases(servers):
    head = re.search(
        r"```yaml\n(.*?)```", section("docs/reference/notation.md", "Examples that check values"), re.DOTALL
    )[1]
    book = "".join(page.read_text() for page in DOCS.glob("reference/*.md"))
    count = 0
    for example in re.findall(r"^```example\n(.*?)^```", book, re.DOTALL | re.MULTILINE):
        if cases := cases_of(example):
            features = "".join(f"      {it}\n" for it in re.findall(r"^feature (.*)", example, re.MULTILINE))
            Folder(servers, f"{head}    features:\n{features}", json.dumps({"cases": cases}, indent=1)).run(code=0)
            count += len(cases)
    assert count > 30


@pytest.mark.quick
def test_changed_window_fails_with_its_line_also_in_junit(servers):
    definitions = "variables: [WINDOW]\n" + TABLES.replace("window: 24h", "window: '${WINDOW}'")
    folder = Folder(servers, definitions, TABLES_CASE.replace("a payment abroad", '"<a> & \\"b\\" \\e"'))
    folder.run("--var", "WINDOW=2h", code=0)
    (folder.path / "broken.test.yaml").write_text("cases: [")
    printed = folder.run("--var", "WINDOW=30m", "--junit", "report.xml", code=1, paths=["."])
    assert "shop.test.yaml:18: checkout:payments is 0, expected 1\n" in printed and "\x1b" not in printed
    assert "line 5: 2026-03-05T10:00:00Z, outside the window" in printed
    report = ElementTree.parse(folder.path / "report.xml").getroot()
    assert report.attrib == {"tests": "2", "failures": "1", "errors": "1"}
    assert report.find(".//failure/..").get("name").startswith('<a> & "b"')
    assert report.find(".//failure").text in printed and "broken.test.yaml:" in report.find(".//error").text


def test_failure_says_what_became_of_each_event(servers):
    definitions = SPEND.replace("ts\nfeature_views", "ts\n    event_id: id\nfeature_views")
    definitions = definitions.replace("    features:", "    where: is_null(amount) || amount < 100\n    features:")
    events = [(1, 1, "08:00"), (2, 2, "10:00"), (2, 2, "10:00"), (3, 500, "10:01"), (4, "", "10:02"), (5, 5, "23:00")]
    lines = SPEND_CASE.splitlines()[:-1]
    lines[4:7] = ["        - {{ user_id: u1, id: {}, amount: {}, ts: 2026-03-05T{}:00Z }}".format(*it) for it in events]
    printed = Folder(servers, definitions, "\n".join(lines)).run(code=1)
    outcomes = ["outside the window", "counted", "duplicate", "filtered", "no_value", "not before as_of"]
    assert re.findall(r"line (\d+): .*, (.*)", printed) == [(str(line), it) for line, it in enumerate(outcomes, 5)]


@pytest.mark.parametrize(
    "members, outcome",
    [
        ("user_id: u2, ts: 2026-03-05T08:00:00Z", "late"),
        ("amount: 1, ts: 2026-03-05T10:15:00Z", "rejected"),
        ("user_id: u2, amount: 1e30, ts: 2026-03-05T10:15:00Z", "partly_used"),
        ("user_id: u2", "no_timestamp"),
        ("$payload: no JSON", "undecodable"),
        ("user_id: u2, ts: 2026-03-05T10:15:00Z, $timestamp: 2026-03-05T08:00:00Z", "future"),
    ],
)
def test_record_that_does_not_count_fails_unless_that_is_expected(servers, members, outcome):
    cases = SPEND_CASE.replace(SECOND_EVENT, f"{SECOND_EVENT}\n        - {{ {members} }}")
    assert f"shop.test.yaml:7: the record has the outcome {outcome}," in Folder(servers, cases=cases).run(code=1)
    (folder := Folder(servers, cases=cases.replace("34.99", "1"))).run("--update", code=1)
    assert "34.99" not in folder.cases.read_text()
    Folder(servers, cases=cases.replace(members, f"{members}, $outcome: {outcome}")).run(code=0)


@pytest.mark.parametrize(
    "source_format, event",
    [
        ("avro", SECOND_EVENT),
        ("{ csv: { columns: [user_id, amount, ts] } }", "$payload: u1,30,2026-03-05T10:15:00Z"),
        ("json", SECOND_EVENT.replace("10:15:00Z", "10:44:00Z, $partition: 1")),
    ],
)
def test_other_formats_and_partitions(servers, source_format, event):
    Folder(servers, SPEND.replace("json", source_format), SPEND_CASE.replace(SECOND_EVENT, event)).run(code=0)


MISTAKES = {
    "unknown feature": (
        "spend_1h",
        "spend_2h",
        ":13:13: `spend_2h` is not a valid feature of `user_spend`; did you mean",
    ),
    "unknown view": ("user_spend", "user_spent", ":12:11: `user_spent` is not a valid view; did you mean `user_spend`"),
    "unknown source": ("payments:", "payment:", ":4:7: `payment` is not a valid source or table"),
    "unknown key": ("expect", "expected", ":11:9: `expected` is not a valid key of a read; did you mean `expect`"),
    "unknown join key": ("keys: { user_id", "keys: { user", ":10:17: `user` is not a valid join key"),
    "unknown request value": ("keys:", "request: { a: 1 }\n        keys:", ":10:20: `a` is not a valid request value"),
    "unknown status": ("expect", "status", ":13:13: `34.99` is not a valid status"),
    "no reads": ("    reads:.*", "", ":2:3: the case has no expectations"),
    "no expectation": ("        expect:.*", "", ":9:9: the read has no expected values"),
    "no features": ("            spend_1h.*", "", ":12: there are no expected values for user_spend"),
    "no value": (" 34.99", "", ":13: user_spend:spend_1h is 34.99, but has no expected value"),
    "no key": ("{ user_id: u1 }", "{}", ":9:9: add `user_id` to `keys`"),
    "no case": ("\n.*", "", ":1:1: the file has no cases"),
    "empty": (".*", "", ":1:1: the file is empty"),
    "time": ("10:45:00Z", "10:45", ":9:9: `as_of`: "),
    "twice": ("spend_24h", "spend_1h", ":14:13: `spend_1h` already appears in line 13"),
    "rows of a source": ("events", "rows", ":4:7: `payments` is a source; move it to `events`"),
    "text for a number": ("34.99", "'34.99'", ':13: user_spend:spend_1h is 34.99, expected "34.99"'),
    "last digit": ("34.99", "34.990000000000000001", ":13: user_spend:spend_1h is 34.99, expected"),
    "not late": ("15:00Z", "15:00Z, $outcome: late", ":6: the record has the outcome accepted, expected late"),
    "NUL": ("34.99\n", "34.99\n\0", ":14:1: this line has a NUL"),
}


@pytest.mark.parametrize("mistake", MISTAKES)
def test_mistake_is_named_with_its_place(servers, mistake):
    pattern, replacement, message = MISTAKES[mistake]
    cases = re.sub(pattern, replacement, SPEND_CASE, count=1, flags=re.DOTALL)
    assert f"shop.test.yaml{message}" in Folder(servers, cases=cases).run(code=1)


def test_no_break_space_is_named(servers):
    cases = SPEND_CASE.replace("spend_1h: ", "spend_1h:\u00a0", 1)
    assert "has a no-break space (U+00A0)" in Folder(servers, cases=cases).run(code=1)


def test_paths_select_cases_and_none_is_a_failure(servers):
    folder = Folder(servers)
    (folder.path / "more").mkdir()
    assert "more: there are no cases" in folder.run(code=1, paths=["more"])
    (folder.path / "more/other.test.yaml").write_text(SPEND_CASE.replace("34.99", "1"))
    assert "1 passed, 1 failed" in folder.run(code=1, paths=["."])
    assert "1 passed, 0 failed" in folder.run(code=0, paths=[".", "shop.test.yaml"])
    assert "name the definitions" in folder.run(code=1, paths=["shop.test.yaml"])
    assert "would replace the input" in folder.run("--junit", "shop.test.yaml", code=1)
    unset = Folder(servers, "variables: [ENV]\n" + SPEND.replace("topic: payments", "topic: '${ENV}'"))
    assert re.search(r"shop.yaml:\d+:\d+: .*ENV", unset.run(code=1))


# Each place has its text before and after the update.
UPDATES = """\
      - as_of: 2026-03-05T10:45:00Z
        keys: { user_id: u1 }
        expect:
          user_spend:  # größer
            spend_1h:   34.990
            "spend_24h":«| 47.49»  # blank
            place: «'it''s # wrong'|"é: \\"#"»  # quoted
            recent:  # a list
            «- 1
            - "2"|  [4.99, 30]»  # its end

            shops: «{ a: 1,
              b: [2], }|{"é: \\"#":3}»
            usual: «>
              folded|15.83»
        status: { user_spend: { place: «NOT_FOUND|PRESENT», usual«|: PRESENT», shops:«| PRESENT» } }
"""


@pytest.mark.parametrize("mark, line_end", [pytest.param("", "\n", marks=pytest.mark.quick), ("\ufeff", "\r\n")])
def test_update_changes_only_the_values(servers, mark, line_end):
    text = (mark + SPEND_CASE.replace("amount", "shop: 'é: \"#', amount") + UPDATES).replace("\n", line_end)
    before, after = (re.sub(r"«(.*?)\|(.*?)»", side, text, flags=re.DOTALL) for side in (r"\1", r"\2"))
    (folder := Folder(servers, WITH_LISTS, before)).run("--update", code=0)
    assert folder.cases.read_bytes().decode() == after
    assert "updated" not in folder.run("--update", code=0)


@pytest.mark.parametrize("blank", ["\n          user_spend:  # all", " { user_spend: }", " { user_spend: {} }"])
def test_update_fills_a_view_as_eval_computes_it(servers, blank):
    (folder := Folder(servers, WITH_LISTS, f"{SPEND_CASE.split('expect:')[0]}expect:{blank}")).run("--update", code=0)
    spine = servers.write_lines("spine.jsonl", [{"user_id": "u1", "as_of": "2026-03-05T10:45:00Z"}])
    row = featuregrid("eval", folder.path, "--events", DOCS / "examples/payments.jsonl", "--spine", spine).stdout
    (case,) = yaml.safe_load(folder.cases.read_text())["cases"].values()
    assert case["reads"][0]["expect"] == {"user_spend": json.loads(row)["features"]}


def test_init_writes_a_case_and_replaces_none(servers):
    init = ["init", DOCS / "examples/payments.jsonl"]
    cases = servers.folder / "definitions.test.yaml"
    assert "test" not in featuregrid(*init, "-o", "-", cwd=servers.folder).stderr
    json.loads(featuregrid(*init, "--report", "json", cwd=servers.folder).stdout)
    assert "events_24h: 3\n" in cases.read_text() and "amount_mean_24h: 15.83\n" in cases.read_text()
    cases.write_text("mine")
    (servers.folder / "definitions.yaml").unlink()
    assert "wrote no case" in featuregrid(*init, cwd=servers.folder).stderr and cases.read_text() == "mine"
