name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

jobs:
  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        part: [check, frameworks, django, languages, test, rest, newest, oldest]
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the tests build earlier releases from the history
      - uses: actions/setup-python@v7
        with:
          python-version: "3.11"
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: .ci/run ${{ matrix.part }}

  kind:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ github.ref_type == 'tag' && 360 || 60 }}
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the upgrade scenarios build earlier releases from the history
      - uses: actions/setup-python@v7
        with:
          python-version: "3.11"
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - uses: helm/kind-action@v1
        with:
          install_only: true
      - name: Enough file watches for four nodes
        run: sudo sysctl fs.inotify.max_user_watches=524288 fs.inotify.max_user_instances=512
      - name: The smoke scenarios, or all of them for a tag
        run: |
          .ci/packages
          source .ci/tools
          make e2e-kind
        env:
          # Scenarios that cut the network or stop the API server need a command that this job doesn't have.
          E2E: --allowed-skips='KVORUM_E2E_FAULTS|pods share nodes|no worker has' ${{ github.ref_type != 'tag' && '-m smoke' || '' }}
          KVORUM_E2E_ARTIFACTS: ${{ runner.temp }}/e2e
      - uses: actions/upload-artifact@v7
        if: failure() || cancelled()
        with:
          name: scenarios
          path: ${{ runner.temp }}/e2e

  release:
    if: github.ref_type == 'tag'
    needs: [tests, kind]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.11"
      - uses: azure/setup-helm@v5
      - name: Build wheel, chart and image; their version must be the tag's
        run: |
          version=${GITHUB_REF_NAME#v}
          python -m pip wheel --no-deps --wheel-dir dist .
          helm package helm/kvorum --destination dist
          ls "dist/kvorum-$version-py3-none-any.whl" "dist/kvorum-$version.tgz"
          docker build --tag "kvorum:$version" .
          docker run --rm "kvorum:$version" version | grep --fixed-strings --word-regexp "$version"
          docker save --output "dist/kvorum-$version-image.tar" "kvorum:$version"
      - uses: actions/upload-artifact@v7
        with:
          name: kvorum-${{ github.ref_name }}
          path: dist
