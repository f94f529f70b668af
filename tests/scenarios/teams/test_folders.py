"""Folders and variables: what is merged and replaced, and where a mistake is."""

import json

import jsonschema
import pytest

from kafka_topics import Topic, payment, wait_for_records
from servers import featuregrid
from team_folders import (
    TOTAL,
    caller_of,
    edited,
    file_of,
    folder_of,
    in_force,
    one_node,
    refusal,
    shop,
    text_of,
    values,
    view,
)

TOPIC = "sources.payments.kafka.topic"
STAGED = edited(
    shop(variables=["ENV", "WINDOW"]),
    {TOPIC: "${ENV}.payments", "feature_views.spend.features.total.window": "${WINDOW:-24h}"},
)
ADS = """feature_views:
  buyers:
    entity: user
    source: payments
    features:
      largest: { max: amount, window: 24h }
"""
WITH_VARIABLE = ADS.replace("24h", "'${WINDOW}'")


def compiled(*arguments):
    return json.loads(featuregrid("validate", *arguments, "-o", "json").stdout)["views"]


def mistakes(*arguments, **options):
    done = featuregrid("validate", *arguments, check=False, **options)
    assert done.returncode == 1, done
    return done.stdout + done.stderr


@pytest.mark.quick
def test_folder_equals_one_file_and_leaves_out_what_is_no_definition(servers):
    others = dict.fromkeys(["a.test.yaml", "a.vars.yaml", ".a.yaml", ".github/ci.yml", "notes.txt"], "on: [")
    folder = folder_of(servers, {"shop.yaml": shop(), "teams/ads.yml": ADS} | others)
    whole = edited(shop(), {"feature_views.buyers": view(largest={"max": "amount", "window": "24h"})})
    assert compiled(folder) == compiled(file_of(servers, whole)) == compiled(folder / "shop.yaml", folder / "teams")


def test_mounted_config_map_counts_each_file_once(servers):
    folder = folder_of(servers, {"..2027/shop.yaml": shop(), "..2027/teams/ads.yaml": ADS})
    (folder / "..data").symlink_to("..2027")
    for name in ("shop.yaml", "teams"):
        (folder / name).symlink_to(f"..data/{name}")
    assert len(compiled(folder)) == 2


MISTAKES = {
    "name in two files": ({"ads.yaml": ADS, "more.yaml": "\n" + ADS}, ["buyers", "ads.yaml:2", "more.yaml:3:"]),
    "unknown field": ({"ads.yaml": ADS.replace("amount", "amont")}, ["ads.yaml:6:", "amont"]),
    "no YAML": ({"ads.yaml": "sinks: ["}, ["ads.yaml:"]),
    "no map": ({"ads.yaml": "- buyers"}, ["ads.yaml:1:"]),
    "two projects": ({"ads.yaml": "project: ads"}, ["ads.yaml:1", "shop.yaml:1:"]),
    "no project": ({"shop.yaml": edited(shop(), {"project": None}), "ads.yaml": ADS}, ["`project`"]),
    "undeclared": ({"ads.yaml": WITH_VARIABLE + "variables: { ENV: a }"}, ["ads.yaml:6:", "WINDOW", "variables"]),
    "unset": ({"ads.yaml": WITH_VARIABLE + "variables: [WINDOW]"}, ["ads.yaml:6:", "WINDOW", "--var"]),
    "declared elsewhere": ({"ads.yaml": WITH_VARIABLE, "b.yaml": "variables: { WINDOW: 1h }"}, ["ads.yaml:6:"]),
    "wrong value": ({"ads.yaml": WITH_VARIABLE + "variables: { WINDOW: soon }"}, ["ads.yaml:6:", "soon"]),
    "unclosed": ({"ads.yaml": ADS.replace("24h", "'${WINDOW'") + "variables: [WINDOW]"}, ["ads.yaml:6:", "}"]),
    "no quotes": ({"ads.yaml": ADS.replace("24h", "${WINDOW}") + "variables: [WINDOW]"}, ["ads.yaml:6:", "quote"]),
    "long description": ({"ads.yaml": f"{ADS}    description: {'x' * 4097}"}, ["ads.yaml:7:", "description"]),
    "owner of two lines": ({"ads.yaml": ADS + '    owner: "a\\nb"'}, ["ads.yaml:7:", "owner"]),
    "nested tags": ({"ads.yaml": ADS + "    tags: { a: [b] }"}, ["ads.yaml:7:"]),
    "protected is no boolean": ({"ads.yaml": ADS + "    protected: always"}, ["ads.yaml:7:", "true"]),
}


@pytest.mark.quick
@pytest.mark.parametrize("files, words", MISTAKES.values(), ids=MISTAKES)
def test_mistake_is_named_with_its_place(servers, files, words):
    said = mistakes(folder_of(servers, {"shop.yaml": shop()} | files), env={"WINDOW": "1h"})
    assert [it for it in words if it not in said] == [], said


