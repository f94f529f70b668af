"""A change undoes no other, and a command says what it has done."""

import json
import shutil

import pytest

from past_payments import LONG, PastPayments, iso, view
from servers import until


def with_tiers(file):
    fields = {"user": "user", "tier": {"path": "tier", "type": "text"}}
    table = {"entity": "user", "files": {"connection": "exports", "path": "tiers.csv"}, "fields": fields}
    file.write_text(json.dumps(json.loads(file.read_text()) | {"tables": {"tiers": table}}))
    return file


def features(node):
    return set(json.loads(node.command("definitions").stdout)["feature_views"]["users"]["features"])


def restart(node):
    node.kill()
    return node.start().ready()


@pytest.mark.quick
def test_start_applies_an_edit_only_if_it_was_not_applied_since_the_last_start(servers):
    payments = PastPayments(servers, 10, 1)
    names = list(LONG)
    versions = [payments.file({"users": view({name: LONG[name] for name in names[:count]})}) for count in (1, 2, 3)]
    file = shutil.copy(versions[0], servers.path("own.yaml"))
    node = servers.node("--definitions", file, "--ranges", 2).ready()
    shutil.copy(versions[1], file)
    node.command("apply", file)
    node.command("apply", versions[2])
    assert features(restart(node)) == set(names[:3])
    # Back to older versions, of which the second needs a backfill and is then the version before.
    for count in (1, 2, 1):
        shutil.copy(versions[count - 1], file)
        restart(node)
        until("the file answers", lambda count=count: features(node) == set(names[:count]))


def test_edited_file_waits_for_a_running_import(servers):
    payments = PastPayments(servers, 500, 5)
    file = payments.file({"users": view(LONG)})
    node = servers.node("--definitions", file, "--ranges", 2, env={"FEATUREGRID_BACKFILL__RATE": "1"}).ready()
    export = servers.write_lines("all.jsonl", payments.events)
    node.command("import", "payments", export, "--until", iso(payments.as_of), "--detach")
    shutil.copy(payments.file({"users": view({"spend": LONG["spend"]})}), file)
    node.env = {}
    restart(node)
    until("the file answers", lambda: features(node) == {"spend"})
    assert payments.differing([node], file) == 0


def test_edited_file_is_applied_when_the_bucket_of_its_table_answers_again(servers, s3):
    payments = PastPayments(servers, 10, 1)
    file = payments.file({"users": view(LONG)})
    (s3.files / "exports").mkdir()
    (s3.files / "exports/tiers.csv").write_text("user,tier\nk1,gold\n")
    env = {"FEATUREGRID_CONNECTIONS__EXPORTS__URL": f"{s3.url}/exports"}
    node = servers.node("--definitions", file, "--ranges", 2, env=env).ready()
    node.kill()
    with_tiers(file)
    s3("stop")
    node.start()
    until("an attempt has failed", lambda: "is not active yet; trying again" in node.log())
    node.kill()
    s3("restart")
    node.start().ready()
    until("the table answers", lambda: "gold" in node.command("get", "tiers", "user=k1", check=False).stdout)
    # Its first load is counted like later ones.
    status = node.status()
    assert node.total("unmatched") == 0 and [it["rows"] for it in status["views"] if it["name"] == "tiers"] == [1]


def test_renaming_a_view_names_the_features_that_become_partial(servers, kafka):
    payments = PastPayments(servers, 100, 20)
    topic = payments.topic(kafka, batch_days=0)
    node = servers.node("--definitions", payments.file({"users": view(LONG)}), "--brokers", kafka.address).ready()
    node.digest()
    node.command("snapshot", "wait")
    topic.delete_records(0.5)
    warning = node.command("apply", payments.file({"people": view(LONG)})).stderr
    assert "`users:spend` is complete, but becomes partial as `people:spend`" in warning


def test_apply_that_joins_a_backfill_reports_no_pause(servers):
    payments = PastPayments(servers, 10, 1)
    file = payments.file({"users": view(LONG)})
    node = servers.node("--definitions", file, "--ranges", 2).ready()
    assert "paused" not in node.command("apply", file).stdout


def test_failed_push_says_whether_the_event_was_appended(servers, package):
    payments = PastPayments(servers, 10, 1)
    event = payments.events[0]
    (exports := servers.path("exports")).mkdir()
    file = with_tiers(payments.file({"users": view(LONG)}, event_id=None))
    env = {"FEATUREGRID_CONNECTIONS__EXPORTS__URL": f"file://{exports}"}
    node = servers.node("--definitions", file, "--ranges", 2, env=env).ready()
    for arguments in (["orders", "{}"], ["payments", "{}"], ["payments", json.dumps(event), "--features", "nothing"]):
        assert "the event was not appended: " in node.command("push", *arguments, check=False).stderr
    # The table cannot be read, because its file is missing.
    message = node.command("push", "payments", json.dumps(event), "--features", "tiers", check=False).stderr
    assert "the event was appended, but " in message and "try again" not in message
    with package.Client(node.address) as client, pytest.raises(package.Error, match="do not push it again") as failure:
        client.push("payments", event, features=["tiers"])
    assert failure.value.outcome == "appended" and node.total("records") == 2
