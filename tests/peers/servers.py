"""Starts Kafka, an S3 server and nodes on loopback, for the scenarios in tests/contracts, tests/input and the peer `python`."""

import contextlib
import json
import os
import socket
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PROGRAM = os.environ.get("FEATUREGRID_PROGRAM", str(ROOT / "target/debug/featuregrid"))
os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
_assigned = set()


def free_address():
    """An unused address on loopback, never the same one twice."""
    while True:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            port = listener.getsockname()[1]
        if port not in _assigned:
            _assigned.add(port)
            return f"127.0.0.1:{port}"


def run(*command, check=True, env=None, **options):
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, env=os.environ | (env or {}), **options)
    assert not check or done.returncode == 0, f"{' '.join(done.args)[:300]}: exit {done.returncode}: {done.stderr[-2000:]}"
    return done


def featuregrid(*arguments, program=PROGRAM, **options):
    return run(program, *arguments, **options)


def released():
    """The program of release 0.1.0."""
    return run(ROOT / "tests/released", "02b0c23").stdout.split()[-1]


def json_lines(text):
    return [json.loads(line) for line in text.splitlines() if line.startswith("{")]


def until(what, condition, seconds=120):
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
        with urllib.request.urlopen(request, timeout=10) as reply:
            return reply.status, reply.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except OSError as error:
        return 0, str(error)


class Service:
    """A server that a script such as tests/kafka/broker controls. Call it with a verb of that script: `kafka("kill")`."""

    def __init__(self, script, folder, env):
        self.script = ROOT / script
        self.folder = folder
        self.env = {"UNTIL_PID": str(os.getpid())} | env
        self.address = self("start").split()[-1]

    def __call__(self, verb):
        return run(self.script, verb, self.folder, env=self.env).stdout


class Node:
    """`featuregrid serve`. Change `flags`, `env` or `program` before it is started again."""

    def __init__(self, folder, flags, env, program):
        self.data = folder
        self.log_file = folder.with_suffix(".log")
        self.flags = list(flags)
        self.env = env or {}
        self.program = program
        self.address = free_address()
        self.feast = free_address()
        self.monitoring = free_address()
        self.start()

    def start(self):
        ports = ["--listen", self.address, "--feast", self.feast, "--metrics", self.monitoring]
        command = [self.program, "serve", "--data", self.data, *ports, *self.flags]
        with open(self.log_file, "a") as log:
            self.process = subprocess.Popen(list(map(str, command)), stdout=log, stderr=log, env=os.environ | self.env)
        return self

    def ready(self):
        def is_ready():
            assert self.process.poll() is None, f"the node has ended: {self.log()[-2000:]}"
            return self.http("/readyz")[0] == 200

        until("the node is ready", is_ready)
        return self

    def http(self, path, headers=None, address=None):
        return http_get(f"http://{address or self.monitoring}{path}", headers)

    def command(self, *arguments, **options):
        return featuregrid(*arguments, "--address", self.address, **options)

    def json(self, *arguments, **options):
        return json_lines(self.command(*arguments, "-o", "json", **options).stdout)

    def log(self):
        return self.log_file.read_text()

    def stop(self):
        self.process.terminate()
        return self.process.wait()

    def kill(self):
        self.process.kill()
        self.process.wait()


class Servers(contextlib.ExitStack):
    """A temporary folder and the servers that run in it, until the `with` block ends."""

    def __init__(self):
        super().__init__()
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.count = 0

    def path(self, name):
        """A new path in the folder."""
        self.count += 1
        return self.folder / f"{self.count}-{name}"

    def write(self, name, text):
        path = self.path(name)
        path.write_text(text)
        return path

    def certificate(self):
        """The files of a key and its self-signed certificate for 127.0.0.1."""
        key, certificate = self.path("key.pem"), self.path("certificate.pem")
        extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:FALSE"]
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=test", *extensions, "-keyout", key, "-out", certificate)
        return key, certificate

    def service(self, script, **env):
        service = Service(script, self.path(Path(script).parent.name), env)
        self.callback(service, "stop")
        return service

    def kafka(self, **env):
        return self.service("tests/kafka/broker", **env)

    def s3(self):
        """Also exports the endpoint and credentials to all later commands. `url` is the bucket."""
        service = self.service("tests/s3/server")
        variables = run("bash", "-c", '. "$0" && env', service.folder / "environment").stdout.splitlines()
        os.environ.update(line.split("=", 1) for line in variables if line.startswith(("AWS_", "BUCKET=")))
        service.url = f"s3://{os.environ['BUCKET']}"
        return service

    def node(self, *flags, env=None, program=PROGRAM):
        node = Node(self.path("node"), flags, env, program)
        self.callback(node.kill)
        return node

    def cluster(self, *flags, size=3, **options):
        """Nodes that are ready and know each other. The flags must name definitions, brokers and store."""
        seeds = [free_address() for _ in range(size)]
        nodes = [self.node(*flags, "--name", f"node-{n}", "--insecure", "--gossip", seed, "--seeds", ",".join(seeds), **options) for n, seed in enumerate(seeds)]
        for node in nodes:
            node.ready()
        nodes[0].command("members", "--wait-for", size, "--wait", "120s")
        return nodes
