"""Definitions of a platform and its teams, as documents and as folders."""

import json

import yaml

from access_callers import Caller
from clusters import Cluster
from kafka_topics import Topic
from servers import json_lines

SOURCE = {
    "kafka": {"topic": "payments"},
    "format": "json",
    "reading": 2,
    "fields": {"user_id": "user_id", "amount": {"path": "amount", "type": "int"}},
    "event_timestamp": "ts",
    "allowed_lateness": "1h",
}
TOTAL = {"sum": "amount", "window": "24h"}


def view(**features):
    return {"entity": "user", "source": "payments", "features": features}


def shop(**sections):
    """A new document with the view `spend`."""
    document = {
        "project": "shop",
        "entities": {"user": {"join_keys": ["user_id"]}},
        "sources": {"payments": SOURCE},
        "feature_views": {"spend": view(total=TOTAL, payments={"count": True, "window": "24h"})},
    }
    return edited(document | sections, {})


def edited(document, changes):
    """A copy with other values at paths such as `sources.payments.owner`. None removes a key."""
    document = json.loads(json.dumps(document))
    for path, value in changes.items():
        *parents, key = path.split(".")
        part = document
        for parent in parents:
            part = part.setdefault(parent, {})
        if value is None:
            del part[key]
        else:
            part[key] = value
    return json.loads(json.dumps(document))


def text_of(document):
    return document if isinstance(document, str) else yaml.safe_dump(edited(document, {}), sort_keys=False)


def file_of(servers, document):
    return servers.write("definitions.yaml", text_of(document))


def folder_of(servers, files):
    """`files` has a text or a document for each path."""
    (folder := servers.path("definitions")).mkdir()
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text_of(content))
    return folder


def one_node(servers, document, *flags, **options):
    return servers.node("--definitions", file_of(servers, document), "--ranges", 2, *flags, **options).ready()


def three_nodes(servers, kafka, store, definitions, *flags, **options):
    """They read the new topic `cluster.topic`."""
    topic = Topic(kafka, 2, name="payments")
    flags = ["--definitions", definitions, "--brokers", kafka.address, "--store", store, "--ranges", 4, *flags]
    cluster = Cluster(servers, *flags, **options)
    cluster.topic = topic
    return cluster


def restart_empty(cluster, kill=False):
    """All nodes end, and start with empty data folders."""
    for node in cluster:
        node.kill() if kill else node.stop()
    for node in cluster:
        node.data = cluster.servers.path("node")
        node.start()
    cluster.complete()


def caller_of(servers, node):
    """For a node without an access file."""
    node.ca = None
    servers.callback((caller := Caller(node)).close)
    return caller


def in_force(node, **options):
    return yaml.safe_load(node.command("definitions", **options).stdout)


def values(node, name="spend", **options):
    return json_lines(node.command("get", name, "user_id=u1", "-o", "json", **options).stdout)[0]["features"]


def refusal(node, *arguments, **options):
    done = node.command(*arguments, check=False, **options)
    assert done.returncode == 1, (arguments, done.stdout, done.stderr)
    return done.stderr
