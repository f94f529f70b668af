"""Folders, variables, metadata, usage, deprecations and limited grants, on a node that several teams share."""

import asyncio
import json
import shutil
import warnings
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from hashlib import sha256
from pathlib import Path
from typing import Any

import pytest
from harness import PATIENCE, command, payment

import featuregrid as fg
from featuregrid.testing import Fake, run_cases

TEAMS = Path(__file__).with_name("teams")
GRANTS: dict[str, dict[str, Any]] = {
    "admin": {"may": ["read", "push", "define", "operate"]},
    "risk": {"may": ["read", "define"], "only": {"owner": "risk", "sources": "payments"}},
    "trainer": {"may": ["read"], "only": {"views": "spend", "sources": "payments"}},
    "view": {"may": ["read"], "only": {"views": "spend"}},
    "joined": {"may": ["read"], "only": {"views": "worth"}},
    "service": {"may": ["read"], "only": {"services": "ranker"}},
}
TOKENS = {name: f"fg1_{name}_{'0' * 64}" for name in GRANTS}
EVENT = payment(amount=3)
RANKER = [("total", 3), ("visits", 1), ("average", 3)]
Clients = dict[str, fg.Client]


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[fg.LocalNode]:
    rules = {
        "tokens": {name: {"sha256": [sha256(token.encode()).hexdigest()]} for name, token in TOKENS.items()},
        "grants": [{"to": f"token:{name}", **grant} for name, grant in GRANTS.items()],
    }
    (access := tmp_path_factory.mktemp("teams") / "access.yaml").write_text(json.dumps(rules))
    with fg.LocalNode(TEAMS, variables={"WINDOW": "2h"}, flags={"access": access}) as node:
        with fg.Client(node.address, token=TOKENS["admin"], timeout=PATIENCE) as admin:
            assert list(admin.push("payments", EVENT, service="ranker").after.items()) == RANKER
        yield node


@pytest.fixture
def clients(node: fg.LocalNode) -> Iterator[Clients]:
    clients = {name: fg.Client(node.address, token=token, timeout=PATIENCE) for name, token in TOKENS.items()}
    yield clients
    for client in clients.values():
        client.close()


def test_folder_has_the_files_that_the_program_takes(tmp_path: Path) -> None:
    shutil.copy(TEAMS / "shared/platform.yaml", tmp_path / "platform.YML")
    (tmp_path / "same.yaml").symlink_to("platform.YML")
    (tmp_path / "circle").symlink_to(".")
    (tmp_path / "ads").symlink_to(TEAMS / "ads")
    for name in ("a.test.yaml", "a.test.yml", "a.vars.yaml", ".hidden.yaml", "notes.txt"):
        (tmp_path / name).write_text("[")
    assert fg.dump(tmp_path) == json.loads(command("validate", tmp_path, "--output=json"))["definitions"]
    assert fg.dump(sorted(TEAMS.rglob("*.yaml"))) == fg.dump(TEAMS)
    (tmp_path / "risk").symlink_to("gone")
    with pytest.raises(fg.DefinitionsError, match="gone"):
        fg.dump(tmp_path)


def test_cases_fail_with_their_line() -> None:
    run_cases(TEAMS)
    with pytest.raises(AssertionError, match="spend.test.yaml:8"):
        run_cases(TEAMS, variables={"WINDOW": "2h"})


def test_mistakes_name_their_files(tmp_path: Path, clients: Clients) -> None:
    for check in (fg.validate, clients["admin"].plan):
        with pytest.raises(fg.DefinitionsError, match="entities.user: .*shared/platform.yaml") as failed:
            check([TEAMS, {"entities": {"user": {"join_keys": ["id"]}}}])
        assert failed.value.mistakes[0].file == "<dict 2>"
        with pytest.raises(fg.DefinitionsError, match="ads/spend.yaml:10:"):
            check(TEAMS, variables={"WINDOW": "soon"})
        with pytest.raises(fg.DefinitionsError, match="WINDWO"):
            check(TEAMS, variables={"WINDWO": "1h"})
        with pytest.raises(fg.DefinitionsError, match="`TEAM` has no value; add it to `variables`"):
            check([TEAMS, {"variables": ["TEAM"], "owner": "${TEAM}"}])
        with pytest.raises(fg.DefinitionsError, match="has no definitions"):
            check(tmp_path)
    with pytest.raises(fg.DefinitionsError, match="omit `variables`"):
        fg.validate(clients["admin"], variables={"WINDOW": "1h"})


def test_training_set_takes_variables_and_keeps_the_order_of_a_service() -> None:
    spine = [{"user_id": EVENT["user_id"], "as_of": EVENT["ts"] + timedelta(minutes=90)}]
    events = [EVENT, EVENT | {"amount": 4, "ts": EVENT["ts"] + timedelta(hours=1)}]
    [row] = fg.evaluate(TEAMS, events, spine, service="ranker", variables={"WINDOW": timedelta(hours=2)}, status=False)
    assert list(row.items())[2:] == [("total", 7), ("visits", 1), ("average", 4)]
    with pytest.warns(fg.DeprecatedWarning, match="use total"):
        fg.evaluate(TEAMS, events, spine, features="spend:largest")


