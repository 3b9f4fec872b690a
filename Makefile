# All commands for developers and for CI. The settings of the tools are in pyproject.toml. Everything runs in .venv,
# which the first target creates.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
.PHONY: $(shell sed -n 's/^\([a-z0-9-]*\):.*/\1/p' $(MAKEFILE_LIST))

# Where Python may not keep its byte code, each node that a test starts compiles all of kvorum again, for 0.4 s.
unexport PYTHONDONTWRITEBYTECODE
# It lets tests reach the cluster of KUBECONFIG, so only the target e2e sets it.
unexport KVORUM_E2E

VENV := .venv
BIN := $(VENV)/bin
READY := $(VENV)/.ready
SERVER_READY := $(VENV)/.server-ready
LOCK := .ci/requirements-dev.lock
# The newest Python for which rocksdict has a wheel.
PYTHON_VERSION := $(file < $(dir $(lastword $(MAKEFILE_LIST))).python-version)
# uv finds that Python, or downloads it. `make demo PYTHON=/path/to/python` names a copy of it.
PYTHON ?= $(PYTHON_VERSION)
# The machine's uv, unless it is older than Python 3.14; otherwise one that pip fetches for the first environment.
FETCHED := build/fetched
UV = $(or $(shell uv --version 2>/dev/null | grep -qv '^uv 0\.[0-8]\.' && command -v uv),$(FETCHED)/bin/uv)
# Like pip, uv then trusts the machine's certificates, such as that of a company's proxy.
export UV_SYSTEM_CERTS ?= true
# Each environment gets pip too: it downloads source packages, and whoever activates an environment expects it.
INSTALL = "$(UV)" pip install --quiet --python $(@D)/bin/python pip

# Other environments hold what stays out of .venv. build/NAME has the libraries of .ci/requirements-NAME.lock.
FRAMEWORKS := build/frameworks
DJANGO := build/django
CELERY := build/celery
OLDEST := build/oldest
ENVIRONMENTS := $(patsubst %,build/%/.ready,frameworks django celery oldest)

# A line with ##@ begins a group of make help-all, and the text after a target's ## describes the target.
##@ Start here

# The demo needs only the server. It uses the whole environment if that exists, or if another goal may be building it.
OTHER_GOALS := $(filter-out demo,$(MAKECMDGOALS))
DEMO_READY := $(if $(or $(wildcard $(READY)),$(OTHER_GOALS)),$(READY),$(SERVER_READY))

demo: $(DEMO_READY) ## start three nodes, write, kill the leader, and read everything back
	@$(BIN)/kvorum demo

tour: ## on a kind cluster of its own: install the chart and Grafana, scale, and delete pods; see docs/kubernetes.md
	@docs/tour/run

QUICK := client/tests service/tests/unit service/tests/scripts

quick: $(READY) ## run the unit tests, the protocol transcripts and the tests of the client
	@$(BIN)/pytest --numprocesses=3 --dist=loadfile $(QUICK) $(TESTS)

# Processes of pytest. auto follows the usable cores and memory: service/tests/support/scheduling.py.
WORKERS ?= auto

PYTEST = $(BIN)/pytest --numprocesses=$(WORKERS) --dist=loadgroup

# service/tests/support/suites.py says which tests are short.
test: $(READY) ## run the short tests, which cover every layer
	@$(PYTEST) --suite=short $(TESTS)

check: $(READY) ## check format, lint, types, imports and house rules; changes nothing
	@$(BIN)/ruff format --check .
	@$(BIN)/ruff check .
	@$(BIN)/mypy
	@$(BIN)/python docs/scripts/check_examples.py
	@PYTHONPATH=service:client $(BIN)/lint-imports .ci/imports.toml
	@$(BIN)/pytest --quiet service/tests/unit/house $(TESTS)

##@ The checkout

DESCRIBE = printf "  make %-18s %s\n", $$1, $$2
EVERYDAY := demo tour install quick fix check test test-all sim docs clean help-all

