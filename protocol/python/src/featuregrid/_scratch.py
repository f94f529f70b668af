"""Private folders for the files of the program. Those of a killed process are removed by the next one."""

import os
import re
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

_SUFFIX = ".featuregrid-scratch"


@contextmanager
def scratch_folder() -> Iterator[Path]:
    _remove_abandoned()
    owner = os.getpid()
    created = Path(tempfile.mkdtemp())
    with _locked(created):
        # Other processes recognize the folder only after it is locked.
        folder = created.rename(f"{created}{_SUFFIX}")
        try:
            yield folder
        finally:
            # A forked child that ends leaves the folder to its parent.
            if os.getpid() == owner:
                shutil.rmtree(folder, ignore_errors=True)


def without_scratch_paths(message: str) -> str:
    """Shortens the files of frames to their names, such as `spine`. They are gone when the message is read."""
    return re.sub(rf"/\S*{re.escape(_SUFFIX)}/([\w-]+)\.\w+", r"\1", message)


def _remove_abandoned() -> None:
    for folder in Path(tempfile.gettempdir()).glob(f"*{_SUFFIX}"):
        with suppress(OSError), _locked(folder):
            if folder.lstat().st_uid == os.getuid():
                shutil.rmtree(folder)


@contextmanager
def _locked(folder: Path) -> Iterator[None]:
    """A lock ends with its process. Unlike a process id, it also works between containers that share the folder."""
    # Imported late, because reads must work on Windows.
    import fcntl

    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield
    finally:
        os.close(descriptor)
