"""The long form of the test `fuzz_targets` in tests/rust/integration."""

import pytest

from servers import ROOT, run


@pytest.mark.soak
def test_decoders_survive_ten_minutes_of_fuzzing():
    run(ROOT / "tests/rust/fuzz/run", 600)
