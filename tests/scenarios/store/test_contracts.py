"""What a node asks of an object store, and how it signs in."""

import hashlib
import json
import os
import subprocess
import sys
import time

import pytest
from proxy import S3Proxy

from forms import sizes
from mock_http import serve
from servers import FRAUD, PUSH, ROOT, featuregrid, until


@sizes("rounds", 50, soak=1000)
def test_conditional_writes_have_one_winner(s3, rounds):
    lines = featuregrid("selftest", "store", "--store", s3.url, "--writers", 16, "--rounds", rounds).stdout.splitlines()
    assert lines == [f"{condition}: winners_per_round=1 ({rounds}/{rounds})" for condition in ("absent", "etag")]


@pytest.mark.quick
def test_store_that_ignores_conditions_is_refused(servers, s3):
    careless = servers.spawn(sys.executable, ROOT / "tests/servers/s3/careless.py", stdout=subprocess.PIPE)
    node = servers.node(
        "--definitions", FRAUD, "--store", s3.url, env={"AWS_ENDPOINT_URL": careless.stdout.readline().strip()}
    )
    assert node.process.wait() != 0 and "ignores the conditions of conditional writes" in node.log()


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


def node_behind(servers, s3, proxy):
    """The node, and a function that causes a write of its lease and returns the number of those so far."""
    store = ["--store", f"{s3.url}/limited", "--store-endpoint", serve(servers, proxy.forward)]
    node = servers.node("--definitions", PUSH, "--ranges", 4, "--snapshot-interval", "1s", *store).ready()

    def lease_writes():
        # An event changes the offsets of the idle ranges, which the lease stores.
        event = {"id": str(time.time()), "ts": int(time.time() * 1000), "user_id": "u1", "amount": 1}
        node.command("push", "payments", json.dumps(event))
        return sum(count for key, count in list(proxy.written.items()) if "/lease/" in key)

    return node, lease_writes


def test_store_that_wants_etags_without_quotes_is_written(servers, s3):
    class LikeCeph(S3Proxy):
        def forward(self, request, body):
            if request.command == "PUT" and '"' in request.headers.get("if-match", ""):
                self.refused[request.path] += 1
                return 412, {}, b"<Error><Code>PreconditionFailed</Code></Error>"
            return super().forward(request, body)

    _, lease_writes = node_behind(servers, s3, proxy := LikeCeph(s3.address))
    at_start = proxy.refused.total()
    until("the lease is rewritten", lambda: lease_writes() > 3)
    assert proxy.refused.total() == at_start > 0


def test_manual_names_the_lifecycle_rule_for_rewritten_leases(servers, s3):
    _, lease_writes = node_behind(servers, s3, S3Proxy(s3.address))
    until("the lease is rewritten", lambda: lease_writes() > 3)
    assert "NoncurrentVersionExpiration" in (ROOT / "docs/operate/object-store.md").read_text()


def test_throttling_store_is_asked_more_slowly_and_a_refusing_one_is_an_obstacle(servers, s3):
    proxy = S3Proxy(s3.address)
    proxy.throttled, proxy.write_interval = "/lease/", 1
    node, lease_writes = node_behind(servers, s3, proxy)
    until("ten writes of the lease", lambda: lease_writes() > 10)
    assert proxy.refused.total() <= 2.5 * lease_writes(), proxy.refused
    assert "is unknown" not in node.log()
    proxy.write_interval = 1e9
    until("the obstacle", lambda: lease_writes() and "cannot be written: 429" in node.http("/readyz")[1])
    proxy.write_interval = 0
    until("its end", lambda: node.http("/readyz") == (200, "ready\n"))
