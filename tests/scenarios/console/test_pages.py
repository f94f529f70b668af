"""The pages in Chromium, on three nodes with Kafka and S3. The tests share the cluster, and the last one ends it."""

import json
from decimal import Decimal

import pytest

from clusters import Cluster, balanced
from console_browser import SCREENSHOTS, Tab, behind_proxy, chromium
from console_shop import (
    ANY_PORT,
    DEFINITIONS,
    EDGES,
    MARKUP,
    MARKUP_AS_SHOWN,
    PAGES,
    USER,
    address,
    console_of,
    fetch,
    payment,
    payments,
    start_pager,
)
from kafka_topics import Topic, millis
from servers import WAIT, Servers, until


@pytest.fixture(scope="module")
def browser():
    with chromium() as browser:
        yield browser


@pytest.fixture(scope="module")
def cluster():
    with Servers() as servers:
        kafka, s3 = servers.kafka(), servers.s3()
        start_pager(servers)
        Topic(kafka, name="scores")
        Topic(kafka, name="profiles").produce([{"key": USER, "value": '{"country": "DE"}'}])
        Topic(kafka, name="logins").produce([json.dumps({"user_id": USER, "device": "phone", "ts": millis(-60)})] * 3)
        (topic := Topic(kafka, 2, name="payments")).produce(records := payments(), partition=0)
        topic.produce([payment("u0", 7, 30)], partition=1)
        flags = ["--definitions", servers.write("shop.yaml", DEFINITIONS), "--brokers", kafka.address, *ANY_PORT]
        flags += ["--store", s3.url, "--ranges", 64, "--backfill-rate", 1, "--health-sample", "all"]
        cluster = Cluster(servers, *flags, "--health-every", "1s")
        balanced(cluster)
        node = cluster[0]
        node.command("tables", "sync", "profiles", *WAIT)
        until("all is read", lambda: all(it.total("records") >= len(records) + 4 for it in cluster))
        until("the alert is refused", lambda: sinks(node)["alerts"]["dead"])
        until("the sinks are idle", lambda: not any(it["waiting"] for it in sinks(node).values()))
        node.online_features(["spend:total_24h"], {"user_id": [USER, "u0", "u1", "u2", "u3", "nobody"] * 200})
        until("the reads are counted", lambda: node.json("health", "spend")[0]["features"][1]["rows"])
        yield cluster


@pytest.fixture
def tab(browser, cluster):
    with Tab(browser, console_of(cluster[0])) as tab:
        yield tab


def sinks(node):
    return {it["name"]: it for it in node.json("sinks")}


def picked(rows, *columns):
    return sorted(tuple(row[column] for column in columns) for row in rows)


def agrees(shown, printed):
    """Waits until a page and a command are equal, because the nodes may still be catching up."""
    until("the page has the numbers of the command", lambda: shown() == printed() or print(shown(), printed()))


@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_every_page_loads_without_an_error_or_a_serious_finding(browser, cluster, scheme, report):
    with Tab(browser, console_of(cluster[0]), color_scheme=scheme) as tab:
        findings = {}
        for name, path in PAGES.items():
            tab.open(path).page.screenshot(path=SCREENSHOTS / f"{name}-{scheme}.png", full_page=True)
            findings[name] = tab.serious_findings()
        assert tab.faults == []
        assert findings == dict.fromkeys(PAGES, [])
    if scheme == "light":
        paths = PAGES | {"style": "console.css", "script": "console.js"}
        report(**{f"{name}_bytes": len(fetch(tab.base + path).content) for name, path in paths.items()})


def test_every_page_fits_a_narrow_screen(browser, cluster):
    with Tab(browser, console_of(cluster[0]), viewport={"width": 400, "height": 800}) as tab:
        findings = {}
        for name, path in PAGES.items():
            tab.open(path).page.screenshot(path=SCREENSHOTS / f"{name}-narrow.png", full_page=True)
            findings[name] = tab.off_screen()[:1] + tab.serious_findings()
        assert findings == dict.fromkeys(PAGES, [])
        for path, rows in [("dead-letters?reason=late", "#records tr"), ("catalog", "#features tr")]:
            assert 0 < max(tab.open(path).each(rows, "it.offsetHeight")) < 200, path


def test_every_node_offers_the_keys_and_events_of_all_partitions(tab, cluster):
    busy = tab.open("entity?view=spend").table("busy-keys")
    assert busy[0]["Key"] == f"user_id={USER}"
    users = [it["Key"].removeprefix("user_id=") for it in busy[:5]]
    assert cluster[0].online_features(["spend:payments"], {"user_id": users}) == [[it["Events"] for it in busy[:5]]]
    for node in cluster:
        records = node.json("events", "payments", "--limit", 2)
        assert [(it["partition"], it["outcome"]) for it in records] == [(1, "decoded"), (0, "undecodable")]
    until("all nodes tell their reads", lambda: "In the last minute" in tab.open("").each(".title p", "it.innerText"))


