"""An error in the configuration names its line, and prints no secret."""

import pytest

from one_view import definitions
from servers import featuregrid, free_address

FAULTY = {
    "misspelled_section": "conections:\n  cache: { url: 'redis://me:swordfish@127.0.0.1' }\n",
    "repeated_url": "connections: { hook: { url: a,\n  url: 'https://127.0.0.1/swordfish' } }\n",
    "misspelled_proxy": "schema_registry:\n  proxi: http://me:swordfish@127.0.0.1:1\n",
    "capital_letter": "access:\n  Token: swordfish\n",
    "header_in_a_list": "connections: { hook: { headers:\n  [X-Api-Key=swordfish] } }\n",
    "endpoint_with_password": "store:\n  endpoint: http://me:swordfish@127.0.0.1:1\n",
    "bucket_with_password": "store:\n  url: s3://me:swordfish@bucket\n",
    "registry_with_password": "schema_registry:\n  url: http://me:swordfish@127.0.0.1:1\n",
    "endpoint_without_scheme": "store:\n  endpoint: me:swordfish@127.0.0.1:1\n",
    "endpoint_with_query": "store:\n  endpoint: http://127.0.0.1:1/?token=swordfish\n",
    "registry_without_scheme": "schema_registry:\n  url: me:swordfish@127.0.0.1:1\n",
    "broker_with_password": "kafka:\n  brokers: me:swordfish@127.0.0.1:1\n",
    "broker_password_with_comma": "kafka:\n  brokers: me:a,swordfish,b@127.0.0.1:1\n",
    "missing_space": "schema_registry:\n  {proxy:http://me:swordfish@127.0.0.1:1}\n",
    "missing_space_in_connection": "connections:\n  hook: {url:http://me:swordfish@127.0.0.1:1}\n",
    "user_with_password": "schema_registry:\n  user: me:swordfish\n",
    "value_of_a_section": "\naccess: swordfish\n",
    "missing_space_in_kafka": "kafka:\n  settings: {sasl.password:swordfish}\n",
    "misspelled_user": "schema_registry:\n  usr: me:swordfish\n",
}


@pytest.mark.quick
@pytest.mark.parametrize("mistake", FAULTY)
def test_faulty_line_with_a_secret_is_not_quoted(servers, mistake):
    file = servers.write("node.yaml", FAULTY[mistake])
    done = featuregrid("config", "show", "--effective", "--config", file, check=False)
    assert "swordfish" not in done.stdout + done.stderr
    assert "node.yaml:2" in done.stdout + done.stderr


@pytest.mark.quick
@pytest.mark.parametrize(
    ("name", "rest"),
    [
        ("sasl.password", ":swordfish"),
        ("sasl.password", ": swordfish=="),
        ("sasl.username", "=me,sasl.password=swordfish"),
        ("security.protocol", "=SASL_SSL,sasl.password=swordfish"),
    ],
)
def test_mistyped_kafka_setting_shows_only_the_name(name, rest):
    done = featuregrid("config", "show", "--effective", "--kafka-setting", name + rest, check=False)
    assert "swordfish" not in done.stdout + done.stderr
    assert name in done.stdout + done.stderr


@pytest.mark.quick
def test_ordinary_values_stay_visible():
    flags = ["--brokers", "127.0.0.1:1,[::1]:2", "--var", "env=prod", "--kafka-setting", "sasl.username=me@example.com"]
    shown = featuregrid("config", "show", "--effective", *flags).stdout
    assert all(value in shown for value in ("127.0.0.1:1,[::1]:2", "env=prod", "me@example.com"))


@pytest.mark.quick
def test_registry_url_with_a_query_is_hidden():
    url = "http://127.0.0.1:1/?token=swordfish"
    done = featuregrid("config", "show", "--effective", "--schema-registry", url)
    assert "swordfish" not in done.stdout + done.stderr


@pytest.mark.quick
@pytest.mark.parametrize(
    "variable",
    [
        "db=postgres://me:swordfish@127.0.0.1:1/d",
        "API_TOKEN=swordfish",
        "db: postgres://me:swordfish@127.0.0.1:1/d",
        "postgres://me:swordfish@127.0.0.1:1/d?ssl=on",
    ],
)
def test_variable_with_a_secret_is_hidden(variable):
    assert "swordfish" not in featuregrid("config", "show", "--effective", "--var", variable).stdout


PRIVATE_KEY = "-----BEGIN PRIVATE KEY-----\nMIIswordfish\nMIIswordfish==\n-----END PRIVATE KEY-----"


@pytest.mark.quick
@pytest.mark.parametrize(
    ("variable", "value"),
    [
        ("TLS__KEY", PRIVATE_KEY),
        ("TLS__KEY", "TUlJ/swordfish"),
        ("TLS__CERTIFICATE", PRIVATE_KEY.replace("=", "")),
        ("SCHEMA_REGISTRY__PASSWORD_FILE", "swordfish"),
        ("SCHEMA_REGISTRY__TOKEN_FILE", "head.swordfish.signature"),
        ("KAFKA__SETTINGS", "sasl.password=\nswordfish"),
        ("KAFKA__SETTINGS", "sasl.password=a\nswordfish=="),
        ("KAFKA__SETTINGS", "ssl.key.pem=" + PRIVATE_KEY),
        ("KAFKA__SETTINGS", "ssl.key.location=" + PRIVATE_KEY),
        ("KAFKA__SETTINGS", "ssl.key.location=MIIswordfish"),
    ],
)
def test_secret_in_place_of_a_path_or_on_its_own_line_is_hidden(monkeypatch, variable, value):
    monkeypatch.setenv(f"FEATUREGRID_{variable}", value)
    done = featuregrid("config", "show", "--effective", check=False)
    assert "swordfish" not in done.stdout + done.stderr
    assert f"FEATUREGRID_{variable}" in done.stdout + done.stderr


@pytest.mark.parametrize(
    "command", [["config", "show", "--effective", f"--config={PRIVATE_KEY}"], ["access", "check", "--", PRIVATE_KEY]]
)
def test_private_key_in_place_of_any_file_is_hidden(command):
    done = featuregrid(*command, check=False)
    assert "swordfish" not in done.stdout + done.stderr and "write the file's path" in done.stderr


@pytest.mark.quick
def test_paths_of_secrets_and_advice_stay_visible():
    for path in ("certificates/tls.key", "/run/secrets/key"):
        assert path in featuregrid("config", "show", "--effective", "--tls-key", path).stdout
    assert "`-`" in featuregrid("config", "show", "--effective", "--store", "s3://My_Bucket/a=b", check=False).stderr


@pytest.mark.quick
@pytest.mark.parametrize(
    "flags",
    [
        ["--tls-certificate", "tls.crt", "--tls-key", PRIVATE_KEY],
        ["--tls-certificate", "/dev/null", "--tls-key", "LS0tLS1swordfish=="],
        [f"--tls-certificate={PRIVATE_KEY}", "--tls-key", "tls.key"],
    ],
    ids=["pem", "base64", "in_certificate"],
)
def test_start_does_not_print_a_key_that_is_given_in_place_of_its_path(servers, flags):
    places = ["--definitions", servers.write("definitions.yaml", definitions()), "--data", servers.path("data")]
    done = featuregrid("serve", *places, "--listen", free_address(), "--tls-ca", "/dev/null", *flags, check=False)
    assert done.returncode != 0 and "path" in done.stderr
    assert "swordfish" not in done.stdout + done.stderr
