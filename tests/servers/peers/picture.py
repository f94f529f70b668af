"""Renders the dashboard of running nodes as an image, without Grafana.

    picture.py FILE.png SECONDS HOST:PORT...

A real Prometheus scrapes the nodes for SECONDS and evaluates each panel's queries; position, title, legend and unit are those of the panel. Colours and
fonts are not Grafana's. Requires prometheus.
"""

import re
import sys
import time
from datetime import UTC, datetime
from math import isfinite
from typing import Any

from matplotlib import rcParams, style
from matplotlib.axes import Axes
from matplotlib.dates import AutoDateLocator, DateFormatter
from matplotlib.figure import Figure
from matplotlib.ticker import EngFormatter, PercentFormatter
from observed import PANELS, ask, prometheus

# Grafana's layout: the row height in pixels and the number of columns.
ROW, COLUMNS = 38, 24
WIDTH = 1600
UNITS = {"s": "s", "bytes": "B", "Bps": "B/s"}


def named(target: dict[str, Any], labels: dict[str, str]) -> str:
    """The legend label of a series."""
    return re.sub(r"{{(\w+)}}", lambda it: labels.get(it[1], ""), target["legendFormat"])


def draw(panel: dict[str, Any], axes: Axes, since: float, until: float) -> None:
    """Plots the series of a panel."""
    top = 0.0
    for target in panel["targets"]:
        for series in ask(target["expr"], "query_range", start=since, end=until, step=5):
            at = [datetime.fromtimestamp(second, UTC) for second, _ in series["values"]]
            values = [float(value) for _, value in series["values"]]
            top = max([top, *filter(isfinite, values)])
            axes.plot(at, values, label=named(target, series["metric"]), linewidth=1.4)
    unit = panel["fieldConfig"]["defaults"].get("unit")
    axes.yaxis.set_major_formatter(PercentFormatter(1) if unit == "percentunit" else EngFormatter(UNITS.get(unit, ""), sep=""))
    axes.xaxis.set_major_locator(AutoDateLocator(maxticks=7))
    axes.xaxis.set_major_formatter(DateFormatter("%H:%M:%S"))
    axes.set_xlim(datetime.fromtimestamp(since, UTC), datetime.fromtimestamp(until, UTC))
    axes.set_ylim(0, top * 1.05 or 1)
    if axes.lines:
        axes.legend(loc="upper center", bbox_to_anchor=(0.5, -0.12), ncols=4, frameon=False, fontsize=7)


def main() -> int:
    file, seconds, nodes = sys.argv[1], int(sys.argv[2]), sys.argv[3:]
    height = max(panel["gridPos"]["y"] + panel["gridPos"]["h"] for panel in PANELS)
    style.use("dark_background")
    rcParams.update({"font.size": 8, "axes.grid": True, "grid.alpha": 0.2, "axes.spines.top": False, "axes.spines.right": False})
    figure = Figure(figsize=(WIDTH / 100, height * ROW / 100), dpi=100, facecolor="#111217")
    with prometheus(nodes):
        since = time.time()
        time.sleep(seconds)
        for panel in PANELS:
            place = panel["gridPos"]
            left, top = place["x"] / COLUMNS, 1 - place["y"] / height
            if panel["type"] == "row":
                figure.text(left + 0.005, top - 0.7 / height, panel["title"], fontsize=11, weight="bold")
                continue
            # Room for the title above, the legend below, and numbers beside.
            box = (left + 0.035, top - (place["h"] - 1.9) / height, place["w"] / COLUMNS - 0.045, (place["h"] - 3) / height)
            axes = figure.add_axes(box, facecolor="#181b1f")
            axes.set_title(panel["title"], loc="left", fontsize=9)
            draw(panel, axes, since, time.time())
    figure.savefig(file)
    return 0


if __name__ == "__main__":
    sys.exit(main())
