"""What the sinks of test_destinations.py call: models that return the amount, a pager and a schema registry."""

import json
import struct
import sys
from concurrent.futures import ThreadPoolExecutor

import grpc
from google.protobuf import descriptor_pb2, message_factory

import mock_http
from servers import run

INFERENCE = """syntax = "proto3";
message Contents { repeated float fp32_contents = 6; }
message Tensor { string name = 1; string datatype = 2; repeated int64 shape = 3; Contents contents = 5; }
message Request { string model_name = 1; repeated Tensor inputs = 5; }
message Response { repeated Tensor outputs = 5; repeated bytes raw_output_contents = 6; }
"""


def messages(servers, schema):
    """The classes of a Protobuf schema, as protoc compiles it."""
    source, compiled = servers.write("schema.proto", schema), servers.path("schema.bin")
    run(sys.executable, "-m", "grpc_tools.protoc", f"-I{source.parent}", "--include_imports", f"-o{compiled}", source)
    return message_factory.GetMessages(descriptor_pb2.FileDescriptorSet.FromString(compiled.read_bytes()).file)


class Endpoints:
    def __init__(self, servers, tls):
        self.schemas = []
        self.alerts = {}
        self.batched = {}
        self.pager_status = 400
        self.url = mock_http.serve(servers, self.answer)
        self.tls_url = mock_http.serve(servers, self.answer, tls)
        self.types = messages(servers, INFERENCE)
        method = grpc.unary_unary_rpc_method_handler(
            self.infer, self.types["Request"].FromString, self.types["Response"].SerializeToString
        )
        server = grpc.server(
            ThreadPoolExecutor(2),
            [grpc.method_handlers_generic_handler("inference.GRPCInferenceService", {"ModelInfer": method})],
        )
        self.grpc_url = f"http://127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        credentials = grpc.ssl_server_credentials([tuple(file.read_bytes() for file in tls)])
        self.grpc_tls_url = f"https://127.0.0.1:{server.add_secure_port('127.0.0.1:0', credentials)}"
        server.start()
        servers.callback(server.stop, 0)

    def infer(self, request, _):
        (matrix,) = request.inputs
        assert (request.model_name, matrix.name, matrix.datatype, matrix.shape[1]) == ("fraud", "x", "FP32", 2)
        scores = b"".join(struct.pack("<2f", -1, amount) for amount in matrix.contents.fp32_contents[1::2])
        return self.types["Response"](
            outputs=[{"name": "label"}, {"name": "scores", "datatype": "FP32"}], raw_output_contents=[b"", scores]
        )

    def answer(self, request, body):
        body, reply = json.loads(body or "null"), {}
        match request.path.split("/")[1:]:
            case ["subjects", _, "versions"]:
                self.schemas.append(body)
                reply = {"id": len(self.schemas)}
            case ["schemas", "ids", number]:
                reply = self.schemas[int(number) - 1]
            case _ if request.headers["authorization"] != "Bearer hidden-token":
                return 401, {}, b""
            case ["instances"]:
                reply = {"predictions": [[instance["amount"]] for instance in body["instances"]]}
            case ["infer"]:
                reply = {"outputs": [tensor for tensor in body["inputs"] if tensor["name"] == "amount"]}
            case ["moved"]:
                return 307, {"Location": "/alerts"}, b""
            case ["alerts"] if self.pager_status != 200:
                return self.pager_status, {}, b"not now"
            case ["alerts"]:
                self.alerts[request.headers["idempotency-key"]] = body
            case ["batched"]:
                self.batched |= {record.pop("featuregrid-id"): record for record in body}
        return 200, {}, json.dumps(reply).encode()
