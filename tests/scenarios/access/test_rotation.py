"""Secrets that change without a restart and are never shown, and access that is turned on under load."""

import base64
import json
import secrets

from confluent_kafka.admin import ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion

from access_rules import DEBUG, change, payment, replace
from clusters import Cluster, Load, balanced, payments_cluster
from kafka_topics import Topic, kafka_settings, wait_for_records
from mock_http import serve
from mock_issuer import Issuer
from servers import FRAUD, PROGRAM, PUSH, featuregrid, until

RELOADED = "a secret was reloaded"
NOT_RELOADED = "cannot load the changed secret; the previous one stays in use"
KEYS = "FEATUREGRID_GOSSIP__KEYS"
SINKS = """sinks:
  bearer: { trigger: event, features: [spend], http: { connection: bearer } }
  basic: { trigger: event, features: [spend], http: { connection: basic } }
"""


def gossip_key(access):
    return access.secret(base64.b64encode(secrets.token_bytes(32)).decode())


def basic(user, password):
    return base64.b64encode(f"{user}:{password}".encode()).decode()


class Webhooks:
    """The endpoint of `SINKS`. `seen` has the last `authorization` and `x-key` of each."""

    def __init__(self, servers):
        self.seen = {}
        self.url = serve(servers, self.answer)
        self.definitions = servers.write("definitions.yaml", PUSH.read_text() + SINKS)

    def answer(self, request, _):
        self.seen[request.path] = request.headers["authorization"], request.headers["x-key"]
        return 200, {}, b"{}"

    def connections(self, token, header, password):
        return {
            "bearer": {"url": f"{self.url}/bearer", "token": token, "headers": f"x-key={header}"},
            "basic": {"url": f"{self.url}/basic", "user": "grid", "password": password},
        }

    def await_secrets(self, node, token, header, password):
        def are_seen():
            node.command("push", "payments", payment())
            return self.seen == {"/bearer": (f"Bearer {token}", header), "/basic": (f"Basic {encoded}", None)}

        encoded = node.access.secret(basic("grid", password))
        until("the webhooks see the secrets", are_seen)


def test_gossip_key_is_rotated_under_load_without_a_restart(servers, access, kafka, s3):
    old, new = gossip_key(access), gossip_key(access)
    files = [servers.write("keys", old) for _ in range(3)]

    class Rotating(Cluster):
        def add(self, *arguments, **options):
            # A fourth node knows only the new key.
            self.keys = {KEYS: f"file:{files[len(self)]}" if len(self) < 3 else new}
            return super().add(*arguments, **options)

    featuregrid("produce", "payments", "--brokers", kafka.address, "--create", 4, "--count", 2000)
    flags = ["--definitions", FRAUD, "--brokers", kafka.address, "--store", s3.url, "--ranges", 16]
    cluster = Rotating(servers, *flags, *access.cluster_flags("optional"))
    balanced(cluster)
    with Load(cluster, kafka) as load:
        for text in ("no key", None):
            change(files[0], text, cluster[:1], NOT_RELOADED)
            load.await_reads()
        for keys in (f"{old},{new}", f"{new}\n{old}\n", new):
            for node, file in zip(cluster, files, strict=True):
                change(file, keys, [node], RELOADED)
                load.await_reads()
    assert load.report["failed"] == 0 and all(node.is_alive() for node in cluster)
    cluster.add()
    cluster.complete()


def test_reading_continues_with_a_changed_scram_password(servers, access):
    kafka = servers.kafka(SECURE="1")
    topic = Topic(kafka, name="payments")
    file = servers.write("password", access.secret("grid-secret") + "\n")
    tls = kafka_settings("security.protocol=SASL_SSL", f"ssl.ca.location={kafka.folder}/secure/ca.pem")
    sasl = kafka_settings("sasl.mechanism=SCRAM-SHA-512", "sasl.username=grid", f"sasl.password=file:{file}")
    brokers = (kafka.folder / "secure/address").read_text().strip()
    node = access.node("--brokers", brokers, "--dead-letters", "dead", *tls, *sasl)
    node.command("push", "payments", payment())

    password, admin = access.secret(), topic.admin()
    scram = ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096)
    admin.alter_user_scram_credentials([UserScramCredentialUpsertion("grid", scram, password.encode())])[
        "grid"
    ].result()
    change(file, password, [node], RELOADED)
    kafka("restart")
    topic.produce([payment(), "not JSON"])
    wait_for_records(node, 3)
    until("the node appends", lambda: node.command("push", "payments", payment(), check=False).returncode == 0)
    until("the dead letter is listed", lambda: node.json("dlq", "ls", check=False))


