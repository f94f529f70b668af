"""Which files of a table must not be loaded, by "Refused files" in docs/reference/tables.md."""

import re
from math import inf

DELTA_LOG = "_delta_log/00000000000000000000.json"


def in_order(files):
    """The files that have rows, with `part-2` before `part-10`."""

    def natural(name):
        return [int(part) if part.isdigit() else part for part in re.split(r"(\d+)", name)]

    return {name: files[name] for name in sorted(files, key=natural) if not name.startswith("_")}


def is_above_half(part, whole):
    """The default of `max_missing` and `max_rejected`."""
    return 2 * part > whole


def usable(table, file):
    return [row for row in file.rows if table.values(row)]


def refused_files(table, files, doubted, previous):
    """Only those in `doubted` are refused for what `--accept` overrules. `previous` has the last loaded versions."""
    whole = {name: file for name, file in files.items() if not file.damage}
    refused = files.keys() - whole.keys() | lacking_columns(table, whole)
    refused |= {name for name in doubted & whole.keys() if looks_cut(name, whole, previous.get(name))}
    for export in [{name: file} for name, file in whole.items()] if table.is_dated else [whole]:
        rejected = {name: len(file.rows) - len(usable(table, file)) for name, file in export.items()}
        count, rows = sum(rejected.values()), sum(len(file.rows) for file in export.values())
        if count == rows or is_above_half(count, rows) and doubted & export.keys():
            refused |= {name for name in export if rejected[name]}
    return refused


def lacking_columns(table, files):
    def newest(name):
        return max((row["ts"] for row in usable(table, files[name])), default=inf)

    names, refused = sorted(files, key=newest) if table.is_dated else list(files), set()
    for column in table.columns().values():
        first = next((at for at, name in enumerate(names) if column in files[name].columns), None)
        if first is None:
            return set(names)
        refused |= {
            name for name in names[first:] if column not in files[name].columns and files[name].format != "json"
        }
    return refused


def looks_cut(name, files, previous):
    if files[name].has_line_end:
        return False
    others = [file.has_line_end for other, file in files.items() if other != name and file.format != "parquet"]
    had_line_end = previous and previous.format != "parquet" and previous.has_line_end
    return had_line_end or any(others) and 2 * sum(others) >= len(others)
