"""Definitions with every kind of box of the lineage, their events, and the addresses of all pages."""

import html
import json
import os
import random
import re
import time
from urllib.parse import urlencode

import requests

import mock_http
from access_rules import logged
from servers import PATIENCE_SECONDS, until

ANY_PORT = ["--console", "127.0.0.1:0"]
MARKUP = '<img src=x onerror=alert(1)>"><script>\u202e'
MARKUP_AS_SHOWN = MARKUP.replace("\u202e", r"\u{202e}")
USER = "user-4711"
# Only in a record that is rejected.
BAD_AMOUNT = "twelve-4712"
DEFINITIONS = f"""project: shop
entities:
  user: {{ join_keys: [user_id] }}
  merchant: {{ join_keys: [merchant_id] }}
sources:
  payments:
    kafka: {{ topic: payments }}
    format: json
    fields:
      user_id: user_id
      merchant_id: {{ path: merchant_id, type: text }}
      amount: {{ path: amount, type: decimal(2) }}
    event_timestamp: ts
  logins:
    kafka: {{ topic: logins }}
    format: json
    fields: {{ user_id: user_id, device: {{ path: device, type: text }} }}
    event_timestamp: ts
feature_views:
  spend:
    entity: user
    source: payments
    features:
      total: {{ sum: amount, windows: [2h, 24h] }}
      payments: {{ count: true, window: 24h }}
      shop: {{ last: merchant_id, window: lifetime }}
    derived:
      mean_24h: total_24h / payments
  sales:
    entity: merchant
    source: payments
    features:
      revenue: {{ sum: amount, window: 24h }}
  activity:
    entity: user
    source: logins
    features:
      logins:
        count: true
        window: 24h
        where: {json.dumps(f"device != '{MARKUP}'", ensure_ascii=False)}
tables:
  profiles:
    entity: user
    kafka: {{ topic: profiles }}
    format: json
    fields: {{ user_id: {{ from: key }}, country: {{ path: country, type: text }} }}
joined_views:
  checkout:
    joins:
      paid: spend
      profile: profiles
      merchant: {{ view: sales, key: {{ merchant_id: paid.shop }} }}
    derived:
      share: paid.total_24h / merchant.revenue
      country: profile.country
feature_services:
  fraud_v1: [spend, activity]
  fraud_v2: [checkout, "activity:logins"]
sinks:
  scores: {{ trigger: event, fields: [amount], features: [fraud_v1], kafka: {{ topic: scores }} }}
  alerts: {{ from: scores, where: amount > 900, http: {{ connection: pager }} }}
"""
EDGES = {
    *[("payments", "spend"), ("payments", "sales"), ("logins", "activity")],
    *[("spend", "checkout"), ("sales", "checkout"), ("profiles", "checkout")],
    *[("spend", "fraud_v1"), ("activity", "fraud_v1"), ("checkout", "fraud_v2"), ("activity", "fraud_v2")],
    *[("fraud_v1", "scores"), ("scores", "alerts")],
}


def address(page, view, feature="", user=USER, **more):
    return f"{page}?{urlencode({'view': view, 'feature': feature, 'key.user_id': user} | more)}"


# By the name of the screenshot.
READ_PAGES = {
    "overview": "",
    "catalog": "catalog",
    "catalog-selected": "catalog?select=feature_views.activity",
    "feature": "feature?view=spend&feature=total_24h",
    "definitions": "definitions",
    "search": "search?q=total",
    "sources": "sources",
    "cluster": "cluster",
}
OPERATE_PAGES = {
    "keys": "entity?view=spend",
    "entity": address("entity", "spend", "total_24h"),
    "explain": address("explain", "spend", "total_24h", events="yes"),
    "explain-joined": address("explain", "checkout", "share"),
    "sample": "sample?view=spend&feature=total_24h",
    "events": "events?source=payments",
    "dead-letters": "dead-letters",
    "dead-letters-of-sink": "dead-letters?sink=alerts",
    "sinks": "sinks",
}
PAGES = READ_PAGES | OPERATE_PAGES


def payment(user, amount, seconds_ago, merchant="m1"):
    event = {"user_id": user, "merchant_id": merchant, "amount": amount, "ts": int((time.time() - seconds_ago) * 1000)}
    return json.dumps(event, ensure_ascii=False)


def payments():
    """Those of the last 20 hours. None is near the start of a window, so no value changes while the tests run."""
    draw = random.Random(63)
    ages = [*range(72_000, 10_800, -200), *range(3000, 0, -20)]
    users = [USER, USER, *(f"u{it}" for it in range(4))]
    return [
        *(payment(draw.choice(users), draw.randint(100, 30_000) / 100, age, f"m{age % 3}") for age in ages),
        payment(MARKUP, 950, 10, MARKUP),
        payment(USER, 5, 80_000),
        payment(USER, BAD_AMOUNT, 5),
        MARKUP + "x" * 5000,
        *["not JSON"] * 110,
    ]


def start_pager(servers):
    """The endpoint of `alerts`, which refuses every record."""
    os.environ["FEATUREGRID_CONNECTIONS__PAGER__URL"] = mock_http.serve(servers, lambda *_: (400, {}, MARKUP.encode()))


def console_of(node):
    return f"http://{until('the console listens', lambda: logged(node, 'listening for the console'))[-1]['address']}/"


def fetch(url, method="GET", **headers):
    return requests.request(method, url, headers=headers, timeout=PATIENCE_SECONDS)


def error_of(reply):
    """The status, and the sentence as a command prints it."""
    [sentence] = re.findall('<p id="error">(.*?)</p>', reply.text, re.DOTALL)
    return reply.status_code, html.unescape(re.sub("</?code>", "`", sentence))
