"""Runs the examples of the README, one after the other."""

import re
from functools import partialmethod

import pytest
from harness import DEFINITIONS, PATIENCE

import featuregrid as fg


def test_examples_run(address: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(DEFINITIONS.parent)
    monkeypatch.setenv("FEATUREGRID_ADDRESS", address)
    monkeypatch.setattr(fg.Client, "__init__", partialmethod(fg.Client.__init__, timeout=PATIENCE))
    examples = re.findall(r"```python\n(.*?)```", (DEFINITIONS.parents[1] / "README.md").read_text(), re.DOTALL)
    assert examples
    exec("\n".join(examples), {})