help: ## list the commands for every day
	@for target in $(EVERYDAY); do awk -F ':.*## ' "/^$$target:.*## /"'{$(DESCRIBE)}' $(MAKEFILE_LIST); done

help-all: ## list all commands: more tests, benchmarks, campaigns, and the checks of a release
	@awk -F ':.*## ' '/^##@ /{print gap substr($$0, 5); gap = "\n"} /^[a-z0-9-]+:.*## /{$(DESCRIBE)}' $(MAKEFILE_LIST)

install: $(READY) ## install everything into .venv

fix: $(READY) ## format the code and fix what lint can fix
	@$(BIN)/ruff check --fix --exit-zero --quiet .
	@$(BIN)/ruff format .

clean: ## delete .venv and all caches
	@rm -rf .venv .coverage* .mypy_cache .pytest_cache .ruff_cache .import_linter_cache .hypothesis *.egg-info

##@ More tests

test-rest: $(READY) ## run the long tests, which CI adds to make test
	@$(PYTEST) --suite=long $(TESTS)

# Some of these tests compute for more than a minute, on a third of a core.
test-extended: $(READY) ## run the tests that CI leaves to the release check
	@$(PYTEST) --suite=extended --timeout=1200 $(TESTS)

test-all: $(READY) ## run all tests
	@$(PYTEST) $(TESTS)

coverage: $(READY) ## run all tests, more slowly, and say how much of the code they reach
	@$(BIN)/coverage erase
	@COVERAGE_PROCESS_START=$(CURDIR)/pyproject.toml $(MAKE) --no-print-directory test-all
	@$(BIN)/coverage combine --quiet
	@echo "coverage, lines and branches: $$($(BIN)/coverage report --format=total)%"

##@ Before a release; docs/internals/testing.md describes the parts

RELEASE_TRIALS := sick fleet large-store teeth abuse celery-suite website
RELEASE_CHECKS := frameworks django celery newest check test rest raft paxos crash \
	extended previous oldest oldest-rest languages prices power kubernetes
# The caller's options must not narrow a part.
RUN_WHOLE = unset MAKEFLAGS PYTEST_ADDOPTS TESTS TEETH ALGORITHM RELEASE PRODUCT PRICES CELERY_SUITE "$${!SIM_@}" "$${!CRASH_@}" "$${!ABUSE_@}"; \
	GNUMAKEFLAGS=--no-print-directory .ci/run

release-trials: ## run the trials on the clock; a missed time is only reported; PARTS=sick
	@$(RUN_WHOLE) $(or $(PARTS),$(RELEASE_TRIALS))

release-check: ## run CI, and the checks that are too long for CI; PARTS="crash power"
	@$(RUN_WHOLE) $(or $(PARTS),$(RELEASE_CHECKS))

##@ Tests with other libraries, languages and releases

FRAMEWORKS_TESTS := client/frameworks/tests
FRAMEWORKS_SUITES = $(patsubst %,$(FRAMEWORKS)/%/.ready,cachelib channels-redis flask_caching)

frameworks: $(FRAMEWORKS)/django/.ready $(FRAMEWORKS_SUITES) ## test the back ends for frameworks, also with their makers' suites
	@$(FRAMEWORKS)/bin/pytest -p no:django -o pythonpath="service client $(FRAMEWORKS)/django/tests" $(FRAMEWORKS_TESTS) $(TESTS)

# Only source packages have their makers' tests. The arguments: a package, and what to unpack into the target's folder.
# The first prerequisite is the environment.
define unpack
rm -rf $(@D)
$(<D)/bin/python -m pip download --quiet --disable-pip-version-check --no-deps --no-binary $(1) --dest $(@D) $$(grep '^$(1)==' .ci/requirements-$(notdir $(<D)).lock)
tar -xzf $(@D)/*.tar.gz -C $(@D) --strip-components=1 --wildcards $(2)
endef

$(sort $(FRAMEWORKS)/django/.ready $(OLDEST)/django/.ready): %/django/.ready: %/.ready
	@$(call unpack,django,'*/tests/cache' '*/tests/sessions_tests')
	@touch $@

