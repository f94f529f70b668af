"""An access file with its credentials, and nodes that enforce it."""

import datetime
import functools
import hashlib
import ipaddress
import json
import os
import re
import secrets
from pathlib import Path

import requests
import yaml
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from access_callers import Caller
from kafka_topics import millis
from mock_issuer import Issuer
from servers import PUSH, Node, json_lines, until

ROLES = ("read", "push", "define", "operate", "erase")
DEBUG = {"FEATUREGRID_LOG": "debug"}
RELOADED = "the access file was reloaded"
NOT_RELOADED = "cannot load the changed access file; the previous rules stay in force"


def replace(path, text):
    """The file changes at once, as a mounted one does."""
    path.with_suffix(".new").write_text(text)
    path.with_suffix(".new").replace(path)


def tls_variables(ca: Path, certificate: Path, key: Path) -> dict[str, str]:
    files = {"CA": ca, "CERTIFICATE": certificate, "KEY": key}
    return {f"FEATUREGRID_TLS__{name}": str(file) for name, file in files.items()}


def logged(node, message):
    """The fields of the log lines with this message."""
    lines = [line for line in node.log().splitlines(keepends=True) if message in line and line.endswith("\n")]
    found = (it.get("fields", it) for it in json_lines("".join(lines)))
    return [it for it in found if it["message"] == message]


def change(path, text, nodes, message):
    """Replaces or removes a file, and waits until each node has logged the message once more."""
    before = [len(logged(node, message)) for node in nodes]
    path.unlink() if text is None else replace(path, text)
    for node, count in zip(nodes, before, strict=True):
        until(message, lambda: len(logged(node, message)) > count)


def payment(user="u1", amount=1, **more):
    """An event for tests/data/definitions/push.yaml."""
    return json.dumps({"id": secrets.token_hex(8), "user_id": user, "amount": amount, "ts": millis(-2)} | more)


class Authority:
    def __init__(self, servers):
        self.servers = servers
        self.key = ec.generate_private_key(ec.SECP256R1())
        others = ["digital_signature", "content_commitment", "key_encipherment", "data_encipherment", "key_agreement"]
        others += ["crl_sign", "encipher_only", "decipher_only"]
        usage = x509.KeyUsage(key_cert_sign=True, **dict.fromkeys(others, False))
        self.file = self.sign("authority", self.key, x509.BasicConstraints(ca=True, path_length=None), usage)

    def sign(self, subject, key, *extensions):
        """Python verifies strictly: it needs the ids of both keys, and an authority with critical constraints."""
        now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(days=1)
        names = (x509.Name.from_rfc4514_string(f"CN={it}") for it in ("authority", subject))
        builder = x509.CertificateBuilder(*names, key.public_key(), x509.random_serial_number(), now - day, now + day)
        own_id = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
        authority_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key())
        for extension in (own_id, authority_id, *extensions):
            builder = builder.add_extension(extension, critical=isinstance(extension, x509.BasicConstraints))
        certificate = builder.sign(self.key, hashes.SHA256())
        return self.servers.write("certificate.pem", certificate.public_bytes(serialization.Encoding.PEM).decode())

    def issue(self, name):
        """The files of a key and its certificate, for this DNS name and 127.0.0.1."""
        key = ec.generate_private_key(ec.SECP256R1())
        pem = key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        names = x509.SubjectAlternativeName([x509.DNSName(name), x509.IPAddress(ipaddress.ip_address("127.0.0.1"))])
        return self.servers.write("key.pem", pem.decode()), self.sign("holder", key, names)


class GuardedNode(Node):
    """A node whose ports may speak TLS and want a credential. `admin` is a caller with all roles."""

    def http(self, path, headers=None, address=None):
        try:
            reply = self.admin.http(path)
            return reply.status_code, reply.text
        except requests.ConnectionError as error:
            return 0, str(error)

    def command(self, *arguments, token=None, env=None, **options):
        return super().command(*arguments, env=self.access.environment(token) | (env or {}), **options)

    def series(self, name, **labels):
        """The sum of the series that have these labels."""
        found = re.findall(rf"^{name}({{.*}})? (\S+)", self.http("/metrics")[1], re.MULTILINE)
        return sum(float(value) for own, value in found if all(f'{k}="{v}"' in own for k, v in labels.items()))

    def caller(self, *credential, **options):
        self.access.servers.callback((caller := Caller(self, *credential, **options)).close)
        return caller


