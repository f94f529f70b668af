"""The libraries of lakehouses. As a script, it installs them."""

import functools

from python_environments import site_packages
from servers import ROOT


@functools.cache
def install():
    """The folder of the packages. They are kept apart from those of the other scenarios, because they are large."""
    requirements = ROOT / "tests/scenarios/requirements-lakehouses.txt"
    return str(site_packages(requirements))


if __name__ == "__main__":
    install()
