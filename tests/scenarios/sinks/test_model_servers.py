"""KServe and MLflow score payments. One payment has no amount, for which the model raises an error."""

import time

from servers import ROOT, free_address, http_get, run, until

PEER = ROOT / "tests/servers/peers/run"
PAYMENTS = 200
WITHOUT_AMOUNT = 100
EVENT = "trigger: event, fields: [amount], features: ['user_spend:events_1h']"
# Over HTTP, KServe answers the error of a model with 500, which fails the whole batch, so the payment must not reach it.
COMPLETE = EVENT + ", where: '!is_null(event.amount)'"
MODELS = {
    "mlflow": (EVENT, "connection: mlflow, path: /invocations"),
    "kserve_v1": (COMPLETE, "connection: kserve, path: '/v1/models/fraud:predict', matrix: x"),
    "kserve_http": (COMPLETE, "connection: kserve, protocol: oip_http, path: /v2/models/fraud/infer, matrix: x"),
    "kserve_grpc": (EVENT, "connection: kserve_grpc, protocol: oip_grpc, name: fraud, matrix: x"),
}


def start_server(servers, name, health, *addresses):
    log = servers.path(f"{name}.log")
    with log.open("w") as output:
        server = servers.spawn(
            PEER, "model_server", name, *(address.split(":")[1] for address in addresses), stdout=output, stderr=output
        )
    until(f"{name} answers", lambda: server.poll() is not None or http_get(f"http://{addresses[0]}{health}")[0] == 200)
    assert server.poll() is None, log.read_text()


def test_kserve_and_mlflow_score_over_each_of_their_protocols(servers, grid):
    run(PEER, "--prepare", "model_server")
    grid.create(*MODELS)
    addresses = {name: free_address() for name in ("mlflow", "kserve", "kserve_grpc")}
    start_server(servers, "mlflow", "/ping", addresses["mlflow"])
    start_server(servers, "kserve", "/v1/models/fraud", addresses["kserve"], addresses["kserve_grpc"])
    sinks = {
        name: f"{sink}, model: {{ {model}, inputs: [events_1h, amount], timeout: 30s, retry_for: 1m }}, kafka: {{ topic: {name} }}"
        for name, (sink, model) in MODELS.items()
    }
    grid.start(
        sinks, settings={"connections": {name: {"url": f"http://{address}"} for name, address in addresses.items()}}
    )
    began = time.time() - 10
    for number in range(PAYMENTS):
        grid.pay(
            f"u{number % 20}",
            began + number / 100,
            properties={} if number == WITHOUT_AMOUNT else {"amount": number / 4},
        )
    grid.delivered(*MODELS)
    records = {name: {headers["id"]: record for record, headers in grid.records(name)}.values() for name in MODELS}
    errors = [
        abs(it["prediction"] - it["events_1h"] - float(it["amount"]) / 100)
        for scored in records.values()
        for it in scored
    ]
    assert [len(scored) for scored in records.values()] == [PAYMENTS - 1] * 4 and max(errors) <= 1e-9
    assert {name: dead for name in MODELS if (dead := grid.sink(name)["dead"])} == {"mlflow": 1, "kserve_grpc": 1}
