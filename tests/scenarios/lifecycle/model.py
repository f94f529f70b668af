"""What a cluster must answer, from lists of events. It follows the manual, and shares no code with the program.

Times are whole seconds. Where the manual lets the program be careful, the model has a band in which a flag is neither
due nor wrong. Each such band is a `Gap` whose two times differ, and has a comment.
"""

from dataclasses import dataclass, field, replace
from math import inf

from .definitions import LATENESS, NEVER, USER, Definitions
from .lookups.definitions import ViewLookup

USERS = ("ann", "bob", "eve")


@dataclass(frozen=True)
class Event:
    id: str
    user: str
    amount: int
    time: int


@dataclass
class Record:
    """A record of the topic. `fate` is accepted, duplicate, late, before_import or invalid."""

    event: Event | None
    partition: int
    offset: int
    fate: str
    arrival: int
    is_replayed: bool = False


@dataclass(frozen=True)
class Interval:
    """A part of the import. It replaces the events of its time that arrived before it."""

    start: float
    until: int
    rows: tuple
    arrival: int

    def replaces(self, record):
        return self.start <= record.event.time < self.until and record.arrival < self.arrival

    def within(self, start, until):
        start, until = max(start, self.start), min(until, self.until)
        rows = tuple(row for row in self.rows if start <= row.time < until)
        return [replace(self, start=start, until=until, rows=rows)] if start < until else []


@dataclass(frozen=True)
class Export:
    """The files of an import, and its flags. With `start`, it replaces only the time from then on."""

    rows: tuple
    until: int
    start: int | None = None
    is_append: bool = False
    is_complete: bool = False


@dataclass(frozen=True)
class Erasure:
    """It concerns the records from before its arrival, and the imported rows from before its time on the nodes."""

    arrival: int
    time: float


@dataclass(frozen=True)
class Kept:
    """The erased events that a column of another entity has until it is computed again, each with its arrival."""

    events: tuple
    is_certain: bool = True


@dataclass(frozen=True)
class Gap:
    """A window that reaches back to `due` must be flagged, and one that does not reach `allowed` must not."""

    due: float = NEVER
    allowed: float = NEVER

    def __or__(self, other):
        return Gap(max(self.due, other.due), max(self.allowed, other.allowed))


@dataclass(frozen=True)
class Coverage:
    """A column has the events from the arrival `since` on."""

    since: int = 0
    gap: Gap = Gap()


@dataclass(frozen=True)
class Expected:
    """Without a flag, the value comes from `events`. With one, it is at least `least`."""

    events: list
    value: int | list | None
    least: int | list | None
    is_flag_due: bool
    is_flag_allowed: bool


def newest(events):
    return max((event.time for event in events), default=NEVER)


def oldest(events):
    return min(event.time for event in events)


