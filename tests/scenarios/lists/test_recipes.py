"""The recipes of the manual, and features that others have published, give the stated values."""

import json
import re
import runpy
import shutil
from datetime import datetime, timedelta
from pathlib import Path

import jsonschema
import pytest
import yaml

from list_shop import AS_OF, code_in, features_of, merged, table_in, train
from manual_pages import DOCS, section
from servers import ROOT, featuregrid

PAGE = ROOT / "docs/use/recipes.md"
PAYMENTS = DOCS / "examples/recipes.csv"
BASE = code_in(PAGE.read_text())
*RECIPES, PANDAS = re.findall("^## (.*)", PAGE.read_text(), re.MULTILINE)
PUBLISHED = yaml.safe_load(Path(__file__).with_name("published.yaml").read_text())


def definitions_of(recipe):
    return merged(BASE, code_in(section(PAGE, recipe)))


@pytest.mark.parametrize("recipe", RECIPES)
def test_recipe_has_the_values_of_its_table(servers, recipe):
    header, *rows = table_in(section(PAGE, recipe))
    rows = [dict(zip(header, row, strict=True)) for row in rows]
    spine = [{"as_of": "2026-03-02T11:00:00Z"} | {it: row[it] for it in header if "*" not in it} for row in rows]
    expected = [{it.strip("*"): yaml.safe_load(row[it]) for it in header if "*" in it} for row in rows]
    text = definitions_of(recipe)
    events = [f"payments={PAYMENTS}", *(f"{it}={DOCS}/examples/{it}.csv" for it in json.loads(text).get("tables", []))]
    flags = ["--as-of-column", "label_end"] if "label_end" in header else []
    assert features_of(train(servers, text, spine, *flags, events=events), expected[0]) == expected


def test_window_equals_that_of_pandas(servers, package, monkeypatch):
    monkeypatch.chdir(servers.folder)
    shutil.copy(PAYMENTS, ".")
    Path("definitions.yaml").write_text(definitions_of(RECIPES[-1]))
    runpy.run_path(servers.write("check.py", code_in(section(PAGE, PANDAS), "python")))


def events_of(case):
    for event in case.get("events", [{}]):
        for number in range(event.get("times", 1)):
            time = datetime.fromisoformat(AS_OF) - timedelta(seconds=event.get("ago", 1))
            yield {"user_id": "u1", "item": f"i{number}", "ts": time.isoformat()} | event


@pytest.mark.parametrize("name", PUBLISHED)
def test_published_feature_can_be_written(servers, name):
    case = PUBLISHED[name]
    view = {"entity": "user", "source": "payments", "features": {"events": {"count": True, "window": "1h"}}}
    text = merged(BASE, *({"feature_views": {"v": it}} for it in (view, case.get("view", {}))), case.get("file", {}))
    jsonschema.validate(json.loads(text), json.loads(featuregrid("schema").stdout))
    inputs = {"payments": events_of(case)} | case.get("rows", {})
    events = [f"{source}={servers.write_lines('rows.jsonl', rows)}" for source, rows in inputs.items()]
    spine = [{"user_id": "u1", "as_of": AS_OF} | case.get("read", {})]
    assert features_of(train(servers, text, spine, events=events), case["values"]) == [case["values"]]