def test_tokens_for_kafka_are_fetched_with_the_changed_client_secret(servers, access):
    issuer = Issuer(servers)
    issuer.claims, issuer.lifetime = {"iss": "tests", "aud": "kafka", "sub": "grid"}, 15
    kafka = servers.kafka(OAUTH_KEYS=f"{issuer.url}/keys")
    Topic(kafka, name="payments")
    file = servers.write("secret", access.secret())
    oidc = ["method=oidc", "client.id=grid", f"client.secret=file:{file}", f"token.endpoint.url={issuer.url}/token"]
    settings = [
        "security.protocol=SASL_PLAINTEXT",
        "sasl.mechanism=OAUTHBEARER",
        *(f"sasl.oauthbearer.{it}" for it in oidc),
    ]
    node = access.node("--brokers", (kafka.folder / "oauth-address").read_text().strip(), *kafka_settings(*settings))

    def is_sent(secret):
        header = f"Basic {access.secret(basic('grid', secret))}"
        return any(it["authorization"] == header or secret.encode() in body for _, it, body in issuer.requests)

    assert is_sent(file.read_text())
    replace(file, secret := access.secret())
    until("the new secret is sent", lambda: is_sent(secret))
    node.command("push", "payments", payment())


def test_webhooks_see_rotated_secrets_and_keep_them_while_a_file_is_missing(servers, access):
    webhooks = Webhooks(servers)
    old, new = ([access.secret() for _ in range(3)] for _ in range(2))
    files = [servers.write("secret", secret + "\n") for secret in old]
    settings = json.dumps({"connections": webhooks.connections(*(f"file:{file}" for file in files))})
    node = access.node("--config", servers.write("node.yaml", settings), definitions=webhooks.definitions)
    webhooks.await_secrets(node, *old)
    for file, secret in zip(files, new, strict=True):
        change(file, secret, [node], RELOADED)
    webhooks.await_secrets(node, *new)

    change(files[0], None, [node], NOT_RELOADED)
    change(files[1], "no\x01header", [node], NOT_RELOADED)
    webhooks.seen.clear()
    webhooks.await_secrets(node, *new)


def test_no_setting_and_no_command_shows_a_secret(servers, access):
    """The fixture `access` searches the output of the nodes of all other scenarios, too."""
    webhooks, inline = Webhooks(servers), [access.secret() for _ in range(3)]
    settings = {"connections": webhooks.connections(*inline), "access": {"token": access.admin}}
    config = ["--config", servers.write("node.yaml", json.dumps(settings))]
    node = access.node(*config, "--access-audit", access.audit, definitions=webhooks.definitions, tls="optional")
    webhooks.await_secrets(node, *inline)
    tokens = [access.admin, f"fg1_admin_{access.secret()}", access.secret()]
    runs = [node.command(it, token=token, env=DEBUG, check=False) for it in ("sinks", "upgrade") for token in tokens]

    for hidden in (str, lambda secret: f"file:{servers.write('secret', secret)}"):
        sasl = [f"{name}={hidden(access.secret())}" for name in ("sasl.password", "sasl.oauthbearer.client.secret")]
        env = {KEYS: hidden(gossip_key(access)), "FEATUREGRID_KAFKA__SETTINGS": "\n".join(sasl)}
        env |= {"FEATUREGRID_TOKEN": hidden(access.admin)} | DEBUG
        for flags in ([], ["--effective"], ["--effective", "-o", "json"]):
            runs.append(featuregrid("config", "show", *config, *flags, env=env))

    # A token in the place of its hash.
    access.rules["tokens"]["admin"]["sha256"] = [access.admin]
    runs.append(featuregrid("access", "check", servers.write("pasted.yaml", access.text()), check=False))
    assert runs[-1].returncode == 1 and '"level":"DEBUG"' in node.log()
    assert access.leaks(*(done.stdout + done.stderr for done in runs)) == []


def test_access_is_turned_on_by_a_rolling_restart_from_the_previous_release(servers, access, kafka, s3, released):
    flags = access.cluster_flags()
    cluster = payments_cluster(servers, kafka, s3.url, prefill=2000, program=released)

    def is_refused(node):
        return "valid credential" in node.command("ranges", env={"FEATUREGRID_TOKEN": ""}, check=False).stderr

    with Load(cluster, kafka) as load:
        for node in cluster:
            assert not is_refused(node)
            node.flags += flags
            cluster.restart(node, PROGRAM)
            load.await_reads(nodes=[node])
            assert is_refused(node)
    assert load.report["failed"] == 0
