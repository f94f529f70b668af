"""Training sets repeat what a simulated cluster has served."""

import pytest

from servers import result_of


@pytest.mark.parametrize("source", [pytest.param("file", marks=pytest.mark.quick), "history"])
def test_training_sets_reproduce_served_values(servers, source):
    folder = servers.path("served")
    history = ["--history", f"{servers.s3().url}/served"] if source == "history" else []
    served = result_of("sim", "served", "--seed", 7, "--out", folder, *history)
    assert served["late_corrections"] > 0 and served["restarts"] > 0
    inputs = ["--events", history[1] if history else folder / "events.parquet", "--spine", folder / "spine.jsonl"]
    for known in ("as-known", "as-happened"):
        outputs = ["--compare", folder / f"{known}.jsonl", "-o", servers.path("table.parquet")]
        result = result_of("training-set", folder / "definitions.yaml", *inputs, "--known", known, *outputs)
        assert (result["rows"], result["differing"]) == (served["served"], 0)
