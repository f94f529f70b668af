"""The guide to erasure shows what the program prints."""

from manual_pages import DOCS, Shell


def test_commands_print_what_the_guide_shows(servers):
    assert not (problems := Shell(servers).check(DOCS / "operate/personal-data.md")), "\n".join(problems)
