"""The conventions of Prometheus."""

import pytest

from servers import PUSH, run


@pytest.mark.quick
def test_metrics_follow_the_accept_header(servers):
    node = servers.node("--definitions", PUSH).ready()
    assert "# TYPE featuregrid_build info" in node.http("/metrics", {"Accept": "application/openmetrics-text"})[1]
    text = node.http("/metrics", {"Accept": "text/plain;version=0.0.4"})[1]
    assert "# TYPE featuregrid_build_info gauge" in text
    run("promtool", "check", "metrics", input=text)
