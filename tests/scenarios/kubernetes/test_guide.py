"""The commands of the guide. The image has the program under test, and IMPORT replaces the registry."""

import json
import os

import yaml

from access_rules import tls_variables
from guide_reader import GuideReader
from kubernetes_release import IMAGE, NODES, TIMEOUT, Release, await_rollout, build_image, kubectl, pods
from lifetime_sum import prepare, served
from servers import PROGRAM, PUSH, ROOT, featuregrid, free_address, run, until

GUIDE = "docs/operate/kubernetes.md".removeprefix("docs/")
REGISTRY = IMAGE.rsplit("/", 1)[0]
IMPORT = os.environ.get("IMPORT", "true")


def assert_serves(grid):
    await_rollout()
    until("the sum is served", lambda: served() == (108, []))
    grid.assert_answers()


def values():
    return json.loads(run("helm", "get", "values", "grid", "--output=json").stdout)


def install(reader, grid):
    archive = grid.servers.path("image.tar")
    reader.replacements |= {
        " && buildah push": f" {PROGRAM} && buildah push",
        "kind load image-archive ARCHIVE": f"{IMPORT} {archive}",
        "kafka:9092": grid.kafka.address,
        "s3://BUCKET/PREFIX": f"{grid.s3.url}/guide",
    }
    version = featuregrid("--version").stdout.split()[1]
    reader.run("chart/image/build", f"docker-archive:{archive}:{REGISTRY}/featuregrid:{version}")
    reader.run("kind load")

    reader.write("definitions.yaml", PUSH.read_text())
    grid.uninstall_at_end("trial")
    reader.run("helm install trial", TIMEOUT)
    run("helm", "test", "trial", TIMEOUT)
    assert len(pods("trial")) == 1

    reader.write("definitions.yaml", grid.definitions.read_text())
    further = [it for it in grid.values if not it.startswith(("image.", "config.kafka.brokers", "config.store.url"))]
    grid.uninstall_at_end("grid")
    reader.run("helm install grid", f"--set {','.join(further)} {TIMEOUT}")
    reader.run("helm test grid", TIMEOUT)


def divide_definitions(reader, grid):
    production = values()
    sources = yaml.safe_load(production.pop("definitions"))
    views = sources.pop("feature_views")
    views["spend"]["description"] = "for ${ENV}"
    reader.write("production.yaml", yaml.safe_dump(production))
    reader.write("sources.yaml", yaml.safe_dump(sources, sort_keys=False))
    reader.write("activity.yaml", yaml.safe_dump({"variables": ["ENV"], "feature_views": views}))
    reader.run("definitionFiles", TIMEOUT)
    await_rollout()
    assert "for production" in kubectl("exec", "grid-featuregrid-0", "--", "/bin/featuregrid", "definitions")


def upgrade(reader, grid):
    build_image(f"{REGISTRY}/featuregrid:next")
    reader.run("image.tag=TAG", TIMEOUT)
    assert {pod["spec"]["containers"][0]["image"] for pod in pods()} == {f"{REGISTRY}/featuregrid:next"}
    assert "level" in reader.run("/bin/featuregrid upgrade")


def open_console(reader, grid):
    address = free_address()
    reader.replacements["7480"] = f"{address.split(':')[1]}:7480"
    reader.spawn(reader.take("port-forward"), f"http://{address}/").kill()


def turn_tls_on(reader, grid):
    files = grid.certificates()
    reader.write("changes.yaml", "secrets: { tls: certificates }")
    for part in ("changes.yaml", "--replicas 0", "kubectl wait", "--replicas 3"):
        reader.run(part)
    os.environ.update(tls_variables(*files))


def open_console_with_tls(reader, grid):
    log = grid.servers.write("console.log", "")
    grid.servers.spawn("bash", "-c", f"exec {reader.take('featuregrid console')} < /dev/null > {log} 2>&1")
    # kubectl stops forwarding when a connection is refused.
    until("the console listens", lambda: "127.0.0.1:7480" in log.read_text())
    open_console(reader, grid)


def change(reader, value):
    return reader.shell(f"helm upgrade grid ./chart --reuse-values --set {value} {TIMEOUT}")


def add_node(reader, grid):
    """Helm still manages the number of nodes after the restart."""
    change(reader, "replicas=4")
    until("there are four pods", lambda: len(pods()) == 4)


def return_to_earlier_values(reader, grid):
    change(reader, "autoscaling.enabled=true")
    earlier = values()
    revision = json.loads(run("helm", "status", "grid", "--output=json").stdout)["version"]
    reader.replacements["--revision 4"] = f"--revision {revision}"
    # As the autoscaler would, to a number that no value names.
    kubectl("scale", NODES, "--replicas", 5)
    change(reader, "variables.ENV=mistake")
    reader.run("helm get values", TIMEOUT)
    assert values() == earlier and kubectl("get", NODES, "--output=jsonpath={.spec.replicas}") == "5"


def test_sum_is_served_after_each_step_of_the_guide(servers):
    grid = Release(servers, prepare, install=False)
    with GuideReader(servers, GUIDE, {"REGISTRY": REGISTRY, "TAG": "next"}) as reader:
        (reader.folder / "chart").symlink_to(ROOT / "chart")
        for step in (
            *(install, divide_definitions, upgrade, open_console),
            *(turn_tls_on, open_console_with_tls, add_node, return_to_earlier_values),
        ):
            step(reader, grid)
            assert_serves(grid)
