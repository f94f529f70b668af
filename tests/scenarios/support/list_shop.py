"""The example of docs/reference/lists.md, and variations of its definitions."""

import json
import re

import yaml

from manual_pages import section, without_version
from one_view import start_node
from servers import featuregrid, json_lines

AS_OF = "2026-03-05T12:04:00Z"
PURCHASES = [
    {"user_id": user, "item": item, "price": price, "ts": f"2026-03-05T12:0{min(minute, 3)}:00Z"}
    for minute, (user, item, price) in enumerate(
        [("u1", "d", 10), ("u1", "b", None), ("u1", "a", 30), ("u1", "c", 5), ("u2", "a", 1), ("u2", "a", 2)]
    )
]
EXAMPLE = section("docs/reference/lists.md", "Example")


def code_in(text, language="yaml"):
    return re.search(f"```{language}\n(.*?)```", text, re.DOTALL)[1]


def table_in(text):
    """The header and the rows, as cells without backticks."""
    return [[cell.strip(" `") for cell in row.split("|")] for row in re.findall(r"^\| (.*)\|$", text, re.MULTILINE)]


def merged(*parts):
    """Definitions as JSON, with a line for each key. The parts are YAML or dicts, and each adds to those before it."""

    def merge(into, part):
        for key, value in part.items():
            into[key] = merge(into.get(key, {}), value) if isinstance(value, dict) else value
        return into

    whole = {}
    for part in parts:
        merge(whole, yaml.safe_load(part) if isinstance(part, str) else part)
    return json.dumps(whole, indent=1)


def example(*parts, **view):
    """The keywords add to the view `bought`."""
    return merged(without_version(code_in(EXAMPLE)), {"feature_views": {"bought": view}}, *parts)


def start_shop(servers, text, *flags, purchases=PURCHASES, **options):
    node = start_node(servers, text, *flags, **options).ready()
    node.command("push", "purchases", "--events", servers.write_lines("purchases.jsonl", purchases))
    return node


def train(servers, text, spine, *flags, events=None, output="set.jsonl", **options):
    """A training set as happened. Returns the finished command, with the path of its file as `output`."""
    events = events or [servers.write_lines("purchases.jsonl", PURCHASES)]
    files = [servers.write("definitions.yaml", text), "--spine", servers.write_lines("spine.jsonl", spine)]
    files += ["--events", *events, "-o", output := servers.path(output)]
    done = featuregrid("training-set", *files, "--known", "as-happened", *flags, **options)
    done.output = output
    return done


def features_of(done, names):
    return [{name: row["features"][name] for name in names} for row in json_lines(done.output.read_text())]
