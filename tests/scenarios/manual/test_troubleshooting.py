"""For each mistake, the commands of the troubleshooting guide print what the guide shows, which names the cause."""

import re
import shutil

from kafka_topics import Topic, halted
from manual_pages import DOCS, Shell, plain, section
from servers import until

EXAMPLES = DOCS / "examples"
DEFINITIONS = EXAMPLES / "definitions.yaml"
PAYMENTS = (EXAMPLES / "payments.jsonl").read_text().splitlines()


def follow(servers, heading, node=None, **env):
    """In the output of the guide, `...` stands for anything."""
    text = section("docs/use/troubleshooting.md", heading)
    commands, shown = re.search(r"```sh\n(.*?)```\n\n```text\n(.*?)```", text, re.DOTALL).groups()
    shell = Shell(servers, node and node.address)
    shell.env |= env
    shutil.copytree(EXAMPLES, shell.folder, dirs_exist_ok=True)
    (printed,) = shell.run(commands)
    pattern = ".*".join(re.escape(part.strip()) for part in " ".join(plain(shown)).split("..."))
    assert len(pattern) > 40 and re.search(pattern, " ".join(plain(printed))), printed


def push(node, *payments):
    for payment in payments:
        node.command("push", "payments", payment, "--features", "user_spend")
    node.digest()
    return node


def test_wrong_path_of_a_field(servers):
    definitions = servers.write("definitions.yaml", DEFINITIONS.read_text().replace("path: amount", "path: Amount"))
    follow(servers, "A field has the wrong path", push(servers.node("--definitions", definitions).ready(), *PAYMENTS))


def test_late_event(servers):
    node = push(servers.node("--definitions", DEFINITIONS).ready(), PAYMENTS[2], PAYMENTS[0])
    follow(servers, "Events are late", node)


def test_wrong_key(servers):
    follow(servers, "The key is spelled differently")


def test_missing_topic_and_halted_partition(servers, kafka):
    follow(servers, "The topic is missing", BROKERS=kafka.address)
    topic = Topic(kafka, name="payments")
    node = push(servers.node("--definitions", DEFINITIONS, "--brokers", kafka.address).ready(), *PAYMENTS)
    node.freeze()
    topic.delete()
    Topic(kafka, name="payments")
    node.resume()
    until("the partition halts", lambda: halted(node))
    follow(servers, "A partition is halted", node)
