"""The commands of the tutorial print what its pages show."""

import re

import pytest

from manual_pages import DOCS, Shell

CHAPTERS = [DOCS / name for name in re.findall(r"\((tutorial/.*)\)", (DOCS / "SUMMARY.md").read_text())]


def test_five_chapters_run_in_one_shell(servers):
    assert len(CHAPTERS) == 5
    assert not (problems := Shell(servers).check(*CHAPTERS)), "\n".join(problems)


@pytest.mark.quick
def test_chapters_without_servers_run(servers):
    assert not (problems := Shell(servers).check(CHAPTERS[0], CHAPTERS[3])), "\n".join(problems)


def test_python_chapter_needs_no_kafka(servers):
    assert not (problems := Shell(servers).check(CHAPTERS[0], CHAPTERS[2])), "\n".join(problems)


def test_other_output_is_named_with_file_and_line(servers):
    text = CHAPTERS[0].read_text().replace("34.99", "35.99")
    line = text[: text.index("```sh\ntail")].count("\n") + 1
    (problem,) = Shell(servers).check(page := servers.write("chapter.md", text))
    assert problem.startswith(f"{page}:{line}: ") and "34.99" in problem
