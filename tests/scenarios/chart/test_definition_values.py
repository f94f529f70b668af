"""What the chart makes of several files, variables and `only`. teams/test_chart_job.py runs the result."""

import json

from chart_rendering import Rendering


def test_other_files_and_variables_replace_no_node():
    changed = Rendering("teams", definitionFiles={"ads": "owner: ads"}, variables={"LIMIT": 10_000_000, "A": "b: $(c)"})
    assert changed.template == Rendering("teams").template
    files = changed.object("ConfigMap", "-definitions")["data"]
    assert files.keys() == {"ads.yaml", "definitions.yaml", "chart.vars.yaml"}
    assert files["chart.vars.yaml"] == '{"A":"b: $(c)","LIMIT":10000000}'


def test_a_pod_from_before_only_finds_no_file_that_it_would_take_for_all_definitions():
    assert "definitions.yaml" not in Rendering("trial", only=True).files


def test_without_these_values_pods_have_nothing_that_an_earlier_image_refuses():
    earlier = Rendering("production", definitionFiles=None, variables=None, only=None)
    assert not any(it in json.dumps(earlier.objects) for it in ("--vars", "--only", "-definitions/"))


def test_preflight_accepts_the_example_and_names_a_variable_without_a_value(tmp_path):
    assert Rendering("teams", definitions="").preflight(tmp_path / "whole") == ""
    errors = Rendering("teams", definitions="", variables={}).preflight(tmp_path / "unset")
    assert "sources.yaml:" in errors and "ENV" in errors
