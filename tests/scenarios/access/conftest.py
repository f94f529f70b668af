import pytest

from access_rules import Access


@pytest.fixture
def access(servers):
    """Rules for the test's nodes. At its end no log, audit line or metric may have a secret."""
    return Access(servers)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    result = yield
    if access := item.funcargs.get("access"):
        assert access.leaks() == []
    return result
