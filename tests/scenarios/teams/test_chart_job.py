"""The commands that the chart renders, against a node that also has the objects of another team."""

import json

import pytest
import yaml

from chart_rendering import Rendering
from servers import ROOT, featuregrid, until

FILES = yaml.safe_load((ROOT / "chart/examples/teams.yaml").read_text())["definitionFiles"]
MORE_FILES = FILES | {"more": FILES["activity"].replace("user_activity", "user_visits")}
ADS = """
owner: ads
feature_views:
  ad_spend: { entity: user, source: payments, features: { total: { sum: amount, window: 1h } } }
feature_services:
  ranker: [ad_spend, user_activity]
"""
# `Servers` sets these, to a folder and to free ports on loopback.
REPLACED_FLAGS = ("--data=", "--listen=", "--feast=", "--metrics=")


class Release:
    """The example `teams`, with one node."""

    def __init__(self, servers, kafka):
        self.servers = servers
        self.config = {
            "kafka": {"brokers": kafka.address},
            "store": {"url": servers.path("store").as_uri()},
            "node": {"ranges": 4},
        }
        self.render()
        self.start_node()

    def render(self, **values):
        local = {"mode": "standalone", "config": self.config, "access": {}, "secrets": {}}
        self.chart = Rendering("teams", definitions="", **local, **values)

    def start_node(self):
        """With an empty data folder."""
        [container] = self.chart.mount(self.chart.template["spec"], self.servers.path("etc"))
        self.node = self.servers.node(*(it for it in container["args"][1:] if not it.startswith(REPLACED_FLAGS)))
        self.node.ready()

    def run(self, hook, check=True):
        [container] = self.chart.mount(self.chart.hook(f"-{hook}"), self.servers.path("etc"))
        container = json.loads(json.dumps(container).replace("grid-featuregrid:7450", self.node.address))
        env = {it["name"]: it["value"] for it in container["env"] if it["name"] != "TMPDIR"}
        return featuregrid(*container["args"], env=env, check=check)

    def serves(self, view):
        return self.node.command("get", view, "user_id=u1", check=False).returncode == 0


@pytest.fixture
def release(servers, kafka):
    topic = ["--brokers", kafka.address, "--topic", "production.payments", "--create", 1]
    featuregrid("produce", "payments", *topic, "--count", 10)
    release = Release(servers, kafka)
    release.node.command("apply", "--only", servers.write("ads.yaml", ADS))
    return release


def test_upgrade_restart_and_rollback_keep_the_objects_of_another_team(release):
    release.run("selftest")
    release.render(definitionFiles=MORE_FILES)
    planned = release.run("preflight").stdout
    assert "the cluster accepts them" in planned and "user_visits" in planned and "ad_spend" not in planned
    assert release.run("selftest", check=False).returncode == 1
    release.run("apply")
    until("the backfill has ended", lambda: release.serves("user_visits"))
    release.run("selftest")
    assert release.serves("ad_spend")

    assert release.node.stop() == 0
    release.start_node()
    release.run("selftest")
    assert release.serves("ad_spend") and release.serves("user_visits")

    release.render()
    release.run("apply")
    assert release.serves("ad_spend") and not release.serves("user_visits")


def test_both_jobs_refuse_to_remove_what_another_team_uses(release):
    release.render(definitionFiles={"sources": FILES["sources"]})
    for hook, exit_code in (("preflight", 1), ("apply", 4)):
        done = release.run(hook, check=False)
        assert done.returncode == exit_code and "user_activity" in done.stderr, done
    assert release.serves("user_activity")


def test_without_only_the_files_of_the_chart_are_all_definitions(release):
    release.render(only=False)
    assert release.run("selftest", check=False).returncode == 1
    release.run("apply")
    release.run("selftest")
    assert release.serves("user_activity") and not release.serves("ad_spend")
