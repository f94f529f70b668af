"""Changes of the definitions that reach one node at the same time."""

from concurrent.futures import ThreadPoolExecutor

from past_payments import RECENT, definitions, view
from servers import WAIT


def test_each_change_is_active_or_is_told_that_another_came_first(servers):
    def file(number):
        return servers.write("definitions.yaml", definitions({f"view_{number}": view(RECENT)}))

    def apply(number):
        return node.command("apply", file(number), "--from-now", *WAIT, check=False)

    node = servers.node("--definitions", file(0), "--ranges", 2).ready()
    with ThreadPoolExecutor(6) as pool:
        ended = list(pool.map(apply, range(1, 200)))
    assert [it.stderr for it in ended if it.returncode and "at the same time" not in it.stderr] == []
    assert sum(it.returncode == 0 for it in ended) == len(node.json("definitions")) - 1 > 0
