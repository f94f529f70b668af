"""What the chart makes of `access`, and of secrets that rotate."""

import json

import pytest
import yaml

from chart_rendering import Rendering

pytestmark = pytest.mark.quick

OWN_GRANT = {"to": "certificate:featuregrid", "may": ["read", "push", "define", "operate"]}


def mounted(pod):
    """The volume at each path. Kubernetes would not update one with `subPath`."""
    volumes = {volume["name"]: volume for volume in pod["volumes"]}
    return {it["mountPath"]: volumes[it["name"]] for it in pod["containers"][0]["volumeMounts"] if "subPath" not in it}


@pytest.fixture(scope="module")
def production():
    return Rendering("production")


def test_production_has_the_grant_of_the_jobs_https_probes_and_the_port_of_feast(production):
    assert yaml.safe_load(production.files["access.yaml"])["grants"] == [
        *production.values["access"]["grants"],
        OWN_GRANT,
    ]
    assert {"name": "FEATUREGRID_ACCESS__FILE", "value": "/etc/featuregrid/access.yaml"} in production.node["env"]
    assert production.probe_schemes() == {"HTTPS"}
    assert production.protocols()["feast"] == production.protocols()["metrics"] == "https"
    assert "--feast=0.0.0.0:6566" in production.node["args"]
    assert any({"port": "feast"} in it.get("ports", []) for it in production.object("NetworkPolicy")["spec"]["ingress"])
    account = mounted(production.template["spec"])["/var/run/secrets/kubernetes.io/serviceaccount"]
    token, authority = account["projected"]["sources"]
    assert "serviceAccountToken" in token and authority["configMap"]["name"] == "kube-root-ca.crt"
    assert "may do everything" not in production.notes and "annotations cannot name a credential" in production.notes


def test_only_open_ports_replace_the_pods(production):
    assert Rendering("production", access={"grants": []}).template == production.template
    assert "configMap" in mounted(production.template["spec"])["/etc/featuregrid"]
    assert Rendering("production", access={"open": ["feast"]}).template != production.template
    assert Rendering("production", access={"open": ["metrics"]}).probe_schemes() == {"HTTP"}


def test_without_access_the_notes_warn_and_pods_have_nothing_that_an_earlier_image_refuses():
    earlier = Rendering("certificates")
    assert "without `access`, every client with a certificate may do everything" in earlier.notes
    assert earlier.probe_schemes() == {"HTTP"} and "feast" not in earlier.protocols()
    assert not any(it in json.dumps(earlier.objects) for it in ("ACCESS__", "file:", "serviceAccountToken"))


def test_monitor_sends_its_token_over_tls_and_the_grant_follows_the_name_of_the_certificate(production):
    named = Rendering(
        "production",
        config=production.values["config"] | {"tls": {"name": "grid.example"}},
        secrets={"tls": "certificate", "metrics": "scraper"},
        monitoring={"scrape": "serviceMonitor"},
    )
    assert named.object("ServiceMonitor")["spec"]["endpoints"] == [
        {
            "port": "metrics",
            "scheme": "https",
            "authorization": {"credentials": {"name": "scraper", "key": "token"}},
            "tlsConfig": {"ca": {"secret": {"name": "certificate", "key": "ca.crt"}}, "serverName": "grid.example"},
        }
    ]
    assert "certificate:grid.example" in named.files["access.yaml"]


def test_without_tls_the_ports_but_grpc_can_be_guarded(tmp_path):
    meshed = Rendering("trial", access={"open": ["grpc"]}, config={"access": {"insecure": True}})
    assert meshed.probe_schemes() == {"HTTP"} and "access.open has grpc" in meshed.notes
    assert not meshed.preflight(tmp_path)


def test_check_before_an_installation_accepts_production_with_a_token(production, tmp_path):
    tokens = {"scorer": {"sha256": ["5f" * 32], "until": "2027-06-30"}}
    assert not Rendering("production", access=production.values["access"] | {"tokens": tokens}).preflight(tmp_path)


def test_check_before_an_upgrade_finds_a_mistake_in_access(tmp_path):
    errors = Rendering("production", access={"grants": [{"to": "certificate:a", "may": ["raed"]}]}).preflight(tmp_path)
    assert "access.yaml:" in errors and "raed" in errors


def test_secrets_that_rotate_are_mounted_as_folders(tmp_path):
    rotating = Rendering("rotating-secrets")
    volumes = mounted(rotating.template["spec"])
    assert {"name": "FEATUREGRID_GOSSIP__KEYS", "value": "file:/etc/featuregrid-gossip/keys"} in rotating.node["env"]
    assert volumes["/etc/featuregrid-gossip"]["secret"] == {"secretName": "grid-keys"}
    assert volumes["/etc/featuregrid-secrets"]["secret"] == {"secretName": "grid-files"}
    assert "/etc/featuregrid-secrets" in mounted(rotating.object("Job", "-preflight")["spec"]["template"]["spec"])
    (tmp_path / "featuregrid-secrets").mkdir()
    for key in ("kafka-password", "pager-token", "tenant"):
        (tmp_path / "featuregrid-secrets" / key).write_text("secret")
    assert not rotating.preflight(tmp_path)
