"""Repeats the trials in which 0.1.0 expected something else of a neighbouring system than it does, and prints a line for each.

A finding is a function `kafka_N` or `other_N` in a file `findings_*.py`. It takes `Servers`, and its docstring is the right behaviour.
It returns nothing, or a sentence about a part that is not built. Arguments select findings by name.
"""

import importlib
import re
from pathlib import Path

from servers import Servers


def main(*selected):
    findings = {}
    for path in Path(__file__).parent.glob("findings_*.py"):
        for name, check in vars(importlib.import_module(path.stem)).items():
            if (match := re.fullmatch(r"(kafka|other)_(\d+)", name)) and (not selected or name in selected):
                findings[match[1], int(match[2])] = check
    differing = partial = 0
    for _, check in sorted(findings.items()):
        try:
            with Servers() as servers:
                remainder = check(servers)
            verdict = f"right in part ({remainder})" if remainder else "right"
            partial += bool(remainder)
        except Exception as error:
            verdict = f"DIFFERS: {error!r}"
            differing += 1
        print(f"{check.__name__:9} {check.__doc__.splitlines()[0].rstrip('.')}: {verdict}", flush=True)
    return {"findings": len(findings), "differing": differing, "partial": partial}
