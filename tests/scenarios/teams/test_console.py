"""The console without a known key, with metadata and last reads, and for a caller with limited rights."""

import json
import re

import pytest

from access_rules import Access
from console_browser import SCREENSHOTS, Tab, chromium
from console_shop import ANY_PORT, MARKUP, MARKUP_AS_SHOWN, console_of
from kafka_topics import millis
from servers import WAIT, Servers, until
from team_folders import folder_of

DEFINITIONS = f"""project: shop
entities:
  user: {{ join_keys: [user_id], owner: platform, description: A customer with an account. }}
sources:
  payments:
    owner: platform
    kafka: {{ topic: payments }}
    format: json
    fields: {{ user_id: user, amount: {{ path: amount, type: decimal(2) }}, shop: {{ path: shop, type: int }} }}
    event_timestamp: ts
tables:
  profiles:
    owner: platform
    entity: user
    files: {{ connection: exports, path: profiles.csv }}
    fields: {{ user_id: id, country: {{ path: country, type: text }} }}
feature_views:
  spend:
    owner: fraud
    protected: true
    entity: user
    source: payments
    features:
      total: {{ sum: amount, window: 24h, description: What the user has paid in euros., tags: {{ tier: gold }} }}
      transactions: {{ count: true, window: 24h, deprecated: Use total. }}
  visits:
    owner: ads
    entity: user
    source: payments
    features:
      last_shop: {{ last: shop, window: 24h, description: {json.dumps(MARKUP, ensure_ascii=False)} }}
joined_views:
  checkout: {{ owner: fraud, joins: {{ paid: spend }}, derived: {{ doubled: paid.total * 2 }} }}
feature_services:
  scoring: {{ owner: fraud, description: The model at the checkout., features: ["spend:total"] }}
"""
LIMITS = {
    "owner": {"owner": "fraud"},
    "view": {"views": "spend"},
    "joined": {"views": "checkout"},
    "service": {"services": "scoring"},
    "source": {"sources": "payments"},
}


@pytest.fixture(scope="module")
def browser():
    with chromium() as browser:
        yield browser


@pytest.fixture(scope="module")
def node():
    with Servers() as servers:
        access, tokens = Access(servers), {}
        for name, only in LIMITS.items():
            tokens[name] = access.token(name, "read", "operate")
            access.rules["grants"][-1]["only"] = only
        exports = folder_of(servers, {"profiles.csv": "id,country\nanna,DE\nben,FR\n"})
        env = {"FEATUREGRID_CONNECTIONS__EXPORTS__URL": f"file://{exports}", "FEATUREGRID_LOG": "info"}
        node = access.node(*ANY_PORT, definitions=servers.write("shop.yaml", DEFINITIONS), env=env)
        for number, user in enumerate([MARKUP, "anna", "anna", "anna", "ben"]):
            event = {"user": user, "amount": 12.5, "shop": 117895, "ts": millis(number - 10)}
            node.command("push", "payments", json.dumps(event, ensure_ascii=False))
        node.command("tables", "sync", "profiles", *WAIT)
        read(node)
        node.tokens = tokens | {"admin": access.admin}
        yield node


@pytest.fixture
def open_tab(servers, browser, node):
    def open_tab(token="admin", **options):
        headers = {"Authorization": f"Bearer {node.tokens[token]}"}
        return servers.enter_context(Tab(browser, console_of(node), extra_http_headers=headers, **options))

    return open_tab


def read(node, service="scoring"):
    return node.admin.status("GetFeatures", service=service, entities=[{"parts": ["anna"]}])[0]


def values(tab):
    pair = "[`${it.parentNode.dataset.view}:${it.firstChild.textContent}`, it.lastChild.lastChild.textContent]"
    return dict(tab.each(".values > div", pair))


def features(tab):
    return {it["Feature"] for it in tab.table("features")}


