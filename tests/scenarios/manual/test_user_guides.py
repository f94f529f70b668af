"""The examples of the guides for users run with a reader's own files and servers, and have the stated effects."""

import json
import re
import sys

import pandas as pd
import yaml

import mock_http
from guide_reader import GuideReader
from kafka_topics import Topic, millis, payment
from mock_registry import MockRegistry, avro_record, serialize_avro
from servers import PROGRAM, ROOT, free_address, http_get, json_lines, run, until
from spark_cluster import SHORT_LIVED_JAVA, install

DISPUTES = "  disputes: { entity: user, source: payments, features: { count: { count: true, windows: [30d] } } }\n"
SERVICE = "feature_services:\n  fraud_v1: { features: [user_spend:spend_24h] }\n"
# The values of `spend_24h` for docs/examples/labels.csv.
LABELLED_SPEND = [12.5, 8, 47.49]


def payments(*rows):
    """CSV with a payment of u1 at noon for each pair of a day and an amount."""
    return "user_id,amount,ts\n" + "".join(f"u1,{amount},{day}T12:00:00Z\n" for day, amount in rows)


def column(file, name):
    frame = pd.read_csv(file) if file.suffix == ".csv" else pd.read_parquet(file)
    return frame[name].astype(float).tolist()


def label_the_present(guide, s3, name):
    """Pushes a payment of 3 by u1, and writes a spine with the time from which it is known."""
    guide.shell(f"featuregrid push payments '{payment('u1', 3)}'")
    (file,) = until("the history has it", lambda: list(s3.files.glob("*/history/source=payments/**/*.parquet")))
    as_of = pd.read_parquet(file)["applied_at"].max()
    spine = pd.DataFrame({"user_id": ["u1"], "as_of": [as_of.isoformat()]})
    (spine.to_csv if name.endswith(".csv") else spine.to_parquet)(guide.folder / name, index=False)


def test_first_definitions(servers, kafka):
    registry = MockRegistry(servers)
    replacements = {"kafka:9092": kafka.address, "http://registry:8081": registry.url}
    with GuideReader(servers, "use/first-definitions.md", replacements) as guide:
        (guide.folder / "definitions.yaml").unlink()
        guide.write("payments.csv", payments(("2026-12-25", 1), ("2026-12-26", 2), ("2026-12-27", 6)))
        guide.write("labels.csv", "user_id,ts\nu1,2026-12-27T00:00:00Z\n")
        guide.run("init payments.csv")
        guide.run("training-set")
        assert column(guide.folder / "table.parquet", "amount_mean_30d") == [1.5]
        guide.start(guide.take("serve"))
        assert "imported 3" in guide.run("import")

        (guide.folder / "definitions.yaml").unlink()
        schema = avro_record("Payment", user_id="string", ts="string")
        number = registry.register("payments-value", {"schema": json.dumps(schema)})["id"]
        record = serialize_avro(schema, {"user_id": "u1", "ts": "2026-03-05T10:00:00Z"}, number)
        Topic(kafka, name="payments").produce([record] * 3)
        guide.run("--brokers")
        assert "format: avro" in guide.read("definitions.yaml")


def test_formats(servers):
    with GuideReader(servers, "use/formats.md", {"spine.csv": "labels.csv"}) as guide:
        lines = guide.read("payments.jsonl").splitlines()
        records = [{"topic": "payments", "partition": 0, "offset": at, "payload": it} for at, it in enumerate(lines)]
        guide.write("records.jsonl", "".join(f"{json.dumps(it)}\n" for it in records))
        printed = guide.run("eval")
        assert [row["features"]["spend_24h"] for row in json_lines(printed)] == LABELLED_SPEND
        assert "warning" not in printed


def test_many_events(servers):
    with GuideReader(servers, "use/many-events.md") as guide:
        guide.add_feature()
        guide.serve()
        guide.write("payments.csv", payments(("2026-03-05", 1), ("2026-03-06", 2), ("2026-03-01", 4), ("never", 8)))
        assert "events 4 = appended 3 (late 1) + invalid 1" in guide.run("push")
        assert guide.features()["total"] == 3


