"""The forms of the command, Python, the console, roles and the audit log."""

import asyncio
import re

import pandas as pd
import pytest

from access_rules import ROLES, Access
from console_shop import ANY_PORT, console_of, fetch
from erasure_shop import COMPLETION, NOT_FOUND, VIEWS, ErasureShop, arguments, event, new_key, values
from servers import PATIENCE_SECONDS, Servers, until
from shop_tables import read
from terminals import on_terminal

WRITERS = {
    "csv": lambda frame, file: frame.to_csv(file, index=False),
    "json": lambda frame, file: frame.to_json(file, orient="records"),
    "jsonl": lambda frame, file: frame.to_json(file, orient="records", lines=True),
    "parquet": pd.DataFrame.to_parquet,
}


@pytest.fixture(scope="module")
def shop():
    with Servers() as servers:
        yield ErasureShop(servers, VIEWS, *ANY_PORT, "--health-sample", "all", "--health-every", "1s")


@pytest.fixture
def people(shop):
    """Three new users, each with a total of 1."""
    people = [new_key() for _ in range(3)]
    shop.pay(*map(event, people))
    return people


def test_dry_run_lists_views_and_sources(shop, people):
    digest, count = shop.node.digest(), len(shop.status()["erasures"])
    [report] = shop.node.json("erase", *arguments(*people), "--dry-run")
    assert (report["control_index"], report["keys"], report["warnings"]) == (None, 3, [])
    assert (set(report["views"]), set(report["sources"])) == ({"spend", "pairs"}, {"payments", "visits"})
    text = shop.node.command("erase", "merchant_id=m0", "--dry-run").stdout
    assert all(name in text for name in ("pairs", "sales", "traffic", "payments", "visits")) and "spend" not in text
    assert (shop.node.digest(), len(shop.status()["erasures"])) == (digest, count)


def test_terminal_asks_first(shop, people):
    first, second, third = arguments(*people)
    for answer in ("n", ""):
        code, output = on_terminal(shop.node, answer, "erase", first)
        assert code != 0 and "[y/N]" in output, output
    assert on_terminal(shop.node, "y", "erase", second)[0] == 0
    code, output = on_terminal(shop.node, "n", "erase", third, "--yes")
    assert code == 0 and "[y/N]" not in output, output
    assert shop.of_users("spend", *people) == [1, NOT_FOUND, NOT_FOUND]


@pytest.mark.parametrize("format", WRITERS)
def test_file_names_the_keys(shop, people, format):
    file = shop.servers.path(f"people.{format}")
    WRITERS[format](pd.DataFrame({"ticket": people[2], "user_id": people[:2] * 2}), file)
    assert shop.node.json("erase", "verify", "--file", file, check=False)[0]["found"]
    assert shop.node.json("erase", "--file", file)[0]["keys"] == 2
    assert shop.of_users("spend", *people) == [NOT_FOUND, NOT_FOUND, 1]


def test_csv_keeps_leading_zeros(shop):
    shop.pay(event("007"), event(7))
    shop.node.command("erase", "--file", shop.servers.write("people.csv", "user_id\n007\n"))
    assert shop.of_users("spend", "007", "7") == [NOT_FOUND, 1]


def test_each_key_is_erased_by_itself_and_again_after_later_events(shop, people):
    first, second, _ = people
    pairs = [{"user_id": user, "merchant_id": it} for user in (first, second) for it in ("closed", "m0")]
    for _ in range(2):
        shop.send("payments", [event(first), event(first, merchant="closed"), event(second, merchant="closed")])
        shop.node.command("erase", *arguments(first), "merchant_id=closed")
        assert values(shop.node, "pairs", pairs) == [NOT_FOUND, NOT_FOUND, NOT_FOUND, 1]


def test_console_no_longer_shows_the_key(shop):
    person = shop.fill()
    pages = ["entity?view=spend", "sample?view=spend&feature=total", "events?source=payments", "events?source=visits"]
    pages.append("dead-letters")

    def showing(key):
        return [page for page in pages if key in fetch(console_of(shop.node) + page).text]

    until("each page shows the person", lambda: showing(person) == pages)
    shop.erase(person)
    assert (showing(person), showing("u0")) == ([], pages)


def test_python_erases_and_verifies(shop, people, package):
    first, second, third = ({"user_id": [it]} for it in people)

    async def erase_second():
        async with package.AsyncClient(shop.node.address, timeout=PATIENCE_SECONDS) as client:
            assert (await client.verify_erasure(second))["found"]
            index = (await client.erase(second))["control_index"]
            assert (await client.erase_status())["erasures"][-1]["control_index"] == index

    with package.Client(shop.node.address, timeout=PATIENCE_SECONDS) as client:
        assert client.erase(third, dry_run=True)["control_index"] is None
        with pytest.raises(package.InvalidRequest, match="user_id"):
            client.erase({"user": people})
        assert client.erase(first)["keys"] == 1
        asyncio.run(erase_second())
        assert shop.of_users("spend", *people) == [NOT_FOUND, NOT_FOUND, 1]
        until("the erasures are complete", lambda: client.erase_status()["complete"])
        assert not client.verify_erasure({"user_id": people[:2]})["found"]
    shop.assert_nothing_stored(people[0])


def test_commands_need_their_role_and_are_audited_without_keys(servers):
    access = Access(servers)
    officer, operator = access.token("officer", "erase"), access.token("operator", "operate")
    strong = access.token("strong", *(it for it in ROLES if it != "erase"))
    team = access.token("team", "erase")
    access.rules["grants"][-1]["only"] = {"owner": "ads"}
    weak = access.token("weak", "read", "push", "define")
    node = access.node(
        "--access-audit", access.audit, "--garbage-age", "5s", definitions=servers.write("a.yaml", VIEWS)
    )
    [key] = arguments(person := access.secret(new_key()))
    node.command("push", "payments", "--events", servers.write_lines("events.jsonl", [event(person)]))
    node.digest()

    for token, *command in [(strong, key), (strong, key, "--dry-run"), (strong, "verify", key), (weak, "status")]:
        for caller, reason in ((token, "role.* erase"), (team, "only")):
            done = node.command("erase", *command, token=caller, check=False)
            assert done.returncode == 1 and re.search(reason, done.stderr), done.stderr
    assert node.command("erase", f"{person}=user_id", token=officer, check=False).returncode == 1
    assert read(node, "spend", user_id=person) == {"total": 1}

    node.command("erase", "--file", servers.write("people.csv", f"user_id\n{person}\n"), token=officer)
    for token in (officer, operator):
        node.command("erase", "status", *COMPLETION, token=token)
    node.command("erase", "verify", key, token=officer)
    outcomes = [("token:strong", "denied"), ("token:officer", "started"), ("token:officer", "ok")]
    expected = {(call, *it) for call in ("Erase", "VerifyErasure") for it in outcomes}
    until(
        "all is audited", lambda: expected <= {(it["call"], it["identity"], it["outcome"]) for it in access.audited()}
    )
    assert access.leaks() == []