$(FRAMEWORKS_SUITES) $(FRAMEWORKS)/limits/.ready: $(FRAMEWORKS)/%/.ready: $(FRAMEWORKS)/.ready
	@$(call unpack,$(subst _,-,$*),'*/tests')
	@touch $@

django: $(DJANGO)/source/.ready ## test tasks in Django 6, also with its own suite and with PostgreSQL
	@$(DJANGO)/bin/pytest -o pythonpath="service client client/frameworks/django/tests/site $(<D)/tests" client/frameworks/django $(TESTS)
	@$(DJANGO)/bin/pytest --noconftest client/frameworks/tests/test_django_test_runs.py -k EagerRunner-arguments1

$(DJANGO)/source/.ready: $(DJANGO)/.ready
	@$(call unpack,django,'*/tests/tasks')
	@touch $@

celery: $(CELERY)/.ready ## test Celery's broker and result back end, with real workers
	@$(CELERY)/bin/pytest client/frameworks/celery/tests $(TESTS)

# These tests mostly wait, so more processes than cores run them.
SHARDS ?= 6
CELERY_SUITE ?= $(patsubst %,t/integration/test_%.py,tasks canvas inspect)
# With --report-times, a test that only ran out of time beside a busy worker is no failure.
CELERY_TIMES ?=

celery-suite: $(CELERY)/source/.ready ## run Celery's own integration tests on kvorum; needs redis-server; TESTS=--on-redis
	@cd $(<D) && PYTHONPATH=.:$(CURDIR)/client/frameworks/celery:$(CURDIR)/e2e/celery_trial ../bin/pytest -p celery_suite -p celery_times -p celery.contrib.pytest -p no:asyncio -p no:randomly --numprocesses=$(SHARDS) --dist=worksteal -o xfail_strict=false -rfE --tb=short --disable-warnings $(CELERY_SUITE) $(CELERY_TIMES) $(TESTS)

# Many of Celery's tests skip themselves unless the back end is Redis, where they keep notes.
# Two give the worker only 10 ms to write its log, and test_scheduled gives it no time to take a task.
$(CELERY)/source/.ready: $(CELERY)/.ready
	@$(call unpack,celery,--no-wildcards-match-slash '*/t' '*/pyproject.toml')
	@sed -i -E 's/if not manager.app.conf.result_backend.startswith\(\(?.redis.*:/if False:/; s/sleep\(\.01\)/sleep(2)/' $(@D)/t/integration/test_*.py
	@sed -i 's/ret = inspect.scheduled()/sleep(1); &/' $(@D)/t/integration/test_inspect.py
	@touch $@

old-tests: $(READY) $(FRAMEWORKS)/django/.ready $(OLDEST)/django/.ready $(FRAMEWORKS_SUITES) $(CELERY)/.ready ## run the previous release's guides against HEAD
	@cd service && $(abspath $(BIN))/python -m tests.releases.old_tests $(TESTS)

languages: $(READY) ## test the examples in Go and Node.js; needs Go 1.27, Node.js 26 and Apache Thrift
	@$(BIN)/pytest client/languages/tests $(TESTS)

NEWEST := build/newest

# No node runs on this Python, so the tutorial's node is that of .venv.
newest: $(NEWEST)/.ready $(READY) ## run the client's tests and the tutorial's programs on Python 3.15, without rocksdict
	@$(NEWEST)/bin/pytest --suite=basic client/tests -k 'not (say_to_pass_the_url and file:)' $(TESTS)
	@KVORUM_TEST_NODE_PYTHON="$(CURDIR)/$(BIN)/python" $(NEWEST)/bin/pytest service/tests/process/test_tutorial_programs.py

