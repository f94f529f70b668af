"""The examples of the guides for operators run with a reader's own servers, and have the stated effects."""

import json
import re
import shutil
from types import SimpleNamespace

from access_rules import Authority
from guide_reader import GuideReader
from kafka_topics import Topic, payment
from python_package import environment
from servers import ROOT, free_address, json_lines, run, until


def test_kafka(servers):
    kafka = servers.kafka(SECURE="1")
    replacements = {
        "kafka:9093": (kafka.folder / "secure/address").read_text().strip(),
        "/etc/kafka": kafka.folder / "secure",
        "/run/secrets/kafka": servers.write("password", "grid-secret"),
        "...": "--config featuregrid.yaml --definitions definitions.yaml --data grid",
    }
    with GuideReader(servers, "operate/kafka.md", replacements) as guide:
        Topic(kafka, 4, name="payments").produce([payment("u1")] * 1207 + [payment("u1", 793, -600)], partition=3)
        guide.write("featuregrid.yaml", guide.yaml("Connect"))
        guide.env["FEATUREGRID_STORE__SNAPSHOT_INTERVAL"] = "1s"
        guide.run("export")
        guide.start(guide.take("serve"))
        guide.shell("featuregrid snapshot wait")
        assert "1207" in guide.run("dlq ls") and "793" in guide.run("dlq show")
        guide.run("dlq replay")
        guide.stop()
        kafka("kill")
        guide.start(guide.take("--outage-staleness"))
        assert re.search(r"spend_24h +1207 ", guide.run("--max-staleness"))
        assert guide.features()["spend_24h"] == 1207


def test_security(servers):
    replacements = {"...": "--definitions definitions.yaml --data grid", "2027-06-30": "2099-06-30"}
    with GuideReader(servers, "operate/security.md", replacements) as guide:
        authority = Authority(servers)
        files = [authority.file, *authority.issue("featuregrid"), *authority.issue("client")]
        for file, name in zip(files, ["ca.crt", "tls.key", "tls.crt", "client.key", "client.crt"], strict=True):
            shutil.copy(file, guide.folder / name)
        guide.replacements["5f1c..."] = re.search("[0-9a-f]{64}", guide.run("access token"))[0]
        guide.write("access.yaml", guide.yaml("Give a program access"))
        guide.run("access check")
        guide.start(guide.take("--access"))
        assert "token:scorer may read" in guide.run("whoami")
        guide.stop()

        del guide.env["FEATUREGRID_TOKEN"]
        guide.start(guide.take("serve"))
        guide.run("export")
        assert guide.features()["spend_1h"] == 0


def test_recovery(servers, kafka, s3, uv):
    first_folder = servers.path("data")
    replacements = {
        "/DATA": first_folder,
        " --data drill": "",
        "s3://BUCKET": s3.url,
        "s3://BACKUPS": f"{s3.url}/backups",
        "...": f"--definitions definitions.yaml --brokers {kafka.address} --data $(mktemp -d)",
        "aws ": f"{environment(servers, uv, 'awscli==1.45.11')}/aws --endpoint-url $AWS_ENDPOINT_URL ",
    }
    with GuideReader(servers, "operate/recovery.md", replacements) as guide:

        def recover(command):
            guide.start(command)
            until("the state is back", lambda: guide.features()["total"] == 47.49)
            guide.stop()

        Topic(kafka, name="payments")
        guide.add_feature()
        guide.start(f"featuregrid serve --definitions definitions.yaml --brokers {kafka.address} --data {first_folder}")
        guide.stop()
        guide.run("store copy file://")
        guide.start(serve := guide.filled("featuregrid serve ... --store s3://BUCKET/PREFIX --snapshot-interval 1s"))
        guide.push_payments()
        guide.run("snapshot wait")
        assert "payments" in guide.run("status")
        guide.stop()
        guide.run("store copy s3://BUCKET/PREFIX")
        guide.run("store copy s3://BACKUPS/even")
        recover(guide.take("--drill"))

        listed = guide.run("snapshot ls")
        parts = [it for it in s3.files.glob("PREFIX/part/*/*/*") if it.name in listed]
        part = max(parts, key=lambda it: it.stat().st_size)
        guide.replacements |= {"92/8": "/".join(part.parts[-3:-1]), "442339a62ac729d0": part.name}
        part.unlink()
        guide.run("aws s3 cp")
        guide.run("snapshot verify")

        part.unlink()
        guide.run("aws s3 mv")
        recover(serve)
        recover(guide.take("--store s3://BACKUPS/even"))
        recover(guide.take("--store s3://BUCKET/new"))


