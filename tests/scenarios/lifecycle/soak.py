"""Runs ranges of seeds side by side, and remembers those that have passed, so that a soak can be continued."""

import hashlib
import json
import os
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from servers import PROGRAM, ROOT, json_lines

from .deployment import program_has
from .generator import Mixed, generate

SHRINK_SECONDS = int(os.environ.get("LIFECYCLE_SHRINK_SECONDS", 300))
IGNORED = tuple(filter(None, os.environ.get("LIFECYCLE_IGNORE", "").split(",")))


def chosen_seeds(default):
    """LIFECYCLE_SEEDS is FIRST..END, without END."""
    return range(*map(int, os.environ.get("LIFECYCLE_SEEDS", default).split("..")))


def is_possible(step, nodes):
    needs = [need for part in step.parts() for need in part.needs()]
    return all(nodes == 1 if need == "one node" else program_has(*need) for need in needs)


class Ledger:
    """The counts of the seeds that have passed with this program and this generator, in a file of JSON lines."""

    def __init__(self, form):
        digest = hashlib.sha256(repr(IGNORED).encode())
        for path in [Path(PROGRAM), *sorted(Path(__file__).parent.rglob("*.py"))]:
            if path.name.startswith("test_"):
                continue
            with path.open("rb") as file:
                digest.update(hashlib.file_digest(file, "sha256").digest())
        self.file = ROOT / f"target/lifecycle/{form}-{digest.hexdigest()[:12]}.jsonl"
        self.file.parent.mkdir(parents=True, exist_ok=True)
        self.file.touch()

    def passed(self):
        return {line["seed"]: Counter(line["counts"]) for line in json_lines(self.file.read_text())}

    def add(self, seed, counts):
        with self.file.open("a") as file:
            file.write(json.dumps({"seed": seed, "counts": counts}) + "\n")


def run_seeds(runner, seeds, *, length, nodes, width, machine=Mixed, on_pass=lambda seed, counts: None):
    """Runs `width` sequences at a time, because they mostly wait. Fails with the shortest sequence of each fault."""

    def run_seed(seed, steps):
        outcome = runner.run(steps, checks_views=machine.checks_views, checks_tables=machine.checks_tables)
        if outcome.fault:
            # A traceback has its cause at the end.
            text = str(outcome.fault)
            summary = text if len(text) <= 1200 else f"{text[:600]} ... {text[-600:]}"
            print(f"seed {seed} fails in step {len(outcome.steps)}: {summary}", flush=True)
        else:
            on_pass(seed, outcome.counts)
        return outcome

    pool = ThreadPoolExecutor(int(os.environ.get("LIFECYCLE_WIDTH", width)))
    try:
        sequences = ((seed, generate(seed, length, lambda step: is_possible(step, nodes), machine)) for seed in seeds)
        running = {seed: pool.submit(run_seed, seed, steps) for seed, steps in sequences}
        outcomes = {seed: it.result() for seed, it in running.items()}
        longest_first = sorted(outcomes, key=lambda seed: -len(outcomes[seed].steps))
        failed = {outcomes[seed].fault.rule: seed for seed in longest_first if outcomes[seed].fault}.values()
        shrunk = pool.map(lambda seed: f"seed {seed}: {runner.shrink(outcomes[seed], SHRINK_SECONDS)}", failed)
        if message := "\n\n".join(shrunk):
            raise AssertionError(message)
    finally:
        pool.shutdown(wait=False, cancel_futures=True)
    return sum((outcome.counts for outcome in outcomes.values()), Counter())
