"""The benchmarks of operators and of large state run at a small size, and find no wrong value."""

import re

from servers import ROOT, featuregrid, result_of


def test_every_operator_of_the_manual_is_measured_and_right():
    report = result_of("bench", "operators", "--reads", 30)
    documented = set(re.findall(r"^\| `(\w+)`", (ROOT / "docs/reference/operators.md").read_text(), re.MULTILINE))
    assert {case["feature"].split(":")[0] for case in report["cases"]} == documented
    assert report["compared"] == 6 * len(report["cases"]) and report["differing"] == 0


def test_filter_selects_features_or_is_refused():
    lines = featuregrid("bench", "operators", "--reads", 3, "--only", "median").stdout.splitlines()
    assert [line.split(":")[0] for line in lines[2:-1]] == ["sum", "median"]
    refused = featuregrid("bench", "operators", "--only", "medain", check=False)
    assert refused.returncode == 1 and "no feature contains this text" in refused.stderr


def test_entities_beyond_the_budget_keep_their_sums_through_a_restart():
    report = result_of("bench", "scale", "--entities", "2000,100000", "--events", 20_000, "--memory-budget", "16MiB")
    few, many = report["cases"]
    assert few["evicted"] == 0 < many["evicted"]
    assert 0 < many["memory_to_limit"] <= 1
    assert few["compared"] == many["compared"] == 2000 and report["differing"] == 0


def test_grid_reports_the_threads_of_a_cluster_with_history_and_late_events(kafka):
    flags = ["--seconds", 1, "--rate", 200, "--nodes", 2, "--deadline", "30s"]
    report = result_of("bench", "grid", "--brokers", kafka.address, *flags)["production_2"]
    assert {"reader", "dead-letters", "history", "lease"} <= set(report["cpu_us_per_event"]["by_thread"])
    assert "lease" in report["idle_cores_per_node"]["by_thread"]
