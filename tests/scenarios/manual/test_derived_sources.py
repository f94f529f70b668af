"""The guide to derived sources shows its example files, and what the program prints for them."""

import json
import re

import jsonschema
import pytest
import yaml

from list_shop import merged
from manual_pages import DOCS, Shell
from servers import featuregrid

GUIDE = DOCS / "use/derived-sources.md"
FIRST, *RECIPES = re.findall(r"^```yaml\n(.*?)^```", GUIDE.read_text(), re.DOTALL | re.MULTILINE)


def test_commands_print_what_the_guide_shows(servers):
    assert not (problems := Shell(servers).check(GUIDE)), "\n".join(problems)


@pytest.mark.parametrize(("name", "excerpts"), [("derived.yaml", [FIRST]), ("lookups.yaml", RECIPES)])
def test_example_has_the_excerpts_and_matches_the_schema(name, excerpts):
    text = (DOCS / "examples" / name).read_text()
    assert excerpts and json.loads(merged(text, *excerpts)) == yaml.safe_load(text)
    jsonschema.validate(yaml.safe_load(text), json.loads(featuregrid("schema").stdout))


def test_recipes_pass_their_cases():
    featuregrid("test", DOCS / "examples/lookups.yaml")