# thriftpy2 has no wheel for it. Without optimization, it compiles in a fraction of the time.
$(NEWEST)/.ready: override PYTHON_VERSION := 3.15
$(NEWEST)/.ready: override PYTHON := 3.15
$(NEWEST)/.ready: pyproject.toml $(LOCK)
	$(create_venv)
	@CPPFLAGS='-O0 -g0' $(INSTALL) --constraint $(LOCK) --editable '.[server,cbor,cron]' coverage hypothesis opentelemetry-sdk pytest-asyncio pytest-randomly pytest-timeout pytest-xdist trustme
	@touch $@

OLDEST_CLUSTERS := $(patsubst %,service/tests/process/test_%.py,tls rights backups failover old_data_directory)
OLDEST_BACKENDS := $(patsubst %,client/frameworks/tests/test_%.py,backends_surface channels_layer django_suites django_own_tasks key_value_backend langgraph_backend limits_backend)
# The back ends run on file: only. The other four need a newer LangGraph, or FastAPI.
OLDEST_BACKENDS += -p no:randomly -k 'not (cluster or delta_channel or lost_its_lock or 50_mb or fastapi)'
# Two tests expect the words of a new library: a refusal of PyJWT, and typer's notation in the manual.
# The third collects the browser's tests, and this environment has no Playwright.
OLDEST_TESTS := -k 'not (refusal_may_quote_characters or reference_of_commands or suites_are_the_whole)'

oldest: $(OLDEST)/.ready ## run the basic tests with each library at its lower bound
	@$(OLDEST)/bin/pytest --numprocesses=$(WORKERS) --dist=loadgroup --suite=basic $(OLDEST_TESTS) $(TESTS)

oldest-celery: $(OLDEST)/.ready ## the same for the tests of make celery
	@$(MAKE) --no-print-directory celery CELERY=$(OLDEST)

oldest-rest: $(OLDEST)/.ready ## the same for the back ends, Celery's own tests, real clusters and the other quick tests
	@$(MAKE) --no-print-directory frameworks FRAMEWORKS=$(OLDEST) FRAMEWORKS_TESTS="$(OLDEST_BACKENDS)"
	@$(OLDEST)/bin/pytest --numprocesses=3 --dist=loadfile --suite=not-basic $(OLDEST_CLUSTERS) $(QUICK) $(OLDEST_TESTS) $(TESTS)
	@$(MAKE) --no-print-directory celery-suite CELERY=$(OLDEST)

limits: $(FRAMEWORKS)/limits/.ready ## run the strategy tests of limits on kvorum; they depend on timing
	@cd $(<D) && PYTHONPATH=.:$(CURDIR)/client/frameworks ../bin/pytest -c /dev/null --rootdir=. --noconftest -p limits_suite -o asyncio_mode=auto -o asyncio_default_fixture_loop_scope=function tests/test_strategy.py tests/aio/test_strategy.py $(TESTS)

##@ Benchmarks; each takes OPTIONS=--help, and e2e/bench/README.md has their methods

BENCHMARKS := programs features failover sick fleet false-alarms tasks celery-speed cache-speed cache-bounds sockets archive \
	tables pages read-scaling prices steady restart large-store scan clear idle top against queue-soak tasks-soak celery-faults celery-soak moments

# A benchmark runs in the environment that is its prerequisite. FRAMEWORKS has Redis's client without hiredis.
$(BENCHMARKS):
	@PYTHONPATH=service:client:e2e$${PYTHONPATH:+:$$PYTHONPATH} $(<D)/bin/python -m bench $@ $(OPTIONS)

