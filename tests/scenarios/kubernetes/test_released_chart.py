"""The chart and the image of e8495e68."""

import pytest

from kubernetes_release import IMAGE, Release, build_image
from lifetime_sum import edited, prepare, served
from servers import ROOT, release, run


@pytest.mark.soak
def test_last_release_upgrades_to_this_chart_and_then_to_this_image(servers, image):
    earlier = IMAGE.rsplit(":", 1)[0] + ":e8495e68"
    build_image(earlier, release("e8495e68"))
    run("bash", "-c", 'git -C "$0" archive e8495e68 chart | tar -x -C "$1"', ROOT, servers.folder)

    def prepare_earlier(grid):
        prepare(grid)
        grid.values.append("image.tag=e8495e68")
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
