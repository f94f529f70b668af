"""Starts Kafka, an S3 server, Redis and nodes on loopback, for the scenarios, the benchmarks and the peers."""

import contextlib
import itertools
import json
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path
from typing import TYPE_CHECKING
from unittest import mock

if TYPE_CHECKING:
    from slow_s3 import SlowS3

ROOT = Path(__file__).resolve().parents[3]
PROGRAM = os.environ.get("FEATUREGRID_PROGRAM", str(ROOT / "target/debug/featuregrid"))
# tests/bench lets the nodes of another commit serve the same clients.
NODE_PROGRAM = os.environ.get("NODE_PROGRAM", PROGRAM)
# The earlier releases that run in the tests. What all releases have stored is in tests/data/golden.
LAST_RELEASE = "ff822d52"
RELEASE_0_2 = "51a6da3b"
FRAUD = ROOT / "simulations/src/workload/w1.yaml"
PUSH = ROOT / "tests/data/definitions/push.yaml"
# Waits end with their condition. These limits only end hangs.
PATIENCE_SECONDS = 300
WAIT = ["--wait", f"{PATIENCE_SECONDS}s"]
READ_DEADLINE_SECONDS = 30
DEADLINE = ["--deadline", f"{READ_DEADLINE_SECONDS}s"]

os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
# Runs side by side begin at different ports.
_ports = itertools.count(os.getpid() * 997)
# A port is unbound until its node starts, and during a restart. So the newest ports are claimed from other runs.
_claims = []
CLAIMS_MAX = 100


def _claim(port):
    with socket.socket(socket.AF_UNIX) as claim:
        claim.bind(f"\0featuregrid-tests-{port}")
        _claims.append(claim.detach())
    if len(_claims) > CLAIMS_MAX:
        os.close(_claims.pop(0))


def free_address(host="127.0.0.1"):
    """An unused address, below the ports of the brokers and those that the kernel assigns to connections."""
    while True:
        port = 10_000 + next(_ports) % 10_000
        with contextlib.suppress(OSError), socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
            tcp.bind(("127.0.0.1", port))
            udp.bind(("127.0.0.1", port))
            _claim(port)
            return f"{host}:{port}"


def run(*command, check=True, env=None, **options):
    words = list(map(str, command))
    done = subprocess.run(words, capture_output=True, text=True, env=os.environ | (env or {}), **options)
    if check and done.returncode:
        raise AssertionError(
            f"{' '.join(words)[:300]}: exit {done.returncode}: {done.stdout[-2000:]}{done.stderr[-2000:]}"
        )
    return done


def featuregrid(*arguments, program=PROGRAM, **options):
    reads = arguments[0] in ("get", "demo", "load") or arguments[:2] == ("selftest", "tls")
    return run(program, *arguments, *(DEADLINE if reads and program == PROGRAM else []), **options)


def json_lines(text):
    return [json.loads(line) for line in text.splitlines() if line.startswith("{")]


def result_of(*arguments, **options):
    """The report of a command of the program."""
    return json_lines(featuregrid(*arguments, "--report", "json", **options).stdout)[-1]


def peer(*arguments, **options):
    """The JSON lines that a program of tests/servers/peers prints."""
    return json_lines(run(ROOT / "tests/servers/peers/run", *arguments, **options).stdout)


def until(what, condition, seconds=PATIENCE_SECONDS):
    """Returns the first true result of `condition`."""
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < deadline, f"not within {seconds} s: {what}"
        time.sleep(0.2)
    return result


def http_get(url, headers=None):
    """Status and body; status 0 if nothing answers."""
    request = urllib.request.Request(url, headers=headers or {})
    try:
        with urllib.request.urlopen(request, timeout=READ_DEADLINE_SECONDS) as reply:
            return reply.status, reply.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except OSError as error:
        return 0, str(error)


class Service:
    """A server that a script such as tests/servers/kafka/broker controls. Call it with a verb of the script: `kafka("kill")`."""

    def __init__(self, script, folder, env):
        self.script = ROOT / script
        self.folder = folder
        self.env = {"UNTIL_PID": str(os.getpid())} | env
        self.address = self("start").split()[-1]

    def __call__(self, verb, *arguments):
        return run(self.script, verb, self.folder, *arguments, env=self.env).stdout


