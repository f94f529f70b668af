"""`featuregrid feast import`."""

import re
import sys
from datetime import timedelta
from pathlib import Path

import pytest
import yaml
from feast.aggregation import Aggregation
from featuregrid._feast_command import main
from featuregrid.feast._stream_schema import column_types, field_type
from python_feast_repository import repository
from python_import import HOUR, USER, kafka_source, measure, stream_view
from servers import PROGRAM, ROOT, run


def test_imported_views_have_the_values_of_feast(servers):
    result = measure(servers, "featuregrid-feast")
    assert result.pop("compared") > 1000
    assert result == {"differing": 0, "refused": ["cents"], "exit": 1}


def test_command_of_the_manual_writes_definitions(servers):
    (command,) = re.findall(r"```sh\nfeaturegrid (.*?)```", (ROOT / "docs/use/feast.md").read_text(), re.DOTALL)
    folder = repository(servers, [USER, stream_view("spend", [Aggregation("amount", "sum", HOUR)])]).repo_path
    run("bash", "-ec", f"{PROGRAM} {command.replace('REPO', str(folder))}", cwd=servers.folder)
    definitions = yaml.safe_load((servers.folder / "definitions.yaml").read_text())
    assert definitions["feature_views"]["spend"]["features"] == {"sum_amount_3600s": {"sum": "amount", "window": "1h"}}


def test_each_untranslatable_view_is_named_and_the_rest_is_printed(servers, capsys):
    views = [
        stream_view("counted", [Aggregation("units", "count", HOUR)]),
        stream_view("endless", [Aggregation("units", "sum")]),
        stream_view("floating", [Aggregation("amount", "sum", HOUR)]),
        stream_view("skewed", [Aggregation("units", "skew", HOUR)]),
        stream_view("untyped", [Aggregation("weight", "sum", HOUR)]),
    ]
    assert main(["import", str(repository(servers, [USER, *views]).repo_path)]) == 1
    output, errors = capsys.readouterr()
    assert list(yaml.safe_load(output)["feature_views"]) == ["counted"]
    reasons = ["no `time_window`", "--decimals amount=", "function `skew`", "`weight` is no"]
    for view, reason, line in zip(views[1:], reasons, errors.splitlines(), strict=True):
        assert f"view `{view.name}`" in line and reason in line


def test_mapped_fields_and_an_impossible_hop(servers, capsys):
    source = kafka_source("card-payments", "uid bigint, total decimal(9, 3)", field_mapping={"uid": "user_id", "total": "amount"})
    view = stream_view("spend", [Aggregation("amount", "avg", HOUR, timedelta(seconds=7))], source=source)
    folder = str(repository(servers, [USER, view]).repo_path)
    assert main(["import", folder]) == 0
    output, errors = capsys.readouterr()
    definitions = yaml.safe_load(output)
    assert definitions["feature_views"]["spend"]["features"] == {"avg_amount_3600s": {"mean": "amount", "window": "1h"}}
    assert definitions["sources"]["card_payments"]["fields"]["amount"] == {"path": "total", "type": "decimal(3)"}
    assert definitions["sources"]["card_payments"]["allowed_lateness"] == "5m"
    assert "note: view `spend`: default hops replace `slide_interval`" in errors
    assert main(["import", folder, "--decimals", "amont=2"]) == 1
    assert "`amount`" in capsys.readouterr().err


def test_view_without_an_entity_gets_one_without_join_keys(servers, capsys):
    view = stream_view("sold", [Aggregation("units", "sum", HOUR)], entities=())
    assert main(["import", str(repository(servers, [view]).repo_path)]) == 0
    assert yaml.safe_load(capsys.readouterr().out)["entities"] == {"everyone": {"join_keys": []}}


def test_repository_without_stream_views_names_its_views(servers, capsys):
    run(Path(sys.executable).with_name("feast"), "init", "starter", cwd=servers.folder)
    folder = servers.folder / "starter/feature_repo"
    run(Path(sys.executable).with_name("feast"), "apply", cwd=folder)
    assert main(["import", str(folder)]) == 1
    errors = capsys.readouterr().err
    assert "view `driver_hourly_stats`: its rows" in errors
    assert "view `transformed_conv_rate`: its transformation" in errors
    assert "feast apply" not in errors


def test_a_folder_that_is_no_repository(tmp_path, capsys):
    assert main(["import", str(tmp_path)]) == 1
    assert "has no feature_store.yaml" in capsys.readouterr().err


@pytest.mark.parametrize(
    "schema",
    [
        "`n` BIGINT NOT NULL, inner struct<a: array<int>, n: string>",
        '{"properties": {"n": {"type": ["integer", "null"]}, "inner": {"type": "object"}}}',
        '{"fields": [{"name": "n", "type": "long"}, {"name": "inner", "type": {"type": "struct"}}]}',
    ],
)
def test_forms_of_a_schema(schema):
    assert {name: field_type(kind) for name, kind in column_types(schema).items()} == {"n": "int", "inner": None}
