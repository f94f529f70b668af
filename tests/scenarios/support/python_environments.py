"""Virtual environments for libraries that are kept apart from those of the scenarios."""

from pathlib import Path

from servers import ROOT, run


def prepared_environment(requirements):
    """The folder of the environment with these pinned requirements. The first call on a machine creates it."""
    script = '. "$0" && prepare "$1" && echo "$environment"'
    return Path(run("bash", "-c", script, ROOT / "protocol/python/environment", requirements).stdout.strip())


def site_packages(requirements):
    return next(prepared_environment(requirements).glob("lib/*/site-packages"))
