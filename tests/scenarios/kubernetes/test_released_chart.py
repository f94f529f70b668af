"""The chart and the image of the last release."""

import pytest

from kubernetes_release import IMAGE, Release, build_image
from lifetime_sum import edited, prepare, served
from servers import LAST_RELEASE, ROOT, run


@pytest.mark.soak
def test_last_release_upgrades_to_this_chart_and_then_to_this_image(servers, image, released):
    earlier = IMAGE.rsplit(":", 1)[0] + f":{LAST_RELEASE}"
    build_image(earlier, released)
    run("bash", "-c", 'git -C "$0" archive "$1" chart | tar -x -C "$2"', ROOT, LAST_RELEASE, servers.folder)

    def prepare_earlier(grid):
        prepare(grid)
        grid.values.append(f"image.tag={LAST_RELEASE}")
        grid.chart = servers.folder / "chart"

    grid = Release(servers, prepare_earlier)
    grid.chart = ROOT / "chart"
    grid.helm("upgrade", flags=["--wait", "--reuse-values"])
    grid.assert_answers()
    failed = grid.helm("upgrade", definitions=edited(grid, "sum: amount", "sum: amuont"), check=False)
    assert failed.returncode and "amuont" in failed.stdout + failed.stderr
    grid.values.pop()
    grid.helm("upgrade")
    grid.assert_answers()
    assert served() == (108, [])
