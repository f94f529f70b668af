"""The fixture `featuregrid_node`. pytest finds it when the package is installed."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest

from .local import LocalNode


@pytest.fixture
def featuregrid_node() -> Iterator[Callable[..., LocalNode]]:
    """A function with the arguments of `featuregrid.LocalNode`. Its nodes end with the test."""
    with ExitStack() as nodes:
        yield lambda *arguments, **options: nodes.enter_context(LocalNode(*arguments, **options))
