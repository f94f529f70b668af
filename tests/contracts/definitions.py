"""definitions: on one node, applied definitions survive `kill -9` and a start with the old file. An edited file is applied, also when edited back."""

import json
import time

from servers import ROOT, Servers, featuregrid

FIRST = (ROOT / "tests/accept/push.yaml").read_text()
APPLIED = FIRST + "      large: { sum: amount, where: amount > 50, window: 1h }\n"
EDITED = FIRST + "      small: { sum: amount, where: amount < 50, window: 1h }\n"
USERS = range(4)


def push(node, amount):
    for user in USERS:
        event = {"id": f"{user}-{amount}", "user_id": f"buyer-{user}", "amount": amount + user, "ts": int(time.time() * 1000)}
        node.command("push", "payments", json.dumps(event))


def features(node, user=0):
    return node.json("get", "spend", f"user_id=buyer-{user}")[-1]["features"]


def main():
    with Servers() as servers:
        brokers = servers.kafka().address
        featuregrid("produce", "payments", "--brokers", brokers, "--create", 4, "--count", 1)
        file = servers.write("definitions.yaml", FIRST)
        node = servers.node("--definitions", file, "--brokers", brokers, "--store", f"{servers.s3().url}/definitions", "--ranges", 8).ready()

        def restart(text):
            """Returns the definitions that are active afterwards."""
            node.kill()
            file.write_text(text)
            return node.start().ready().json("definitions")[-1]["definitions"]

        push(node, 60)
        node.command("apply", servers.write("applied.yaml", APPLIED), "--wait", "120s")
        push(node, 70)
        push(node, 10)
        restart(FIRST)
        differing = 0
        for user in USERS:
            served = features(node, user)
            expected = {"large": 70 + user, "total_1h": 140 + 3 * user, "count_1h": 3}
            differing += sum(served.get(name) != value for name, value in expected.items())
        edit_applied = restart(EDITED) == EDITED and "small" in features(node)
        edit_back_applied = restart(FIRST) == FIRST and "small" not in features(node)
        warnings = [line for line in node.log().splitlines() if "WARN" in line and "definitions" in line]
        print(*warnings, sep="\n")
        return {"differing": differing, "warnings": len(warnings), "edit_applied": edit_applied, "edit_back_applied": edit_back_applied}
