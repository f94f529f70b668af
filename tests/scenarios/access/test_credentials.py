"""API tokens, JWTs and certificates: which are accepted, and how they end."""

import base64
import hashlib
import hmac
import json
import math
import os
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest
import requests

from access_callers import READ
from access_rules import Authority, logged, payment, replace
from forms import sizes
from mock_issuer import DISCOVERY, Issuer, new_key
from servers import PROGRAM, featuregrid, until

REFUSED = "a credential was refused"
KEYS_AGE = "featuregrid_access_keys_age_seconds"
ALGORITHMS = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA")


def encoded(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def with_algorithm(token, algorithm, sign):
    """The claims of the token, under another header."""
    signed = encoded(json.dumps({"alg": algorithm, "kid": "first"}).encode()) + "." + token.split(".")[1]
    return f"{signed}.{encoded(sign(signed.encode()))}"


def await_reads(caller):
    """A call that finds the keys of its issuer missing waits only briefly for them."""
    until("the JWT is accepted", lambda: caller.read() == "allowed")
    return caller


def reason(node, caller):
    """The logged reason of a refusal, and its message. The log leaves out refusals that follow each other closely."""
    before, messages = len(logged(node, REFUSED)), set()

    def refusals():
        code, message = caller.status("GetFeatures", **READ)
        assert code == "UNAUTHENTICATED"
        messages.add(message)
        return logged(node, REFUSED)[before:]

    return until("the refusal is logged", refusals)[-1]["reason"], *messages


@pytest.mark.quick
def test_each_bad_credential_is_refused_with_its_own_reason_only_in_the_log(servers, access):
    now, good, stranger = int(time.time()), access.jwt("read"), Issuer(servers)
    public_key = access.issuer.keys[0].as_pem(private=False)
    ended = access.token("ended", "read")
    access.rules["tokens"]["ended"]["until"] = datetime.now(UTC).date() - timedelta(days=1)
    access.grant("certificate:ops.example", "read")
    tokens = {
        "algorithm none": with_algorithm(good, "none", lambda _: b""),
        "algorithm HS256": with_algorithm(good, "HS256", lambda signed: hmac.digest(public_key, signed, "sha256")),
        "JWT has expired": access.jwt("read", exp=now - 120),
        "not valid yet": access.jwt("read", nbf=now + 3000),
        "audience": access.jwt("read", aud="another"),
        "issuer": access.jwt("read", iss=stranger.url),
        "unknown key": access.jwt("read", key=new_key("unpublished")),
        "signature": access.jwt("read", key=new_key("first")),
        "larger than": access.jwt("read", padding="x" * 10_200),
        "expired on": ended,
        "unknown API token": f"fg1_admin_{access.secret()}",
        "no credential": None,
    }
    assert round(len(tokens["larger than"]) / 1024) == 14
    node = access.node(tls="optional")
    await_reads(node.caller(good))
    certificate = access.authority.issue("ops.example")
    assert node.caller(certificate=certificate).read() == "allowed"
    callers = {words: node.caller(token, certificate if token else None) for words, token in tokens.items()}
    callers["not a bearer token"] = node.caller(header=f"Basic {access.secret()}", certificate=certificate)

    reasons, messages = zip(*(reason(node, caller) for caller in callers.values()), strict=True)
    assert [(words, text) for words, text in zip(callers, reasons, strict=True) if words not in text] == []
    assert len(set(reasons)) == len(callers) and len(set(messages)) == 1
    for route in ("/get-online-features", "/metrics"):
        assert {caller.outcome(route) for caller in callers.values()} == {"unauthenticated"}
    for claim in ("iss", "aud", "exp"):
        assert node.caller(access.jwt("read", **{claim: None})).read() == "unauthenticated", claim
    elsewhere = {"params": {"access_token": access.admin}, "cookies": {"authorization": access.admin}}
    assert node.caller().http("/get-online-features", **elsewhere).status_code == 401
    assert stranger.requests == []


# The library prefers a newer name for EdDSA.
@pytest.mark.filterwarnings("ignore:EdDSA is deprecated")
def test_each_family_of_signatures_is_accepted_with_a_key_of_its_type(access):
    keys = {algorithm: new_key(algorithm, algorithm) for algorithm in ALGORITHMS}
    access.issuer.keys = list(keys.values())
    node = access.node()
    await_reads(node.caller(access.jwt("read", key=keys["RS256"])))
    for algorithm, key in keys.items():
        caller = node.caller(access.jwt("read", key=key, algorithm=algorithm, sub=algorithm))
        assert caller.identity() == (f"company:sub={algorithm}", {"read"})
        unpublished = access.jwt("read", key=new_key(algorithm, algorithm), algorithm=algorithm)
        misfit = access.jwt("read", key=key, algorithm=algorithm, kid="ES256" if key.key_type == "RSA" else "RS256")
        assert node.caller(unpublished).read() == node.caller(misfit).read() == "unauthenticated", algorithm


def test_grants_match_texts_lists_and_nested_claims_of_their_own_issuer(servers, access):
    partner, from_file = Issuer(servers), Issuer(servers)
    access.trust("partner", issuer=partner.url, keys=f"{partner.url}/keys")
    access.trust("offline", issuer=from_file.url, keys=str(servers.write("keys.json", from_file.key_set())))
    access.grant("partner:sub=bob", "push")
    access.grant("partner:realm_access.roles=deployer", "define")
    access.grant("offline:sub=ann", "read")
    cases = [
        (access.jwt("read", "operate", aud=["another", "featuregrid"]), "company:sub=ann", {"read", "operate"}),
        (access.jwt("readers", sub="bob"), "company:sub=bob", set()),
        (partner.jwt(groups=["read"]), "partner:sub=ann", set()),
        (partner.jwt(sub="bob", realm_access={"roles": ["user", "deployer"]}), "partner:sub=bob", {"push", "define"}),
        (from_file.jwt(), "offline:sub=ann", {"read"}),
    ]
    node = access.node()
    for name in access.rules["issuers"]:
        until("the keys are there", lambda: node.series(KEYS_AGE, issuer=name) < math.inf)
    for token, identity, roles in cases:
        assert node.caller(token).identity() == (identity, roles)
    assert node.caller(access.jwt("read", key=partner.keys[0])).read() == "unauthenticated"
    assert {path for path, _, _ in partner.requests} == {"/keys"} and from_file.requests == []


def test_jwt_ends_although_it_was_accepted_before(access):
    lasting = access.jwt("read")
    node = access.node()
    await_reads(node.caller(lasting))

    def accepted():
        # The leeway is 60 s.
        caller = node.caller(access.jwt("read", exp=int(time.time()) - 57))
        return caller.read() == "allowed" and caller

    caller = until("a JWT is accepted within the leeway", accepted)
    until("it has expired", lambda: caller.read() == "unauthenticated")


def test_unknown_key_ids_cause_one_fetch_in_ten_seconds(access):
    key = new_key("unpublished", "ES256")
    tokens = [access.issuer.jwt(key, "ES256", kid=f"k{number}") for number in range(1000)]
    node = access.node()
    good = await_reads(node.caller(access.jwt("read")))

    def status(token):
        return requests.get(f"{node.monitoring_url}/metrics", headers={"authorization": f"Bearer {token}"}).status_code

    began, before = time.monotonic(), access.issuer.fetches()
    with ThreadPoolExecutor(8) as pool:
        assert set(pool.map(status, tokens)) == {401}
    assert access.issuer.fetches() - before <= 1 + (time.monotonic() - began) // 10
    assert good.read() == "allowed"


def test_rotated_key_is_accepted_also_after_a_kill_without_the_issuer(access):
    old = access.jwt("read")
    node = access.node()
    await_reads(node.caller(old))
    access.issuer.keys.append(new_key("second"))
    await_reads(node.caller(access.jwt("read")))
    access.issuer.stop()
    node.kill()
    node.start().ready()
    assert node.caller(access.jwt("read", sub="bob")).read() == node.caller(old).read() == "allowed"
    assert 0 <= node.series(KEYS_AGE, issuer="company") < math.inf


def test_jwts_of_a_replaced_issuer_fail_after_the_next_fetch(access):
    token = access.jwt("read")
    node = access.node()
    old = await_reads(node.caller(token))
    access.issuer.keys = [new_key("first"), new_key("second")]
    await_reads(node.caller(access.jwt("read")))
    assert old.read() == "unauthenticated"
    assert node.caller(access.jwt("read", key=access.issuer.keys[0])).read() == "allowed"


def test_node_serves_without_keys_that_it_cannot_fetch(servers, access):
    issuers = {name: Issuer(servers) for name in ("moved", "huge", "missing")}
    for name, issuer in issuers.items():
        access.trust(name, issuer=issuer.url, keys=f"{issuer.url}/{name}")
    began, node = time.monotonic(), access.node()
    assert time.monotonic() - began >= 60 and node.admin.read() == "allowed"
    for name, issuer in issuers.items():
        caller = node.caller(issuer.jwt())
        assert (caller.read(), caller.http("/get-online-features").status_code) == ("UNAVAILABLE", 503)
        assert node.series(KEYS_AGE, issuer=name) == math.inf and issuer.requests and issuer.fetches() == 0
    assert node.series("featuregrid_access_total", outcome="undecided") == 6


def test_unknown_key_is_no_bad_credential_if_the_keys_cannot_be_refreshed(access):
    old, key = access.jwt("read"), new_key("second")
    foreign = access.jwt("read", key=key)
    node = access.node()
    assert node.caller(old).read() == "allowed"
    access.issuer.stop()
    rotated = access.jwt("read", key=key, iat=int(time.time()) + 5)
    assert [node.caller(it).read() for it in (old, foreign, rotated)] == ["allowed", "unauthenticated", "UNAVAILABLE"]


@pytest.mark.quick
def test_tokens_of_machines_have_their_own_identities_audiences_and_roles(servers, access):
    pool, roles = Issuer(servers), "urn:zitadel:iam:org:project:roles"
    access.trust("pool", issuer=pool.url, audience_claim="client_id", audience="scorer")
    access.grant("pool:scope=featuregrid/read", "read")
    access.grant(f"company:{roles}=fraud", "read", calls="1/h")
    claims = {"sub": None, roles: {"fraud": {"17": "shop.example"}}}
    tokens = {
        "company:sub=7": access.jwt(**claims | {"sub": 7, "client_id": "batch"}),
        "company:client_id=batch": access.jwt(**claims, client_id="batch", azp="web"),
        "company:azp=web": access.jwt(**claims, azp="web"),
        "company:sub=": access.jwt(**claims),
        "pool:sub=ann": pool.jwt(aud=None, client_id="scorer", scope="featuregrid/read"),
    }
    node = access.node()
    for name, token in tokens.items():
        assert (node.caller(token).identity(), node.caller(token).read()) == ((name, {"read"}), "allowed")
    assert node.caller(access.jwt(**claims, jti="next")).read() == "limited"
    assert len(logged(node, "JWTs without `sub`, `client_id` or `azp` are treated as one identity")) == 1
    for client in ("other", None):
        assert node.caller(pool.jwt(aud="scorer", client_id=client)).read() == "unauthenticated"


def test_service_accounts_are_checked_with_the_keys_of_the_api_server(servers, access):
    authority = Authority(servers)
    api = Issuer(servers, authority.issue("kubernetes"))
    api.name = f"{api.url}/cluster"
    (account := servers.path("account")).mkdir()
    (account / "ca.crt").write_text(authority.file.read_text())
    (account / "token").write_text(first := access.secret())
    access.trust("cluster", kubernetes=True)
    deployer = "system:serviceaccount:fraud:deployer"
    access.grant(f"cluster:sub={deployer}", "read", "define")
    env = {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": api.url.split(":")[-1]}
    node = access.node(env=env | {"FEATUREGRID_ACCESS__SERVICE_ACCOUNT": str(account)})

    caller = await_reads(node.caller(api.jwt(sub=deployer, aud=["featuregrid"])))
    assert caller.identity() == (f"cluster:sub={deployer}", {"read", "define"})
    assert node.caller(api.jwt(sub=deployer, aud=[api.name])).read() == "unauthenticated"
    assert node.caller(api.jwt(sub="system:serviceaccount:fraud:default")).read() == "denied"
    sent = {(path, headers["authorization"]) for path, headers, _ in api.requests}
    assert sent == {(DISCOVERY, f"Bearer {first}"), ("/openid/v1/jwks", f"Bearer {first}")}

    # The kubelet replaces the token of the pod.
    replace(account / "token", second := access.secret())
    api.keys.append(new_key("second"))
    await_reads(node.caller(api.jwt(sub=deployer)))
    assert api.requests[-1][1]["authorization"] == f"Bearer {second}"


def test_grpc_wants_a_certificate_by_default_and_a_header_decides(servers, access):
    access.grant("certificate:ops.example", "operate")
    token = access.token("scorer", "read")
    node = access.node(tls="required")
    certificate, foreign = access.authority.issue("ops.example"), Authority(servers).issue("ops.example")
    assert node.caller(certificate=certificate).identity() == ("certificate:ops.example", {"operate"})
    assert node.caller(token, certificate).identity() == ("token:scorer", {"read"})
    assert node.caller(token).read() == node.caller(certificate=foreign).read() == "UNAVAILABLE"
    assert node.caller(token).outcome("/get-online-features") == node.caller(token).outcome("/metrics") == "allowed"
    for address in (node.feast, node.monitoring):
        with pytest.raises(requests.ConnectionError):
            requests.get(f"http://{address}/health")


@pytest.mark.quick
def test_generated_token_works_beside_its_predecessor_until_the_end_of_its_day(servers, access):
    old, done = access.token("scorer", "read"), featuregrid("access", "token", "scorer")
    new = done.stdout.strip()
    digest = hashlib.sha256(new.encode()).hexdigest()
    assert new[:11] == "fg1_scorer_" and len(bytes.fromhex(access.secret(new[11:]))) == 32
    assert digest in done.stderr and new not in done.stderr
    assert featuregrid("access", "token", "scorer").stdout != done.stdout
    node = access.node()
    assert node.caller(new).read() == "unauthenticated"
    access.rules["tokens"]["scorer"]["sha256"].append(digest)
    access.rules["tokens"]["scorer"]["until"] = (datetime.now(UTC) + timedelta(minutes=30)).date()
    access.reload(node)
    from_file = {"FEATUREGRID_ACCESS__TOKEN": f"file:{servers.write('token', done.stdout)}"}
    for env in ({"FEATUREGRID_TOKEN": old}, from_file):
        whoami = featuregrid("access", "whoami", "-o", "json", "--address", node.address, env=env)
        assert json.loads(whoami.stdout) == {"identity": "token:scorer", "roles": ["read"]}


@pytest.mark.parametrize("removed, outcome", [("token", "unauthenticated"), ("grant", "denied")])
def test_removal_holds_on_an_open_connection_and_ends_a_listing(servers, access, removed, outcome):
    token = access.token("leaver", "read", "operate")
    node = access.node(env={"FEATUREGRID_LOG": "info,featuregrid=debug"})
    # More than all buffers between the node and a reader that pauses.
    letters = 200
    late = [payment(ts="2020-01-01T00:00:00Z", padding="x" * 100_000) for _ in range(letters)]
    for event in (payment(), *late):
        node.admin.call("Push", source="payments", payload=event.encode())
    until("all are dead letters", lambda: node.admin.call("ReplayDeadLetters", dry_run=True).matched == letters)
    caller = node.caller(token)
    assert caller.read() == caller.outcome("/get-online-features") == "allowed"
    command = [PROGRAM, "dlq", "ls", "--address", node.address, "-o", "json"]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    listing = servers.spawn(*command, env=os.environ | access.environment(token), **pipes)
    assert listing.stdout.readline()

    access.remove("leaver") if removed == "token" else access.rules["grants"].pop()
    access.reload(node)
    assert caller.read() == caller.outcome("/get-online-features") == outcome
    assert 1 + len(listing.stdout.readlines()) < letters and listing.wait() == 1
    assert ("valid credential" if removed == "token" else "needs the role operate") in listing.stderr.read()


@sizes("reads", 1_500, soak=50_000)
def test_cpu_per_read_is_reported_with_and_without_a_jwt(access, report, reads):
    token = access.jwt("read")
    guarded = access.node(env={"FEATUREGRID_LOG": "info"})
    access.rules["open"] = ["grpc"]
    access.file = access.servers.path("open.yaml")
    unguarded = access.node(env={"FEATUREGRID_LOG": "info"})
    for name, caller in (("without", unguarded.caller()), ("with", guarded.caller(token))):
        caller.node.command("push", "payments", payment())
        await_reads(caller)
        before = caller.node.cpu_seconds()
        assert {caller.read() for _ in range(reads)} == {"allowed"}
        report(**{f"read_cpu_micros_{name}_jwt": round((caller.node.cpu_seconds() - before) / reads * 1e6)})
