"""Reads the examples of the manual, and runs their commands as a reader would."""

import os
import re
import shutil

from servers import DEADLINE, PROGRAM, ROOT, free_address, run

DOCS = ROOT / "docs"
# Gives the commands that ask a node the address of the test's own, and reads a deadline that a busy machine meets.
WRAPPER = """#!/usr/bin/env bash
case " $1 " in " get ") set -- "$@" {deadline} ;; esac
case " $* " in
  *" --address "*) ;;
  " get "* | " push "* | " status "* | " dlq "* | " snapshot "* | " erase "*) set -- "$@" --address {address} ;;
  " apply "* | " plan "* | " import "* | " usage "* | " tables "*) set -- "$@" --address {address} ;;
esac
exec {program} "$@"
"""


def section(page, heading):
    """The text below a heading, up to the next one."""
    found = re.search(
        rf"^#+ {re.escape(heading)}\n(.*?)(?=^##+ |\Z)", (ROOT / page).read_text(), re.DOTALL | re.MULTILINE
    )
    assert found, f"{page} has no heading {heading}"
    return found[1]


def steps(page):
    """The place, the commands and the output of each `sh` block. Its output is the `text` block that follows at once."""
    text = page.read_text()
    blocks = re.finditer(r"^```sh\n((?s:.*?))^```\n(?:\n```text\n((?s:.*?))^```\n)?", text, re.MULTILINE)
    return [(f"{page}:{len(text[: it.start()].splitlines()) + 1}", it[1], it[2] or "") for it in blocks]


def plain(text):
    """The words of each line, without the times of the run and the ages that differ between runs."""
    text = re.sub(r"(?!2026-03-05)\d{4}-\d\d-\d\dT[\d:.]+Z", "TIME", text)
    text = re.sub(r"at most [\d.]+ ?\w+ old", "AGE", text)
    return [" ".join(line.split()) for line in text.splitlines()]


def copy_sources(clone):
    """Fills a folder with the files of this tree, without what was built in it."""
    for name in run("git", "ls-files", "--cached", "--others", "--exclude-standard", cwd=ROOT).stdout.splitlines():
        if (ROOT / name).is_file():
            (clone / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, clone / name)


class Shell:
    """A reader's bash in an empty folder, with free ports in place of those of the pages."""

    def __init__(self, servers, address=None):
        self.folder = servers.path("reader")
        self.folder.mkdir()
        self.ports = {port: free_address() for port in (7451, 7452, 7453, 7951, 7952, 7953)}
        self.ports[7450] = address or free_address()
        (programs := servers.path("bin")).mkdir()
        wrapper = programs / "featuregrid"
        wrapper.write_text(WRAPPER.format(deadline=" ".join(DEADLINE), address=self.ports[7450], program=PROGRAM))
        wrapper.chmod(0o755)
        self.env = {
            "PATH": f"{programs}:{os.environ['PATH']}",
            "CLONE": str(ROOT),
            "UNTIL_PID": str(os.getpid()),
            "FEATUREGRID_SERVE__LISTEN": self.ports[7450],
            "FEATUREGRID_SERVE__FEAST": "off",
            "FEATUREGRID_SERVE__METRICS": "off",
        }

    def run(self, *blocks):
        """Runs blocks of commands one after the other. Returns what each has printed on the terminal."""
        script = "set -e\ntrap 'kill -9 $(jobs -pr) 2> /dev/null || true' EXIT\n"
        script += "".join(f"{{\n{block}}} > .{number} 2>&1\n" for number, block in enumerate(blocks))
        for port, address in self.ports.items():
            script = script.replace(str(port), address.split(":")[1])
        run("bash", "-c", script, cwd=self.folder, env=self.env, check=False)
        return [
            it.read_text() if it.exists() else "not run" for it in (self.folder / f".{n}" for n in range(len(blocks)))
        ]

    def check(self, *pages):
        """Returns a message for each block whose output is not that of its page."""
        all_steps = [step for page in pages for step in steps(page)]
        printed = self.run(*(commands for _, commands, _ in all_steps))
        return [
            f"{place}: the commands print something else: correct them, or show this output\n{output}"
            for (place, _, shown), output in zip(all_steps, printed, strict=True)
            if plain(output) != plain(shown)
        ]


def without_version(definitions):
    """An example for older format levels, whose sources keep their `reading`."""
    with_reading = definitions.replace("\n    event_timestamp:", "\n    reading: 2\n    event_timestamp:")
    return with_reading.replace("version: 2\n", "")
