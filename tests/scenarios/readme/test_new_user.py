"""The first commands and Python lines of a user who has installed the wheel, and the first start on a busy machine."""

import json
import os
import re
import time
from datetime import UTC, datetime

import pytest

from first_payments import definitions, payments, save
from manual_pages import section
from python_package import environment
from quick_start import check_python_example
from servers import ROOT, Servers, free_address, json_lines, run

PYTHON_LINES = """
import sys, pandas as pd, polars as pl, featuregrid as fg
from datetime import timedelta

frame = pd.read_csv("payments.csv", parse_dates=["ts"])
now = pd.Timestamp.now("UTC")
grid = fg.Client(timeout=30)

definitions = fg.infer(frame, key="user_id", time="ts", name="payments")
assert fg.plan("definitions.yaml", definitions)["changes"] == []
definitions["feature_views"]["user_payments"]["features"]["largest"] = {"max": "amount", "window": timedelta(days=7)}
grid.apply(definitions, progress=True)
assert grid.import_events("payments", frame, until=now, progress=True)["imported"] == len(frame)

users = pd.DataFrame({"user_id": [f"u{number}" for number in range(150)]})
served = grid.get("user_payments", users)
spine = pl.from_pandas(users.assign(ts=[row.as_of for row in served])).lazy()
table = fg.training_set(definitions, frame, spine, known="as-happened", as_of_column="ts", status=False)
assert table.drop("user_id", "ts").to_dicts() == served.to_dicts()
values = [value for row in served for value in row.values()]
print(sum(map(bool, values)), len(values))
"""


@pytest.fixture(scope="module")
def programs(uv, wheels):
    (wheel,) = wheels.glob("*linux*.whl")
    with Servers() as servers:
        yield environment(servers, uv, f"{wheel}[frames]", "pandas", "polars", "mypy")


def test_four_commands_and_the_python_lines_run_in_an_empty_folder(servers, programs):
    (folder := servers.path("empty")).mkdir()
    now = datetime.now(UTC).replace(microsecond=0)
    frame = payments(count=4000, users=140, end=now)
    frame.to_csv(folder / "payments.csv", index=False)
    frame[["user_id", "ts"]].assign(fraud=False).to_csv(folder / "labels.csv", index=False)
    address = free_address()
    commands = re.search(r"```sh\n(.*?)```", section("docs/use/first-definitions.md", "From a file"), re.DOTALL)[1]
    init, training_set, serve, start_import = commands.replace("2026-12-28T00:00:00Z", now.isoformat()).splitlines()
    serve = serve.replace(" &", f" --listen {address} --feast off --metrics off 2> node.log &")
    script = [
        "trap 'kill %1; wait' EXIT",
        init,
        serve,
        f"{start_import} --address {address}",
        training_set,
        'python -c "$0"',
    ]
    os.environ.pop("FEATUREGRID_PROGRAM", None)
    env = {"PATH": f"{programs}:{os.environ['PATH']}", "FEATUREGRID_ADDRESS": address}
    done = run("bash", "-euc", "\n".join(script), PYTHON_LINES, cwd=folder, env=env)
    with_values, compared = map(int, done.stdout.splitlines()[-1].split())
    assert compared >= 1000 and with_values > 700 and (folder / "table.parquet").exists()
    # Both imports end with the file, and the second one replaces the first without `complete`.
    due = ("the files end at", "the files begin at", "this import replaces the earlier one")
    warnings = [line for line in done.stderr.splitlines() if "warning" in line.lower()]
    assert "of records" in done.stderr and all(any(it in line for it in due) for line in warnings), warnings
    assert [line for line in json_lines((folder / "node.log").read_text()) if line["level"] != "INFO"] == []


def test_python_example_of_the_readme_runs_with_the_wheel(servers, programs):
    check_python_example(servers, programs / "python")


def test_mypy_accepts_the_definitions_of_the_notebook_and_refuses_a_misspelt_key(servers, programs):
    cells = ("".join(it["source"]) for it in json.loads((ROOT / "protocol/python/tour.ipynb").read_text())["cells"])
    head = (
        "from datetime import timedelta\nimport featuregrid as fg\nfrom featuregrid.definition_types import ViewDict\n"
    )
    code = f"{head}events = 'payments.csv'\n" + next(it for it in cells if "fg.infer(" in it)

    def mypy(code):
        return run(
            programs / "mypy",
            "--strict",
            servers.write("cell.py", code).rename(servers.folder / "cell.py"),
            cwd=servers.folder,
            check=False,
        ).stdout

    assert "Success" in mypy(code)
    assert re.search(r'error: .*"windwos".*typeddict', mypy(code.replace('"windows"', '"windwos"')))


@pytest.mark.quick
def test_slow_first_start_logs_no_warning(servers):
    node = servers.node("--definitions", save(servers, definitions()))
    while node.is_alive() and not (node.data / "objects/manifest").exists():
        time.sleep(0.0005)
    # In the middle of its claims, the node is frozen for longer than its lease lasts.
    node.freeze()
    time.sleep(3)
    node.resume()
    assert [line for line in json_lines(node.ready().log()) if line["level"] != "INFO"] == []


def test_new_keys_wait_for_the_upgrade(servers):
    node = servers.node("--definitions", save(servers, definitions()), "--ranges", 4, level=2).ready()
    for content in (definitions(missing="empty"), definitions(source={"nulls": ["NA"]})):
        assert "featuregrid upgrade" in node.command("apply", save(servers, content), check=False).stderr
    node.command("upgrade")
    node.command("apply", save(servers, definitions(source={"nulls": ["NA"]}, missing="empty")))
    assert node.online_features(["user_spend:payments_5m"], {"user_id": ["nobody", "NA"]}) == [[0, None]]
