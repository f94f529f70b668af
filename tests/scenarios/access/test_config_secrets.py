"""An error in the configuration names its line, and prints no secret."""

import pytest

from servers import featuregrid

FAULTY = {
    "misspelled_section": "conections:\n  cache: { url: 'redis://me:swordfish@127.0.0.1' }\n",
    "repeated_url": "connections: { hook: { url: a,\n  url: 'https://127.0.0.1/swordfish' } }\n",
    "misspelled_proxy": "schema_registry:\n  proxi: http://me:swordfish@127.0.0.1:1\n",
    "capital_letter": "access:\n  Token: swordfish\n",
    "header_in_a_list": "connections: { hook: { headers:\n  [X-Api-Key=swordfish] } }\n",
    "endpoint_with_password": "store:\n  endpoint: http://me:swordfish@127.0.0.1:1\n",
    "bucket_with_password": "store:\n  url: s3://me:swordfish@bucket\n",
    "registry_with_password": "schema_registry:\n  url: http://me:swordfish@127.0.0.1:1\n",
}


@pytest.mark.quick
@pytest.mark.parametrize("mistake", FAULTY)
def test_faulty_line_with_a_secret_is_not_quoted(servers, mistake):
    file = servers.write("node.yaml", FAULTY[mistake])
    done = featuregrid("config", "show", "--effective", "--config", file, check=False)
    assert "swordfish" not in done.stdout + done.stderr
    assert "node.yaml:2" in done.stdout + done.stderr
