"""Shows the progress of the program as a bar."""

import json
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from .._diagnostics import optional_import

# By default, shorter runs show nothing.
_DELAY_SECONDS = 1


@contextmanager
def progress_bar(show: bool | None) -> Iterator[Callable[[str], None]]:
    """Yields the function that takes the lines of the program's stderr."""
    is_watched = "ipykernel" in sys.modules or (sys.stderr is not None and sys.stderr.isatty())
    if not (is_watched if show is None else show):
        yield lambda _: None
        return

    def update(line: str) -> None:
        if line.startswith("waiting"):
            bar.set_description_str("waiting for the event history", refresh=False)
        elif line.startswith('{"progress"'):
            counts = json.loads(line)["progress"]
            if counts["queries"]:
                bar.total = counts["queries"]
                bar.set_description_str(f"{counts['records']:,} events read", refresh=False)
            bar.update(counts["evaluated"] - bar.n)

    layout = "{desc} |{bar}| {percentage:3.0f}% of rows, {elapsed}"
    options = {"total": 1, "miniters": 0, "leave": False, "delay": 0 if show else _DELAY_SECONDS}
    with optional_import("tqdm").tqdm(desc="reading the spine", bar_format=layout, **options) as bar:
        yield update
