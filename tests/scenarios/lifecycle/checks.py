"""The comparisons of the running node, of `explain` and of training sets with the model."""

import itertools
import json
import re
from dataclasses import dataclass, field
from datetime import UTC, datetime

from servers import json_lines

from .definitions import DAY, HOUR, NEVER, SOURCE
from .deployment import iso
from .model import USERS
from .world import Fault, require, said

FLAG = "partial_coverage"
MICROS = 1_000_000
# How long before the present the rows of a training set as happened are.
AGES = (0, HOUR // 4, DAY, 4 * DAY)


@dataclass(frozen=True)
class Reply:
    """What a read has returned for one user, and the import of that time."""

    user: str
    time: int
    columns: dict
    values: dict
    flags: dict
    spine: dict
    intervals: list
    # The events behind each value.
    counted: dict = field(default_factory=dict)

    def has_erased(self, name, model):
        return not model.erased.isdisjoint(self.counted.get(name, ()))

    def reproduced(self, name, model):
        """The value that its token gives now."""
        if not self.has_erased(name, model):
            return self.values[name]
        return self.columns[name].feature.value([it.amount for it in self.counted[name] if it not in model.erased])


def rank(value):
    """It does not fall when further events count. Lists have the largest amount first."""
    return [value] if value and not isinstance(value, list) else value or []


def compare(place, subject, value, flags, expected):
    details = f"{subject} is {value} {list(flags)}, and the model has {expected.value}"
    require(set(flags) <= {FLAG}, f"{place}: other flag", details)
    if flags:
        require(expected.is_flag_allowed, f"{place}: flag is not due", details)
        is_between = rank(expected.least) <= rank(value) <= rank(expected.value)
        require(is_between, f"{place}: flagged value", f"{details}, or at least {expected.least}")
    else:
        require(value == expected.value, f"{place}: wrong value", details)
        require(not expected.is_flag_due, f"{place}: flag is missing", details)


def check_definitions(world):
    in_force = world.deployment.call("GetDefinitions").versions[-1].text
    require(in_force == world.text(), "other definitions", f"in force: {in_force}\nexpected: {world.text()}")


def check_reads(world):
    """One read of all features of all users. Its replies are kept for later checks."""
    rows = read_all_users(world, features=list(world.model.definitions.views))
    check_replies(world, world.model.definitions.columns(), rows, rows.spine())


def read_all_users(world, **selection):
    model = world.model
    options = {"as_of": datetime.fromtimestamp(model.now, UTC), "at_least": model.ends(), "full_names": True}
    return world.deployment.client.get(entities=[{"user": it} for it in USERS], **selection, **options)


def check_replies(world, columns, rows, spines):
    model = world.model
    for user, row, spine in zip(USERS, rows, spines, strict=True):
        spine = spine | {"tokens": json.loads(spine["tokens"])}
        world.replies.append(Reply(user, model.now, columns, dict(row), row.flags, spine, model.intervals))
    for reply in world.replies[-len(USERS) :]:
        for name, column in columns.items():
            possible = model.served(column, reply.user)
            expected = next((it for it in possible if it.value == reply.values[name]), possible[0])
            reply.counted[name] = expected.events
            world.counts["value that keeps erased events"] += reply.has_erased(name, model)
            compare("read", f"{name} of {reply.user}", reply.values[name], reply.flags[name], expected)


def check_imports(world):
    """`status` shows each interval with its rows."""
    status = world.deployment.call("GetStatus")
    expected = [(it.until * MICROS, len(it.rows)) for it in world.model.intervals]
    found = [(it.until_micros, it.rows) for it in status.imports]
    require(found == expected, "status: imports", f"it has {found}, and the model {expected}")


def explain(world, reply, name, **fields):
    view, feature = name.split("__")
    keys = {} if reply.columns[name].is_keyless else {"user": reply.user}
    return world.deployment.call("Explain", view=view, feature=feature, keys=keys, scan=0, **fields)


def some(replies, turn):
    """Pairs of a reply and one of its aggregates: all, or one that depends on the turn."""
    pairs = [(reply, name) for reply in replies for name, it in reply.columns.items() if not it.feature.derived(name)]
    return pairs if turn is None or not pairs else [pairs[turn * 7919 % len(pairs)]]


def check_explain(world, turn):
    for reply, name in some(world.replies[-len(USERS) :], turn):
        found = explain(world, reply, name, as_of_micros=reply.time * MICROS, events=True)
        subject = f"explain {name} user={reply.user} --as-of {iso(reply.time)} --events"
        shown = json.loads(found.value.value), list(found.value.flags)
        require(shown == (reply.values[name], reply.flags[name]), "explain: other value", f"{subject} shows {shown}")
        details = f"{subject}: {found.check.verdict}; {found.check.reason}"
        require(found.check.verdict != "different", "explain: different", details)
        if not reply.flags[name]:
            counted = sorted(it.event_micros // MICROS for it in found.events if it.outcome == "counted")
            expected = sorted(it.time for it in reply.counted[name] if it not in world.model.erased)
            lists = f"{subject} counts {list(map(iso, counted))}, and the model {list(map(iso, expected))}"
            require(counted == expected, "explain: other events", lists)
            is_excused = reply.has_erased(name, world.model)
            require(found.check.verdict == "equal" or is_excused, "explain: not equal", details)


def check_explain_reply(world, turn):
    """An earlier reply is explained with its own value. A flag, an erasure or an expired import excuses a gap."""
    for reply, name in some(world.replies[: -len(USERS)], turn):
        views = {
            view: {
                "as_of_micros": reply.time * MICROS,
                "offsets": {int(p): n for p, n in it["offsets"][SOURCE].items()},
            }
            for view, it in reply.spine["tokens"].items()
        }
        served = {
            "control_index": reply.spine["control_index"],
            "views": views,
            "value": json.dumps(reply.values[name], separators=(",", ":")),
        }
        found = explain(world, reply, name, served=served)
        details = (
            f"explain {name} user={reply.user} --reply, of {iso(reply.time)} with {reply.values[name]}, "
            f"shows {found.value.value}: {found.check.verdict}; {found.check.reason}"
        )
        was_replaced = reply.intervals != world.model.intervals[: len(reply.intervals)]
        has_expired = was_replaced and world.aged_objects and re.search(r"import/\S+ is gone", found.check.reason)
        has_reason = reply.flags[name] or reply.has_erased(name, world.model) or has_expired
        is_excused = has_reason and found.check.verdict == "incomplete"
        is_admitted = is_excused and f"the reply has the value {served['value']}" in found.check.reason
        require(found.value.value == served["value"] or is_admitted, "explain --reply: other value", details)
        require(found.check.verdict == "equal" or is_excused, "explain --reply: not equal", details)


def train(world, known, spine, views=None, events=None, flags=()):
    """Returns the rows and the report of a training set from the store, or from the files in `events`.

    Without a spine, `flags` must choose the rows.
    """
    deployment = world.deployment
    file, rows, output = (deployment.folder / name for name in ("training.yaml", "spine.jsonl", "training.jsonl"))
    file.write_text(world.text())
    files = [file, "--events", *(events or [deployment.store]), "-o", output, *flags]
    if spine is not None:
        rows.write_text("".join(json.dumps(row) + "\n" for row in spine))
        files += ["--spine", rows]
    flags = ["--known", known, "--full-names", "--incomplete", "refuse", "--threads", 1, "--report", "json"]
    if views or world.lookups:
        flags += ["--views", ",".join(views or world.model.definitions.views)]
    done = deployment.offline("training-set", *files, *flags, is_noted=False)
    if done.returncode:
        raise Fault(f"training {known}: fails", said(done))
    return json_lines(output.read_text()), json_lines(done.stdout)[-1]


def flags_of(row, name):
    return row.get("flags", {}).get(name, [])


def check_as_happened(world):
    model = world.model
    asked = list(itertools.product(USERS, (model.now - age for age in AGES)))
    rows, _ = train(world, "as-happened", [{"user": user, "as_of": iso(time)} for user, time in asked])
    for (user, time), row in zip(asked, rows, strict=True):
        for name, column in model.definitions.columns().items():
            subject = f"{name} of {user} at {iso(time)}"
            expected = model.trained(column, user, time)
            compare("as happened", subject, row["features"][name], flags_of(row, name), expected)


def check_tokens(world):
    """All replies so far are reproduced, in the features that still have the same definition."""
    model, columns = world.model, world.model.definitions.columns()

    def spine_row(reply):
        tokens = {view: it for view, it in reply.spine["tokens"].items() if view in model.definitions.views}
        return reply.spine | {"tokens": tokens}

    replies = [reply for reply in world.replies if spine_row(reply)["tokens"]]
    rows, report = train(world, "as-known", map(spine_row, replies))
    trimmed = model.history_coverage().gap.allowed
    is_warned = report.get("rows_of_other_imports", 0) > 0
    for reply, row in zip(replies, rows, strict=True):
        if reply.intervals != model.intervals and is_warned:
            world.counts["row from before an import, with a warning"] += 1
            continue
        for name, column in columns.items() & reply.columns.items():
            value, flags, served = row["features"][name], flags_of(row, name), reply.reproduced(name, model)
            details = (
                f"{name} of {reply.user} at {iso(reply.time)} is {value} {flags}, "
                f"and was served as {served} {reply.flags[name]}; warnings: {report['warnings']}"
            )
            rule = "tokens: other value" if reply.intervals == model.intervals else "tokens: after an import"
            if flags:
                require(reply.flags[name] or NEVER < trimmed >= column.feature.start(reply.time), rule, details)
            elif reply.flags[name]:
                # A training set has the events that a feature lacked because of --from-now.
                require(rank(value) >= rank(served), rule, details)
            else:
                require(value == served, rule, details)


def view_checks(world, turn):
    """The checks that follow the reads. Without a turn, `explain` gets every feature."""
    return [
        lambda: check_imports(world),
        lambda: check_explain(world, turn),
        lambda: check_explain_reply(world, turn),
        lambda: check_as_happened(world),
        lambda: check_tokens(world),
    ]
