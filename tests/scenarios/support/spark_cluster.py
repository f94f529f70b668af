"""A real Spark with two executor processes. As a script, it only installs the kinds of Spark that its arguments name."""

import importlib
import os
import subprocess
import sys
from pathlib import Path

from python_environments import site_packages
from python_package import import_package
from servers import PROGRAM, ROOT, free_address, run, until

REQUIREMENTS = {"newest": "spark", "connect": "spark", "oldest": "spark-oldest"}
KIND = os.environ.get("SPARK", "newest")
SETTINGS = {
    "spark.master": "local-cluster[2,1,1024]",
    "spark.driver.host": "127.0.0.1",
    "spark.ui.enabled": "false",
    "spark.ui.showConsoleProgress": "false",
    "spark.deploy.maxExecutorRetries": "-1",
    # Heartbeats must not time out on a slow machine.
    "spark.network.timeout": "600s",
    "spark.shuffle.io.maxRetries": "0",
    "spark.sql.shuffle.partitions": "4",
    "spark.sql.session.timeZone": "Asia/Kolkata",
    "spark.sql.parquet.outputTimestampType": "TIMESTAMP_MICROS",
}
# The optimizing compiler would take more CPU time than it saves in a scenario.
SHORT_LIVED_JAVA = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"


def install(kind):
    """The folder of its packages. They are kept apart from those of the other topics, because they are large."""
    requirements = ROOT / f"tests/scenarios/requirements-{REQUIREMENTS[kind]}.txt"
    return site_packages(requirements)


def start_spark(servers, java_options=SHORT_LIVED_JAVA, program=PROGRAM):
    """A session whose executors have the package, the `program` and the present environment."""
    packages = install(KIND)
    sys.path.append(str(packages))
    # Executors write below the home, so each cluster has its own.
    (home := servers.path("spark")).mkdir()
    for name in ("bin", "jars"):
        (home / name).symlink_to(packages / "pyspark" / name)
    (home / "RELEASE").touch()
    (home / "conf").mkdir()
    (home / "conf/log4j2.properties").write_text(
        f"appender.log.type=File\nappender.log.name=log\nappender.log.fileName={home}/spark.log\n"
        "rootLogger.level=warn\nrootLogger.appenderRef.log.ref=log\n"
    )
    os.environ.update(SPARK_HOME=str(home), SPARK_LOCAL_IP="127.0.0.1", SPARK_LOCAL_DIRS=str(home / "local"))
    os.environ.update(SPARK_SCALA_VERSION=next(home.glob("jars/spark-core_*")).name.split("_")[1][:4])
    os.environ.update(PYSPARK_PYTHON=sys.executable, JAVA_TOOL_OPTIONS=java_options)
    os.environ["PYTHONPATH"] += f":{packages}"
    settings = SETTINGS | {"spark.sql.warehouse.dir": str(home / "warehouse")}
    variables = {"PYTHONPATH": str(Path(import_package().__file__).parents[1]), "FEATUREGRID_PROGRAM": str(program)}
    builder = importlib.import_module("pyspark.sql").SparkSession.builder
    if KIND == "connect":
        session = builder.remote(start_connect_server(servers, home, settings, variables)).getOrCreate()
    else:
        session = builder.config(map=settings).getOrCreate()
        # Spark starts new Python workers when a test changes these.
        session.sparkContext.environment.update(variables)
    servers.callback(session.stop)
    return session


def start_connect_server(servers, home, settings, variables):
    host, port = (address := free_address()).split(":")
    settings = settings | {"spark.connect.grpc.binding.address": host, "spark.connect.grpc.binding.port": port}
    variables = variables | {"PYTHONPATH": f"{variables['PYTHONPATH']}:{os.environ['PYTHONPATH']}"}
    settings |= {f"spark.executorEnv.{name}": value for name, value in variables.items()}
    flags = [word for name, value in settings.items() for word in ("--conf", f"{name}={value}")]
    server = ["--class", "org.apache.spark.sql.connect.service.SparkConnectServer", "spark-internal"]
    process = servers.spawn(home / "bin/spark-submit", *flags, *server, stdout=subprocess.DEVNULL, cwd=home)

    def listens():
        assert process.poll() is None, "the server of Spark Connect has ended"
        return run("bash", "-c", f": </dev/tcp/{host}/{port}", check=False).returncode == 0

    until("the server of Spark Connect listens", listens)
    return f"sc://{address}"


if __name__ == "__main__":
    for name in sys.argv[1:]:
        install(name)
