"""Sinks and models behind endpoints that throttle, load, fail, fall silent or stand behind a proxy."""

import collections
import json
import struct
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

import mock_http
from forms import sizes
from kafka_topics import Topic
from mock_registry import compile_protobuf
from one_view import SPEND, definitions, pay, sink, start_node
from relay import Relay
from servers import featuregrid, until

EVENT = {"trigger": "event", "fields": ["amount"], "features": ["v"]}
Request = collections.namedtuple("Request", "time headers body")
INFERENCE = """syntax = "proto3";
message Contents { repeated uint32 uint_contents = 4; }
message Tensor { string name = 1; string datatype = 2; repeated int64 shape = 3; Contents contents = 5; }
message Request { string model_name = 1; repeated Tensor inputs = 5; }
message Response { repeated Tensor outputs = 5; repeated bytes raw_output_contents = 6; }"""
RAW = {"FP16": "e", "INT8": "b", "INT16": "h", "UINT8": "B", "UINT16": "H", "UINT64": "Q", "BYTES": "I"}


class Web:
    """Each path has a function from its requests so far to an answer. Others answer 200."""

    def __init__(self, servers, tls=None, **paths):
        self.paths = paths
        self.requests = collections.defaultdict(list)
        self.url = mock_http.serve(servers, self.answer, tls)

    def answer(self, request, body):
        requests = self.requests[request.path[1:]]
        requests.append(Request(time.monotonic(), request.headers, json.loads(body)))
        return self.paths.get(request.path[1:], lambda _: (200, {}, b""))(requests)

    def bodies(self, path):
        return [it.body for it in self.requests[path]]


def posting(path, **http):
    return EVENT | {"http": {"connection": "web", "path": f"/{path}"} | http}


def serving(servers, web, sinks, *flags, features=SPEND, connections=None, **options):
    text = definitions(features, sinks=sinks, event_timestamp="at")
    return start_node(servers, text, *flags, connections={"web": {"url": web.url}} | (connections or {}), **options)


def predictions(requests):
    return 200, {}, json.dumps({"predictions": [it["amount"] for it in requests[-1].body["instances"]]}).encode()


def test_answers_that_mean_later_are_not_dead_letters(servers):
    def first(count, *answer):
        return lambda requests: answer if len(requests) <= count else (200, {}, b"")

    large = b" " * 1_100_000
    web = Web(
        servers,
        conflict=first(3, 409, {}, b""),
        throttled=first(1, 429, {"Retry-After": "3"}, b""),
        closed=first(99, 503, {"Retry-After": "Fri, 01 Jan 2100 00:00:00 GMT"}, b""),
        large_error=first(2, 503, {}, large),
        large_success=first(1, 200, {}, large),
        model=lambda requests: (404, {}, b"") if len(requests) <= 3 else predictions(requests),
    )
    sinks = {name: posting(name, timeout="60s") for name in web.paths if name != "model"}
    model = {"connection": "web", "path": "/model", "inputs": ["amount"], "retry_for": "1h", "timeout": "60s"}
    node = serving(servers, web, sinks | {"scores": posting("scores", timeout="60s") | {"model": model}}).ready()
    pay(node)
    for name in [*sinks.keys() - {"closed"}, "scores"]:
        counts = until(f"{name} has an outcome", lambda name=name: (it := sink(node, name))["sent"] + it["dead"] and it)
        assert (counts["sent"], counts["dead"]) == (1, 0), counts
    first_try, second_try = web.requests["throttled"]
    assert second_try.time - first_try.time >= 3 and first_try.headers["user-agent"].startswith("featuregrid/")
    assert len(web.requests["large_success"]) == 1
    until("the pause is shown", lambda: "Retry-After" in sink(node, "closed")["last_error"])
    assert len(web.requests["closed"]) == 1