@pytest.mark.parametrize("has_script", [True, False])
def test_every_page_works_under_a_prefix_with_and_without_the_script(servers, browser, cluster, has_script):
    base = behind_proxy(servers, console_of(cluster[1]), strips_prefix=has_script)
    with Tab(browser, base, java_script_enabled=has_script) as tab:
        for path in PAGES.values():
            links = tab.open(path).each(
                "[href], [action]", "new URL(it.getAttribute('href') ?? it.action, location).href"
            )
            assert tab.text("h1") and all(link.startswith(base) for link in links)
            assert tab.each("header", "getComputedStyle(it).display") == ["flex"]

        tab.page.fill("#search", "totl_24h")
        with tab.page.expect_navigation():
            tab.page.keyboard.press("Enter")
        tab.follow("#names a").follow("text=Look up an entity").page.fill("[name='key.user_id']", USER)
        tab.follow("button").follow("#values .chosen dd a").follow("#tiles a")
        assert tab.text("#verdict") == "equal" and "The check of the tile 20" in tab.text(".notice")
        tab.follow("nav >> text=Overview")
        if has_script:
            tab.page.wait_for_selector(".rate svg")
        assert tab.faults == []


def test_keyboard_reaches_the_search_and_keeps_its_place_in_a_live_page(tab):
    tab.open("").page.keyboard.press("/")
    assert tab.each(":focus", "it.id") == ["search"]
    tab.page.keyboard.press("Tab")
    tab.page.locator("#views a").first.focus()
    tab.page.wait_for_selector(".rate svg")
    with tab.page.expect_navigation():
        tab.page.keyboard.press("Enter")
    assert tab.each(".box.selected title", "it.textContent") == ["view activity"]


def test_lineage_has_exactly_the_edges_of_the_definitions(tab):
    def edges():
        return sorted(map(tuple, tab.each(".edge", "[it.dataset.from, it.dataset.to]")))

    tab.open("catalog")
    assert edges() == sorted(EDGES)
    tab.follow(".box:has-text('sales')")
    assert edges() == [("checkout", "fraud_v2"), ("payments", "sales"), ("sales", "checkout")]
    assert [it["Feature"] for it in tab.table("features")] == ["sales:revenue"]
    tab.open("feature?view=spend&feature=total_24h")
    assert tab.each(".facts dd", "it.textContent")[1:-1] == [
        "decimal(2)",
        "amount",
        "spend:mean_24h, checkout:share, service fraud_v1, sink alerts, sink scores",
    ]
    assert "by anonymous" in tab.text(".facts > :last-child")


def test_numbers_are_those_of_status_tables_and_sinks(tab, cluster):
    node = cluster[0]

    def partitions():
        rows = [it | {"name": f"{it['source']} {it['partition']}"} for it in node.status()["partitions"]]
        return picked(rows, "name", "next", "lag", "records", "routed", "unmatched", "late", "dead_lettered")

    columns = ("Partition", "Next", "Lag", "Records", "Routed", "Unmatched", "Late", "Dead")
    agrees(lambda: picked(tab.open("").table("partitions"), *columns), partitions)
    for name, columns, printed in [
        ("views", ("View", "Rows", "Applied", "Duplicate", "Rejected"), lambda: node.status()["views"]),
        ("tables", ("Table", "State", "Source", "Loader"), lambda: node.json("tables")[0]["tables"]),
        ("sinks", ("Sink", "Destination", "State", "Sent", "Filtered", "Dead", "Skipped"), lambda: node.json("sinks")),
    ]:
        agrees(
            lambda: picked(tab.open("sinks" if name == "sinks" else "").table(name), *columns),
            lambda: picked(printed(), "name", *map(str.lower, columns[1:])),
        )
    agrees(
        lambda: picked(tab.open("").table("nodes"), "Node", "Keys"),
        lambda: [(it.name, it.status()["keys"]) for it in cluster],
    )


@pytest.mark.parametrize("view", ["spend", "profiles", "checkout"])
def test_values_are_those_of_get(tab, cluster, view):
    def value(text):
        return json.loads(text.split()[-1], parse_float=Decimal)

    lines = cluster[0].command("get", view, f"user_id={USER}").stdout.splitlines()
    served = {words[0]: words[1].strip('"') for line in lines if "PRESENT" in (words := line.split())}
    tab.open(address("entity", view))
    shown = dict(tab.each("#values > div", "[it.firstChild.textContent, it.lastChild.lastChild.textContent]"))
    assert served and {name: str(value(text)) for name, text in shown.items()} == served
    assert tab.follow("#values dd a").text("#value") == next(iter(shown.values()))


