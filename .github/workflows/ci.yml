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
        part: [frameworks, django, celery, newest, check, test, rest, oldest, extended, languages]
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the tests build earlier releases from the history
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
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
          python-version-file: .python-version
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

  # From here on, actions are pinned by commit: a tag can be moved, and these jobs make what users install.
  # This job publishes nothing, so it runs beside the tests, and a wrong tag shows at once.
  release:
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version-file: .python-version
      - uses: azure/setup-helm@9bc31f4ebc9c6b171d7bfbaa5d006ae7abdb4310 # v5.0.1
      - name: Build wheel, chart and image; their version must be the tag's
        run: |
          version=${GITHUB_REF_NAME#v}
          .ci/publish wheel "$GITHUB_REF_NAME" "$GITHUB_REPOSITORY"
          pipx run twine check --strict dist/*.whl
          helm package helm/kvorum --destination dist
          docker build --tag "kvorum:$version" .
          docker run --rm "kvorum:$version" version | grep --fixed-strings --word-regexp "$version"
          docker save --output "dist/kvorum-$version-image.tar" "kvorum:$version"
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: kvorum-${{ github.ref_name }}
          path: dist
          overwrite: true

  # docs/internals/publishing.md says how to turn the next two jobs on. The variable names one repository, so no fork publishes.
  registry:
    if: github.ref_type == 'tag' && vars.KVORUM_PUBLISH == github.repository
    needs: [tests, kind, release]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    concurrency: registry-${{ github.ref_name }}
    permissions:
      contents: read
      packages: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: azure/setup-helm@9bc31f4ebc9c6b171d7bfbaa5d006ae7abdb4310 # v5.0.1
        with:
          version: v4.2.0
      - name: Install the tools, and an emulator for arm64
        run: sudo apt-get update && sudo apt-get install --yes buildah skopeo qemu-user-static
      - name: Log in; buildah, skopeo, Helm and the attestations all read Docker's credentials
        run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
        env:
          TOKEN: ${{ github.token }}
      - id: image
        run: .ci/publish image "$GITHUB_REF_NAME" "$GITHUB_REPOSITORY" --registry ghcr.io >>"$GITHUB_OUTPUT"
      - name: The image starts on both platforms
        run: |
          for platform in linux/amd64 linux/arm64; do
            docker run --rm --platform "$platform" "$IMAGE" version
            docker image rm "$IMAGE" # Docker keeps one platform for a digest
          done
        env:
          IMAGE: ${{ steps.image.outputs.name }}@${{ steps.image.outputs.digest }}
      - uses: actions/attest-build-provenance@977bb373ede98d70efdf65b84cb5f73e068dcc2a # v3.0.0
        with:
          subject-name: ${{ steps.image.outputs.name }}
          subject-digest: ${{ steps.image.outputs.digest }}
          push-to-registry: true
      - id: chart
        run: .ci/publish chart "$GITHUB_REF_NAME" "$GITHUB_REPOSITORY" --registry ghcr.io >>"$GITHUB_OUTPUT"
      - uses: actions/attest-build-provenance@977bb373ede98d70efdf65b84cb5f73e068dcc2a # v3.0.0
        with:
          subject-name: ${{ steps.chart.outputs.name }}
          subject-digest: ${{ steps.chart.outputs.digest }}
          push-to-registry: true

  # The last job, because PyPI never takes a version twice. It runs no code of the repository.
  pypi:
    needs: registry
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: pypi
    permissions:
      id-token: write
      attestations: write
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: kvorum-${{ github.ref_name }}
          path: built
      - run: mkdir dist && mv built/*.whl dist
      - uses: actions/attest-build-provenance@977bb373ede98d70efdf65b84cb5f73e068dcc2a # v3.0.0
        with:
          subject-path: dist/*.whl
      - uses: pypa/gh-action-pypi-publish@dc37677b2e1c63e2034f94d8a5b11f265b73ba33 # v1.14.2
        with:
          skip-existing: true
