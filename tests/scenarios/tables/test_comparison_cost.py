"""A comparison costs what its table costs."""

from file_tables import FileTable, hours
from servers import WAIT, until

RELOADED = "featuregrid_reloaded_entities_total"
ENTITIES = 100_000


def test_comparison_reloads_no_evicted_entity(servers):
    t = FileTable(servers, {"t": "k,v\nm1,1\nm2,2\nm3,3\n"})
    t.sync()
    then = hours(-2)
    events = servers.write("events.csv", "k,ts\n" + "".join(f"u{it},{then}\n" for it in range(ENTITIES + 50_000)))
    t.node.command("import", "s", events, "--complete", "--until", hours(-1), *WAIT)
    t.node.command("snapshot", "wait", *WAIT)
    t.node.stop()
    t.node.flags += ["--memory-budget", "14MiB"]
    t.node.start().ready()
    t.sync()
    until("the entities are evicted", lambda: t.node.metric('featuregrid_actors{state="passivated"}') >= ENTITIES)
    before = t.node.metric(RELOADED)

    # The rows of the table are evicted too, and still compared.
    assert [t.sync("--compare")["last_load"][name] for name in ("loaded", "changed", "deleted")] == [3, 0, 0]
    load = t.sync(files={"t": "k,v\nm1,1\nm2,20\nm4,4\n"})["last_load"]
    assert [load["changed"], load["deleted"]] == [2, 1]
    # Only the changed and the deleted row return to memory.
    until("the counter has them", lambda: t.node.metric(RELOADED) >= before + 2)
    assert t.node.metric(RELOADED) == before + 2
    assert t.served(["m1", "m2", "m3", "m4"]) == [1, 20, None, 4]
