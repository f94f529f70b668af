"""What a node asks of an object store, and how it signs in."""

import collections
import hashlib
import http.client
import json
import os
import subprocess
import sys
import time

import pytest

from forms import sizes
from mock_http import serve
from servers import FRAUD, PUSH, ROOT, featuregrid, until


class LeaseLimit:
    """A node behind a proxy that answers 429 if its lease is written again within `interval` seconds."""

    def __init__(self, servers, interval):
        self.s3 = servers.s3()
        self.interval = interval
        self.written_at = 0
        self.counts = collections.Counter()
        store = ["--store", f"{self.s3.url}/limited", "--store-endpoint", serve(servers, self.forward)]
        self.node = servers.node("--definitions", PUSH, "--ranges", 4, *store).ready()

    def forward(self, request, body):
        if request.command == "PUT" and "/lease/" in request.path:
            if time.monotonic() - self.written_at < self.interval:
                self.counts["refused"] += 1
                return 429, {}, b""
            self.written_at = time.monotonic()
            self.counts["written"] += 1
        connection = http.client.HTTPConnection(self.s3.address.removeprefix("http://"))
        connection.request(request.command, request.path, body, request.headers)
        reply = connection.getresponse()
        return reply.status, dict(reply.getheaders()), reply.read()


@sizes("rounds", 50, soak=1000)
def test_conditional_writes_have_one_winner(s3, rounds):
    lines = featuregrid("selftest", "store", "--store", s3.url, "--writers", 16, "--rounds", rounds).stdout.splitlines()
    assert lines == [f"{condition}: winners_per_round=1 ({rounds}/{rounds})" for condition in ("absent", "etag")]


@pytest.mark.quick
def test_store_that_ignores_conditions_is_refused(servers, s3):
    careless = servers.spawn(sys.executable, ROOT / "tests/s3/careless.py", stdout=subprocess.PIPE)
    node = servers.node(
        "--definitions", FRAUD, "--store", s3.url, env={"AWS_ENDPOINT_URL": careless.stdout.readline().strip()}
    )
    assert node.process.wait() != 0 and "ignores the conditions of conditional writes" in node.log()


def test_manual_names_the_lifecycle_rule_for_rewritten_leases(servers):
    limit = LeaseLimit(servers, 0)
    until("the lease is rewritten", lambda: limit.counts["written"] > 3)
    assert "NoncurrentVersionExpiration" in (ROOT / "docs/operate/object-store.md").read_text()


def test_profile_of_aws_sso_login_opens_the_bucket(servers, s3):
    keys = {
        "accessKeyId": os.environ.pop("AWS_ACCESS_KEY_ID"),
        "secretAccessKey": os.environ.pop("AWS_SECRET_ACCESS_KEY"),
    }
    tokens = []

    def portal(request, _):
        tokens.append(request.headers["x-amz-sso_bearer_token"])
        return 200, {}, json.dumps({"roleCredentials": keys | {"expiration": int(time.time() + 3600) * 1000}}).encode()

    url = serve(servers, portal)
    home = servers.path("home")
    (home / ".aws/sso/cache").mkdir(parents=True)
    (home / f".aws/sso/cache/{hashlib.sha1(b'work').hexdigest()}.json").write_text(
        '{"accessToken": "signed-in", "expiresAt": "2100-01-01T00:00:00Z"}'
    )
    (home / ".aws/config").write_text(
        "[profile dev]\nsso_session=work\nsso_account_id=1\nsso_role_name=grid\n"
        f"[sso-session work]\nsso_region=us-east-1\nsso_start_url={url}\n"
    )
    env = {"HOME": str(home), "AWS_PROFILE": "dev", "AWS_ENDPOINT_URL_SSO": url, "AWS_ENDPOINT_URL_SSO_OIDC": url}
    featuregrid("selftest", "store", "--store", f"{s3.url}/sso", "--rounds", 2, env=env)
    assert set(tokens) == {"signed-in"}, tokens


def test_throttling_store_is_asked_more_slowly_and_a_refusing_one_is_an_obstacle(servers):
    limit = LeaseLimit(servers, 1)
    until("ten renewals", lambda: limit.counts["written"] > 10)
    assert limit.counts["refused"] <= 2.5 * limit.counts["written"], limit.counts
    assert "is unknown" not in limit.node.log()
    limit.interval = 1e9
    until("the obstacle", lambda: "cannot be written: 429" in limit.node.http("/readyz")[1])
    limit.interval = 0
    until("its end", lambda: limit.node.http("/readyz") == (200, "ready\n"))
