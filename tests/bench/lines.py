"""Counts the lines of Rust in the product and the lab, without comments, blank lines and tests."""

import io
import re
import subprocess
import tarfile
from pathlib import Path, PurePosixPath

FOLDERS = ("protocol/", "actors/", "node/")
TEST_FILE = re.compile(r"^node/fixtures/|/tests(/|\.rs$)")
# Literals are found along with comments, because either may contain what begins the other.
COMMENT_OR_LITERAL = re.compile(
    r"""//[^\n]* | /\*.*?\*/ | \bb?r(\#*)".*?"\1 | "(?:\\.|[^"\\])*" | '(?:\\.[^']*|[^'\\])' """, re.DOTALL | re.VERBOSE
)
TEST_ATTRIBUTE = re.compile(r"#\[cfg\((all\()?test\b.*\]")


def count_lines(repository: Path, commit: str) -> int:
    archive = subprocess.run(["git", "archive", commit], cwd=repository, stdout=subprocess.PIPE, check=True).stdout
    lines, test_modules = {}, []
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        for name in files.getnames():
            if name.startswith(FOLDERS) and name.endswith(".rs") and not TEST_FILE.search(name):
                code, modules = without_tests(without_comments(files.extractfile(name).read().decode()))
                lines[name] = sum(1 for line in code.splitlines() if line.strip())
                path = PurePosixPath(name)
                folder = path.parent if path.stem in ("lib", "main", "mod") else path.with_suffix("")
                test_modules += [f"{folder}/{module}{end}" for module in modules for end in (".rs", "/")]
    return sum(count for name, count in lines.items() if not name.startswith(tuple(test_modules)))


def without_comments(text: str) -> str:
    """Literals keep their lines, but lose their brackets."""
    return COMMENT_OR_LITERAL.sub(lambda it: re.sub(r"\S", "" if it[0].startswith("/") else "x", it[0]), text)


def without_tests(code: str) -> tuple[str, list[str]]:
    """Also returns the names of the modules for tests that have files of their own."""
    modules = []
    while attribute := TEST_ATTRIBUTE.search(code):
        end = end_of_item(code, attribute.end())
        modules += re.findall(r"\A[^{]*\bmod (\w+);\Z", code[attribute.end() : end])
        code = code[: attribute.start()] + code[end:]
    return code, modules


def end_of_item(code: str, start: int) -> int:
    depth = 0
    for sign in re.compile(r"[(\[{]|[)\]]|}[;,]?|;|,\n").finditer(code, start):
        depth += (sign[0][0] in "([{") - (sign[0][0] in ")]}")
        if depth == 0 and sign[0][0] in "};,":
            return sign.end()
    return len(code)
