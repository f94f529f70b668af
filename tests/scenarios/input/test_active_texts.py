"""Texts that a terminal or a spreadsheet would run."""

import contextlib
import csv
import json
import os
import pty
import re

import pytest

from one_view import FIELDS, NOON, definitions, start_node
from servers import DEADLINE, PROGRAM, featuregrid, until

SHOPS = definitions(
    {"shop": {"last": "shop", "window": "lifetime"}, "spend": {"sum": "amount", "window": "lifetime"}},
    fields=FIELDS | {"shop": {"path": "shop", "type": "text"}},
    event_timestamp="at",
)


def inputs(servers, texts):
    """Of a training set with each text as a key and as a value."""
    events = servers.write_lines("events.jsonl", [{"user": it, "shop": it, "amount": -5, "at": NOON} for it in texts])
    spine = servers.write_lines("spine.jsonl", [{"user": it, "as_of": "2026-01-15T13:00:00Z"} for it in texts])
    return [servers.write("definitions.yaml", SHOPS), "--events", events, "--spine", spine]


def on_terminal(servers, *arguments):
    screen, terminal = pty.openpty()
    servers.callback(os.close, screen)
    servers.spawn(PROGRAM, *arguments, stdout=terminal, stderr=terminal, env=os.environ | {"NO_COLOR": "1"})
    os.close(terminal)
    shown = b""
    with contextlib.suppress(OSError):
        while piece := os.read(screen, 4096):
            shown += piece
    return shown.decode().replace("\r\n", "\n")


@pytest.mark.quick
def test_control_characters_do_not_reach_a_terminal(servers):
    text = "\x1b[2J\x9b\x7f\r\nforged"
    joins = {"joins": {"a": "v", "b": {"view": "v", "key": {"user": "a.shop"}}}, "derived": {"other": "b.spend"}}
    node = start_node(servers, json.dumps(json.loads(SHOPS) | {"joined_views": {"both": joins}})).ready()
    for at in (NOON, "2020-01-01T00:00:00Z"):
        event = json.dumps({"user": "u1", "shop": text, "amount": 1, "at": at}, ensure_ascii=False)
        node.command("push", "s", event, "--key", text)
    [letter] = until("the late event is a dead letter", lambda: node.json("dlq", "ls"))
    show = ["dlq", "show", "--partition", letter["partition"], "--offset", letter["offset"]]
    of_node = [["explain", "both:other", "user=u1"], ["get", "v", "user=u1", *DEADLINE], show]
    commands = [[*it, "--address", node.address, "-o", form] for it in of_node for form in ("table", "json")]
    files = inputs(servers, [text])
    for command in [*commands, ["eval", *files], ["training-set", *files, "--known=as-happened", "-o/dev/stdout"]]:
        shown = on_terminal(servers, *command)
        assert "forged" in shown and not re.search("[\x1b\x9b\x7f\r]|\nforged", shown), (command, shown)
    assert json.loads(on_terminal(servers, *commands[-1]))["key"] == text


@pytest.mark.quick
def test_formulas_are_counted_or_escaped(servers):
    formulas, others = ["=1+1", "@SUM(1)", "-2+3", "\t=1"], ["-5", "a=b"]
    command = ["training-set", *inputs(servers, formulas + others), "--known", "as-happened"]
    for flags, prefix in (([], ""), (["--escape-formulas"], "'")):
        done = featuregrid(*command, *flags, "-o", file := servers.path("table.csv"))
        rows = [(it["user"], it["shop"], it["spend"]) for it in csv.DictReader(file.read_text().splitlines())]
        assert rows == [(it, it, "-5") for it in [prefix + it for it in formulas] + others]
        assert ("would run 8 cells" in done.stderr) == (not flags)
    refusal = featuregrid(*command, "--escape-formulas", "-o", servers.path("table.parquet"), check=False)
    assert refusal.returncode == 1 and ".csv" in refusal.stderr