def test_dead_letters_are_those_of_dlq(tab, cluster):
    printed = cluster[0].json("dlq", "ls")
    first = tab.open("dead-letters").table("records")
    assert tab.each("#reasons a", "it.textContent") == ["all", "late 1", "rejected 1", "undecodable 111"]
    rows = first + tab.follow(".pager >> text=Next").table("records")
    assert len(first) == 100 and picked(rows, "Offset", "Reason") == picked(printed, "offset", "reason")
    assert [it["Time"] for it in rows] == sorted((it["Time"] for it in rows), reverse=True)
    [longest] = [it["Record"] for it in rows if "xxx" in it["Record"]]
    assert longest.endswith(f"… ({len(MARKUP.encode()) + 5000:,} bytes)") and longest.count("x") < 4096
    assert [it["Reason"] for it in tab.follow("#reasons >> text=late").table("records")] == ["late"]
    agrees(
        lambda: picked(tab.open("dead-letters?sink=alerts").table("records"), "Offset", "Reason"),
        lambda: picked(cluster[0].json("dlq", "ls", "--sink", "alerts"), "offset", "reason"),
    )


def test_markup_in_data_is_text_also_without_the_policy(browser, cluster):
    # Values, expressions and some errors are quoted as JSON before they reach the console.
    spellings = [MARKUP_AS_SHOWN, MARKUP_AS_SHOWN.replace('"', r"\"")]
    places = [
        (address("entity", "spend", user=MARKUP), ".title:has-text('Values')"),
        (address("entity", "spend", user=MARKUP), "#values"),
        (address("explain", "spend", "shop", user=MARKUP, events="yes"), "#listed-events"),
        (address("explain", "checkout", "share", user=MARKUP), "#inputs"),
        ("entity?view=spend", "#recent-keys"),
        ("sample?view=spend&feature=shop", "#sample"),
        ("dead-letters?records=2", "#records"),
        ("dead-letters?sink=alerts", "#records"),
        ("catalog", "#features"),
        ("feature?view=activity&feature=logins", ".facts"),
        ("definitions", "pre"),
        ("sinks", ".notice"),
        (f"search?q={MARKUP}", ".heading"),
    ]
    with Tab(browser, console_of(cluster[0]), bypass_csp=True) as tab:
        for path, selector in places:
            text = tab.open(path).text(selector)
            assert any(it in text for it in spellings), f"{path}: {text[:2000]}"
            assert tab.each("img, script, [onerror]", "it.getAttribute('src')") == ["console.js", "icon.svg"]
            assert "\u202e" not in tab.page.content()
        assert tab.faults == []


def test_progress_of_a_backfill_is_that_of_status(tab, cluster):
    node = cluster[0]

    def progress():
        return picked(node.status()["backfill"]["nodes"], "name", "records_done", "records_left")

    changed = DEFINITIONS.replace("revenue: { sum", "largest: { max: amount, window: 24h }\n      revenue: { sum")
    node.command("apply", cluster.servers.write("changed.yaml", changed), "--detach")
    until("all nodes have begun", lambda: [done > 0 for _, done, _ in progress()] == [True] * 3)
    before = progress()
    shown = picked(tab.open("").table("backfill"), "Node", "Records done", "Left")
    for earlier, (name, done, left), later in zip(before, shown, progress(), strict=True):
        assert name == later[0] and earlier[1] <= done <= later[1] and earlier[2] >= left >= later[2]
    node.command("apply", "--cancel", *WAIT)
    tab.page.wait_for_selector("#backfill", state="detached")


def test_cluster_page_follows_a_drain_and_tells_when_its_node_is_gone(tab, cluster):
    node, other, drained = cluster
    tab.open("cluster").page.evaluate("window.isFirstLoad = true")
    assert any(it.endswith(drained.name) for it in tab.each("#ranges span", "it.title"))
    drained.command("drain", *WAIT)
    until("the drained node owns nothing", lambda: not cluster.ranges_of(drained))
    agrees(
        lambda: tab.each("#ranges span", "it.title"),
        lambda: [f"{it['range']} on {it['owner']}" for it in node.json("ranges")],
    )
    agrees(
        lambda: picked(tab.table("members"), "Owns", "State"), lambda: picked(node.json("members"), "ranges", "state")
    )
    assert tab.page.evaluate("window.isFirstLoad") and tab.faults == []

    node.kill()
    tab.page.wait_for_selector("#banner:has-text('does not answer')")
    assert f"{node.name} does not answer" in fetch(console_of(other)).text
