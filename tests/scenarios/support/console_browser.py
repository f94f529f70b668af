"""Headless Chromium, and a proxy that puts a console under a prefix."""

import contextlib
import functools
import os
import shutil
import site
from pathlib import Path

import requests

import mock_http
from servers import PATIENCE_SECONDS, ROOT, run

SCREENSHOTS = Path(ROOT, os.environ.get("CARGO_TARGET_DIR", "target"), "console")
PREFIX = "/a/b/"
TABLE = """table => [...table.tBodies[0].rows].map(row => Object.fromEntries(
    [...row.cells].map((cell, index) => [table.tHead.rows[0].cells[index].textContent, cell.textContent.trim()])))"""
SERIOUS_FINDINGS = """async () => (await axe.run({resultTypes: ["violations"]})).violations
    .filter(it => ["serious", "critical"].includes(it.impact))
    .map(it => `${it.id}: ${it.nodes[0].html} ${it.nodes[0].failureSummary}`)"""


@functools.cache
def tools():
    return Path(run(ROOT / "tests/servers/browser/fetch").stdout.strip())


@contextlib.contextmanager
def chromium():
    # Only the scenarios with a browser need the package, which is large.
    site.addsitedir(next(tools().glob("lib/*/site-packages")))
    from playwright.sync_api import sync_playwright

    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=shutil.which("chromium"), timeout=PATIENCE_SECONDS * 1000)


class Tab(contextlib.AbstractContextManager):
    """Shows the pages under `base`. `faults` are errors, dialogs, and requests for anything else."""

    def __init__(self, browser, base, **options):
        self.base = base
        self.faults = []
        self.context = browser.new_context(**{"viewport": {"width": 1280, "height": 800}} | options)
        self.context.set_default_timeout(PATIENCE_SECONDS * 1000)
        self.page = self.context.new_page()
        self.page.on("console", lambda it: it.type in ("error", "warning") and self.faults.append(it.text))
        self.page.on("pageerror", lambda it: self.faults.append(it.message))
        self.page.on("dialog", lambda it: (self.faults.append(it.message), it.dismiss()))
        self.page.on("request", lambda it: it.url.startswith(base) or self.faults.append(it.url))

    def __exit__(self, *_):
        self.context.close()

    def open(self, path):
        reply = self.page.goto(self.base + path)
        assert reply.status == 200, f"{path}: {self.text('main')}"
        return self

    def follow(self, selector):
        with self.page.expect_navigation():
            self.page.locator(selector).first.click()
        return self

    def text(self, selector):
        return self.page.locator(selector).first.text_content()

    def each(self, selector, expression):
        return self.page.eval_on_selector_all(selector, f"all => all.map(it => {expression})")

    def table(self, name):
        """The rows, each by the headings. Whole numbers are converted."""
        rows = self.page.eval_on_selector(f"table#{name}", TABLE)
        return [{heading: number(cell) for heading, cell in row.items()} for row in rows]

    def off_screen(self):
        """The cells, values and controls that reach beyond the right edge of the window."""
        beyond = "it.checkVisibility() && it.getBoundingClientRect().right > innerWidth ? it.outerHTML : null"
        return [it for it in self.each("td, dd, p, code, input, nav a", beyond) if it]

    def serious_findings(self):
        self.page.evaluate((tools() / "node_modules/axe-core/axe.min.js").read_text())
        return self.page.evaluate(SERIOUS_FINDINGS)


def number(text):
    digits = text.replace(",", "")
    return int(digits) if digits.isdigit() else text


def behind_proxy(servers, console, strips_prefix):
    """The address of the console under `PREFIX`. The proxy has nothing else."""

    def answer(request, _):
        if not request.path.startswith(PREFIX):
            return 404, {}, b""
        path = request.path.removeprefix(PREFIX) if strips_prefix else request.path[1:]
        reply = requests.get(console + path, timeout=PATIENCE_SECONDS)
        headers = {name: reply.headers[name] for name in ("Content-Type", "Content-Security-Policy")}
        return reply.status_code, headers, reply.content

    return mock_http.serve(servers, answer) + PREFIX
