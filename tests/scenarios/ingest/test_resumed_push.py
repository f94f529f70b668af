"""`push --skip` counts events, so it shows where that count ends in the files."""

from one_view import start_node
from stored_history import event, text


def test_skip_names_the_last_event_that_it_leaves_out(servers):
    node = start_node(servers, text()).ready()
    file = servers.write_lines("events.jsonl", [event(1), event(20), event(300)])
    said = node.command("push", "s", "--events", file, "--skip", 2).stderr
    assert f"up to {file}:2" in said and "unchanged" in said
