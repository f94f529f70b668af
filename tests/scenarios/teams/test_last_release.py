"""What release 0.2.0 offers keeps working, and it misreads nothing that is new."""

from access_rules import NOT_RELOADED, Access, change
from kafka_topics import payment
from servers import PROGRAM, until
from team_folders import TOTAL, edited, file_of, folder_of, in_force, one_node, refusal, shop, three_nodes, values, view

BUYERS = {"variables": {"WINDOW": "24h"}, "feature_views": {"buyers": view(bought=TOTAL | {"window": "${WINDOW}"})}}
METADATA = {"description": "Text.", "owner": "ads", "tags": ["a"], "protected": True, "deprecated": "Text."}


def test_folder_works_in_a_mixed_cluster_and_new_keys_wait_for_the_upgrade(servers, kafka, s3, release_0_2):
    cluster = three_nodes(servers, kafka, s3.url, file_of(servers, shop()), program=release_0_2)
    cluster.topic.produce([payment("u1", 5)])
    new, old, _ = cluster
    cluster.restart(new, PROGRAM)
    folder = folder_of(servers, {"shop.yaml": shop(), "buyers.yaml": BUYERS})
    for node in (old, new):
        node.command("apply", folder)
        assert values(node, "buyers") == {"bought": 5}
        node.command("apply", file_of(servers, shop()), input="")

    changes = [{f"feature_views.spend.{key}": value} for key, value in METADATA.items()]
    for it in [*changes, {"owner": "ads"}, {"feature_services.model": {"features": ["spend"]}}]:
        said = refusal(new, "apply", file_of(servers, edited(shop(), it)))
        assert "featuregrid upgrade" in said and "definitions.yaml:" in said, said
    ads = file_of(servers, BUYERS | {"owner": "ads"})
    assert "featuregrid upgrade" in refusal(new, "apply", "--only", ads)
    assert "--only" in refusal(old, "apply", "--only", ads)
    assert "upgrade" in new.command("usage").stderr

    cluster.restart(new, release_0_2)
    assert in_force(new) == shop() and not (s3.files / "usage").exists()
    for node in cluster:
        cluster.restart(node, PROGRAM)
    new.command("upgrade")
    new.command("apply", "--only", ads)
    assert values(new, "buyers") == {"bought": 5}
    until("the read is stored", (s3.files / "usage/reads").exists)


def test_commands_of_release_0_2_read_push_and_remove(servers, release_0_2):
    document = edited(shop(), {"feature_views.buyers": view(bought=TOTAL)})
    node = one_node(servers, document)
    node.command("apply", file_of(servers, edited(document, {"feature_views.buyers.deprecated": "Use spend."})))
    node.command("push", "payments", payment("u1", 5), "--features", "buyers", program=release_0_2)
    assert values(node, "buyers", program=release_0_2) == {"bought": 5}
    node.command("status", program=release_0_2)
    node.command("apply", file_of(servers, shop()), program=release_0_2, input="")
    assert in_force(node, program=release_0_2) == shop()


def test_release_0_2_never_takes_a_limited_grant_for_an_unlimited_one(servers, release_0_2):
    access = Access(servers)
    access.rules["grants"][0]["may"].remove("erase")  # a role that 0.2.0 lacks
    environment = access.environment(access.token("ads", "push"))
    node = one_node(servers, shop(), *access.cluster_flags(), program=release_0_2)
    access.rules["grants"].append({"to": "token:ads", "may": ["read"], "only": {"owner": "ads"}})
    change(access.file, access.text(), [node], NOT_RELOADED)
    assert "needs the role read" in refusal(node, "get", "spend", "user_id=u1", env=environment)
    node.stop()
    assert node.start().process.wait() == 1 and "`only`" in node.log()
    node.program = PROGRAM
    assert "token:ads" in refusal(node.start().ready(), "get", "spend", "user_id=u1", env=environment)
    assert set(values(node)) == {"total", "payments"}
