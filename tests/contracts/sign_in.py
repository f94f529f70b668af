"""sign_in [SECONDS [TOKEN_SECONDS]]: a node reads and appends through an OAUTHBEARER listener while its tokens expire.

Then the token that it sends for Amazon MSK is compared with that of AWS's signer.
"""

import base64
import json
import re
import select
import socket
import time
from urllib.parse import parse_qsl

from confluent_kafka.admin import AdminClient, NewTopic
from joserfc import jwk, jwt

from mock_http import serve
from servers import ROOT, Servers, run

DEFINITIONS = ROOT / "tests/accept/push.yaml"


class Issuer:
    def __init__(self, servers, lifetime):
        self.key = jwk.RSAKey.generate_key(2048, {"kid": "1"})
        self.lifetime = lifetime
        self.requests = 0
        self.url = serve(servers, self.answer)

    def answer(self, request, _):
        if request.command == "GET":
            return 200, {}, json.dumps({"keys": [self.key.as_dict(private=False)]}).encode()
        self.requests += 1
        now = int(time.time())
        token = jwt.encode({"alg": "RS256", "kid": "1"}, {"iss": "tests", "aud": "kafka", "sub": "grid", "iat": now, "exp": now + self.lifetime}, self.key)
        return 200, {}, json.dumps({"access_token": token, "expires_in": self.lifetime}).encode()


def oauth_flags(brokers, *own):
    settings = ["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=OAUTHBEARER", *(f"sasl.oauthbearer.{it}" for it in own)]
    return ["--definitions", DEFINITIONS, "--brokers", brokers, *(f"--kafka-setting={it}" for it in settings)]


def sent_token(proxy, brokers):
    """Passes connections on to the broker until one has sent a token."""
    peers = {}
    while ready := select.select([proxy, *peers], [], [], 120)[0]:
        if (side := ready[0]) is proxy:
            client, broker = proxy.accept()[0], socket.create_connection(tuple(brokers.split(":")))
            peers |= {client: broker, broker: client}
            continue
        try:
            data = side.recv(1 << 16)
            peers[side].sendall(data)
        except OSError:
            data = b""
        if match := re.search(rb"auth=Bearer ([\w-]+)\x01", data):
            return match[1].decode()
        if not data:
            del peers[peers.pop(side)]
    raise AssertionError("the node sent no token")


def signed_url(token):
    """The URL in a token, without the name of the signer."""
    base, query = base64.urlsafe_b64decode(token + "==").decode().split("?")
    return dict(parse_qsl(query)) | {"base": base, "User-Agent": None}


def is_iam_token_equal(servers, brokers):
    env = {"AWS_ACCESS_KEY_ID": "AKIDEXAMPLE", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_SESSION_TOKEN": "a/b+c=", "AWS_REGION": "eu-west-1"}
    with socket.create_server(("127.0.0.1", 0)) as proxy:
        servers.node(*oauth_flags(f"127.0.0.1:{proxy.getsockname()[1]}", "method=aws_msk_iam"), env=env)
        ours = signed_url(sent_token(proxy, brokers))
    return ours == signed_url(run(ROOT / "tests/peers/run", "msk_signer", "eu-west-1", ours["X-Amz-Date"], env=env).stdout.strip())


def main(seconds=300, lifetime=60):
    with Servers() as servers:
        issuer = Issuer(servers, int(lifetime))
        kafka = servers.kafka(OAUTH_KEYS=f"{issuer.url}/keys")
        brokers = (kafka.folder / "oauth-address").read_text().strip()
        admin = AdminClient({"bootstrap.servers": kafka.address})
        admin.create_topics([NewTopic("payments", 4)])["payments"].result()
        del admin
        flags = oauth_flags(brokers, "method=oidc", "client.id=grid", "client.secret=hush-hush", f"token.endpoint.url={issuer.url}/token")
        node = servers.node(*flags, "--dead-letters", "dead", "--ranges", 16).ready()
        begin = time.monotonic()
        events = differing = 0
        while (elapsed := time.monotonic() - begin) < int(seconds):
            events += 1
            node.command("push", "payments", json.dumps({"id": events, "user_id": "u1", "amount": 1, "ts": int(time.time() - 2) * 1000}))
            differing += not re.search(rf"count_1h +{events} ", node.command("get", "spend", "user_id=u1").stdout)
            time.sleep(2)
        assert node.json("status")[0]["obstacles"] == [] and "hush-hush" not in node.log()
        node.stop()
        counts = {"seconds": round(elapsed), "events": events, "differing": differing, "token_requests": issuer.requests}
        return counts | {"iam_equal": is_iam_token_equal(servers, brokers)}
