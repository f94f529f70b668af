name: CI

on:
  pull_request:
  push:
    branches: [main]
    tags: ['v*']
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests read files of earlier releases
          persist-credentials: false
      - uses: Swatinem/rust-cache@v2
        with:
          shared-key: tests
      - uses: actions/cache@v4
        with:
          path: ~/.cache/featuregrid
          key: tools-${{ hashFiles('.ci/setup', '**/requirements*.txt', 'tests/servers/**') }}
      - run: .ci/run

  # The stages of `.ci/test --full` run as separate jobs, because together they exceed the time limit of one.
  stages:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # `packages` tests the output of `release`. `kubernetes` needs a cluster, see docs/internals/tests.md.
      - id: list
        run: |
          stages=$(.ci/test --full --list)
          names=$(grep -vxE 'setup|build|release|packages|kubernetes' <<< "$stages" | xargs -n 4)
          echo "names=$(jq -cnR '[inputs, "release packages"]' <<< "$names")" >> "$GITHUB_OUTPUT"

  full:
    needs: stages
    runs-on: ubuntu-24.04
    strategy:
      fail-fast: false
      matrix:
        stages: ${{ fromJSON(needs.stages.outputs.names) }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: Swatinem/rust-cache@v2
        with:
          shared-key: tests
          save-if: false
      - uses: mamba-org/setup-micromamba@v2
      # Network namespaces need root.
      - run: sudo --preserve-env env "PATH=$PATH" .ci/test --full ${{ matrix.stages }}

  endurance:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the run begins with the last release
          persist-credentials: false
      - run: .ci/setup build kafka s3 scenarios
      - run: tests/bench/endurance/run
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: endurance
          path: target/endurance

  release:
    if: github.ref_type == 'tag'
    needs: [test, full, endurance]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: write
      packages: write
      id-token: write # PyPI's trusted publishing
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: .ci/release
      - run: .ci/packages/publish
        env:
          GH_TOKEN: ${{ github.token }}
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          packages-dir: target/pypi
