"""Files as people save them give the values of the clean file, or a message that names the cause."""

import csv
import io
import json
import random
import resource
import tarfile
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from zoneinfo import ZoneInfo

import grpc
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from forms import sizes
from one_view import FIELDS, definitions, evaluate_files, start_node
from servers import featuregrid

DECIMAL = FIELDS | {"amount": {"path": "amount", "type": "decimal(3)"}}
DEFINITIONS = definitions({"total": {"sum": "amount", "window": "30d"}}, fields=DECIMAL, event_timestamp="ts")
EVENTS = "user,amount,ts\nu1,12.50,2026-03-05T10:00:00Z\nu1,1250,2026-03-05T10:01:00Z\n"
SPINE = "user,as_of\nu1,2026-03-05T11:00:00Z\n"
BERLIN = ZoneInfo("Europe/Berlin")


def save(servers, name, content):
    path = servers.path(name)
    path.write_bytes(content if isinstance(content, bytes) else content.encode())
    return path


def files(servers, events=EVENTS, spine=SPINE, text=DEFINITIONS):
    return [
        save(servers, "definitions.yaml", text),
        "--events",
        save(servers, "events", events),
        "--spine",
        save(servers, "spine", spine),
    ]


def total(servers, *flags, **contents):
    return evaluate_files(*files(servers, **contents), *flags)


def assert_refused(result, *words):
    assert result.code == 1 and all(word in result.messages for word in words), result.messages


def with_amounts(*amounts, separator=";"):
    rows = [["user", "amount", "ts"], *(["u1", it, "2026-03-05T10:00:00Z"] for it in amounts)]
    return "\ufeff" + "".join(separator.join(row) + "\r\n" for row in rows)


def test_decimal_commas_are_read_where_the_column_shows_them(servers):
    assert total(servers, events=with_amounts("12,50", "1.250")).column("total") == [1262.5]
    assert total(servers, events=with_amounts("12.50", '"1,250"', separator=",")).column("total") == [1262.5]
    assert total(servers, events=with_amounts("1.250", separator=",")).column("total") == [1.25]
    for amount, with_point, with_comma in [("1.250", 1.25, 1250), ("1,250", 1250, 1.25)]:
        assert_refused(
            total(servers, events=with_amounts(amount)), "events:2, column `amount`", "comma", "--decimal-mark"
        )
        for mark, expected in [("point", with_point), ("comma", with_comma)]:
            assert total(servers, "--decimal-mark", mark, events=with_amounts(amount)).column("total") == [expected]
    assert_refused(total(servers, events=with_amounts("12,50", "12.50")), "events:2", "events:3", "--decimal-mark")
    assert_refused(total(servers, "--decimal-mark=comma", events=with_amounts("12.50")), "has a decimal point")
    # The first batch of rows has no sign of commas.
    assert_refused(total(servers, events=with_amounts(*["1.250"] * 9000, "12,50", separator="\t")), "events:9002")


NUMBERS = [("", "."), (",", "."), ("", ","), (".", ","), ("\u00a0", ","), ("'", ".")]
# A pattern, and whether the time is local.
TIMES = [
    ("%Y-%m-%dT%H:%M:%SZ", False),
    ("%Y-%m-%d %H:%M:%S+00:00", False),
    ("%Y-%m-%d %H:%M:%S.%f UTC", False),
    ("%Y-%m-%d %H:%M:%S.000 Z", False),
    ("%Y-%m-%d %H:%M:%S.000 %z", None),
    ("%Y-%m-%d %H:%M:%S", True),
    ("%d.%m.%Y %H:%M", True),
    ("%d/%m/%Y %H:%M:%S", True),
    ("%-m/%-d/%Y %-I:%M %p", True),
    ("%-m/%-d/%y %-H:%M", True),
    ("%Y/%m/%d %H:%M", True),
]