programs: $(READY) ## measure the calls of Python programs beside etcd, Redis and diskcache
features: $(CELERY)/.ready ## measure starts, bulk calls, workflows and LangGraph beside their peers; needs etcd and Redis
tables: $(CELERY)/.ready ## measure the calls of tables beside SQLAlchemy's ORM; needs PostgreSQL
failover: $(READY) ## measure a writer's pause when the leader is killed or frozen, beside etcd
sick: $(READY) ## measure what programs feel while one node is slow, full or cut off, beside etcd
fleet: $(FRAMEWORKS)/.ready ## measure hundreds of programs, and twice as much load as fits; needs redis-server
false-alarms: $(READY) ## check that a cluster which is slow everywhere keeps its leader
tasks: $(READY) ## measure a worker beside Celery and RQ on Redis
celery-speed: $(CELERY)/.ready ## measure Celery on kvorum beside Celery on Redis; needs redis-server
cache-speed: $(CELERY)/.ready ## measure Django's pages on kvorum's two caches beside Redis; needs redis-server
cache-bounds: $(CELERY)/.ready ## overfill and flood the memory cache, and watch the leader's memory, loop and locks
sockets: $(FRAMEWORKS)/.ready ## time a message to 1,000 websockets, beside channels-redis; needs redis-server
archive: $(READY) ## measure what archiving costs clients, and the speed of replay
read-scaling: $(READY) ## measure reads a second on 1, 3 and 5 nodes with equal shares of CPU; needs root
pages: $(READY) ## time pages of keys beside the client of a commit; OPTIONS=HEAD~1
prices: $(CELERY)/.ready ## count the work of common calls, and fail at 3 % more than is recorded
steady: $(READY) ## measure minutes of light, paced and peak use beside etcd
restart: $(READY) ## restart nodes with a million entries, and measure how soon each is ready
large-store: $(READY) ## verify, back up, restore, refill and reclaim large stores under a writer, beside etcd
scan: $(READY) ## time the scan of a large store under writes
clear: $(READY) ## measure how long calls wait while a commit deletes millions of keys
idle: $(READY) ## measure the CPU time of idle nodes
top: $(READY) ## measure what kvorum top takes from the peak of writes
against: $(READY) ## compare this checkout with a commit; OPTIONS=HEAD~1
queue-soak: $(READY) ## run 50,000 jobs while leaders and workers are killed and paused
tasks-soak: $(READY) ## run 50,000 tasks while children, parents and leaders are killed and paused
celery-faults: $(CELERY)/.ready ## try Celery's four pools while workers and nodes fail
celery-soak: $(CELERY)/.ready ## run Celery's tasks and chords while workers and leaders are killed
moments: $(READY) ## restore to 20 random moments of a load with faults

figures: ## run the benchmarks behind the README's figures; needs micromamba; OPTIONS=failover
	@.ci/figures $(OPTIONS)

guards: restart archive idle ## run the benchmarks that have limits, but no published figure
	@$(MAKE) --no-print-directory restart OPTIONS=--downtime
	@$(MAKE) --no-print-directory clear OPTIONS="--keys 1000000"

##@ Campaigns with faults

# How many histories must count, the first seed, after how many minutes to give up, and a file for the report.
SIM_SEEDS ?= 210
SIM_FIRST ?= 0
SIM_MINUTES ?=
SIM_JSON ?=
# The consensus algorithm to simulate: raft or paxos.
ALGORITHM ?= raft

sim: $(READY) ## simulate clusters with random faults and check everything
	@PYTHONPATH=service:client $(BIN)/python -m kvorum_sim.campaign --algorithm $(ALGORITHM) --seeds $(SIM_SEEDS) --first $(SIM_FIRST) $(if $(SIM_MINUTES),--minutes $(SIM_MINUTES)) $(if $(SIM_JSON),--json $(SIM_JSON))

# Files for the report and the page, and further options: TEETH="--only quorum --all-layers".
TEETH_JSON ?=
TEETH_PAGE ?= build/seeded-bugs.md
TEETH ?=

