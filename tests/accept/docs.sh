#!/usr/bin/env bash
# Acceptance of the documentation: a new user follows the README's first screen and gets what it prints.
#
# Runs from a fresh clone: `tests/accept/docs.sh`. It installs `featuregrid` into a folder of its own, so that an installed one stays.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/checks"

# block LANGUAGE N: the Nth fenced block of that language below "## Quick start".
block() {
  python3 - "$1" "$2" <<'PYTHON'
import re, sys
language, number = sys.argv[1], int(sys.argv[2])
start = open("README.md").read().split("\n## Quick start\n")
if len(start) != 2:
    sys.exit("README.md has no section `Quick start`")
blocks = re.findall(rf"^```{language}\n(.*?)^```$", start[1].split("\n## ")[0], re.S | re.M)
if len(blocks) < number:
    sys.exit(f"README.md: `Quick start` has {len(blocks)} blocks of {language}, not {number}")
print(blocks[number - 1], end="")
PYTHON
}
# plain FILE: what a command printed, with times, ages and offsets that differ between runs replaced.
plain() {
  sed -E -e 's/[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9:.]+Z/TIME/g' -e 's/\b[0-9]+(\.[0-9]+)? ?(ns|us|ms|s|m)\b/AGE/g' -e 's/ +/ /g' -e 's/ $//' "$1"
}

step "1. the two commands of the first screen, in a fresh clone"
[ "$(wc -l < README.md)" -le 130 ] || fail "README.md has more than 130 lines"
export CARGO_INSTALL_ROOT=$work/installed PATH=$work/installed/bin:$PATH
block sh 1 > "$work/first.sh"
grep -q '^\./\.ci/demo' "$work/first.sh" && grep -q '^\./\.ci/test' "$work/first.sh" || fail "the README does not begin with the two commands"
git clone --quiet . "$work/clone"
(cd "$work/clone" && exec ./.ci/demo --for 20s) | tee "$work/demo.txt"
grep -q spend_1h "$work/demo.txt" || fail "the demo shows no features"
(cd / && featuregrid --version) || fail "the installed program does not run from another folder"

step "2. own features without Kafka, word by word"
mkdir "$work/user"
block yaml 1 > "$work/user/definitions.yaml"
block sh 2 > "$work/user/commands.sh"
block text 1 > "$work/want.txt"
# The node of the first command runs in the background: its log is not what a user compares.
(cd "$work/user" && bash -euc '
  trap "kill %1 2>/dev/null; wait" EXIT
  . ./commands.sh' 2> "$work/log.txt") > "$work/got.txt" || { cat "$work/log.txt" >&2; fail "the commands of the README"; }
diff <(plain "$work/want.txt") <(plain "$work/got.txt") || fail "the README's commands print something else"

step "3. both ways to install"
target=${CARGO_TARGET_DIR:-$work/clone/target} # the dependencies are built once
cargo install --quiet --locked --path "$work/clone/node" --profile demo --root "$work/by-path" --target-dir "$target"
"$work/by-path/bin/featuregrid" --version
cargo install --quiet --locked --git "file://$work/clone" --profile demo --root "$work/by-git" --target-dir "$target" featuregrid-node
"$work/by-git/bin/featuregrid" --version

step "4. the manual is held by tests"
# Every page is in the README's table, links and references of comments resolve; the schema, commands, metrics and examples are those of the pages; what
# 02b0c23 has still works.
(cd "$work/clone" && ./.ci/test) | tee "$work/test.txt"
grep -E '^[0-9]+ passed, 0 failed' "$work/test.txt" || fail "the test command"
pages=$(git ls-files '*.md' | grep -vE '^(protocol/OPERATORS|node/COMMANDS)\.md$' | xargs awk '/^#/ { generated = 0 } /^<!-- generated/ { generated = 1 } !(generated && /^\|/)' | wc -l)
[ "$pages" -lt 3600 ] || fail "the pages have $pages lines"

printf '\ndocs: every check held\n'
