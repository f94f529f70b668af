"""Runs the examples of the README, one after the other."""

from functools import partialmethod

import pytest
from examples import manual_code
from harness import DEFINITIONS, PATIENCE

import featuregrid as fg


def test_examples_run(address: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(DEFINITIONS.parent)
    monkeypatch.setenv("FEATUREGRID_ADDRESS", address)
    monkeypatch.setattr(fg.Client, "__init__", partialmethod(fg.Client.__init__, timeout=PATIENCE))
    assert manual_code()
    exec(manual_code(), {})
