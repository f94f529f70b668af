"""What `init` and `--help` tell a new user to do."""

import re
import shlex

import pytest

from servers import featuregrid


def test_read_of_an_old_file_is_at_its_newest_event_also_beyond_the_sample(servers):
    rows = [f"u{day % 3},{day},2024-03-{day:02}T10:00:00.5Z\n" for day in (1, 4, 2, 3, 29, 5)]
    file = servers.write("payments.csv", "user_id,amount,ts\n" + "".join(rows))
    printed = featuregrid("init", file, "--name", "payments", "--sample", 3, cwd=servers.folder).stdout
    node = servers.node("--definitions", servers.folder / "definitions.yaml", "--ranges", 4).ready()
    node.command("import", "payments", file, "--complete", "--until", "2025-01-01T00:00:00Z")
    assert re.search(r"amount_mean_24h +29(\.0)? ", node.command(*shlex.split(printed.splitlines()[-1])[1:]).stdout)


@pytest.mark.quick
def test_all_missing_flags_are_named_at_once(servers):
    file = servers.write("export.csv", "who;sum;made;paid\n" + "a;1,250;03/05/2026 10:00;04/05/2026 10:00\n" * 2)
    flags = {"--key": "who", "--time": "made", "--zone": "UTC", "--decimal-mark": "comma", "--date-order": "day-first"}
    assert set(re.findall(r"--[a-z-]+", featuregrid("init", file, "-o", "-", check=False).stderr)) == set(flags)
    featuregrid("init", file, "-o", "-", *(f"{flag}={value}" for flag, value in flags.items()))


def test_help_is_grouped_and_ends_with_the_shared_options():
    headings = re.findall(r"^(\w.*):$", featuregrid("--help").stdout, re.MULTILINE)
    assert headings == ["First steps", "Definitions", "Reading", "Operating", "Testing", "Options"]
    for command in (["push"], ["serve"], ["dlq", "ls"]):
        assert "--log-format" in featuregrid(*command, "-h").stdout.splitlines()[-1]
