"""tests/bench and tests/cost."""

import json
import os

import pytest

from servers import ROOT, run


def stub(servers, name, **report):
    path = servers.write(name, f"#!/bin/sh\necho '{json.dumps({'compared': 100_000, 'differing': 0} | report)}'\n")
    path.chmod(0o755)
    return str(path)


def bench(servers, **report):
    baseline = stub(servers, "baseline", value=300, limit=600)
    env = {"FEATUREGRID_PROGRAM": stub(servers, "measured", **{"value": 300, "limit": 600} | report)}
    return run(ROOT / "tests/bench", baseline, "decode", env=env, check=False)


def test_bench_reports_ten_times_the_cpu_time_and_succeeds(servers):
    done = bench(servers, value=3000)
    assert done.returncode == 0 and "| decode: ns per record | 300 | 3,000 | 10.00 |" in done.stdout


def test_bench_fails_on_a_wrong_value(servers):
    done = bench(servers, differing=1)
    assert done.returncode == 1 and "wrong values" in done.stderr


@pytest.mark.parametrize("tool", ["bench", "cost", "released"])
def test_unknown_commit_exits_with_2_and_says_to_fetch(tool):
    done = run(ROOT / "tests" / tool, "0123456789", check=False)
    assert done.returncode == 2 and "git fetch" in done.stderr


@pytest.mark.parametrize("tool, valid", [("bench", "ingest"), ("cost", "demo")])
def test_unknown_group_or_row_exits_with_2_and_lists_the_names(tool, valid):
    done = run(ROOT / "tests" / tool, "HEAD", "nothing", check=False)
    assert done.returncode == 2 and valid in done.stderr


def test_cost_keeps_its_results_and_reports_a_missed_target_without_failing(servers):
    cache = servers.path("cache")
    repository = servers.path("repository")
    for name in ("tests/cost", "tests/commit", ".ci/setup", ".ci/demo", "bin/cargo"):
        (file := repository / name).parent.mkdir(parents=True, exist_ok=True)
        file.write_text(
            (ROOT / name).read_text() if name.startswith("tests") else f'#!/bin/sh\necho "$0" >> {cache}.log\n'
        )
        file.chmod(0o755)
    git = ["git", "-C", repository, "-c", "user.name=test", "-c", "user.email=test@localhost"]
    for command in (["init"], ["add", "."], ["commit", "-m", "first"]):
        run(*git, *command)
    env = {"XDG_CACHE_HOME": str(cache), "PATH": f"{repository}/bin:{os.environ['PATH']}"}
    first, second = (run(repository / "tests/cost", "HEAD", "demo", env=env).stdout for _ in range(2))
    assert first == second and "| 100 %, missed | 50 % |" in first and first.count("not measured") == 8
    assert cache.with_suffix(".log").read_text().count(".ci/demo") == 1