def test_clusters(servers, s3):
    broker, folder = ROOT / "tests/servers/kafka/broker", servers.path("kafka")
    replacements = {"tests/servers/kafka/broker": broker, "/tmp/kafka": folder, "s3://BUCKET": s3.url}
    replacements |= {"--to 512": "--to 8", "2000/s": "100/s", "500/s": "20/s", "--for 60s": "--for 3s"}
    with GuideReader(servers, "operate/clusters.md", replacements) as guide:
        servers.callback(run, broker, "kill", folder, check=False)
        brokers = guide.run("broker start", "2> broker.log").split()[-1]
        Topic(SimpleNamespace(address=brokers), 4, name="payments")
        addresses = {f"node-{number}:{port}": free_address() for number in (1, 2, 3) for port in (7450, 7946)}
        guide.replacements |= addresses | {"BROKERS": brokers, "ADDRESS": brokers}
        guide.write("definitions.yaml", (ROOT / "docs/examples/fraud.yaml").read_text())
        guide.run("> gossip.key")
        guide.run("export")
        serve = guide.take("serve")
        nodes = []
        for name in ("node-1", "node-2", "node-3"):
            guide.address = addresses[f"{name}:7450"]
            guide.start(guide.filled(re.sub(r"node-1|0\.0\.0\.0|\./grid", name, serve)))
            nodes.append(guide.node)
        guide.run("--wait-for")
        assert {"node-1", "node-2", "node-3"} <= set(guide.run("members").split())
        report = json_lines(guide.run("load", "-o json"))[0]
        assert report["compared"] > 0 and report["failed"] == report["differing"] == 0

        def ranges(printed):
            return len(re.findall(r"^ *[0-9a-f]+/\d+ ", printed, re.MULTILINE))

        until("all ranges are placed", lambda: ranges(guide.shell("featuregrid ranges --misplaced")) == 0)
        assert [ranges(guide.run(it)) for it in ("ranges", "--misplaced")] == [4, 0]
        assert ranges(guide.run("--busy")) > 0
        guide.run("split")
        assert ranges(guide.run("ranges")) == 8

        for node in nodes:
            node.kill()
        guide.run("demo", "--topic demo --for 20s")


def test_chaos(servers, kafka, s3):
    """The topic `chaos` has all faults. Here, each run has one."""
    with GuideReader(servers, "operate/chaos.md", {"BROKERS": kafka.address, "s3://BUCKET": s3.url}) as guide:
        guide.write("sample.jsonl", "".join(f"{payment(f'u{it % 10}', it, it - 200)}\n" for it in range(200)))
        guide.write("node.yaml", "node: { shards: 1 }\n")
        guide.serve(f"--store file://{guide.folder}/store --history-every 1s")
        guide.shell("featuregrid push payments --events sample.jsonl")
        history = guide.folder / "store/history/source=payments"
        until("the history has a file", lambda: list(history.rglob("*.parquet")))
        guide.stop()
        history.rename(guide.folder / "history")

        small = "--faults restart --ranges 16 --reads 20/s"
        for example, flags in [("chaos", small), ("--nodes 5", small), ("--plan", ""), ("--brokers", small)]:
            result = json_lines(guide.run(example, f"{flags} -o json"))[0]
            assert result["verdict"] == "passed" and [it["fault"] for it in result["faults"]] == ["restart"]
        assert json.loads(guide.read("run/plan.json"))["nodes"] == 5 and guide.read("run/report.html")
