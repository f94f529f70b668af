"""The comparison with Polars, DuckDB and Pathway, at a small size."""

from operator_workload import FEATURES
from servers import PROGRAM, ROOT, json_lines, peer, run

SMALL = ["compare", "--polars", "--duckdb", "--pathway", "--runs", 1, "--days", 12, "--events", 6_000]
# Its week is one hop too long, and it takes a minimum for a maximum.
WRONG_PROGRAM = f"""#!/usr/bin/env bash
case $1 in training-set | eval)
  sed 's/7d/174h/; s/max: amount/min: amount/' "$2" > "$0.yaml"
  set -- "$1" "$0.yaml" "${{@:3}}"
esac
exec "{PROGRAM}" "$@"
"""


def test_the_peers_compute_the_same_values():
    lines = peer(*SMALL)
    assert [it["wrong"] for it in lines] == [{"polars": 0, "duckdb": 0}] * 2 * len(FEATURES) + [{"pathway": 0}] * 2
    assert all(it["ratio_to"].keys() >= it["wrong"].keys() for it in lines)


def test_wrong_values_are_reported_for_each_peer_and_fail_the_comparison(servers):
    program = servers.write("featuregrid", WRONG_PROGRAM)
    program.chmod(0o755)
    environment = {"FEATUREGRID_PROGRAM": str(program)}
    done = run(ROOT / "tests/servers/peers/run", *SMALL, "--features", "exact_count", env=environment, check=False)
    assert done.returncode == 1 and "values are wrong" in done.stderr, done.stderr
    is_wrong = [[count > 0 for count in it["wrong"].values()] for it in json_lines(done.stdout)]
    assert is_wrong == [[True, True], [False, False]] * 2 + [[True]] * 2
    assert all(f"featuregrid and {name} differ" in done.stderr for name in ("polars", "duckdb", "pathway"))
