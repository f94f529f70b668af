"""A client that has cached the layout of a reply follows a change of a feature's type."""

from file_tables import FileTable, table
from one_view import NOON


def test_integer_that_becomes_a_timestamp_is_read_as_one(servers, package):
    t = FileTable(servers, {"t": f"k,v,since\nu1,7,{NOON}\n"})
    t.sync()
    with package.Client(t.node.address, timeout=300) as client:
        assert client.get("t", {"k": "u1"}) == {"v": 7}
        t.apply(table(fields="v: { path: since, type: timestamp }"))
        assert client.get("t", {"k": "u1"})["v"].strftime("%FT%TZ") == NOON
