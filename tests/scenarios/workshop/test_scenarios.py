"""The scenarios as a developer runs them."""

import os
import re
import signal
import subprocess
from pathlib import Path

import pytest

from servers import ROOT, run, until

RUN = ROOT / "tests/scenarios/run"
# The contracts with neighbouring systems that the first release broke.
CONTRACTS = """
log_that_was_cut_and_refilled_halts_its_partition
undated_record_is_a_dead_letter_or_a_warning
dead_letters_may_be_undated_dated_ahead_or_too_large
dead_letters_and_starting_nodes_wait_for_absent_brokers
topic_id_of_zero_is_no_other_topic
recreated_topic_halts_its_partitions_without_topic_ids
producer_is_replaced_after_a_fatal_error
no_client_creates_a_deleted_topic_again
existing_dead_letter_topic_needs_no_right_to_create_topics
node_reads_and_appends_while_its_tokens_expire
damaged_batch_is_neither_applied_nor_skipped
append_of_unknown_outcome_says_that_the_event_may_be_in_the_log
missing_right_wrong_password_and_wrong_protocol_are_named
client_logs_and_statistics_do_not_fill_memory
doctor_knows_the_older_bound_of_timestamps
reply_to_a_push_includes_an_event_acknowledged_without_its_offset
status_counts_records_behind_an_open_transaction
dropped_offsets_are_committed_again_without_new_records
feast_gets_null_for_an_empty_list_or_histogram
manual_names_the_lifecycle_rule_for_rewritten_leases
nine_nodes_stay_nine_when_autoscaling_is_turned_on
network_policy_admits_the_jobs_of_the_release
node_serves_without_its_trace_collector_and_names_it
usual_column_types_and_codecs_are_read_and_labels_are_kept
profile_of_aws_sso_login_opens_the_bucket
push_takes_a_record_of_10_mib
metrics_follow_the_accept_header
throttling_store_is_asked_more_slowly_and_a_refusing_one_is_an_obstacle
health_is_not_serving_from_the_start_of_leaving
"""


def collected(*arguments):
    """Pairs of topic and name."""
    return re.findall(r"^(\w+)/\w+\.py::test_(\w+)", run(RUN, "--collect-only", "-qq", *arguments).stdout, re.MULTILINE)


def test_the_29_contracts_are_collected_under_descriptive_names():
    names = {name for _, name in collected()}
    assert len(names & set(CONTRACTS.split())) == 29
    assert not [name for name in names if re.fullmatch(r"[a-z]+_\d+", name)]


def test_every_topic_is_offered_and_unless_it_needs_kubernetes_or_a_release_has_a_quick_scenario():
    topics = set(run(RUN, "none", check=False).stderr.partition("the topics are:")[2].split())
    assert {topic for topic, _ in collected()} == topics
    assert {topic for topic, _ in collected("--quick")} == topics - {"kubernetes", "packages", "upgrade"}


@pytest.mark.parametrize("topic", ["kafka", "store"])
def test_a_scenario_with_a_real_server_passes(topic):
    assert " 1 passed" in run(RUN, topic, "--quick").stdout


def test_first_example_of_the_manual_passes():
    example = re.search(r"^```sh\n(.*)\n", (ROOT / "tests/README.md").read_text(), re.MULTILINE)[1]
    assert " 1 passed" in run("bash", "-c", example, cwd=ROOT).stdout


def test_unknown_topic_exits_with_2_and_lists_the_topics():
    done = run(RUN, "kafak", check=False)
    assert done.returncode == 2 and "no topic 'kafak'" in done.stderr and " kafka " in done.stderr


@pytest.mark.parametrize("selection", [["store", "-k", "no_such_test"], ["upgrade", "--quick"]])
def test_selection_without_tests_fails(selection):
    assert run(RUN, *selection, check=False).returncode == pytest.ExitCode.NO_TESTS_COLLECTED


def test_missing_server_fails_and_says_what_to_install():
    done = run(RUN, "kafka", "--quick", env={"JAVA_HOME": "/missing"}, check=False)
    assert done.returncode == 1 and "run .ci/setup" in done.stdout


def processes_below(folder):
    """The names of the programs whose command line names a file in the folder."""
    lines = run("ps", "-e", "-ww", "-o", "comm=,args=").stdout.splitlines()
    return {line.split()[0] for line in lines if str(folder) in line}


@pytest.mark.parametrize(
    "stop", [signal.SIGINT, signal.SIGTERM, signal.SIGALRM], ids=["ctrl_c", "limit_of_ci", "timeout"]
)
def test_interrupt_stops_all_servers_and_names_the_test(servers, stop):
    """SIGALRM is how the timeout of a test expires."""
    (folder := servers.path("run")).mkdir()
    test = "test_ingest_and_reads_continue_with_an_alarm_and_snapshots_catch_up"
    env = os.environ | {"TMPDIR": str(folder)}
    process = servers.spawn(RUN, "store", "-m", "soak", "-k", test, stdout=subprocess.PIPE, env=env)
    until("the node runs", lambda: any(folder.glob("*/*/*-node.log")))
    assert {"java", Path(os.environ["FEATUREGRID_PROGRAM"]).name[:15]} <= processes_below(folder)
    process.send_signal(stop)
    output = process.communicate()[0]
    assert process.returncode != 0 and re.search(f"(interrupted in|FAILED) \\S+::{test}", output)
    until("all have ended", lambda: not processes_below(folder))
    assert not any(folder.iterdir())
