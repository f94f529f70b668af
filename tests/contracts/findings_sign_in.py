"""The finding about ways to sign in to Kafka."""

import sign_in


def kafka_10(servers):
    """OAUTHBEARER works with an issuer and with IAM; Kerberos is refused by name."""
    result = sign_in.main(seconds=4)
    assert result["differing"] == 0 and result["iam_equal"], result
    kerberos = ["--kafka-setting=security.protocol=SASL_SSL", "--kafka-setting=sasl.mechanism=GSSAPI"]
    node = servers.node("--definitions", sign_in.DEFINITIONS, "--brokers", "127.0.0.1:1", *kerberos)
    assert node.process.wait(60) == 1 and "Kerberos" in node.log(), node.log()