def test_headers_and_body_shape_the_request_and_secrets_stay_hidden(servers):
    web = Web(servers)
    body = {
        "text": '"High spend by " + event.user',
        "details": {
            "spend": "spend",
            "before": "previous.spend",
            "half": "spend / 2",
            "nothing": "spend / 0",
            "none": None,
        },
        "tags": ['"fraud"', "event.amount > 5", "amounts"],
    }
    sinks = {
        "alerts": posting("alerts", headers={"X-Team": "fraud"}, body=body),
        "batched": posting("batched", batch=10, body={"n": "spend"}),
    }
    connections = {"web": {"url": web.url, "headers": "X-Api-Key=hidden=key\n"}}
    features = SPEND | {"amounts": {"last_n": "amount", "n": 2, "window": "1h"}}
    node = serving(servers, web, sinks, features=features, connections=connections).ready()
    pay(node, "u1", 7)
    until("both have sent", lambda: web.requests["alerts"] and web.requests["batched"])
    request = web.requests["alerts"][0]
    assert (request.headers["x-team"], request.headers["x-api-key"]) == ("fraud", "hidden=key")
    assert request.body["details"].pop("before") in (None, 0)
    assert request.body == {
        "text": "High spend by u1",
        "details": {"spend": 7, "half": 3.5, "nothing": None, "none": None},
        "tags": ["fraud", True, [7]],
    }
    assert web.bodies("batched")[0] == [{"n": 7}]
    assert "hidden" not in node.log() + featuregrid("config", "show", "--config", node.flags[3]).stdout
    for http, cause in [({"headers": {"Host": "a"}}, "sets this header itself"), ({"body": {"a": "spent"}}, "spend")]:
        text = definitions(sinks={"alerts": posting("alerts", **http)})
        assert cause in featuregrid("validate", servers.write("wrong.yaml", text), check=False).stderr


def test_record_that_makes_the_model_fail_is_the_only_dead_letter(servers, kafka):
    def model(requests):
        return (500, {}, b"") if {"amount": 13} in requests[-1].body["instances"] else predictions(requests)

    web = Web(servers, model=model)
    model = {"connection": "web", "path": "/model", "inputs": ["amount"], "retry_for": "10s", "timeout": "60s"}
    topic = Topic(kafka, name="s")
    node = serving(
        servers, web, {"scores": posting("scores", batch=100) | {"model": model}}, "--brokers", kafka.address
    ).ready()
    topic.produce(json.dumps({"user": "u1", "amount": amount, "at": int(time.time())}) for amount in range(50))
    counts = until("each record has an outcome", lambda: (it := sink(node, "scores"))["sent"] + it["dead"] == 50 and it)
    assert counts["dead"] == 1 and any(
        len(it["instances"]) > 1 and {"amount": 13} in it["instances"] for it in web.bodies("model")
    )
    assert {it["prediction"] for batch in web.bodies("scores") for it in batch} == set(range(50)) - {13}


@pytest.fixture
def grpc_model(servers):
    """The address of a model that predicts 3. Its name is the type of its output."""
    kind = compile_protobuf(servers, INFERENCE)

    def infer(request, _):
        rows, name = request.inputs[0].shape[0], request.model_name
        if name in RAW:
            return kind("Response")(
                outputs=[{"name": "y", "datatype": name}], raw_output_contents=[struct.pack(f"<{RAW[name]}", 3) * rows]
            )
        return kind("Response")(outputs=[{"name": "y", "datatype": name, "contents": {"uint_contents": [3] * rows}}])

    method = grpc.unary_unary_rpc_method_handler(infer, kind("Request").FromString, kind("Response").SerializeToString)
    server = grpc.server(
        ThreadPoolExecutor(2),
        [grpc.method_handlers_generic_handler("inference.GRPCInferenceService", {"ModelInfer": method})],
    )
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    servers.callback(server.stop, 0)
    return f"127.0.0.1:{port}"


def scoring(path, name):
    return posting(path) | {"model": {"connection": "model", "protocol": "oip_grpc", "name": name, "retry_for": "1h"}}


