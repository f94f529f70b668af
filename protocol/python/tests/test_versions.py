"""The declared ranges of other packages."""

import re
from pathlib import Path

import pytest

from featuregrid._versions import warn_if_feast_is_untested


def test_the_lowest_versions_that_are_tested_are_the_declared_ones() -> None:
    folder = Path(__file__).parents[1]
    lines = re.findall(
        r"(?m)^(?:dependencies|optional-dependencies.frames) .*", (folder / "pyproject.toml").read_text()
    )
    declared = re.findall(r"(\w+)>=([\d.]+)", "".join(lines))
    assert re.findall(r"(?m)^(\w+)==(.*?)(?:\.0)*$", (folder / "requirements-lowest.txt").read_text()) == declared


def test_only_a_newer_feast_gets_a_warning(recwarn: pytest.WarningsRecorder) -> None:
    for version in ("0.64.0", "0.69.3", "unknown", "0.100.0rc1", "1.0"):
        warn_if_feast_is_untested(version)
    assert [re.findall("not with (.*);", str(it.message)) for it in recwarn] == [["0.100.0rc1"], ["1.0"]]
