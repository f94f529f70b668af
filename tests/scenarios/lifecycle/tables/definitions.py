"""A table of each kind, and the edits that a user makes to it."""

from dataclasses import dataclass, replace

ENTITY, KEY = "shop", "k"
KEYS = ("k1", "k2", "k3", "k4")
CONNECTION = "exports"
# `daily` takes its timestamp from folders such as `day=2026-01-14`, and `stamped` from a column.
DATED = ("daily", "stamped")
FOLDERS = (*DATED, "folder")
OF_FILES = (*FOLDERS, "single")
KINDS = (*OF_FILES, "topic")
# At noon, the rows of the present day are then not yet in force.
DELAY_SECONDS = 18 * 3600


@dataclass(frozen=True)
class Table:
    """Its result `value` comes from `column`, `extra` from the column `x`, and the list `items` from `l`."""

    kind: str
    # Each kind has several sources, which this tells apart.
    suffix: str = ""
    column: str = "v"
    has_extra: bool = False
    has_list: bool = False
    has_created: bool = False
    delay: int = 0

    @property
    def is_dated(self):
        return self.kind in DATED

    @property
    def path(self):
        """That of its files, or the end of the name of its topic."""
        return self.kind + self.suffix

    def columns(self):
        """By the names of the results."""
        extra = {"extra": "x"} if self.has_extra else {}
        return {"value": self.column} | extra | ({"items": "l"} if self.has_list else {})

    def values(self, cells):
        """The results of a row, or None if it is rejected."""
        values = {name: cells.get(column) for name, column in self.columns().items()}
        return None if any(isinstance(it, str) for it in values.values()) else values

    def document(self, project):
        fields = {name: {"path": column, "type": "int"} for name, column in self.columns().items()}
        if self.has_list:
            fields["items"]["type"] = {"list": "int"}
        if self.kind == "topic":
            source = {"kafka": {"topic": f"{project}-{self.path}"}, "format": "json"}
            return {"entity": ENTITY, "fields": fields | {KEY: {"from": "key"}}} | source
        # Loads then happen on request and at starts, and never between two files of one step.
        files = {"connection": CONNECTION, "path": self.path, "check": "1h"}
        settings = {
            "timestamp": {"daily": {"path": "day", "pattern": "%Y-%m-%d", "zone": "UTC"}, "stamped": "ts"}.get(
                self.kind
            ),
            "created_timestamp": self.has_created and "made",
            "delay": self.delay and f"{self.delay}s",
        }
        given = {name: setting for name, setting in settings.items() if setting}
        return {"entity": ENTITY, "fields": fields | {KEY: KEY}, "files": files} | given

    def edited(self, what):
        """An edit that its kind does not have becomes one of the fields."""
        match what:
            case "path":
                return replace(self, suffix="" if self.suffix else "-moved")
            case "column":
                return replace(self, column="w" if self.column == "v" else "v")
            case "list":
                return replace(self, has_list=not self.has_list)
            case "typo" if self.kind != "topic":
                return replace(self, column="vlaue")
            case "created" if self.is_dated:
                return replace(self, has_created=not self.has_created)
            case "delay" if self.is_dated:
                return replace(self, delay=0 if self.delay else DELAY_SECONDS)
        return replace(self, has_extra=not self.has_extra)
