"""Opens the report of `chaos` or `sim replay` in a browser."""

import contextlib
from collections import Counter

from console_browser import Tab, chromium


@contextlib.contextmanager
def opened_report(file, faults):
    """The report must show these faults in its table and in its chart, and ask for nothing."""
    assert file.stat().st_size <= 2 << 20
    with chromium() as browser, Tab(browser, file.as_uri()) as tab:
        tab.page.goto(file.as_uri())
        assert tab.each("#faults tbody tr", "it.cells[0].textContent") == faults
        bars = tab.each("svg rect.fault title", "it.textContent.split(' ')[0]")
        assert Counter(bars) == Counter(faults) and tab.page.locator("script").count() == 0
        yield tab
        assert tab.faults == []
