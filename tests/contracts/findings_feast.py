"""The finding about Feast's own client."""

import feast as scenario


def other_1(_servers):
    """Feast gets null for an empty list or histogram, and accepts the batch."""
    result = scenario.main()
    assert result["rows"] > 1 and result["differing"] == 0, result
