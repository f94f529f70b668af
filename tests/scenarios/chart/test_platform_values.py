"""The values for IPv6, OpenShift and service meshes."""

import pytest

from chart_rendering import Rendering

pytestmark = pytest.mark.quick


def job_pods(chart):
    jobs = (chart.object("Job", suffix)["spec"]["template"] for suffix in ("-apply", "-preflight"))
    return [*jobs, chart.object("Pod", "-selftest")]


def test_addresses_user_ids_protocols_and_variables_fit_the_platform():
    scratch = {"name": "TMPDIR", "value": "/scratch"}
    chart = Rendering("production", ipv6=True, assignedUserIds=True, extraEnv=[scratch])
    assert sum("=[::]:" in flag for flag in chart.node["args"]) == 4
    for pod in [chart.template, *job_pods(chart)]:
        context = pod["spec"]["securityContext"]
        assert context["runAsNonRoot"] and not {"runAsUser", "runAsGroup", "fsGroup"} & set(context)
    assert [it for it in chart.node["env"] if it["name"] == "TMPDIR"] == [scratch]
    assert {chart.object("Service", suffix)["spec"]["ports"][0]["appProtocol"] for suffix in ("", "-nodes")} == {"tls"}


@pytest.mark.parametrize(
    "jobs, label, annotation",
    [({}, "on", "on"), ({"podLabels": {"mesh": "off"}}, "off", "on"), ({"podAnnotations": {}}, "on", None)],
)
def test_jobs_take_the_metadata_of_nodes_unless_they_have_their_own(jobs, label, annotation):
    chart = Rendering("production", podLabels={"mesh": "on"}, podAnnotations={"mesh": "on"}, jobs=jobs)
    assert chart.template["metadata"]["labels"]["mesh"] == "on"
    for pod in job_pods(chart):
        assert [pod["metadata"].get(part, {}).get("mesh") for part in ("labels", "annotations")] == [label, annotation]