def test_late_events(servers):
    with GuideReader(servers, "use/late-events.md") as guide:
        guide.add_feature()
        guide.serve()
        guide.write("payments.csv", payments(("2026-03-05", 1), ("2026-03-01", 2)))
        guide.shell("featuregrid push payments --events payments.csv")
        until("the dead letter is stored", lambda: "late" in guide.shell("featuregrid dlq ls"))
        guide.run("--dry-run")
        assert guide.features()["total"] == 1
        guide.run("replay")
        until("the late event counts", lambda: guide.features()["total"] == 3)


def test_past_events(servers, s3):
    with GuideReader(servers, "use/past-events.md", {"s3://exports": s3.url}) as guide:
        recent = payments(("2026-12-22", 2), ("2026-12-27", 4))
        guide.write(s3.files / "payments/2026-11/0.csv", payments(("2026-11-10", 1)))
        guide.write(s3.files / "payments/2026-12/0.csv", recent)
        guide.write("recent.csv", recent)
        guide.add_feature()
        guide.serve()
        guide.shell("featuregrid push payments --events recent.csv")
        assert "--until is safe" in guide.run("--dry-run") and guide.features()["total"] == 6
        guide.run("--until")
        assert guide.features()["total"] == 7
        guide.write(s3.files / "payments/2026-11/0.csv", payments(("2026-11-10", 10)))
        guide.run("--from")
        assert guide.features()["total"] == 16


def test_daily_files(servers):
    with GuideReader(servers, "use/daily-files.md", {"/srv/featuregrid": servers.path("store")}) as guide:
        guide.add_feature()
        guide.start(guide.take("serve"))
        guide.write("exports/2026-12-27.csv", payments(("2026-12-27", 1)))
        for example, day, amount, total in [("--complete", 20, 2, 3), ("--append", 28, 4, 7), ("--from", 20, 8, 13)]:
            guide.write(f"exports/2026-12-{day}.csv", payments((f"2026-12-{day}", amount)))
            guide.run(example)
            assert guide.features()["total"] == total


def test_changing_definitions(servers):
    with GuideReader(servers, "use/changing-definitions.md") as guide:
        guide.serve()
        guide.push_payments()
        guide.run("definitions >")
        guide.add_feature()
        assert "total" in guide.run("plan")
        guide.run("apply")
        assert guide.features()["total"] == 47.49

        guide.add_feature("largest: { max: amount, window: lifetime }")
        guide.run("--from-now")
        assert guide.features()["largest"] is None
        guide.run("--rebuild")
        assert guide.features()["largest"] == 30

        # At one record a second, the backfill runs until it is cancelled.
        guide.write("more.csv", payments(*[("2026-03-06", 1)] * 20_000))
        guide.shell("featuregrid push payments --events more.csv")
        guide.stop()
        guide.env["FEATUREGRID_BACKFILL__RATE"] = "1"
        guide.serve()
        guide.add_feature("smallest: { min: amount, window: lifetime }")
        guide.run("--detach")
        assert "backfill" in guide.run("status")
        guide.run("--cancel")
        assert "smallest" not in guide.features()


def test_tables(servers, s3):
    with GuideReader(servers, "use/tables.md", {"s3://features": s3.url}) as guide:
        (tastes,) = re.findall(r"^  tastes:\n(?:    .*\n)+", (ROOT / "docs" / guide.page).read_text(), re.MULTILINE)
        # The days of the page are long past.
        guide.write("definitions.yaml", f"{guide.read('definitions.yaml')}tables:\n{tastes.replace('ttl: 7d', '')}")
        for day, churn in [(13, 0.25), (14, 0.5)]:
            row = {"user_id": "u1", "churn": churn, "taste": [1] * 768}
            guide.write(f"exports/tastes/day=2026-01-{day}/0.jsonl", f"{json.dumps(row)}\n")
        guide.env["FEATUREGRID_CONNECTIONS__EXPORTS__URL"] = f"file://{guide.folder}/exports"
        guide.serve(f"--store {s3.url}/shop --history-every 1s")
        guide.shell("featuregrid tables sync tastes")
        assert guide.features("tastes")["churn"] == 0.5
        guide.run("rm -r")
        guide.run("--prune")
        assert guide.features("tastes")["churn"] == 0.25
        label_the_present(guide, s3, "labels.csv")
        guide.run("training-set")
        assert [column(guide.folder / "train.parquet", it) for it in ("churn", "spend_24h")] == [[0.25], [3]]


