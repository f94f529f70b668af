"""A release of the chart that serves a lifetime sum of 108."""

from kafka_topics import Topic, payment
from kubernetes_release import first_node
from servers import featuregrid, json_lines


def prepare(grid):
    grid.topic = Topic(grid.kafka)
    grid.topic.produce([payment("u1", 100), payment("u1", 7), payment("u1", 1)])
    grid.definitions = grid.topic.flags(grid.servers)[1]
    grid.values += ["config.history.every=1s", "config.node.ranges=16"]


def served(address=None):
    """The sum and its flags, or None."""
    read = featuregrid("get", "spend", "user_id=u1", "--address", address or first_node(), "-o", "json", check=False)
    return next(
        ((it["features"]["spend_lifetime"], it["flags"]["spend_lifetime"]) for it in json_lines(read.stdout)), None
    )


def edited(grid, old, new):
    assert old in grid.definitions.read_text()
    return grid.servers.write("edited.yaml", grid.definitions.read_text().replace(old, new))
