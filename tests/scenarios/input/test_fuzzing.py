"""The long form of the test `fuzz_targets` in tests/integration."""

import pytest

from servers import ROOT, run


@pytest.mark.soak
def test_decoders_survive_ten_minutes_of_fuzzing():
    run(ROOT / "tests/fuzz/run", 600)
