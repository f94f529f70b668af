"""model_server.py SERVER HTTP_PORT [GRPC_PORT]: an unmodified KServe or MLflow serves a scikit-learn model, `events_1h` + `amount` / 100.

Like most models of scikit-learn, it raises an error for a batch in which a value is missing.
"""

import os
import sys
import tempfile
from pathlib import Path

import pandas
from sklearn.linear_model import LinearRegression

EXAMPLES = pandas.DataFrame({"events_1h": [0.0, 1.0, 0.0], "amount": [0.0, 0.0, 100.0]})


def serve_kserve(model, http_port, grpc_port):
    import kserve
    from kserve.errors import InferenceError
    from kserve.utils.utils import get_predict_input, get_predict_response

    class Fraud(kserve.Model):
        """Calls the model as KServe's runtime for scikit-learn does."""

        def predict(self, payload, headers=None):
            try:
                return get_predict_response(payload, model.predict(get_predict_input(payload)), self.name)
            except Exception as error:
                raise InferenceError(str(error)) from error

    fraud = Fraud("fraud")
    fraud.ready = True
    kserve.ModelServer(http_port=int(http_port), grpc_port=int(grpc_port)).start([fraud])


def serve_mlflow(model, http_port):
    os.environ["MLFLOW_DISABLE_TELEMETRY"] = "true"
    import mlflow.pyfunc.scoring_server
    import mlflow.sklearn
    import uvicorn

    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "fraud"
        signature = mlflow.models.infer_signature(EXAMPLES, model.predict(EXAMPLES))
        mlflow.sklearn.save_model(model, path, signature=signature, pip_requirements=[], serialization_format="cloudpickle")
        loaded = mlflow.pyfunc.load_model(str(path))
    # The application of `mlflow models serve`, without its shell and worker processes.
    uvicorn.run(mlflow.pyfunc.scoring_server.init(loaded), host="127.0.0.1", port=int(http_port))


server, *ports = sys.argv[1:]
sys.argv[1:] = []  # KServe parses them when it is imported
{"kserve": serve_kserve, "mlflow": serve_mlflow}[server](LinearRegression().fit(EXAMPLES, [0, 1, 1]), *ports)