class Redis:
    """A Redis server. Call it with the words of a command: `redis("GET", "u1")`."""

    def __init__(self, servers, flags, program):
        self.address = free_address()
        self.port = self.address.split(":")[1]
        command = [program, "--bind", "127.0.0.1", "--port", self.port, "--save", "", *flags]
        servers.spawn(*command, cwd=servers.folder, stdout=subprocess.DEVNULL)
        until("Redis answers", lambda: self("PING"))

    def __call__(self, *words):
        return run("redis-cli", "-p", self.port, *words, check=False, errors="replace").stdout.strip()


class Node:
    """`featuregrid serve`. Change `flags`, `env` or `program` before it is started again.

    With `machine`, it runs in that network namespace of tests/servers/net. With `level`, a cluster that it founds
    begins at that format level, as if an earlier release had founded it.
    """

    def __init__(self, folder, flags, env=None, program=NODE_PROGRAM, machine=None, level=None, host=None):
        self.data = folder
        self.log_file = folder.with_suffix(".log")
        self.flags = list(flags)
        self.env = (env or {}) | ({"FEATUREGRID_FIRST_LEVEL": str(level)} if level else {})
        self.program = program
        self.prefix = [ROOT / "tests/servers/net", "run", machine] if machine else []
        self.address, self.feast, self.monitoring = (free_address(host or host_of(machine)) for _ in range(3))
        self.start()

    def start(self):
        ports = ["--listen", self.address, "--feast", self.feast, "--metrics", self.monitoring]
        command = [*self.prefix, self.program, "serve", "--data", self.data, *ports, *self.flags]
        # Nodes would compete for the default port of the console. A variable that is None in `env` is not set.
        env = {"FEATUREGRID_CONSOLE__LISTEN": "off" if self.program == PROGRAM else None} | os.environ | self.env
        if self.program != PROGRAM:
            # Earlier releases refuse an unknown setting.
            env.pop("FEATUREGRID_BACKFILL__REPAIRS_PER_DAY", None)
        env = {name: value for name, value in env.items() if value is not None}
        with open(self.log_file, "a") as log:
            self.process = subprocess.Popen(list(map(str, command)), stdout=log, stderr=log, env=env)
        return self

    def ready(self):
        def is_ready():
            assert self.is_alive(), f"the node has ended: {self.log()[-2000:]}"
            return self.http("/readyz")[0] == 200

        until("the node is ready", is_ready)
        return self

    def is_alive(self):
        return self.process.poll() is None

    def is_frozen(self):
        return self.is_alive() and ") T " in Path(f"/proc/{self.process.pid}/stat").read_text()

    def cpu_seconds(self):
        ticks = Path(f"/proc/{self.process.pid}/stat").read_text().rsplit(")", 1)[1].split()[11:13]
        return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")

    def http(self, path, headers=None, address=None):
        return http_get(f"http://{address or self.monitoring}{path}", headers)

    def metric(self, name):
        """The sum of all its series."""
        return sum(map(float, re.findall(rf"^{name}(?:{{.*}})? (\S+)", self.http("/metrics")[1], re.MULTILINE)))

    def command(self, *arguments, **options):
        return featuregrid(*arguments, "--address", self.address, **options)

    def json(self, *arguments, **options):
        return json_lines(self.command(*arguments, "-o", "json", **options).stdout)

    def status(self):
        """Also of a node that is unhealthy, or does not listen yet."""
        assert self.is_alive(), f"the node has ended: {self.log()[-2000:]}"
        return (self.json("status", check=False) or [{"partitions": [], "obstacles": []}])[0]

    def total(self, counter):
        return sum(partition[counter] for partition in self.status()["partitions"])

    def digest(self):
        """Waits until the node has applied all that its log holds."""
        return self.json("state", "digest", *WAIT)[-1]["sha256"]

    def online_features(self, features, entities, **json_options):
        """Reads at Feast's port. Returns the values of each feature."""
        body = json.dumps({"features": features, "entities": entities}).encode()
        request = urllib.request.Request(
            f"http://{self.feast}/get-online-features", body, {"Content-Type": "application/json"}
        )
        with urllib.request.urlopen(request, timeout=READ_DEADLINE_SECONDS) as reply:
            return [column["values"] for column in json.load(reply, **json_options)["results"][len(entities) :]]

    def log(self):
        return self.log_file.read_text()

    def barriers(self):
        """How often the node has paused its readers for a change of definitions or of the format level."""
        return self.log().count("log readers are paused")

    def await_barrier(self, command, before=0):
        """Returns in the middle of the change that the running command has asked for, or else at its end."""
        while command.poll() is None and self.barriers() == before:
            time.sleep(0.002)

    def freeze(self):
        self.process.send_signal(signal.SIGSTOP)
        until("the node is frozen", self.is_frozen)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)

    def stop(self):
        self.process.terminate()
        return self.process.wait()

    def kill(self):
        self.process.kill()
        self.process.wait()


