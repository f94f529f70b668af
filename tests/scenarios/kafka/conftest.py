import pytest

from servers import Servers

PROPERTIES = """auto.create.topics.enable=true
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS"""


@pytest.fixture(scope="module")
def broker():
    """A shared broker that creates topics on demand. At `secure_address` it has access rules for the user `grid`."""
    with Servers() as servers:
        kafka = servers.kafka(SECURE="1", MORE_PROPERTIES=PROPERTIES)
        kafka.secure_address = (kafka.folder / "secure/address").read_text().strip()
        yield kafka
