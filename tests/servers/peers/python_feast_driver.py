"""Reads through Feast with the plugin, for tests/scenarios/parity. It answers each line of JSON with another."""

import contextlib
import json
import logging.handlers
import sys

import featuregrid as fg
from featuregrid.feast import objects
from python_feast_repository import PATIENCE, online_store, repository

from servers import Servers


def connect(servers, address):
    with fg.Client(address, timeout=PATIENCE) as grid:
        return repository(servers, objects(grid).values(), online_store=online_store(address))


def main(_):
    output = sys.stdout
    logged = logging.handlers.BufferingHandler(capacity=sys.maxsize)
    logging.getLogger("featuregrid").addHandler(logged)
    # Feast prints its progress.
    with Servers() as servers, contextlib.redirect_stdout(sys.stderr):
        for command in map(json.loads, sys.stdin):
            answer = {}
            if command["do"] == "connect":
                logged.flush()
                store = connect(servers, command["addresses"][0])
                answer["warnings"] = [record.getMessage() for record in logged.buffer]
            else:
                service = store.get_feature_service(command["service"], allow_cache=True)
                reply = store.get_online_features(service, command["entities"], full_feature_names=True)
                answer["values"] = reply.to_dict()
            print(json.dumps(answer), file=output, flush=True)
    return {}
