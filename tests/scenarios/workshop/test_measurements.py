"""tests/bench and tests/cost."""

import json
import os

import pytest

from servers import ROOT, run

SIX_LINES = """//! A "comment.

#[cfg(test)]
mod suite;
const TEXT: &str = "one
// two";
fn first<'a>(_: &'a str) -> char {
    '"' // a quote
}

#[cfg(test)]
mod tests {
    const TEXT: &str = r#"
}"#;
    const BRACE: char = '}';
}
fn last() {}
"""


def stub(servers, name, **report):
    path = servers.write(name, f"#!/bin/sh\necho '{json.dumps({'compared': 100_000, 'differing': 0} | report)}'\n")
    path.chmod(0o755)
    return str(path)


def bench(servers, **report):
    baseline = stub(servers, "baseline", value=300, limit=600)
    env = {"FEATUREGRID_PROGRAM": stub(servers, "measured", **{"value": 300, "limit": 600} | report)}
    return run(ROOT / "tests/bench/run", baseline, "decode", env=env, check=False)


def test_bench_reports_ten_times_the_cpu_time_and_succeeds(servers):
    done = bench(servers, value=3000)
    assert done.returncode == 0 and "| decode: ns per record | 300 | 3,000 | 10.00 |" in done.stdout


def test_bench_fails_on_a_wrong_value(servers):
    done = bench(servers, differing=1)
    assert done.returncode == 1 and "wrong values" in done.stderr


@pytest.mark.parametrize("tool", ["bench/run", "cost", "released"])
def test_unknown_commit_exits_with_2_and_says_to_fetch(tool):
    done = run(ROOT / "tests" / tool, "0123456789", check=False)
    assert done.returncode == 2 and "git fetch" in done.stderr


@pytest.mark.parametrize("tool, valid", [("bench/run", "ingest"), ("cost", "demo")])
def test_unknown_group_or_row_exits_with_2_and_lists_the_names(tool, valid):
    done = run(ROOT / "tests" / tool, "HEAD", "nothing", check=False)
    assert done.returncode == 2 and valid in done.stderr


class Repository:
    """With tests/cost, and with stubs that log their calls in place of all that builds."""

    def __init__(self, servers):
        self.root, self.cache, self.log = (servers.path(name) for name in ("repository", "cache", "log"))
        run("git", "init", self.root)
        # `.ci/test` also logs which files it finds edited.
        stubs = dict.fromkeys((".ci/setup", ".ci/demo", "bin/cargo"), "") | {".ci/test": "$(git diff --name-only)"}
        files = {name: f'#!/bin/sh\nmkdir -p target\necho "$0" {more} >> {self.log}\n' for name, more in stubs.items()}
        copied = ("tests/cost", "tests/commit", "tests/bench/lines.py")
        self.commit(files | {name: (ROOT / name).read_text() for name in copied})

    def commit(self, files):
        """A file whose text is None is removed."""
        for name, text in files.items():
            (file := self.root / name).parent.mkdir(parents=True, exist_ok=True)
            if text is None:
                file.unlink()
            else:
                file.write_text(text)
                file.chmod(0o755)
        git = ["git", "-C", self.root, "-c", "user.name=test", "-c", "user.email=test@localhost"]
        run(*git, "add", ".")
        run(*git, "commit", "-m", "change")

    def cost(self, *arguments):
        env = {"XDG_CACHE_HOME": str(self.cache), "PATH": f"{self.root}/bin:{os.environ['PATH']}"}
        return run(self.root / "tests/cost", *arguments, env=env).stdout


def test_cost_keeps_its_results_and_reports_a_missed_target_without_failing(servers):
    repository = Repository(servers)
    first, second = (repository.cost("HEAD", "test") for _ in range(2))
    assert first == second and "| 100 %, missed | 70 % |" in first and first.count("not measured") == 9
    assert repository.log.read_text().count(".ci/demo") == 1


def test_cost_edits_the_same_function_after_it_has_moved_to_another_crate(servers):
    repository, function = Repository(servers), "\nfn memory_beside() {\n}\n"
    repository.commit({"node/server/src/training.rs": function})
    repository.commit({"node/server/src/training.rs": None, "node/training/src/lib.rs": function})
    repository.cost("HEAD~", "training")
    builds = [line.split()[1:] for line in repository.log.read_text().splitlines() if line.startswith(".ci/test")]
    assert builds == [[], ["node/server/src/training.rs"], [], ["node/training/src/lib.rs"]]


def test_cost_counts_lines_without_comments_blank_lines_and_tests(servers):
    repository, code = Repository(servers), "fn counted() {}\n"
    uncounted = ["node/a/src/suite.rs", "node/a/src/b/tests.rs", "actors/tests/a.rs", "simulations/src/lib.rs"]
    repository.commit({"node/a/src/lib.rs": SIX_LINES, "actors/src/a.rs": code} | dict.fromkeys(uncounted, code))
    assert repository.cost("HEAD~", "lines").endswith(": 0 and 7 (+7)\n")
