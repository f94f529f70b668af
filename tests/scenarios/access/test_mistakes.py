"""Mistakes in the access file and in the settings."""

import re

import pytest

from access_rules import NOT_RELOADED, RELOADED, change, logged
from mock_issuer import Issuer
from servers import PATIENCE_SECONDS, PUSH, featuregrid, free_address, until

GOOD = """issuers:
  company: { issuer: 'URL', audience: featuregrid }
tokens:
  scorer: { sha256: [HASH], until: 2999-06-30 }
grants:
  - { to: 'token:scorer', may: [read], limits: { calls: 500/s, at_once: 32, bytes: 20MiB/s } }
  - { to: 'company:groups=fraud', may: [push] }
open: [metrics]
"""
# The right text, the wrong one, and words of the message.
MISTAKES = {
    "key": ("grants:", "grnats:", "grants"),
    "inner key": ("at_once", "at_ocne", "at_once"),
    "role": ("read", "raed", "read"),
    "issuer": ("'company:", "'compnay:", "company"),
    "token": ("'token:scorer", "'token:scroer", "scorer"),
    "port": ("metrics", "metircs", "metrics"),
    "hash": ("HASH", "5f1c", "64"),
    "date": ("2999-06-30", "tomorrow", "tomorrow"),
    "rate": ("500/s", "500/week", "500/week"),
    "http": ("'URL", "'OFF_LOOPBACK", "https"),
}


def off_loopback(address):
    """The same port of this machine, under an address that is not one of loopback."""
    return address.replace("127.0.0.1", "0.0.0.0")


def refused_start(servers, *flags, command="serve", **ports):
    """What a node says that does not start, or `doctor` in its place."""
    ports = {name: free_address() for name in ("listen", "feast", "metrics")} | ports
    flags += tuple(f"--{name}={address}" for name, address in ports.items())
    flags += ("--definitions", PUSH, "--data", servers.path("node"), "--log-format", "text")
    done = featuregrid(command, *flags, check=False, timeout=PATIENCE_SECONDS)
    assert done.returncode == 1, done.stderr
    return done.stdout + done.stderr


def checks(servers, file):
    """What `access check`, a start and `doctor` say about a wrong file."""
    done = featuregrid("access", "check", file, check=False)
    assert done.returncode == 1, done.stderr
    return done.stdout + done.stderr, *(
        refused_start(servers, "--access", file, command=it) for it in ("serve", "doctor")
    )


@pytest.mark.quick
@pytest.mark.parametrize("right, wrong, words", MISTAKES.values(), ids=MISTAKES)
def test_mistake_is_named_with_line_and_column(servers, right, wrong, words):
    url = Issuer(servers).url

    def file(text):
        text = text.replace("OFF_LOOPBACK", off_loopback(url)).replace("URL", url).replace("HASH", "5f1c" * 16)
        return servers.write("access.yaml", text)

    featuregrid("access", "check", file(GOOD))
    before = GOOD[: GOOD.index(right)].split("\n")
    bad = file(GOOD.replace(right, wrong))
    column = len(before[-1].replace("HASH", "5f1c" * 16)) + 1
    for text in checks(servers, bad):
        assert re.search(f"{re.escape(str(bad))}:{len(before)}:{column}: .*{words}", text), text


@pytest.mark.parametrize("text, words", [("", "is empty"), ("# nothing\n", "is empty"), (None, "No such file")])
def test_empty_or_missing_file_refuses_the_start(servers, text, words):
    file = servers.path("access.yaml") if text is None else servers.write("access.yaml", text)
    assert all(words in it and str(file) in it for it in checks(servers, file))


def test_old_rules_stay_while_the_file_is_half_written_empty_or_missing(access):
    token = access.token("scorer", "read")
    node = access.node()
    scorer, stranger, whole = node.caller(token), node.caller(), access.text()
    for text in (whole[: whole.rindex("ead")], "", None):
        change(access.file, text, [node], NOT_RELOADED)
        assert (scorer.read(), scorer.outcome("Drain"), stranger.read()) == ("allowed", "denied", "unauthenticated")
        assert "\nfeaturegrid_access_file_valid 0" in node.http("/metrics")[1]
    access.remove("scorer")
    change(access.file, access.text(), [node], RELOADED)
    assert scorer.read() == "unauthenticated" and node.series("featuregrid_access_file_valid") == 1


@pytest.mark.parametrize("port", ["listen", "feast", "metrics"])
def test_plain_port_off_loopback_refuses_the_start(servers, access, port):
    assert "access.insecure" in refused_start(servers, *access.flags(), **{port: off_loopback(free_address())})


def test_plain_port_off_loopback_may_be_open_or_insecure(access):
    def restart_off_loopback(node):
        assert node.stop() == 0
        node.monitoring = off_loopback(node.monitoring)
        return node.start().ready()

    insecure = restart_off_loopback(access.node("--access-insecure"))
    assert insecure.caller().outcome("/metrics") == "unauthenticated"
    insecure.stop()

    access.rules["open"] = ["metrics"]
    node = restart_off_loopback(access.node())
    del access.rules["open"]
    change(access.file, access.text(), [node], NOT_RELOADED)
    assert node.caller().outcome("/metrics") == "allowed"


def test_optional_certificates_need_an_access_file(servers, access):
    assert "access.file" in refused_start(servers, *access.flags("optional")[2:])


def test_missing_file_of_a_secret_refuses_the_start(servers, monkeypatch):
    monkeypatch.setenv("FEATUREGRID_GOSSIP__KEYS", f"file:{(missing := servers.path('keys'))}")
    shared = ["--store", f"file://{servers.path('store')}", "--brokers", free_address()]
    assert str(missing) in refused_start(servers, *shared, gossip=free_address())


def test_command_sends_its_token_only_over_tls_or_to_loopback(access):
    node = access.node()
    done = featuregrid("status", "--address", off_loopback(node.address), env=access.environment(), check=False)
    assert done.returncode == 1 and "only sent over TLS or to loopback" in done.stderr
    assert "no credential" in until("it is logged", lambda: logged(node, "a credential was refused"))[0]["reason"]