def host_of(machine):
    return f"10.77.{machine}.2" if machine else "127.0.0.1"


class Servers(contextlib.ExitStack):
    """A temporary folder and the servers that run in it, until the `with` block ends."""

    def __init__(self):
        super().__init__()
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.enter_context(mock.patch.dict(os.environ))
        self.numbers = itertools.count(1)
        self.nodes = []

    def path(self, name):
        """A new path in the folder."""
        return self.folder / f"{next(self.numbers)}-{name}"

    def write(self, name, text):
        path = self.path(name)
        path.write_text(text)
        return path

    def write_lines(self, name, objects):
        return self.write(name, "".join(json.dumps(it) + "\n" for it in objects))

    def certificate(self):
        """The files of a key and its self-signed certificate for 127.0.0.1."""
        key, certificate = self.path("key.pem"), self.path("certificate.pem")
        extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:FALSE"]
        files = ["-keyout", key, "-out", certificate]
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=test", *extensions, *files)
        return key, certificate

    def spawn(self, *command, **options):
        """A process in the background."""
        process = self.enter_context(subprocess.Popen(list(map(str, command)), text=True, **options))
        self.callback(process.kill)
        return process

    def service(self, script, stop="stop", **env):
        service = Service(script, self.path(Path(script).parent.name), env)
        self.callback(run, service.script, stop, service.folder, check=False)
        return service

    def kafka(self, **env):
        # The optimizing compiler would take half of the CPU time of a start.
        return self.service(
            "tests/servers/kafka/broker", "kill", **{"JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1"} | env
        )

    def s3(self, **env):
        """Also exports the endpoint and credentials to all later commands. `url` is the bucket, `files` its objects."""
        service = self.service("tests/servers/s3/server", **env)
        variables = run("bash", "-c", '. "$0" && env', service.folder / "environment").stdout.splitlines()
        os.environ.update(line.split("=", 1) for line in variables if line.startswith(("AWS_", "BUCKET=")))
        service.url = f"s3://{os.environ['BUCKET']}"
        service.files = service.folder / "data" / os.environ["BUCKET"]
        return service

    def slow_s3(self, in_memory: bool = False, read_ms: int = 30, write_ms: int = 60) -> "SlowS3":
        """Like `s3`, but behind a proxy that delays and logs requests. A bucket in memory takes far less CPU time."""
        # The peers import this module without tests/servers/s3 on their path.
        from slow_proxy.upstream import ACCESS_KEY, REGION, SECRET_KEY

        from slow_s3 import SlowS3

        server = None if in_memory else self.s3()
        log = self.path("requests.jsonl")
        command = [sys.executable, "-B", "-m", "slow_proxy", free_address().split(":")[1], "--log", log]
        if server:
            command += ["--server", server.address.rsplit(":", 1)[1]]
        process = self.spawn(*command, cwd=ROOT / "tests/servers/s3", stdout=subprocess.PIPE)

        proxy = SlowS3(process.stdout.readline().strip(), log, server)
        proxy.set_latency(read_ms, write_ms)
        os.environ.update(AWS_ENDPOINT_URL=proxy.address, AWS_REGION=REGION)
        os.environ.update(AWS_ACCESS_KEY_ID=ACCESS_KEY, AWS_SECRET_ACCESS_KEY=SECRET_KEY)
        return proxy

    def redis(self, *flags, program="redis-server"):
        return Redis(self, flags, program)

    def node(self, *flags, prepare=lambda _: None, **options):
        """`prepare` gets the path of the data folder, which does not exist yet."""
        prepare(data := self.path("node"))
        node = Node(data, flags, **options)
        self.callback(node.kill)
        self.nodes.append(node)
        return node