@sizes("seeds", 120, soak=5000)
def test_table_in_any_notation_gives_the_clean_values_or_names_the_flag_that_does(servers, seeds):
    refused = 0
    for seed in range(seeds):
        draw = random.Random(seed)
        (group, mark), (pattern, is_local) = draw.choice(NUMBERS), draw.choice(TIMES)
        dialect = {"delimiter": draw.choice(",;\t|"), "quoting": draw.choice([csv.QUOTE_MINIMAL, csv.QUOTE_ALL])}
        encoding = draw.choice(["utf-8", "utf-8-sig", "utf-16", "cp1252"])

        def table(header, rows):
            output = io.StringIO()
            writer = csv.writer(output, lineterminator=draw.choice(["\n", "\r\n"]), **dialect)  # noqa: B023
            writer.writerows([header, *rows])
            return output.getvalue().encode(encoding)  # noqa: B023

        def spell(time):
            return time.astimezone(UTC if is_local is False else BERLIN).strftime(pattern)  # noqa: B023

        start, users = datetime(2026, 3, 2, tzinfo=UTC), ["Zoë", "u;1", 'the "€"']
        events = [
            (
                draw.choice(users),
                Decimal(draw.randrange(-(10**7), 10**7)) / 10 ** draw.randrange(5) // Decimal("0.001") / 1000,
                start + timedelta(minutes=draw.randrange(20_000)),
            )
            for _ in range(draw.choice([1, 2, 20]))
        ]
        as_of = start + timedelta(days=draw.choice([8, 20]), hours=12)
        spelled = [(user, f"{amount:,f}".translate({44: group, 46: mark}), spell(at)) for user, amount, at in events]
        contents = {
            "events": table(["user", "amount", "ts"], spelled),
            "spine": table(["user", "as_of"], [(user, spell(as_of)) for user in users]),
        }
        answers = {"--decimal-mark": "point" if mark == "." else "comma", "--zone": "Europe/Berlin"}
        answers["--date-order"] = "day-first" if pattern.startswith("%d") else "month-first"
        # Only the user can know that a lone `1.250` is from a spreadsheet, if nothing else in the file shows it.
        is_disguised = (
            group == "."
            and dialect["delimiter"] != ";"
            and all("," not in it[1] and it[1].count(".") < 2 for it in spelled)
        )
        flags = [f"--decimal-mark={answers.pop('--decimal-mark')}"] if is_disguised else []
        while (result := total(servers, *flags, **contents)).code:
            named = [flag for flag in answers if flag in result.messages]
            assert result.code == 1 and named, (seed, result.messages)
            flags.append(f"{named[0]}={answers.pop(named[0])}")
            refused += 1
        expected = [sum(amount for own, amount, at in events if own == user and at < as_of) for user in users]
        assert [Decimal(str(it or 0)) for it in result.column("total")] == expected, (seed, contents, result.messages)
    assert refused > seeds / 10


def test_other_code_pages_and_mixed_encodings_are_refused(servers):
    def with_note(*notes):
        return b"user,amount,ts,note\n" + b"".join(b"u1,1,2026-03-05T10:00:00Z,%s\n" % it for it in notes)

    western = total(servers, events=with_note("Größe".encode("cp1252")))
    assert western.column("total") == [1] and "read as Windows-1252" in western.messages
    assert_refused(total(servers, events=with_note("Москва".encode("cp1251"))), "events:2", "CSV UTF-8")
    assert_refused(total(servers, events=with_note("é".encode(), "é".encode("cp1252"))), "events:3", "CSV UTF-8")


def test_implausible_times_are_reported_with_a_setting_that_reads_them(servers):
    def with_times(first, second):
        return f"user,amount,ts\nu1,12.50,{first}\nu1,1250,{second}\n"

    for events, setting, declared in [
        (
            with_times(20260305100000, 20260305100100),
            'pattern: "%Y%m%d%H%M%S"',
            {"pattern": "%Y%m%d%H%M%S", "zone": "UTC"},
        ),
        (with_times(46086.416667, 46086.417361), "timestamp(excel)", {"type": "timestamp(excel)"}),
    ]:
        messages = total(servers, events=events).messages
        assert setting in messages and "timestamp(days)" not in messages, messages
        text = DEFINITIONS.replace(
            '"event_timestamp": "ts"', f'"event_timestamp": {json.dumps({"path": "ts"} | declared)}'
        )
        assert total(servers, events=events, text=text).column("total") == [1262.5]
    assert "after 2069" in total(servers, spine="user,as_of\nu1,20260305110000\n").messages


def test_stray_quotes_are_refused_with_their_line(servers):
    head = "user,amount,ts,note\n\nu1,12.50,2026-03-05T10:00:00Z,"
    assert_refused(total(servers, events=head + '"gift\nu1,1250,2026-03-05T10:01:00Z,"rent\n'), "events:3:", "quote")
    assert total(servers, events=head + '"two ""real""\nlines"\r\n').column("total") == [12.5]


def test_ctrl_z_and_repeated_headers_are_skipped_and_archives_are_named(servers):
    assert total(servers, events=EVENTS + "\x1a", spine=SPINE.strip() + "\x1a").column("total") == [1262.5]
    joined = total(servers, events=EVENTS + "\ufeff" + EVENTS, spine=SPINE * 2)
    assert joined.column("total") == [2525, 2525] and "warning" not in joined.messages
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as archive:
        archive.add(save(servers, "events.csv", EVENTS), "events.csv")
    assert_refused(total(servers, events=packed.getvalue()), "tar archive")
    assert_refused(total(servers, spine=b"PARE" + bytes(20) + b"PARE"), "encrypted Parquet")


def test_control_characters_do_not_reach_the_terminal(servers):
    result = total(servers, spine="user,as_of\nu1,\x1b[31mX\n")
    assert result.code == 1 and "\x1b" not in result.messages
    node = start_node(servers, DEFINITIONS).ready()
    assert "\x1b" not in node.command("get", "v", "user=\x1b[31mX").stdout


