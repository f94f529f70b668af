"""The libraries of lakehouses. As a script, it installs them."""

import functools

from servers import ROOT, run


@functools.cache
def install():
    """The folder of the packages. They are kept apart from those of the other scenarios, because they are large."""
    requirements = ROOT / "tests/scenarios/requirements-lakehouses.txt"
    script = '. "$0" && prepare "$1" && echo "$environment"/lib/*/site-packages'
    return run("bash", "-c", script, ROOT / "protocol/python/environment", requirements).stdout.strip()


if __name__ == "__main__":
    install()