teeth: $(READY) ## put known bugs into kvorum, one at a time, and check that the tests notice them
	@mkdir -p build
	@PYTHONPATH=service:client $(BIN)/python -m kvorum_sim.seeded_bugs.campaign $(if $(TEETH_JSON),--json $(TEETH_JSON)) $(if $(TEETH_PAGE),--page $(TEETH_PAGE)) $(TEETH)

teeth-sample: $(READY) ## the same for 40 random bugs, with only the tests of make test; TEETH=--help
	@PYTHONPATH=service:client $(BIN)/python -m kvorum_sim.seeded_bugs.sample $(TEETH)

# How many logs to crash, to flip bits in, and to let calls fail for; how often to kill a store; a file for the report.
CRASH_SEEDS ?= 20
CRASH_FLIPS ?= 3
CRASH_FAULTS ?= 1
CRASH_CYCLES ?= 200
CRASH_JSON ?=

crash: $(READY) ## open every state that a crash can leave on disk, and check it
	@PYTHONPATH=service:client $(BIN)/python -m kvorum_sim.crash.campaign --seeds $(CRASH_SEEDS) --flips $(CRASH_FLIPS) --faults $(CRASH_FAULTS) --cycles $(CRASH_CYCLES) $(if $(CRASH_JSON),--json $(CRASH_JSON))

power-loss: $(READY) ## cut the power of real nodes on loop devices; needs root; POWER=--help
	@PYTHONPATH=service:client:e2e $(BIN)/python -m power_loss.campaign $(POWER)

# Factor for the number of inputs, a file for the report, and further options: ABUSE="--seed 7 --only ranges".
ABUSE_SCALE ?= 1
ABUSE_JSON ?=
ABUSE ?=

abuse: $(READY) ## send malformed and expensive requests to real nodes
	@PYTHONPATH=service:client:e2e $(BIN)/python -m abuse.campaign --scale $(ABUSE_SCALE) $(if $(ABUSE_JSON),--json $(ABUSE_JSON)) $(ABUSE)

website: $(READY) $(CELERY)/.ready ## use a Django site in a browser while a crawler fills its cache and the leader is killed; needs Chromium
	@PYTHONPATH=service:client:e2e $(BIN)/python -m website.trial --python $(CELERY)/bin/python $(OPTIONS)

##@ Kubernetes

tour-delete: ## delete the kind cluster that make tour has created
	@docs/tour/run delete

# Run some of them: make e2e E2E="-m smoke", make e2e E2E="-k rollout". e2e/README.md lists the environment variables.
E2E ?=
KIND_CLUSTER ?= kvorum-scenarios

e2e: $(READY) ## test the chart on the Kubernetes cluster of the current context; see e2e/README.md
	@KVORUM_E2E=1 $(BIN)/pytest e2e/tests -m cluster --capture=no --verbose --durations=0 -p no:randomly $(E2E)

# kind refuses a name that is taken, and cleans up after a failed start. So the cluster is deleted only once it is made.
e2e-kind: $(READY) ## the same on a new kind cluster, which is deleted afterwards
	@for program in docker kind kubectl helm; do command -v $$program >/dev/null || { echo "this needs $$program on PATH" >&2; exit 1; }; done
	@KUBECONFIG=$$(mktemp); export KUBECONFIG; trap 'rm -f "$$KUBECONFIG"' EXIT; \
	kind create cluster --name $(KIND_CLUSTER) --config e2e/kind.yaml --wait 120s; \
	trap 'kind delete cluster --name $(KIND_CLUSTER); rm -f "$$KUBECONFIG"' EXIT; \
	$(MAKE) e2e

##@ Generated files

lock: $(READY) ## update the locked versions of all dependencies
	@test -x .venv/lock/bin/pip-compile || { $(BIN)/python -m venv --without-pip .venv/lock && $(BIN)/python -m pip --python .venv/lock install --quiet pip-tools; }
	@$(BIN)/python .ci/lock .venv/lock/bin/pip-compile $(LOCK) .ci/requirements.lock .ci/requirements-{frameworks,django,celery,oldest}.lock

