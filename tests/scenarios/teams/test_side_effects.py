"""What one team does reaches another only with a warning, and the advice can be followed."""

from access_rules import Access
from kafka_topics import Topic, payment
from servers import featuregrid
from team_folders import TOTAL, edited, file_of, folder_of, in_force, one_node, refusal, shop, text_of, view

PLATFORM = shop(owner="platform")
ADS = {"owner": "ads", "feature_views": {"buyers": view(total=TOTAL)}}
ROLES = ["read", "define", "operate"]
UNTIL = ["--until", "2026-01-02T00:00:00Z", "--allow-gap"]


def limited_to_platform(access):
    token = access.token("platform")
    access.rules["grants"].append({"to": "token:platform", "may": ROLES, "only": {"owner": "platform"}})
    return access.environment(token)


def old_events(servers):
    return servers.write("old.jsonl", '{"user_id": "u1", "amount": 1, "ts": "2026-01-01T00:00:00Z"}\n')


def test_backfill_of_a_team_is_not_cancelled_in_silence(servers, kafka):
    Topic(kafka, name="payments").produce(payment("u1", amount) for amount in range(20_000))
    environment = limited_to_platform(access := Access(servers))
    node = access.node("--brokers", kafka.address, "--backfill-rate", 1, definitions=file_of(servers, PLATFORM))
    node.command("apply", "--only", file_of(servers, ADS), "--detach")
    described = file_of(servers, edited(PLATFORM, {"feature_views.spend.description": "New."}))
    assert "cancels the running backfill of owner `ads`" in node.command("plan", described).stderr
    assert "nothing was applied" in refusal(node, "apply", "--only", described, "--wait", "10s", env=environment)
    assert "may not cancel" in refusal(node, "apply", "--cancel", env=environment)
    advice = refusal(node, "import", "payments", old_events(servers), *UNTIL, env=environment)
    assert "a long enough --wait" in advice and "--cancel" not in advice
    assert node.json("status")[0]["backfill"]["state"] == "running"

    # This backfill ends with a newer version of the platform's view, so the served one would not last.
    both = folder_of(servers, {"shop.yaml": described.read_text(), "ads.yaml": ADS})
    node.command("apply", both, "--detach")
    assert "nothing was applied" in refusal(node, "apply", "--only", file_of(servers, PLATFORM), "--wait", "10s")


def test_owner_of_a_source_learns_that_its_import_reaches_others(servers):
    environment = limited_to_platform(access := Access(servers))
    ads = edited(ADS, {"feature_views.buyers.features.total.window": "lifetime"})
    node = access.node(definitions=folder_of(servers, {"shop.yaml": PLATFORM, "ads.yaml": ads}))
    done = node.command("import", "payments", old_events(servers), *UNTIL, env=environment)
    assert "of others" in done.stderr and "buyers" not in done.stdout + done.stderr
    deduplicated = file_of(servers, edited(PLATFORM, {"sources.payments.event_id": "user_id"}))
    assert "other owners' features" in refusal(node, "apply", "--only", deduplicated, env=environment)


def test_start_without_only_removes_no_team(servers):
    node = one_node(servers, PLATFORM)
    node.command("apply", "--only", file_of(servers, ADS))
    node.stop()
    node.flags[1].write_text(text_of(edited(PLATFORM, {"feature_services.edited": ["spend"]})))
    assert "buyers" in in_force(node.start().ready())["feature_views"]
    assert "which --only would keep" in node.log()


def test_unchanged_files_learn_of_a_deprecation_and_of_a_forgotten_only(servers):
    clicks = edited(PLATFORM["sources"]["payments"], {"kafka.topic": "clicks"})
    ads = file_of(servers, ADS | {"sources": {"clicks": clicks}})
    node = one_node(servers, edited(PLATFORM, {"sources.payments.deprecated": "use orders"}))
    node.command("apply", "--only", ads)
    assert "use orders" in node.command("plan", "--only", ads).stderr
    assert "add --only" in refusal(node, "plan", file_of(servers, PLATFORM))


def test_file_of_variables_may_have_any_name(servers):
    folder = folder_of(servers, {"shop.yaml": shop(variables=["NAME"], project="${NAME}"), "prod.yaml": "NAME: prod"})
    featuregrid("validate", folder, "--vars", folder / "prod.yaml")


def test_empty_file_and_line_break_in_a_flag_are_named(servers):
    folder = folder_of(servers, {"shop.yaml": PLATFORM, "ads.yaml": ""})
    assert "ads.yaml: warning: the file is empty" in featuregrid("validate", folder).stderr
    variables = servers.write("prod.vars", "# none yet\n")
    assert "warning: the file does not set any variables" in featuregrid("validate", folder, "--vars", variables).stderr
    assert "line break" in featuregrid("serve", "--var", "A=1\nB=2", check=False).stderr


def test_team_cannot_use_the_topics_of_dead_letters_and_positions(servers, kafka):
    Topic(kafka, name="payments")
    environment = limited_to_platform(access := Access(servers))
    node = access.node("--brokers", kafka.address, "--dead-letters", "dead", definitions=file_of(servers, PLATFORM))
    positions = Topic(kafka, name="featuregrid-other-positions").name
    for topic, contents in [("dead", "dead letters of all sources"), (positions, "positions of all")]:
        copy = edited(PLATFORM["sources"]["payments"], {"kafka.topic": topic})
        file = file_of(servers, edited(PLATFORM, {"sources.copy": copy}))
        assert contents in refusal(node, "apply", "--only", file, env=environment)


def test_error_about_a_joined_view_lists_no_view_of_others(servers):
    environment = limited_to_platform(access := Access(servers))
    own = edited(PLATFORM, {"joined_views.copy": {"joins": {"it": "spend"}, "derived": {"sum": "it.total"}}})
    node = access.node(definitions=folder_of(servers, {"shop.yaml": own, "ads.yaml": ADS}))
    rebuild = ["apply", "--only", file_of(servers, own), "--rebuild", "copy"]
    for command in (rebuild, ["actor", "show", "copy", "user_id=u1"]):
        said = refusal(node, *command, env=environment)
        assert "`copy`" in said and "buyers" not in said
