"""The quick start of the README."""

import os
import re

from servers import ROOT, free_address, run

README = (ROOT / "README.md").read_text()


def blocks(language):
    section = README.split("\n## Quick start\n")[1].split("\n## ")[0]
    return re.findall(rf"^```{language}\n(.*?)^```$", section, re.DOTALL | re.MULTILINE)


def plain(text):
    """Without the times and ages that differ between runs."""
    text = re.sub(r"\d{4}-\d\d-\d\dT[\d:.]+Z", "TIME", text)
    return [line.split() for line in re.sub(r"\b\d+(\.\d+)? ?(ns|us|ms|s|m)\b", "AGE", text).splitlines()]


def check_quick_start(servers, programs):
    """`programs` is a folder with `featuregrid`."""
    (servers.folder / "definitions.yaml").write_text(blocks("yaml")[0])
    # The commands are those of the page, with free ports in place of the default ones.
    address = free_address()
    commands = blocks("sh")[1].replace(" serve ", f" serve --listen {address} --feast off --metrics off ")
    commands = re.sub(r"featuregrid (push|get) ", rf"featuregrid \1 --address {address} ", commands)
    script = f"trap 'kill %1; wait' EXIT\n{commands}"
    done = run("bash", "-euc", script, cwd=servers.folder, env={"PATH": f"{programs}:{os.environ['PATH']}"})
    assert plain(done.stdout) == plain(blocks("text")[0])


def check_python_example(servers, python, **env):
    """The comment in its last line is its output. Without `env`, `python` must have the package and the program."""
    (code,) = blocks("python")
    os.environ.pop("FEATUREGRID_PROGRAM", None)
    done = run(python, "-c", code, cwd=servers.folder, env=env)
    assert (done.stdout, done.stderr) == (code.rsplit("# ", 1)[1], "")
