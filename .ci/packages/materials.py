"""materials.py TARGET NOTICES BILL: writes the licence texts of what the program contains, and its bill in CycloneDX.

Cargo's own tools for this miss the licences of the C libraries that crates bring along.
"""

import json
import re
import subprocess
import sys
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

LICENCE_FILE = re.compile(r"(?!.*\.(rs|c|h|py|sh)$)(licen[sc]e|copying|copyright|notice|unlicense)", re.IGNORECASE)
# It is a dependency of the build, but its code is linked.
OPENSSL = "openssl-src"


@dataclass(frozen=True, order=True)
class Crate:
    name: str
    version: str
    licence: str
    folder: Path

    def licence_texts(self) -> set[str]:
        files = (file for depth in range(4) for file in self.folder.glob("*/" * depth + "*"))
        texts = {it.read_text(errors="replace").strip() for it in files if LICENCE_FILE.match(it.name) and it.is_file()}
        return texts or {"These packages name their licences, and have no text of them. See https://spdx.org/licenses."}

    def component(self, kind: str) -> dict[str, object]:
        url = f"pkg:cargo/{self.name}@{self.version.replace('+', '%2B')}"
        licences = [{"expression": re.sub(r" */ *", " OR ", self.licence)}] if self.licence else []
        return {
            "type": kind,
            "bom-ref": url,
            "purl": url,
            "name": self.name,
            "version": self.version,
            "licenses": licences,
        }


def cargo(*arguments: str) -> str:
    return subprocess.check_output(["cargo", *arguments, "--locked"], text=True)


def linked_crates(target: str) -> list[Crate]:
    """Unlike `metadata`, `tree` leaves out what only tests and unused features need."""
    tree = cargo("tree", "--package=featuregrid-node", "--edges=normal", "--prefix=none", f"--target={target}")
    linked = set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))
    return sorted(
        Crate(it["name"], it["version"], it["license"] or "", Path(it["manifest_path"]).parent)
        for it in json.loads(cargo("metadata", "--format-version=1", f"--filter-platform={target}"))["packages"]
        if (it["name"], it["version"]) in linked or it["name"] == OPENSSL
    )


def notices(crates: list[Crate]) -> str:
    users: dict[str, list[str]] = defaultdict(list)
    for crate in crates:
        for text in sorted(crate.licence_texts()):
            users[text].append(f"{crate.name} {crate.version} ({crate.licence})")
    return "".join("\n".join(["=" * 80, *names, "-" * 80, text, "\n"]) for text, names in users.items())


def main(target: str, notices_file: str, bill_file: str) -> None:
    crates = linked_crates(target)
    (program,) = (crate for crate in crates if crate.name == "featuregrid-node")
    others = [crate for crate in crates if not crate.name.startswith("featuregrid-")]
    Path(notices_file).write_text(notices(others), encoding="utf-8")
    bill = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": program.component("application")},
        "components": [crate.component("library") for crate in others],
    }
    Path(bill_file).write_text(json.dumps(bill, indent=2) + "\n", encoding="utf-8")


if __name__ == "__main__":
    main(*sys.argv[1:])