@pytest.mark.parametrize("files", [{}, {"a.test.yaml": "", "notes.txt": ""}], ids=["empty", "other files"])
def test_folder_without_definitions_is_refused(servers, files):
    said = mistakes(folder := folder_of(servers, files))
    assert str(folder) in said and ".yaml" in said
    assert str(folder) in mistakes(file_of(servers, shop()), folder)


def test_wrong_values_of_variables_are_named(servers):
    file = file_of(servers, STAGED)
    assert "WINDWO" in mistakes(file, "--var", "ENV=a", "--var", "WINDWO=1h")
    assert "WINDWO" in featuregrid("validate", file, "--vars", servers.write("a.yaml", "ENV: a\nWINDWO: 1h")).stderr
    for text in ("ENV=a", "ENV: [a]", "ENV: a\nENV: b"):
        assert "bad.vars.yaml:" in mistakes(file, "--vars", servers.write("bad.vars.yaml", text))
    assert "NAME=VALUE" in featuregrid("validate", file, "--var", "ENV", check=False).stderr


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_files_from_windows_are_read(servers, encoding):
    folder = folder_of(servers, {"shop.yaml": STAGED, "ads.yaml": ADS, "a.vars.yaml": "ENV: a\nWINDOW: 2h\n"})
    expected = compiled(folder, "--vars", folder / "a.vars.yaml")
    for file in folder.iterdir():
        file.write_text(file.read_text(), encoding, newline="\r\n")
    assert compiled(folder, "--vars", folder / "a.vars.yaml") == expected


def test_value_of_a_variable_stays_one_text(servers):
    texts = ["a\nprotected: true", "x', owner: 'y", "{ a: b }", "${B}", "007", "null", "a # é\\", "a=b,c"]
    written = [*(f"${{V{it}}}" for it in range(len(texts))), "$${A} $5", "${A} ${B} ${C} ${D:-inline}"]
    services = {f"s{number}": {"features": ["spend"], "description": it} for number, it in enumerate(written)}
    declared = dict.fromkeys([*(f"V{it}" for it in range(len(texts))), "D"]) | dict.fromkeys("ABC", "default")
    file = file_of(servers, shop(variables=declared, feature_services=services))
    flags = [f"--var=V{number}={text}" for number, text in enumerate(texts)]
    flags += ["--var", "A=flag", "--vars", servers.write("a.vars.yaml", "A: file\nB: file")]
    (node := one_node(servers, shop())).command("apply", file, *flags)
    described = caller_of(servers, node).call("Describe").description.services
    assert [it.metadata.description for it in described] == [*texts, "${A} $5", "flag file default inline"]
    assert node.json("plan", file_of(servers, node.command("definitions").stdout))[-1]["changes"] == []


def test_file_without_variables_keeps_each_dollar_and_its_comments(servers):
    condition = 'user_id != "${USER} $${X}"'
    text = "# as written\n" + text_of(edited(shop(), {"feature_views.spend.where": condition}))
    node = one_node(servers, text)
    assert node.command("definitions").stdout == text
    node.command("apply", folder_of(servers, {"shop.yaml": text, "ads.yaml": ADS + "variables: { USER: u1 }"}))
    assert in_force(node)["feature_views"]["spend"]["where"] == condition


def test_two_files_of_variables_give_two_clusters_with_equal_values(servers, kafka):
    files = {f"{it}.vars.yaml": {"ENV": it} for it in ("staging", "production")}
    folder = folder_of(servers, {"shop.yaml": STAGED, "ads.yaml": ADS} | files)
    topics = [Topic(kafka, name=f"{it['ENV']}.payments") for it in files.values()]
    flags = ["--definitions", folder, "--brokers", kafka.address, "--ranges", 2]
    nodes = [servers.node(*flags, "--vars", folder / it).ready() for it in files]
    events = [payment("u1", amount) for amount in (3, 40, 500)]
    for node, topic in zip(nodes, topics, strict=True):
        assert node.digest() and node.total("records") == 0
        topic.produce(events)
        wait_for_records(node, 3)
        assert values(node) | values(node, "buyers") == {"total": 543, "payments": 3, "largest": 500}
        assert in_force(node)["sources"]["payments"]["kafka"]["topic"] == topic.name
    assert "topic" in refusal(nodes[1], "apply", folder, "--vars", folder / "staging.vars.yaml")


def test_schema_accepts_each_file_of_a_folder():
    schema = jsonschema.Draft202012Validator(json.loads(featuregrid("schema").stdout))
    services = {"a": ["spend"], "b": {"features": ["spend"], "tags": ["x"], "protected": True}}
    for document in (STAGED, {"owner": "ads"}, {"feature_services": services}):
        schema.validate(document)
    for feature in (TOTAL | {"window": "$WINDOW"}, TOTAL | {"ownr": "ads"}):
        assert not schema.is_valid({"feature_views": {"spend": view(total=feature)}})
