"""Spark with a counting proxy before the S3 server, and comparisons of its training sets with those of one machine."""

import collections
import functools
import importlib
import os
from unittest import mock

import pyarrow.parquet as pq
from proxy import S3Proxy

from basket_history import BasketHistory
from mock_http import serve
from python_package import import_package
from servers import PROGRAM
from spark_cluster import start_spark

# The program of the executors. It logs its step. If the file FAULT-STEP exists, one run removes it and has that fault.
WRAPPER = """#!/bin/bash
[[ $* =~ --step=([a-z]+) ]] && step=${BASH_REMATCH[1]} && echo "$step" >> "$0.steps"
is_due() { [ -e "$0.$1-$step" ] && rm "$0.$1-$step" 2> /dev/null; }
is_due program && kill -9 $$
if is_due executor; then
  pid=$$
  until grep -qa CoarseGrainedExecutorBackend "/proc/$pid/cmdline"; do
    pid=$(sed -n 's/^PPid:\\s*//p' "/proc/$pid/status")
    [ "$pid" -gt 1 ] || exit 1
  done
  (sleep 0.01; kill -9 "$pid") &
  PROGRAM "$@"
  wait
  exit 1
fi
exec PROGRAM "$@"
"""
COUNTS = "rows results records late dead_lettered tombstones unmatched routed applied duplicate views spine_times"


class SparkLab:
    def __init__(self, servers):
        self.servers = servers
        self.package = import_package()
        self.s3 = servers.s3()
        self.proxy = S3Proxy(self.s3.address)
        # The bytes that were read, by object.
        self.sent = collections.Counter()
        os.environ["AWS_ENDPOINT_URL"] = serve(servers, self.forward)
        self.program = servers.write("featuregrid", WRAPPER.replace("PROGRAM", PROGRAM))
        self.program.chmod(0o755)
        self.session = start_spark(servers, program=self.program)
        self.training_set = functools.partial(importlib.import_module("featuregrid.spark").training_set, self.session)

    def forward(self, request, body):
        status, headers, content = self.proxy.forward(request, body)
        self.sent[request.path.split("?")[0].replace("%3D", "=")] += len(content) * (request.command == "GET")
        return status, {name: value for name, value in headers.items() if name.lower() != "content-length"}, content

    @functools.cached_property
    def kafka(self):
        return self.servers.kafka()

    def history(self, events, rows):
        return BasketHistory(self.servers, self.kafka, self.s3, events, rows)

    def reads(self, history, source="baskets"):
        """How often the bytes of each file of the history and the import were read since the last `forget`."""
        files = history.files.glob(f"*/source={source}/*/[0-9]*")
        return [self.sent[f"/{file.relative_to(self.s3.files.parent)}"] / file.stat().st_size for file in files]

    def steps(self):
        """How often the executors have run each step since the last `forget`."""
        return collections.Counter(self.program.with_suffix(".steps").read_text().split())

    def forget(self):
        self.sent.clear()
        self.program.with_suffix(".steps").write_text("")

    def plant(self, victim, step):
        """Returns a file that exists until the `victim`, `executor` or `program`, is killed in this step."""
        (file := self.program.with_suffix(f".{victim}-{step}")).touch()
        return file

    def file(self, table):
        pq.write_table(table, path := self.servers.path("table.parquet"))
        return path

    def frame(self, table):
        return self.session.read.parquet(str(self.file(table)))

    def on_one_machine(self, definitions, events, spine, **options):
        """The table and the report of `featuregrid training-set`, with the column names of the package."""
        self.forget()
        with mock.patch.object(self.package.training, "log") as log:
            table = self.package.training_set(definitions, events, spine, **options)
        return table, log.info.call_args.args[1]

    def on_spark(self, definitions, events, spine, **options):
        """The table in order of its column `row`, and the report."""
        self.forget()
        reports = []
        table = self.training_set(definitions, events, self.frame(spine), on_report=reports.append, **options)
        table.write.parquet(str(path := self.servers.path("trained")))
        table.unpersist()
        return pq.read_table(path).sort_by("row"), *reports


def assert_same(found, expected, counts=COUNTS):
    """Both are a table and its report."""
    (table, report), (wanted, wanted_report) = found, expected
    assert table.column_names == wanted.column_names and len(table) == len(wanted), table.schema
    differing = {
        name: sum(one != other for one, other in zip(table[name].to_pylist(), wanted[name].to_pylist(), strict=True))
        for name in table.column_names
        if not table[name].equals(wanted[name])
    }
    assert not any(differing.values()), differing
    for name in counts.split():
        assert report[name] == wanted_report[name], (name, report[name], wanted_report[name])