def test_grpc_model_may_answer_with_any_type_of_number(servers, grpc_model):
    web = Web(servers)
    sinks = {name.lower(): scoring(name, name) for name in [*RAW, "UINT32"]}
    node = serving(servers, web, sinks, connections={"model": {"url": f"http://{grpc_model}"}}).ready()
    pay(node)
    until("the type of a text is named", lambda: "has the type BYTES" in sink(node, "bytes")["last_error"])
    for name in sinks.keys() - {"bytes"}:
        assert until(f"{name} has sent", lambda name=name: web.bodies(name.upper()))[0]["prediction"] == 3


def test_silent_connection_to_a_grpc_model_is_replaced(servers, grpc_model):
    web, relay = Web(servers), Relay(servers, grpc_model)
    node = serving(
        servers, web, {"scores": scoring("scores", "UINT32")}, connections={"model": {"url": f"http://{relay.address}"}}
    ).ready()
    pay(node)
    until("the first record is sent", lambda: sink(node, "scores")["sent"] == 1)
    relay.silent.update(relay.connections)
    pay(node)
    until("the second record is sent", lambda: sink(node, "scores")["sent"] == 2, 120)


def test_http_tls_and_grpc_pass_through_a_proxy(servers, grpc_model):
    tls = servers.certificate()
    plain, secure, proxy = Web(servers), Web(servers, tls), Relay(servers)
    urls = {"web": plain.url, "secure": secure.url, "model": f"http://{grpc_model}"}
    connections = {name: {"url": url, "proxy": f"http://ann:secret@{proxy.address}"} for name, url in urls.items()}
    connections["secure"]["ca"] = str(tls[1])
    sinks = {"scores": scoring("scores", "UINT32"), "alerts": posting("alerts", connection="secure")}
    node = serving(servers, plain, sinks, connections=connections).ready()
    pay(node)
    until("both have sent", lambda: plain.requests["scores"] and secure.requests["alerts"])
    targets = {f"POST {plain.url}/scores", f"CONNECT {secure.url.removeprefix('https://')}", f"CONNECT {grpc_model}"}
    assert {head.split(" HTTP/")[0] for head in proxy.heads} == targets
    assert all("Basic YW5uOnNlY3JldA==" in head for head in proxy.heads)
    assert "proxy-authorization" not in secure.requests["alerts"][0].headers and "secret" not in node.log()


def test_event_that_arrives_while_the_claims_are_held_back_is_sent(servers, kafka, s3):
    claiming, released = threading.Event(), threading.Event()

    def hold_claims(request):
        if request.startswith(b"PUT") and b"/manifest/" in request.split(b"\r\n")[0]:
            claiming.set()
            released.wait()

    servers.callback(released.set)
    web, topic, store = (
        Web(servers),
        Topic(kafka, name="s"),
        Relay(servers, s3.address.removeprefix("http://"), hold_claims),
    )
    flags = ["--brokers", kafka.address, "--store", s3.url]
    serving(servers, web, {"alerts": posting("alerts")}, *flags, env={"AWS_ENDPOINT_URL": f"http://{store.address}"})
    assert claiming.wait(300)
    topic.produce([json.dumps({"user": "u1", "amount": 1, "at": int(time.time())})])
    released.set()
    until("the record is sent", lambda: web.requests["alerts"], 120)


@sizes("starts", 20, soak=200)
def test_event_that_is_pushed_at_once_after_a_start_is_sent(servers, starts):
    """A race between the reader threads and the attachment of the ranges, which busy cores provoke."""
    web = Web(servers)

    def start_and_push(number):
        node = serving(servers, web, {"alerts": posting(f"alerts{number}")}, ranges=256)
        until("the event is pushed", lambda: pay(node, check=False).returncode == 0)
        until("the record is sent", lambda: web.requests[f"alerts{number}"], 120)
        node.kill()

    with ThreadPoolExecutor(5) as pool:
        list(pool.map(start_and_push, range(starts)))