def test_plan_compares_a_cluster_with_files_and_their_variables(clients: Clients) -> None:
    assert fg.plan(clients["admin"], TEAMS, variables={"WINDOW": "2h"})["changes"] == []
    assert fg.plan(clients["admin"], TEAMS)["changes"]


def test_node_and_fake_describe_the_metadata(clients: Clients) -> None:
    about = clients["admin"].describe()
    assert about == Fake(TEAMS, variables={"WINDOW": "2h"}).describe()
    assert about.features["spend:total"] == fg.Metadata("In euros", "ads", {"pii": ""})
    assert about.views["activity"].is_protected and about.sources["logins"].deprecated == "nobody logs in"
    assert (about.entities["user"].description, about.services["ranker"].description) == ("A customer", "Ranks ads")


def test_service_is_no_view_and_excludes_features(clients: Clients) -> None:
    with pytest.raises(fg.NotFound, match="there is no service `spend`"):
        clients["admin"].get(service="spend", entities=EVENT)
    with pytest.raises(fg.InvalidRequest, match="both `features` and `service`"):
        clients["admin"].get("spend", EVENT, service="ranker")


def test_each_deprecation_is_one_warning_and_fails_no_push(clients: Clients, caplog: pytest.LogCaptureFixture) -> None:
    with warnings.catch_warnings():
        warnings.simplefilter("error", fg.DeprecatedWarning)
        clients["admin"].push("logins", EVENT)
    assert "nobody logs in" in caplog.text
    with pytest.warns(fg.DeprecatedWarning) as caught:
        for _ in range(2):
            clients["admin"].get("spend", EVENT)
            clients["admin"].push("logins", EVENT)
    read, pushed = caught
    assert "use total" in str(read.message) and "nobody logs in" in str(pushed.message) and read.filename == __file__


def test_owner_changes_only_its_objects_and_sees_who_reads_them(node: fg.LocalNode, clients: Clients) -> None:
    risk, before = clients["risk"], clients["admin"].describe()
    view = {"entity": "user", "source": "payments", "features": {"n": {"count": True, "window": "1h"}}}
    risk.apply({"owner": "risk", "feature_views": {"tries": view}, "feature_services": {"gate": ["tries"]}}, only=True)
    assert risk.usage("tries") == [fg.Usage(subject="tries:n", reads=[])]
    assert risk.get("gate", EVENT) == {"n": 1}

    other = fg.AsyncClient(node.address, token=TOKENS["risk"])
    usage = asyncio.run(other.plan({"owner": "risk"}, only=True))["usage"]
    assert usage == asyncio.run(other.usage())
    assert [it["subject"] for it in usage] == ["tries:n", "service gate"]
    for [read] in (it["reads"] for it in usage):
        assert read["identity"] == "token:risk" and datetime.fromisoformat(read["time"]) <= datetime.now(timezone.utc)
    with pytest.warns(fg.DataWarning, match="read"):
        assert risk.apply({"owner": "risk"}, only=True)["usage"] == usage
    with pytest.raises(fg.PermissionDenied):
        risk.apply({"owner": "ads"}, only=True)
    assert clients["admin"].describe() == before


def test_grant_of_a_view_gives_values_and_spines(clients: Clients) -> None:
    client = clients["view"]
    assert list(client.describe().views) == ["spend"] and "spend" in client.whoami().only["read"]
    [row] = client.get("spend:total", EVENT).spine()
    assert sum(json.loads(row["tokens"])["spend"]["offsets"]["payments"].values()) == 1
    with pytest.raises(fg.NotFound, match="available: spend$"):
        client.get("activity", EVENT)


def test_training_set_needs_the_grant_of_the_source(node: fg.LocalNode, clients: Clients) -> None:
    spine = clients["trainer"].get("spend:total", EVENT).spine()
    assert (
        fg.training_set(clients["trainer"], node.store, spine, features="spend:total", wait=PATIENCE)[0]["total"] == 3
    )
    with pytest.raises(fg.DefinitionsError, match="rights of the client are limited"):
        fg.training_set(clients["view"], node.store, spine)


def test_grant_of_a_joined_view_gives_values_but_no_spine(clients: Clients) -> None:
    row = clients["joined"].get("worth", EVENT)
    assert row == clients["joined"].get("worth", EVENT, at_least=row.token) == {"per_visit": 3}
    with pytest.raises(fg.PermissionDenied, match="add that view to its grant"):
        row.spine()


def test_grant_of_a_service_gives_its_features(clients: Clients) -> None:
    assert list(clients["service"].get(service="ranker", entities=EVENT).items()) == RANKER
    assert clients["service"].get("activity:visits", EVENT) == {"visits": 1}
    with pytest.raises(fg.NotFound):
        clients["service"].get("activity:smallest", EVENT)


def test_newest_events_have_payload_and_fields(clients: Clients) -> None:
    [record] = clients["admin"].newest_events("payments")
    assert (record.outcome, record.events[0]["amount"]) == ("decoded", 3)
    assert json.loads(record.payload or "")["user_id"] == EVENT["user_id"]
