"""The commands of the guides for teams print what their pages show."""

import pytest

from manual_pages import DOCS, Shell


@pytest.mark.parametrize("guide", ["staging", "feature-versions", "teams", "bad-events"])
def test_guide_runs(servers, guide):
    assert not (problems := Shell(servers).check(DOCS / f"use/{guide}.md")), "\n".join(problems)
