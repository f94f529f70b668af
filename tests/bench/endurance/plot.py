"""plot RESULT SVG: draws the resources of an endurance run over time, with the operator's actions."""

import json
import sys
from pathlib import Path

import matplotlib.pyplot as plt

TITLES = {
    "memory_mib": "resident memory\n(MiB)",
    "file_descriptors": "file descriptors",
    "threads": "threads",
    "requests_per_minute": "store requests\nper minute",
}


def main() -> None:
    result = json.loads(Path(sys.argv[1]).read_text())
    plt.rcParams |= {"font.size": 9, "svg.fonttype": "none", "svg.hashsalt": "endurance"}
    figure, panels = plt.subplots(len(TITLES), sharex=True, figsize=(9, 6.5), layout="constrained")
    for panel, (resource, title) in zip(panels, TITLES.items(), strict=True):
        for action in result["actions"]:
            panel.axvline(action["minute"], color="0.88", linewidth=0.8)
        for name, samples in result["series"][resource].items():
            panel.plot(*zip(*samples, strict=True), label=name, linewidth=1, color="0.2" if name == "cluster" else None)
        panel.set(ylabel=title, ylim=(0, None), xlim=(0, result["minutes"]))

    names = [action["name"].replace("_", "\n") for action in result["actions"]]
    panels[0].secondary_xaxis("top").set_xticks([action["minute"] for action in result["actions"]], names)
    panels[0].legend(loc="lower right", ncols=3, frameon=False)
    panels[-1].set_xlabel("minutes")
    figure.savefig(sys.argv[2], metadata={"Date": None})


if __name__ == "__main__":
    main()
