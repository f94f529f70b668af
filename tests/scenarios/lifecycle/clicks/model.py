"""The clicks that a topic has, and those that the source has counted or lost."""

from dataclasses import dataclass, field

from ..definitions import HOUR, Feature
from ..model import Expected


@dataclass(frozen=True)
class Click:
    number: int
    visitor: str
    sent: int

    @property
    def seen(self):
        """So the short window has the click by one time, and not by the other."""
        return self.sent - 3 * HOUR


@dataclass
class Clicks:
    in_topic: list = field(default_factory=list)
    counted: list = field(default_factory=list)
    lost: list = field(default_factory=list)
    # The copies in a mirror that are before the place of the resume. Only a new source reads them.
    passed: list = field(default_factory=list)
    # Band: the program cannot tell whether the records before the start of a topic were clicks.
    has_topic_deleted: bool = False
    may_be_flagged: bool = False
    # An erased visitor never clicks again, because records with the model's old timestamps could be copies.
    visitors: list = field(default_factory=lambda: ["v1", "v2", "v3"])
    erased: list = field(default_factory=list)

    def declare(self):
        """A new source inherits nothing."""
        self.counted, self.lost, self.passed = list(self.in_topic), [], []
        self.may_be_flagged = self.has_topic_deleted

    def beyond_topic(self):
        return [click for click in self.counted if click not in self.in_topic or click in self.passed]

    def replace(self):
        self.lost += self.beyond_topic()
        self.counted = [click for click in self.in_topic if click not in self.passed]
        self.may_be_flagged |= self.has_topic_deleted or bool(self.lost)

    def erase(self, which):
        self.erased.append(self.visitors.pop(which))
        self.visitors.append(f"v{len(self.visitors) + len(self.erased) + 1}")

    def expect(self, window, timestamp, visitor, time):
        start = Feature("count", window, 0).start(time)

        def inside(clicks):
            return [it for it in clicks if it.visitor not in self.erased and start <= getattr(it, timestamp) < time]

        counted, lost = ([it for it in inside(clicks) if it.visitor == visitor] for clicks in (self.counted, self.lost))
        # Band: a resume after a gap may find lost clicks in a mirror.
        most = len(counted) + len(lost)
        return Expected(counted, most, len(counted), bool(lost), self.may_be_flagged)