def test_definitions_are_read_as_editors_save_them(servers):
    plain = """project: shop
entities: { user: { join_keys: [user] } }
sources:
  s: { kafka: { topic: s }, format: json, fields: { user: user, city: city }, event_timestamp: ts }
feature_views:
  v:
    entity: user
    source: s
    features:
      total:
        count: true
        window: 1h
"""

    def validate(content):
        return featuregrid("validate", save(servers, "definitions.yaml", content), check=False)

    for content in (plain.encode("utf-16"), plain.replace("entity: ", "entity:\t"), plain.replace("true", "True")):
        assert validate(content).returncode == 0
    assert "definitions.yaml:13: this line is not UTF-8" in validate((plain + "# é").encode("cp1252")).stderr
    assert "comment" in validate(plain + '        where: city != "Town #1"\n').stderr


def test_limits_are_named_before_memory_is_spent(servers):
    assert "the limit is 1048576" in featuregrid("validate", "/dev/zero", check=False).stderr
    assert_refused(total(servers, events=EVENTS + "x" * (71 << 20)), "events:4", "70 MiB")
    columns = 40_000
    wide = "user,as_of," + ",".join(f"c{it}" for it in range(columns)) + "\nu1,2026-03-05T11:00:00Z" + "," * columns
    assert total(servers, spine=wide).column("total") == [1262.5]

    node = start_node(servers, DEFINITIONS).ready()

    def peak_megabytes():
        status = open(f"/proc/{node.process.pid}/status").read()  # noqa: SIM115
        return int(status.split("VmHWM:")[1].split()[0]) // 1024

    before = peak_megabytes()
    with grpc.insecure_channel(node.address) as channel, pytest.raises(grpc.RpcError) as refusal:
        channel.unary_unary("/featuregrid.v1.FeatureGrid/GetFeatures")(b"\x12\x01v" + b"\x0a\x03\x0a\x01k" * 3_000_000)
    assert "3000000 entities; the limit is 4096" in refusal.value.details() and peak_megabytes() - before < 150


def parquet(table, **options):
    output = io.BytesIO()
    pq.write_table(table, output, **options)
    return output.getvalue()


def test_parquet_of_spark_keeps_far_dates_and_damage_is_refused(servers):
    far = datetime(9999, 12, 30, tzinfo=UTC)
    spine = {"user": ["u1"], "as_of": [datetime(2026, 3, 5, 11, tzinfo=UTC)], "until": [far], "more": [{"all": [far]}]}
    result = total(servers, spine=parquet(pa.table(spine), use_deprecated_int96_timestamps=True, store_schema=False))
    assert result.column("total") == [1262.5]
    assert result.rows[0]["until"] == result.rows[0]["more"]["all"][0] == "9999-12-30T00:00:00Z"

    events = pa.table({"user": ["u1"] * 77, "amount": ["11"] + ["0"] * 76, "ts": ["2026-03-05T10:00:00Z"] * 77})
    whole = parquet(events, compression="none", write_page_checksum=True, write_statistics=False)
    assert total(servers, events=whole).column("total") == [11]
    assert_refused(total(servers, events=whole.replace(b"\2\0\0\00011", b"\2\0\0\00091")), "CRC")
    # The count of the file stands before the list of row groups.
    assert whole.count(b"\x16\x9a\x01\x19\x1c") == 1
    assert_refused(
        total(servers, events=whole.replace(b"\x16\x9a\x01\x19\x1c", b"\x16\x80\x01\x19\x1c")), "64 rows", "have 77"
    )


def test_training_set_replaces_no_input_and_leaves_no_half_file(servers):
    folder = servers.path("events")
    folder.mkdir()
    events, spine, link = folder / "events.csv", save(servers, "spine.csv", SPINE), servers.path("link.csv")
    events.write_text(EVENTS)
    link.symlink_to(events)
    command = ["training-set", save(servers, "definitions.yaml", DEFINITIONS), "--events", folder, "--spine", spine]
    command += ["--known", "as-happened"]
    for output in (events, spine, link):
        refused = featuregrid(*command, "-o", output, check=False)
        assert refused.returncode == 1 and "would replace the input" in refused.stderr
    assert (events.read_text(), spine.read_text()) == (EVENTS, SPINE)

    spine.write_text(SPINE + "".join(f"u{it},2026-03-05T11:00:00Z\n" for it in range(2000)))
    for name in ("table.csv", "table.parquet", "table.jsonl"):
        output = servers.path("output") / name
        output.parent.mkdir()
        featuregrid(*command, "-o", output)
        earlier = output.read_bytes()
        # Python ignores the signal of this limit, and so does its child: the write fails.
        limit = {
            "preexec_fn": lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (4096, 4096)),
            "restore_signals": False,
        }
        failed = featuregrid(*command, "-o", output, check=False, **limit)
        assert failed.returncode == 1 and name in failed.stderr
        assert output.read_bytes() == earlier and list(output.parent.iterdir()) == [output]
