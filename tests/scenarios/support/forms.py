"""The small and the long form of a scenario."""

import pytest


def sizes(names, small, *, soak):
    """Runs a test with the small values, and with `-m soak` with the others."""
    return pytest.mark.parametrize(
        names, [small, pytest.param(*(soak if "," in names else [soak]), marks=pytest.mark.soak)]
    )