def test_training_sets(servers, s3):
    with GuideReader(servers, "use/training-sets.md", {"s3://BUCKET": s3.url}) as guide:
        guide.write("definitions.yaml", guide.read("definitions.yaml") + DISPUTES + SERVICE)
        guide.serve(f"--store {s3.url}/PREFIX --history-every 1s")
        label_the_present(guide, s3, "labels.parquet")
        guide.run("definitions >")
        guide.run("training-set")
        assert column(guide.folder / "table.parquet", "spend_24h") == [3]
        guide.run("--service")
        assert list(pd.read_parquet(guide.folder / "table.parquet")) == ["user_id", "as_of", "spend_24h"]
        guide.shell(f"{guide.take('--spine-from')} --until {pd.Timestamp.now('UTC').isoformat()} --wait 5m")
        assert pd.read_parquet(guide.folder / "table.parquet")["fraud"].isna().tolist() == [True]
        guide.write("payments/0.jsonl", guide.read("payments.jsonl"))
        guide.run("as-happened")
        assert column(guide.folder / "table.csv", "spend_24h") == LABELLED_SPEND


def test_explain(servers):
    with GuideReader(servers, "use/explain.md") as guide:
        guide.serve()
        guide.shell(f"featuregrid push payments '{payment('u300', 5)}' --features user_spend")
        assert "spend_1h = 5 " in guide.run("explain")
        assert "check: equal" in guide.run("--events")
        guide.run("get")
        guide.shell(f"featuregrid push payments '{payment('u300', 7)}' --features user_spend")
        assert "spend_1h = 5 " in guide.run("--reply")


def test_health(servers):
    with GuideReader(servers, "use/health.md") as guide:
        guide.serve()
        guide.features()
        until("the read is counted", lambda: "user_spend:spend_1h" in guide.shell("featuregrid health"))
        pd.DataFrame({"spend_1h": range(1000)}).to_parquet(guide.folder / "training.parquet")
        guide.run("reference training.parquet")
        assert "compared with training.parquet (1,000 rows)" in guide.run("health")
        guide.run("--clear")
        assert "training.parquet" not in guide.shell("featuregrid health")


def test_console(servers):
    shared, own = free_address(), free_address()
    with GuideReader(servers, "use/console.md", {"0.0.0.0:7480": shared}) as guide:
        guide.replacements["HOST:7450"] = guide.address
        guide.start(guide.take("serve"))
        guide.push_payments()
        assert "4.99" in guide.run("events")
        hosts = ("features.example.com", "other.example.com")
        assert [http_get(f"http://{shared}/catalog", {"Host": it})[0] for it in hosts] == [200, 403]
        guide.spawn(f"{guide.take('console --address')} --no-open --listen {own}", f"http://{own}/")
        assert "user_spend" in http_get(f"http://{own}/catalog")[1]


