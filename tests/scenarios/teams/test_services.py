"""`get`, `training-set` and `eval` take a feature service or single features, and keep their order."""

import json

import pandas as pd
import pytest

from manual_pages import DOCS
from servers import featuregrid

AS_OF = "2026-03-05T11:00:00Z"
EVENT = {"user_id": "u1", "merchant_id": "m7", "amount": 5, "ts": "2026-03-05T10:00:00Z"}
EVENTS = {"payments": [EVENT] * 2, "disputes": [EVENT, *[{**EVENT, "user_id": "u2"}] * 2]}
KEYS = ["merchant_id=m7", "user_id=u1"]
SERVICE = """\
variables: [FIRST]
feature_services:
  model: ['spend:${FIRST}', checkout:dispute_rate, merchant_disputes, checkout:payments]
"""
VARIABLES = ["--var", "FIRST=shop"]
SELECTIONS = {
    "--service=model": {"shop": "m7", "dispute_rate": 0.5, "n": 3, "payments": 2},
    "--features=spend:shop,user_disputes,spend:n": {"shop": "m7", "user_disputes__n": 1, "spend__n": 2},
    "--features=checkout:last_merchant_disputes": {"last_merchant_disputes": 3},
}


class Shop:
    def __init__(self, servers):
        self.folder = servers.path("shop")
        self.folder.mkdir()
        views = (DOCS / "examples/joins.yaml").read_text()
        views = views.replace("window: lifetime", 'window: lifetime, deprecated: "use \\e[2Jplace"')
        (self.folder / "views.yaml").write_text(views.replace("  disputes:\n", "  disputes:\n    deprecated: ends\n"))
        (self.folder / "service.yaml").write_text(SERVICE)
        self.spine = servers.write("spine.csv", f"user_id,merchant_id,as_of\nu1,m7,{AS_OF}\n")
        self.events = {name: servers.write_lines(f"{name}.jsonl", events) for name, events in EVENTS.items()}

    def run(self, *command, paths=("views.yaml", "service.yaml"), **options):
        events = [f"--events={name}={path}" for name, path in self.events.items()]
        return featuregrid(*command, *paths, *VARIABLES, "--spine", self.spine, *events, cwd=self.folder, **options)

    def train(self, *flags, **options):
        return self.run("training-set", "--known", "as-happened", "--no-status", *flags, **options)


def check_warning(done, values):
    """Warnings about the definitions themselves begin with the object that uses the feature."""
    assert done.stderr.count("warning: feature `spend:shop` is deprecated") == ("shop" in values)
    assert "\x1b" not in done.stderr


@pytest.mark.quick
@pytest.mark.parametrize("flag", SELECTIONS)
def test_files_have_the_selected_features_in_order(servers, flag):
    shop, expected = Shop(servers), list(SELECTIONS[flag].items())
    assert list(json.loads(shop.run("eval", flag).stdout)["features"].items()) == expected
    for name, read in ("out.csv", pd.read_csv), ("out.parquet", pd.read_parquet):
        assert f"1 rows with {len(expected)} results" in shop.train(flag, "-o", name).stdout
        assert list(read(shop.folder / name).iloc[0].items())[3:] == expected


@pytest.mark.parametrize("flag", SELECTIONS)
def test_files_warn_of_the_deprecated_features_that_they_have(servers, flag):
    shop = Shop(servers)
    check_warning(shop.run("eval", flag), SELECTIONS[flag])
    check_warning(shop.train(flag, "-o", "out.csv"), SELECTIONS[flag])


def test_output_may_stand_beside_the_definitions_but_not_replace_them(servers):
    shop = Shop(servers)
    for _ in range(2):
        shop.train("-o", "out.csv", paths=["."])
    (shop.folder / "link.csv").symlink_to("service.yaml")
    assert "would replace the input" in shop.train("-o", "link.csv", paths=["."], check=False).stderr


REFUSALS = {
    "--service=modl": "there is no feature service `modl`; available: model",
    "--features=spend:m": "`spend` has no feature `m`; available: n, shop",
    "--features=spend,spend:n": "`n` is listed twice",
    "--service=model --features=spend": "cannot be used with",
}


def test_wrong_selection_is_refused(servers):
    shop = Shop(servers)
    shop.spine.write_text(f"user_id,as_of\nu1,{AS_OF}\n")
    others = {"--views=model": "write `--service model`", "--service=model": "add the column `merchant_id`"}
    for flags, message in (REFUSALS | others).items():
        done = shop.train(*flags.split(), "-o", "out.csv", check=False)
        assert done.returncode and message in done.stderr


def test_get_keeps_the_order_and_warns_once(servers):
    shop = Shop(servers)
    node = servers.node("--definitions", shop.folder, *VARIABLES, "--ranges", 4).ready()
    for name, path in shop.events.items():
        assert node.command("push", name, "--events", path).stderr.count("deprecated") == (name == "disputes")

    def get(*arguments, **options):
        return node.command("get", *arguments, "--as-of", AS_OF, **options)

    for flag, values in (SELECTIONS | {"spend:n": {"n": 2}}).items():
        keys = KEYS if "service" in flag else KEYS[1:]
        check_warning(done := get(flag, *keys, "-o", "json"), values)
        reply = json.loads(done.stdout)
        assert list(reply["features"].items()) == list(values.items()) and reply["tokens"] and reply["user_id"] == "u1"
        assert [line.split()[0] for line in get(flag, *keys).stdout.splitlines()[2:]] == list(values)
    others = {
        "model": "`--service model`",
        "--service=model": "add merchant_id=",
        "spend --service=model": "do not combine a view",
    }
    for flags, message in (REFUSALS | others).items():
        done = get(*flags.split(), "user_id=u1", check=False)
        assert done.returncode and message in done.stderr
    pushed = node.command("push", "disputes", json.dumps(EVENT), "--features", "user_disputes")
    assert pushed.stderr.count("deprecated") == 1