dear-tests: $(READY) ## measure the basic tests, and list those that make test leaves to make test-rest
	@rm -f build/basic.times
	@KVORUM_TEST_TIMES=build/basic.times $(PYTEST) --suite=basic
	@PYTHONPATH=service:client $(BIN)/python -m tests.support.dear build/basic.times

docs: $(READY) ## build the documentation site in build/site
	@$(BIN)/python docs/scripts/build_site.py

chart-docs: $(READY) ## update the table of values in helm/kvorum/README.md
	@$(BIN)/python helm/values_table.py

metrics-docs: $(READY) ## update the tables in docs/operations/metrics.md
	@$(BIN)/python docs/scripts/metrics_tables.py

##@ Alternatives to try

aiorocksdb: $(VENV)/.aiorocksdb ## install another storage engine to try: kvorum demo --engine aiorocksdb

# Compiling takes minutes. After an upgrade of RocksDB, delete this file.
$(VENV)/.aiorocksdb: .ci/aiorocksdb | $(READY)
	@$(BIN)/python $<
	@touch $@

# It asks for releases of two packages that no present Python can build; newer ones do.
raftos: $(READY) ## install a consensus algorithm that loses data, to try it: kvorum demo --algorithm raftos
	@$(BIN)/python -m pip install --quiet --disable-pip-version-check --no-deps raftos==0.2.6 msgpack
	@$(BIN)/python -c 'import raftos'

HAS_RIGHT_PYTHON = $(@D)/bin/python -c 'import sys; sys.exit(sys.prefix == sys.base_prefix or "%d.%d" % sys.version_info[:2] != "$(PYTHON_VERSION)")' 2>/dev/null
NEEDS_PYTHON = { echo "this needs Python $(PYTHON_VERSION): put python$(PYTHON_VERSION) on the PATH, or call make PYTHON=/path/to/python$(PYTHON_VERSION)" >&2; exit 1; }

# python3 runs outside the checkout, where pyenv would insist on the Python of .python-version.
PIP = cd / && PIP_REQUIRE_VIRTUALENV=0 PIP_ROOT_USER_ACTION=ignore python3 -m pip --disable-pip-version-check
NEEDS_UV = { echo "this needs uv or pip: install one of them (on Debian: apt install python3-pip), and call make again" >&2; exit 1; }

define create_venv
@test -x "$(UV)" || ($(PIP) --version &>/dev/null) || $(NEEDS_UV)
@test -x "$(UV)" || { echo "fetching uv into $(FETCHED)"; $(PIP) install --quiet --no-user --upgrade --only-binary :all: --target "$(CURDIR)/$(FETCHED)" 'uv>=0.9'; }
@$(HAS_RIGHT_PYTHON) || { echo "building $(@D) with Python $(PYTHON)"; rm -f $(@D)/.*ready; "$(UV)" venv --quiet --no-project --allow-existing --python "$(PYTHON)" $(@D) && $(HAS_RIGHT_PYTHON); } || $(NEEDS_PYTHON)
endef

$(SERVER_READY): pyproject.toml $(LOCK)
	$(create_venv)
	@echo "installing kvorum and the libraries of its server into $(@D); make install adds the other extras and the test tools"
	@$(INSTALL) --constraint $(LOCK) --editable '.[server]'
	@touch $@

$(READY): $(LOCK)
$(ENVIRONMENTS): build/%/.ready: .ci/requirements-%.lock

$(READY) $(ENVIRONMENTS): pyproject.toml
	$(create_venv)
	@echo "installing kvorum and the $$(grep -c '^[a-z].*==' $(filter %.lock,$^)) packages of $(filter %.lock,$^) into $(@D)"
	@$(INSTALL) --requirement $(filter %.lock,$^)
	@$(INSTALL) --no-deps --editable .
	@touch $@
