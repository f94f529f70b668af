"""Shows the progress of training sets and backfills as a bar."""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from importlib.util import find_spec
from typing import TypeAlias

from ._diagnostics import optional_import

ShowProgress: TypeAlias = Callable[[str, int, int], None]
"""Takes what is going on, and how much of which total is done. A total of 0 is unknown."""

# By default, shorter runs show nothing.
_DELAY_SECONDS = 1


def is_watched() -> bool:
    """Whether this is a notebook or a terminal."""
    return "ipykernel" in sys.modules or (sys.stderr is not None and sys.stderr.isatty())


@contextmanager
def progress_bar(show: bool | None, first_step: str, unit: str) -> Iterator[ShowProgress]:
    if not (is_watched() and find_spec("tqdm") if show is None else show):
        yield lambda *_: None
        return

    def update(step: str, done: int, total: int) -> None:
        bar.total = total or bar.total
        bar.set_description_str(step, refresh=False)
        bar.update(done - bar.n)

    layout = "{desc} |{bar}| {percentage:3.0f}% of " + unit + ", {elapsed}"
    options = {"total": 1, "miniters": 0, "leave": False, "delay": 0 if show else _DELAY_SECONDS}
    with optional_import("tqdm").tqdm(desc=first_step, bar_format=layout, **options) as bar:
        yield update
        # A notebook keeps the last state of a bar that it has shown.
        bar.mininterval = 0
        bar.update(bar.total - bar.n)
