"""Bad input has its exit code and a remedy, and erases nothing."""

import re

import pytest

from erasure_shop import VIEWS, ErasureShop, event
from past_payments import refused
from servers import WAIT, Servers, featuregrid

COMMAND_KEYS_MAX, CLUSTER_KEYS_MAX = 10_000, 1_000_000


def csv_of(numbers):
    return "user_id\n" + "".join(f"u{it}\n" for it in numbers)


# Each has a pattern of its message. A good key beside a bad one must stay too.
BAD_ARGUMENTS = {
    "user_id=u1 user=u2": "`user`.*user_id",
    "user_id=u1 amount=5": "`amount`.*user_id",
    "user_id=u1 user_id=": "empty",
    "user_id=u1 u2": "=",
    "": "--file",
    "--file absent.csv": "absent.csv",
}
BAD_FILES = {
    "cut.parquet": ("PAR1 u1", "cut.parquet"),
    "cut.jsonl": ('{"user_id": "u1"}\n{"user_id": "u', "cut.jsonl"),
    "cut.csv": ('user_id\nu1\n"u2', "cut.csv"),
    "columns.csv": ("customer,name\nu1,Ann\n", "user_id"),
    "header.csv": ("user_id\n", "no (key|row)"),
    "long.csv": (csv_of(range(COMMAND_KEYS_MAX + 1)), "10,?000"),
}


@pytest.fixture(scope="module")
def shop():
    with Servers() as servers:
        shop = ErasureShop(servers, VIEWS, "--backfill-rate", 1)
        shop.fill()
        yield shop


def assert_refused(shop, arguments, pattern):
    count = len(shop.status()["erasures"])
    message = refused(shop.node, "erase", *arguments)
    assert re.search(pattern, message), message
    assert len(shop.status()["erasures"]) == count


@pytest.mark.parametrize("arguments", BAD_ARGUMENTS)
def test_bad_argument_is_refused(shop, arguments):
    assert_refused(shop, arguments.split(), BAD_ARGUMENTS[arguments])


@pytest.mark.parametrize("name", BAD_FILES)
def test_bad_file_is_refused(shop, name):
    text, pattern = BAD_FILES[name]
    assert_refused(shop, ["--file", shop.servers.write(name, text)], pattern)


@pytest.mark.quick
def test_verify_does_not_take_a_wrong_name_for_an_erased_key(shop):
    assert_refused(shop, ["verify", "user=u1"], "`user`.*user_id")


def test_unknown_or_already_erased_key_changes_nothing(shop):
    shop.erase("u0")
    digest = shop.node.digest()
    for user in ("unknown", "u0"):
        shop.erase(user)
        assert shop.node.digest() == digest


def test_backfill_that_outlasts_the_timeout_refuses_it(shop):
    shop.fill(2_000)
    shop.node.command("apply", shop.file, "--rebuild", "spend", "--detach")
    assert_refused(shop, ["user_id=u1", "--timeout", "2s"], "backfill.*longer timeout")
    shop.node.command("apply", "--cancel")
    shop.erase("u1")
    shop.assert_not_found("u1")


def test_erasure_needs_level_four(servers):
    shop = ErasureShop(servers, level=3)
    shop.pay(event("u1"))
    assert "featuregrid upgrade" in refused(shop.node, "erase", "user_id=u1")
    shop.node.command("upgrade", *WAIT)
    shop.erase("u1")
    shop.assert_not_found("u1")


def test_cluster_has_a_limit_of_keys(servers):
    shop = ErasureShop(servers)
    shop.pay(event("last"))
    for first in range(0, CLUSTER_KEYS_MAX, COMMAND_KEYS_MAX):
        shop.node.command("erase", "--file", servers.write("keys.csv", csv_of(range(first, first + COMMAND_KEYS_MAX))))
    assert_refused(shop, ["user_id=last"], "1,?000,?000")


@pytest.mark.parametrize("age", ["4s", "25h"])
def test_garbage_age_has_limits(age):
    done = featuregrid("config", "show", "--effective", "--garbage-age", age, check=False)
    assert done.returncode != 0 and re.search("5s.*1d", done.stderr), done.stderr