class Access:
    """Change `rules`, and start a node or call `reload`. The API token `admin` has all roles.

    Its nodes log at debug level. `secrets` are the texts that they must never show.
    """

    def __init__(self, servers):
        self.servers = servers
        self.file = servers.path("access.yaml")
        self.audit = servers.path("audit.jsonl")
        self.rules = {"tokens": {}, "grants": []}
        self.secrets = set()
        self.authority = Authority(servers)
        self.ca = None
        self.admin = self.token("admin", *ROLES)

    def secret(self, text=None):
        self.secrets.add(text := text or secrets.token_hex(32))
        return text

    def grant(self, to, *roles, **limits):
        self.rules["grants"].append({"to": to, "may": list(roles)} | ({"limits": limits} if limits else {}))

    def token(self, name, *roles, **limits):
        """A new API token. Without roles it has no grant."""
        token = f"fg1_{name}_{self.secret()}"
        self.rules["tokens"].setdefault(name, {"sha256": []})["sha256"].append(
            hashlib.sha256(token.encode()).hexdigest()
        )
        if roles:
            self.grant(f"token:{name}", *roles, **limits)
        return token

    def remove(self, name):
        del self.rules["tokens"][name]
        self.rules["grants"] = [it for it in self.rules["grants"] if it["to"] != f"token:{name}"]

    def trust(self, name, **entry):
        self.rules.setdefault("issuers", {})[name] = {"audience": "featuregrid"} | entry

    @functools.cached_property
    def issuer(self):
        """The issuer `company`. Each role is granted to the group of its name."""
        issuer = Issuer(self.servers)
        self.trust("company", issuer=issuer.url)
        for role in ROLES:
            self.grant(f"company:groups={role}", role)
        return issuer

    def jwt(self, *groups, **options):
        token = self.issuer.jwt(groups=list(groups), **options)
        self.secret(token.rsplit(".", 1)[1])
        return token

    def text(self):
        return yaml.safe_dump(self.rules, sort_keys=False)

    def reload(self, *nodes):
        change(self.file, self.text(), nodes, RELOADED)

    def flags(self, tls=None):
        """Writes the file. `tls` is the value of tls.clients."""
        replace(self.file, self.text())
        if not tls:
            return ["--access", self.file]
        self.ca, (key, certificate) = self.authority.file, self.authority.issue("featuregrid")
        self.secret(key.read_text().splitlines()[2])
        clients = ["--tls-clients", tls] if tls != "required" else []
        return [
            "--access",
            self.file,
            "--tls-ca",
            self.ca,
            "--tls-certificate",
            certificate,
            "--tls-key",
            key,
            *clients,
        ]

    def environment(self, token=None):
        """That of a command."""
        ca = {"FEATUREGRID_TLS__CA": str(self.ca)} if self.ca else {}
        return ca | {"FEATUREGRID_TOKEN": self.admin if token is None else token}

    def cluster_flags(self, tls=None):
        """For `Cluster` and `Load`, which read the metrics without a credential and run commands as `admin`."""
        self.rules["open"] = ["metrics"]
        flags = self.flags(tls)
        os.environ.update(self.environment() | {"FEATUREGRID_LOG": "info,featuregrid=debug"})
        return flags

    def node(self, *flags, tls=None, definitions=PUSH, env=None):
        """A node that is ready."""
        defaults = ["--definitions", definitions, "--ranges", 4] if definitions else []
        node = GuardedNode(self.servers.path("node"), [*defaults, *self.flags(tls), *flags], DEBUG | (env or {}))
        self.servers.callback(node.kill)
        self.servers.nodes.append(node)
        node.access, node.ca = self, tls and self.ca
        node.feast_url = f"{'https' if tls else 'http'}://{node.feast}"
        is_plain = not tls or "metrics" in self.rules.get("open", [])
        node.monitoring_url = f"{'http' if is_plain else 'https'}://{node.monitoring}"
        node.admin = node.caller(self.admin)
        return node.ready()

    def audited(self, path=None):
        """The whole lines of the audit file."""
        return [json.loads(line) for line in (path or self.audit).read_text().split("\n")[:-1]]

    def leaks(self, *texts):
        """The lines with a secret in these texts, and in the logs, audit files and metrics of all nodes."""
        nodes = self.servers.nodes
        texts += (*(node.log() for node in nodes), *(node.http("/metrics")[1] for node in nodes if node.is_alive()))
        whole = "\n".join([*texts, *(path.read_text() for path in self.servers.folder.glob("*-audit.jsonl"))])
        shown = [secret for secret in self.secrets if secret in whole]
        return [line[:400] for line in whole.splitlines() if any(secret in line for secret in shown)]
