#!/usr/bin/env bash
# Acceptance of names and layout: standard names, a server crate without benchmarks and simulator, no import circles, and unchanged
# behaviour and speed.
#
# Runs from a fresh clone: `tests/accept/rooms.sh`.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/checks"

# The hash of 02b0c23 with the commit "simulations: keep Rust names out of the trace hash".
TRACE_HASH=67b1f60d77a424e0
# The last commit that only renames and moves. Later ones add messages and faults to the traces.
LAST_EQUAL=2272d1b2

step "1. names, phrases and import circles"
cargo test --locked --package featuregrid-source-rules | tee "$work/rules.txt"
for rule in replaced_type_names_are_gone replaced_words_name_nothing replaced_phrases_are_gone public_type_names_are_unique \
  one_word_type_names_are_in_the_glossary no_let_binds_a_tuple_literal folders_have_no_import_circle; do
  grep -q "$rule ... ok" "$work/rules.txt" || fail "the rule $rule did not run"
done
! git grep -n 'PoisonError\|RwLock<Arc<' -- '*.rs' || fail "workarounds that libraries replace"
! git grep -nE '^missing_docs|(warn|deny)\(.*missing_docs' -- '*.rs' '*.toml' || fail "the lint missing_docs is on"

step "2. the dependencies of the server, those of its tests included"
cargo tree --locked --package featuregrid-server --all-features --prefix none > "$work/tree.txt"
! grep -E '^(featuregrid-(simulations|oracle|lab)|rcgen) ' "$work/tree.txt" || fail "the server depends on test tools"
cargo tree --locked --package featuregrid-node --features tls --prefix none > "$work/tls.txt"
grep -q '^openssl-sys ' "$work/tls.txt" || fail "the feature tls"

step "3. the simulator decides as before"
program
"$fg" sim run all --seeds 0..300 --report json > "$work/sim.json"
ask '"violations=%(violations)d trace_hash=%(trace_hash)s" % it' "$work/sim.json"
same violations "$(ask 'it["violations"]' "$work/sim.json")" 0
if git diff --quiet $LAST_EQUAL -- protocol/src actors/src simulations; then
  same "trace hash" "$(ask 'it["trace_hash"]' "$work/sim.json")" "$TRACE_HASH"
else
  printf 'the hash is not compared: run this script at %s for that\n' $LAST_EQUAL
fi

step "4. every setting still names its origin"
printf 'node:\n  zone: a\n' > "$work/node.yaml"
FEATUREGRID_NODE__WEIGHT=2 "$fg" config show --effective --config "$work/node.yaml" --ranges 16 -o json > "$work/config.json"
same origins "$(ask '", ".join(it["node." + key]["from"] for key in ("name", "zone", "weight", "ranges"))' "$work/config.json")" \
  "default, $work/node.yaml:2, environment FEATUREGRID_NODE__WEIGHT, flag --ranges"

step "5. speed"
tests/accept/speed "$fg"

printf '\nrooms: every check held\n'
