"""The size of simulated clusters, saved plans, shrinking and the report."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from run_reports import opened_report
from servers import featuregrid, json_lines, result_of


def failing_plan(servers, mutation, scenario, seeds, *size):
    """The first plan that `sim run` saves, and the command that it prints for it."""
    flags = ["--seeds", seeds, "--plant", mutation, "--save", servers.path("failed"), *size]
    done = featuregrid("sim", "run", scenario, *flags, check=False)
    assert done.returncode == 1
    command = next(line for line in done.stdout.splitlines() if "sim replay" in line).split()
    return command[3], command[1:-2]


def violated(plan, mutation):
    lines = featuregrid("sim", "replay", plan, "--plant", mutation, check=False).stdout.splitlines()
    return next((line.split()[1] for line in lines if line.startswith("VIOLATED")), None)


def test_larger_cluster_violates_nothing_and_repeats_its_trace():
    command = ["sim", "run", "everything", "--nodes", 6, "--ranges", 32, "--seeds", "0..3"]
    result, lines = result_of(*command), featuregrid(*command).stdout.splitlines()
    assert result["violations"] == 0 and json.loads(lines[-1])["trace_hash"] == result["trace_hash"]
    assert [line.split()[:3] for line in lines[:2]] == [["scenario", "seeds", "violations"], ["everything", "3", "0"]]


@pytest.mark.quick
def test_failure_prints_the_command_that_repeats_it_with_its_size():
    size = ["--nodes", "2", "--ranges", "4", "--partitions", "1", "--copies", "2"]
    failed = featuregrid("sim", "run", "steady", "--seeds", "0..1", "--plant", "round_half_up", *size, check=False)
    violation, command = failed.stdout.splitlines()[:2]
    assert " ".join(size) in command
    replayed = featuregrid(*command.split()[1:-2], check=False)
    cluster = json_lines(replayed.stdout)[0]["cluster"]
    assert [cluster[it] for it in ("nodes", "ranges", "partitions", "standbys")] == [2, 4, 1, 1]
    assert replayed.returncode == 1 and violation in replayed.stdout


@pytest.mark.parametrize(
    "mutation, scenario",
    [("a2_included_from", "crash_loop"), ("c1_unknown_release", "moves_and_joins"), ("c6_record_ignored", "durable")],
)
def test_shrunk_plan_needs_each_of_its_faults(servers, report, mutation, scenario):
    file, _ = failing_plan(servers, mutation, scenario, "0..8")
    invariant = violated(file, mutation)
    result = result_of("sim", "shrink", file, "--plant", mutation, "--out", small := servers.path("small.json"))
    assert result["is_minimal"] and violated(small, mutation) == invariant == result["invariant"]
    with open(file) as text:
        before, plan = json.load(text), json.loads(small.read_text())
    assert len(plan["faults"]) < len(before["faults"]) and plan["safety_ms"] <= before["safety_ms"]
    others = [plan | {"faults": plan["faults"][:at] + plan["faults"][at + 1 :]} for at in range(len(plan["faults"]))]
    files = [servers.write("plan.json", json.dumps(other)) for other in others]
    with ThreadPoolExecutor(2) as pool:
        assert invariant not in pool.map(lambda it: violated(it, mutation), files)
    report(faults_before=len(before["faults"]), faults=result["faults"], runs=result["runs"])


def test_report_is_the_same_twice_and_shows_the_faults_and_the_violation(servers):
    file, command = failing_plan(servers, "round_half_up", "everything", "0..1")
    pages = [servers.path("report.html") for _ in range(2)]
    hashes = {
        json_lines(featuregrid(*command, *flags, check=False).stdout)[-1]["trace_hash"]
        for flags in [[], *(["--html", it] for it in pages)]
    }
    assert len(hashes) == 1 and pages[0].read_bytes() == pages[1].read_bytes()
    with open(file) as text, opened_report(pages[0], [it["fault"] for it in json.load(text)["faults"]]) as tab:
        assert tab.text("h1").startswith("failed") and tab.text("#command") == " ".join(["featuregrid", *command])
        assert len(tab.text("#violation pre").splitlines()) == 50


@pytest.mark.quick
def test_bad_plans_and_flags_name_their_field(servers):
    plan = json_lines(featuregrid("sim", "replay", "steady", "--nodes", 2).stdout)[0]

    def refusal(*arguments):
        done = featuregrid("sim", *arguments, check=False)
        assert done.returncode == 2 and not done.stdout and "panicked" not in done.stderr
        return done.stderr

    crash = {"at_ms": 3000, "fault": "crash", "node": 0, "for_ms": 10}
    for change, message in [
        ({"node": 3}, "there is no key `node`"),
        ({"faults": [crash | {"nodes": 1}]}, "there is no key `faults[0].nodes`"),
        ({"cluster": plan["cluster"] | {"nodes": 0}}, "`cluster.nodes` is 0; write 1 to"),
        ({"cluster": plan["cluster"] | {"ranges": 7}}, "`cluster.ranges` is 7; write a power of two"),
        ({"faults": [crash, crash | {"node": 99}]}, "`faults[1].node` is 99; write 0 to 1"),
    ]:
        file = servers.write("plan.json", json.dumps(plan | change))
        assert f"{file}: {message}" in refusal("replay", file)
    file = servers.write("plan.json", "\ufeff" + json.dumps(plan | {"safety_ms": 3000}))
    assert "violates no invariant" in refusal("shrink", file, "--out", servers.path("small.json"))
    for arguments in (["run", "all"], ["run", "h1_late_commit"], ["replay", file]):
        assert "has a fixed size; remove --nodes" in refusal(*arguments, "--nodes", 5)
    assert "power of two" in refusal("run", "steady", "--ranges", 7)