@dataclass
class Model:
    now: int
    definitions: Definitions = field(default_factory=Definitions)
    records: list = field(default_factory=list)
    intervals: list = field(default_factory=list)
    # The interval of an import whose backfill runs.
    importing: Interval | None = None
    # The events that neither the import nor the topic has.
    gap: Gap = Gap()
    # The part of it that --allow-gap has accepted, and that --complete says nothing about.
    accepted_gap: Gap = Gap()
    # The records of the topic that were lost in that way, until their time is imported again.
    lacking: list = field(default_factory=list)
    # The columns that began with --from-now.
    partial: dict = field(default_factory=dict)
    # By partition, the first offset that `history.keep` has left.
    history_starts: dict = field(default_factory=dict)
    # The newest time of any record or imported row, also of those that do not count.
    newest_seen: float = NEVER
    # The last erasure of each join key and value.
    erasures: dict = field(default_factory=dict)
    # The erased events. Their records and rows stay in the model, because their times remain.
    erased: set = field(default_factory=set)
    # The events that have arrived after their erasure. The log and the dead letters may have them.
    copies: set = field(default_factory=set)
    # By column, what it has kept from each erasure.
    kept: dict = field(default_factory=dict)
    # The rows of all files that were given to `import`, whatever has become of them.
    offered: set = field(default_factory=set)
    counter: int = 0

    def next_number(self):
        """Orders arrivals, and makes ids unique."""
        self.counter += 1
        return self.counter

    def new_event(self, user, time):
        number = self.next_number()
        return Event(f"e{number}", user, 10 + number * 137 % 890, time)

    # --- the topic

    def ends(self):
        return {record.partition: record.offset + 1 for record in self.records}

    def accepted(self):
        return [record for record in self.records if record.fate == "accepted"]

    def fate(self, event, partition):
        earlier = [record.event for record in self.accepted() if record.partition == partition]
        if self.is_imported(event.time):
            return "before_import"
        if event.time < newest(earlier) - LATENESS:
            return "late"
        return "duplicate" if event in earlier else "accepted"

    def append(self, event, partition, fate=None):
        fate = fate or self.fate(event, partition)
        if fate in ("accepted", "duplicate") and self.may_be_copy(event, partition):
            self.erased.add(event)
            self.copies.add(event)
        self.records.append(Record(event, partition, self.ends().get(partition, 0), fate, self.next_number()))
        self.newest_seen = max(self.newest_seen, event.time if event else NEVER)
        return fate

    def dead_letters(self, reason):
        """Those that a replay takes: not the ones whose time was imported after they had arrived."""
        letters = [record for record in self.unerased(self.records) if record.fate == reason and not record.is_replayed]
        intervals = [*self.intervals, *filter(None, [self.importing])]
        return [record for record in letters if not any(it.replaces(record) for it in intervals)]

    def replay(self, reason):
        for record in self.dead_letters(reason):
            record.is_replayed = True
            self.append(record.event, record.partition, "accepted")

    def counting(self):
        """The accepted records that are not erased, and that no import has replaced."""
        accepted = self.unerased(self.accepted())
        return [record for record in accepted if not any(it.replaces(record) for it in self.intervals)]

    # --- imports

    def until(self):
        return self.intervals[-1].until if self.intervals else NEVER

    def is_imported(self, time):
        return time < max(self.until(), self.importing.until if self.importing else NEVER)

    def imported(self):
        return [row for interval in self.intervals for row in interval.rows]

    def interval_of(self, export, arrival):
        start = self.until() if export.is_append else NEVER if export.start is None else export.start
        return Interval(
            start, export.until, tuple(it for it in export.rows if start <= it.time < export.until), arrival
        )

    def is_impossible(self, export):
        has_no_place = export.start is not None and export.start > self.until()
        return has_no_place or not self.interval_of(export, 0).rows

    def lost_by(self, export, records):
        """The events among `records` that fall between the files and the topic, or between the files and the import."""
        start, first, last = self.interval_of(export, 0).start, oldest(export.rows), newest(export.rows)
        inside = (record for record in records if start <= record.event.time < export.until)
        return [it for it in inside if it.event.time > last or start > NEVER and it.event.time < first]

    def certainly_lost(self, export, arrival=inf):
        """An interval withdraws the events of a time that is imported already, but must have those that it lacked."""
        is_whole = self.interval_of(export, 0).start == NEVER
        counting = [
            it for it in self.counting() if it.arrival < arrival and (is_whole or it.event.time >= self.until())
        ]
        return self.lost_by(export, counting + self.unerased(self.lacking))

    def possibly_lost(self, export, arrival=inf):
        """Band: a whole import also meets the events that were replaced before, and so does one in a former gap."""
        is_whole = self.interval_of(export, 0).start == NEVER
        accepted = [it for it in self.accepted() if it.arrival < arrival]
        met = [it for it in accepted if is_whole or not self.accepted_gap.allowed < it.event.time < self.until()]
        return self.lost_by(export, met)

    def add_import(self, export, arrival):
        new = self.interval_of(export, arrival)
        replaced = [it for it in self.counting() if new.replaces(it)]
        self.gap = self.gap_after(export, new)
        staying = [it for it in self.lacking if new.start > NEVER and not new.replaces(it)]
        self.lacking = staying + self.certainly_lost(export, arrival)
        if not (export.is_append and self.intervals and not replaced):
            self.compute_again(max(new.until, self.until() if new.start == NEVER else NEVER))
        elif self.may_compute_again(new):
            self.compute_again(NEVER)
        earlier = self.intervals if new.start > NEVER else []
        before = [part for it in earlier for part in it.within(NEVER, new.start)]
        self.intervals = [*before, new, *(part for it in earlier for part in it.within(new.until, self.now))]
        self.newest_seen = max(self.newest_seen, newest(new.rows))

    def may_compute_again(self, appended):
        """Band: an append also computes views again if it changes lookups, and may if it replaces erased events."""
        looks_up_view = any(isinstance(it, ViewLookup) for it in self.definitions.lookups.values())
        return looks_up_view or any(appended.replaces(it) for it in self.accepted() if it.event in self.erased)

    def gap_after(self, export, new):
        def arrived(records):
            return [record for record in records if record.arrival < new.arrival]

        first = oldest(new.rows)
        counting, accepted = arrived(self.counting()), arrived(self.accepted())
        if export.is_complete:
            # Band: a later interval may have closed an accepted gap.
            gap = Gap(allowed=self.accepted_gap.allowed if new.start > NEVER else NEVER)
        elif new.start > NEVER and any(row.time < new.start for row in self.imported()):
            # Band: new files for the time of a gap may or may not close it.
            gap = replace(self.gap, due=NEVER) if new.start <= self.gap.due < new.until else self.gap
        else:
            earlier = [record.event for record in counting] + self.imported() if new.start == NEVER else []
            # Band: the events before the first row were replaced by an earlier import, or were missing already.
            doubtful = [record.event for record in accepted] + self.imported()
            is_due = any(event.time < first for event in earlier)
            is_allowed = self.gap.allowed > NEVER or any(event.time < first for event in doubtful)
            gap = Gap(first - 1 if is_due else NEVER, first - 1 if is_allowed else NEVER)
            if new.start > NEVER:
                gap |= Gap(allowed=self.gap.allowed)
        # Band: with --allow-gap, the program need not know how far before --until the lost events are.
        lost = Gap(newest(it.event for it in self.certainly_lost(export, new.arrival)), new.until - 1)
        if not self.possibly_lost(export, new.arrival):
            return gap
        self.accepted_gap |= lost
        return gap | lost

    def compute_again(self, until):
        """An import computes the views again whose windows reach back before `until`."""
        reaching = {it.view for it in self.definitions.columns().values() if it.feature.start(self.now) < until}
        for column, coverage in list(self.partial.items()):
            if column.view in reaching:
                del self.partial[column]
            else:
                # Band: the state of a view may reach further back than its windows.
                self.partial[column] = replace(coverage, gap=replace(coverage.gap, due=NEVER))
        self.kept = {
            column: [replace(it, is_certain=False) for it in kept]
            for column, kept in self.kept.items()
            if column.view not in reaching
        }

    # --- erasures

    def erase(self, join_key, value, time):
        if join_key == USER:
            own = Kept(tuple(it for it in self.events() if it[0].user == value))
            for column in self.definitions.columns().values():
                if column.is_keyless:
                    self.kept.setdefault(column, []).append(own)
            known = [*self.offered, *(record.event for record in self.records if record.event)]
            self.erased |= {event for event in known if event.user == value}
            self.copies = {event for event in self.copies if event.user != value}
        self.erasures[join_key, value] = Erasure(self.next_number(), time)

    def may_be_copy(self, event, partition):
        if not (erasure := self.erasures.get((USER, event.user))):
            return False
        earlier = [it.event for it in self.accepted() if it.partition == partition and it.arrival < erasure.arrival]
        return event.time < erasure.time and event.time <= newest(earlier)

    def unerased(self, records):
        return [record for record in records if record.event not in self.erased]

    def is_left_out(self, row):
        """Of an import."""
        erasure = self.erasures.get((USER, row.user))
        return bool(erasure) and row.time < erasure.time

    def stored_after(self, erasure):
        sent = [record.event for record in self.records if record.event and record.arrival > erasure.arrival]
        return sent + [row for row in self.offered if row.time >= erasure.time]

    # --- definitions

    def apply(self, definitions, from_now=False, rebuild=()):
        before, self.definitions = self.definitions.columns(), definitions
        partial, kept = {}, {}
        for name, column in definitions.columns().items():
            is_unchanged = before.get(name) == column and column.view not in rebuild
            if from_now and column not in before.values():
                # Band: the newest event of the source may be one that does not count.
                gap = Gap(newest(event for event, _ in self.events()), self.newest_seen)
                partial[column] = Coverage(self.next_number(), gap)
            elif column in self.partial and (from_now or is_unchanged):
                partial[column] = self.partial[column]
            if column in self.kept and (from_now or is_unchanged):
                kept[column] = self.kept[column]
        self.partial, self.kept = partial, kept

    # --- values

    def events(self):
        """All events that count, each with its arrival."""
        rows = {row: it.arrival for it in self.intervals for row in it.rows if not self.is_left_out(row)}
        return [*rows.items(), *((record.event, record.arrival) for record in self.counting())]

    def expect(self, column, user, time, coverage, kept=()):
        start = column.feature.start(time)
        known = self.events() + [event for it in kept for event in it.events]
        events = [it for it in known if start <= it[0].time < time and column.takes(it[0], user)]
        gap = self.gap | coverage.gap
        return Expected(
            events=[event for event, _ in events],
            value=column.feature.value([event.amount for event, _ in events]),
            least=column.feature.value([event.amount for event, arrival in events if arrival >= coverage.since]),
            is_flag_due=NEVER < gap.due >= start,
            is_flag_allowed=NEVER < gap.allowed >= start,
        )

    def served(self, column, user):
        """The possible results: several only if the column may have been computed again since an erasure."""
        kept, coverage = self.kept.get(column, []), self.partial.get(column, Coverage())
        doubtful = sum(not it.is_certain for it in kept)
        return [self.expect(column, user, self.now, coverage, kept[lost:]) for lost in range(doubtful + 1)]

    def trained(self, column, user, time):
        """The definitions apply to the whole past, but the history may have lost its beginning."""
        return self.expect(column, user, time, self.history_coverage())

    def history_coverage(self):
        def trimmed(records):
            return [it for it in records if it.offset < self.history_starts.get(it.partition, 0)]

        lost = trimmed(self.counting())
        # Band: the history knows how new its deleted events were, but not whether they counted.
        seen = [record.event for record in trimmed(self.records) if record.event]
        gap = Gap(newest(record.event for record in lost), newest(seen))
        return Coverage(max((record.arrival + 1 for record in lost), default=0), gap)