def test_sinks(servers, kafka, redis):
    alerts = []

    def answer(request, body):
        if request.path == "/alerts":
            alerts.append(json.loads(body))
        return 200, {}, json.dumps({"predictions": [0.95] * len(json.loads(body).get("instances", []))}).encode()

    url = mock_http.serve(servers, answer)
    replacements = {f"http://127.0.0.1:{port}": url for port in (8501, 8502)}
    replacements |= {"127.0.0.1:6379": redis.address, "BROKERS": kafka.address, "timeout: 200ms": "timeout: 30s"}
    with GuideReader(servers, "use/sinks.md", replacements) as guide:
        topics = {name: Topic(kafka, name=name) for name in ("payments", "predictions", "spenders", "minutes")}
        sinks = (
            yaml.safe_load(guide.yaml("Steps"))["sinks"]
            | yaml.safe_load(guide.yaml("Customize a webhook request"))["sinks"]
        )
        guide.write(
            "definitions.yaml",
            (ROOT / "docs/examples/fraud.yaml").read_text() + yaml.safe_dump({"sinks": sinks}, sort_keys=False),
        )
        for connection in ("SCORER", "PAGER", "CACHE"):
            guide.run(connection)
        guide.env["FEATUREGRID_SCHEMA_REGISTRY__URL"] = MockRegistry(servers).url
        guide.serve(f"--brokers {kafka.address} --store file://{servers.path('store')}")
        purchase = {"user_id": "u1", "event_type": "purchase", "properties": {"amount": 1500}}
        topics["payments"].produce([json.dumps({"payload": purchase, "metadata": {"timestamp": millis(-1)}})])
        until("the prediction is sent", topics["predictions"].records)
        until("both alerts are sent", lambda: len(alerts) >= 2)
        assert {"text": "High spend by u1", "details": {"spend": "1500.00"}} in alerts
        assert set(sinks) <= set(guide.run("sinks").split())
        assert "1500" in guide.run("sinks show")
        guide.run("sinks verify")
        assert "u1" not in guide.run("dlq ls")


SPARK_TABLES = """
spark.sql("CREATE DATABASE shop")
spark.read.json("payments.jsonl").selectExpr("*", "'m7' AS merchant_id").write.saveAsTable("shop.payments")
spark.read.csv("merchants.csv", header=True).write.saveAsTable("shop.merchants")
labels = spark.read.csv("labels.csv", header=True).selectExpr("user_id", "as_of", "'food' AS category")
"""


def test_spark(servers, s3):
    # PySpark comes from the pinned environment of the tests. It has no connector for `s3a`.
    replacements = {"s3a://BUCKET/": "", "s3://BUCKET": s3.url, "target/release/featuregrid": PROGRAM}
    replacements |= {"protocol/": f"{ROOT}/protocol/", "pip ": f"{sys.executable} -m pip "}
    with GuideReader(servers, "use/spark.md", replacements) as guide:
        guide.run("python/build", "target/wheels")
        guide.run("pip install", "--no-deps --target site")
        guide.write("definitions.yaml", guide.read("definitions.yaml") + SERVICE)
        guide.serve(f"--store {s3.url}/PREFIX --history-every 1s")
        label_the_present(guide, s3, "labels.parquet")
        files = f"--events {s3.url}/PREFIX --spine labels.parquet -o local.parquet"
        guide.shell(f"featuregrid training-set definitions.yaml {files}")
        guide.shell("mv labels.parquet labels")
        check = f"assert [float(it.spend_24h) for it in table.sort('as_of').collect()] == {LABELLED_SPEND}"
        script = [guide.take("getOrCreate"), SPARK_TABLES, guide.take("shop.payments"), check]
        script += ["import os; os.replace('derived.yaml', 'definitions.yaml')", guide.take("shop.merchants"), check]
        settings = "--master local[1] --conf spark.ui.enabled=false --conf spark.sql.shuffle.partitions=1"
        env = {
            "PYTHONPATH": f"{guide.folder}/site:{install('newest')}",
            "PYSPARK_PYTHON": sys.executable,
            "PYSPARK_SUBMIT_ARGS": f"{settings} pyspark-shell",
            "SPARK_LOCAL_IP": "127.0.0.1",
            "JAVA_TOOL_OPTIONS": SHORT_LIVED_JAVA,
        }
        run(sys.executable, "-c", "\n".join(script), cwd=guide.folder, env=env)
        assert column(guide.folder / "table", "spend_24h") == [3]