@pytest.mark.parametrize("width", [400, 1280])
def test_value_is_reached_from_the_overview_without_typing(open_tab, width):
    tab = open_tab(viewport={"width": width, "height": 800})

    def look(name):
        tab.page.screenshot(path=SCREENSHOTS / f"teams-{name}-{width}.png", full_page=True)
        assert tab.off_screen() + tab.serious_findings() + tab.faults == [], name

    tab.open("")
    look("overview")
    tab.follow("text=Recent keys").follow(".choice:text-is('spend')")
    look("keys")
    assert tab.table("recent-keys")[0]["Key"] == "user_id=ben"
    assert values(tab.follow("#busy-keys a")) == {
        "spend:total": "37.5",
        "spend:transactions": "3",
        "visits:last_shop": "117895",
        "profiles:country": '"DE"',
        "checkout:doubled": "75",
    }
    look("entity")
    assert "days ago" not in tab.text("main")
    assert tab.follow("[data-view=profiles] dd a").text("#value") == '"DE"' and "1970" not in tab.text("main")

    tab.follow("nav >> text=Overview").follow("text=Newest events")
    look("events")
    assert tab.each("#events tr:first-child dd", "it.textContent")[:3] == ['"ben"', "12.5", "117895"]
    assert values(tab.follow("#events a"))["spend:total"] == "12.5"

    tab.follow("nav >> text=Catalog")
    look("catalog")
    tab.follow("#features a:has-text('spend:total')")
    look("feature")
    assert [it["Value"] for it in tab.follow("text=Sample its values").table("sample")] == ["37.5", "12.5", "12.5"]
    look("sample")


def test_catalog_has_owners_last_reads_and_the_features_that_nobody_reads(open_tab):
    tab = open_tab().open("catalog")
    everything = features(tab)
    assert features(tab.follow(".choice:has-text('unread')")) == everything - {"spend:total"}
    assert features(tab.follow("#owners >> text=fraud")) == {"spend:transactions", "checkout:doubled"}
    assert features(tab.follow(".choice:has-text('deprecated')")) == {"spend:transactions"}
    assert "Use total." in tab.follow("#features a").text(".facts")
    facts = tab.open("feature?view=spend&feature=total").text(".facts")
    assert all(it in facts for it in ("paid in euros", "fraud", "tier=gold", "protected", "ago by token:admin")), facts
    facts = tab.follow(".facts >> text=scoring").text(".facts")
    assert "The model at the checkout." in facts and "ago by token:admin" in facts


def test_search_finds_metadata_and_keys(open_tab):
    tab = open_tab()
    for text, names in {
        "EUROS": ["spend:total"],
        "tier=gold": ["spend:total"],
        "ads": ["visits", "visits:last_shop"],
        "account": ["user"],
    }.items():
        assert [it["Name"] for it in tab.open(f"search?q={text}").table("names")] == names
    assert values(tab.open("search?q=anna").follow("#lookups a"))["spend:total"] == "37.5"


def test_descriptions_and_events_stay_text_also_without_the_policy(open_tab):
    tab = open_tab(bypass_csp=True)
    for path in ("catalog", "feature?view=visits&feature=last_shop", "search?q=last_shop", "events"):
        assert MARKUP_AS_SHOWN in tab.open(path).text("main"), path
        assert tab.each("img, script, [onerror]", "it.getAttribute('src')") == ["console.js", "icon.svg"]
    assert tab.faults == []


def test_overview_has_the_reads_and_the_lag(open_tab, node):
    tab = open_tab()

    def shows_reads():
        assert [read(node), read(node, "nothing")] == ["OK", "NOT_FOUND"]
        rate, latency, failed, invalid = tab.open("").each("#reads .large", "it.textContent")
        return rate != "0/s" and latency.endswith("s") and failed == "0" and invalid != "0"

    until("the reads of the last minute are shown", shows_reads)
    assert tab.table("lag")


@pytest.mark.parametrize(
    "limit, listed, has_keys",
    [
        ("owner", {"spend:total", "spend:transactions", "checkout:doubled"}, True),
        ("view", {"spend:total", "spend:transactions"}, True),
        ("joined", {"checkout:doubled"}, False),
        ("service", {"spend:total"}, False),
        ("source", set(), False),
    ],
)
def test_every_tab_works_with_a_limited_grant(open_tab, limit, listed, has_keys):
    tab = open_tab(limit)
    assert features(tab.open("catalog")) == listed
    for path in [*tab.each("nav a, .box, #features a.name", "it.getAttribute('href')"), "definitions", "search"]:
        assert not re.search("visits|last_shop|profiles", tab.open(path).page.content()), path
    assert not tab.open("").each("#reads", "it.id") and tab.table("lag")
    assert ("anna" in tab.open("events").text("main")) == (limit == "source")
    assert ("anna" in tab.open("entity").text("main")) == has_keys
    if has_keys:
        assert set(values(tab.follow("#busy-keys a"))) == listed
    assert tab.faults == []
