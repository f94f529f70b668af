"""The broker that the findings about Kafka share. It creates topics on demand, and has access rules for the user `grid`."""

import atexit
import functools

from confluent_kafka.admin import AclBinding

from servers import Servers

UNBOUNDED = {"message.timestamp.after.max.ms": str(2**63 - 1)}
PROPERTIES = """auto.create.topics.enable=true
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS"""


@functools.cache
def broker():
    servers = Servers()
    atexit.register(servers.close)
    return servers.kafka(SECURE="1", MORE_PROPERTIES=PROPERTIES, JAVA_TOOL_OPTIONS="-XX:TieredStopAtLevel=1")


def settings(*pairs):
    return [word for pair in pairs for word in ("--kafka-setting", pair)]


def secure_address():
    return (broker().folder / "secure/address").read_text().strip()


def restricted_node(servers, topic, *flags, password="grid-secret"):
    """A node that signs in as `grid`."""
    tls = settings("security.protocol=SASL_SSL", f"ssl.ca.location={broker().folder}/secure/ca.pem")
    sasl = settings("sasl.mechanism=SCRAM-SHA-512", "sasl.username=grid", f"sasl.password={password}")
    return topic.node(servers, *tls, *sasl, *flags, brokers=secure_address())


def allow(topic, *operations):
    admin = topic.admin()
    rules = [AclBinding("TOPIC", topic.name, "LITERAL", "User:grid", "*", operation, "ALLOW") for operation in operations]
    for created in admin.create_acls(rules).values():
        created.result()
