"""What the chart makes of the console and of feature health."""

import json

import pytest

from chart_rendering import Rendering

pytestmark = pytest.mark.quick

FORWARD = "kubectl --namespace features port-forward pod/grid-featuregrid-0 7480"


@pytest.mark.parametrize("example", ["trial", "certificates"])
def test_notes_lead_to_the_console_and_no_object_names_it(example):
    rendering = Rendering(example)
    assert FORWARD in rendering.notes
    assert ("/bin/featuregrid console" in rendering.notes) == (example == "certificates")
    # An earlier image would refuse these settings.
    assert not [it for it in ("console", "health_", "--health", "7480") if it in json.dumps(rendering.objects).lower()]


def test_settings_reach_the_nodes_the_notes_and_the_alert(tmp_path):
    config = {"console": {"listen": "127.0.0.1:8080", "roles": "read"}, "health": {"drift": 0.4, "sample": "10/s"}}
    rendering = Rendering("trial", config=config, secrets={"tls": "certificate"}, monitoring={"rules": True})
    assert f"{FORWARD}:8080\n" in rendering.notes and "/bin/featuregrid console" not in rendering.notes
    assert "featuregrid_feature_drift) > 0.4" in json.dumps(rendering.object("PrometheusRule"))
    assert not rendering.preflight(tmp_path)
