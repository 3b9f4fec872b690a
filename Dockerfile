# The image of kvorum: the server and the command line, without build tools.
#
#   docker build -t kvorum:dev .
#
# Another target adds raftos and aiorocksdb, on Debian base images with Python's headers (docs/operations/raftos.md):
#
#   DOCKER_BUILDKIT=1 docker build --target raftos-aiorocksdb -t kvorum:raftos-aiorocksdb .
#
# You can replace both base images by others with Python 3.14. Both need the same Python at the same path.
ARG BASE_BUILD=python:3.14-slim-bookworm
ARG BASE_RUN=python:3.14-slim-bookworm

# --- build: a virtual environment; both stages have its Python at /usr/local/bin/python ---------------------------------
FROM ${BASE_BUILD} AS build
WORKDIR /src

# The environment has no pip: the pip of the build stage installs into it.
RUN python -m venv --without-pip /opt/kvorum
COPY .ci/requirements.lock ./
RUN pip --disable-pip-version-check --python /opt/kvorum/bin/python install --no-cache-dir --no-deps --only-binary :all: \
    --requirement requirements.lock

COPY pyproject.toml README.md LICENSE ./
COPY client client
COPY service service
COPY docs/operations/runbooks.md docs/operations/
RUN pip --disable-pip-version-check --python /opt/kvorum/bin/python install --no-cache-dir --no-deps .

# Delete what isn't needed at run time: tests, sources of compiled modules, and the asyncio version of the Kubernetes
# client (68 MB).
RUN cd /opt/kvorum/lib/python3.*/site-packages \
    && rm -r kubernetes/aio \
    && find . -depth -type d -name tests -exec rm -rf {} + \
    && find . -type f \( -name '*.pyx' -o -name '*.pxd' -o -name '*.pxi' -o -name '*.c' -o -name '*.h' \) -delete

# --- run ----------------------------------------------------------------------------------------------------------------
FROM ${BASE_RUN} AS run

# PYTHONDONTWRITEBYTECODE: the byte code exists already, and the root file system may be read-only.
ENV PATH=/opt/kvorum/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
    PYTHONDONTWRITEBYTECODE=1 \
    PYTHONUNBUFFERED=1

# The base image has no byte code for the standard library, so every start would compile it anew.
RUN python -m compileall -q -x '/(site-packages|dist-packages|tests?|idlelib|lib2to3|tkinter|turtledemo)/' \
    "$(python -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')"

# Group 0 is for OpenShift, which runs pods with a user id of its own choice.
RUN groupadd --gid 10001 kvorum \
    && useradd --uid 10001 --gid 10001 --no-create-home --home-dir /var/lib/kvorum --shell /usr/sbin/nologin kvorum \
    && install --directory --owner=10001 --group=0 --mode=0770 /var/lib/kvorum

COPY --from=build /opt/kvorum /opt/kvorum

# A number, so that Kubernetes can see that it isn't root.
USER 10001:10001
WORKDIR /var/lib/kvorum

# Ports for clients, peers and HTTP (health, metrics, status, administration).
EXPOSE 9090 7090 8090

# There is no HEALTHCHECK: use /livez and /readyz on the HTTP port, as the chart does. Without a configuration file this
# starts a single node with its data in /var/lib/kvorum. It logs to standard error only. It listens on loopback: for
# other containers and published ports, run `serve --listen '*' --log-dir -`.
ENTRYPOINT ["kvorum"]
CMD ["serve", "--log-dir", "-"]

# --- build-alternatives: raftos and aiorocksdb; a change of kvorum's source doesn't repeat this stage -----------------
FROM ${BASE_BUILD} AS build-alternatives

# Docker's legacy builder runs every stage, also for the default image. Only that builder leaves TARGETARCH empty, and so
# skips the steps of this stage and the next.
ARG TARGETARCH
RUN mkdir /opt/alternatives
COPY .ci/aiorocksdb /src/build-aiorocksdb

# Only the binding is compiled. RocksDB itself is Debian's optimised library.
RUN test -n "$TARGETARCH" || exit 0; \
    apt-get update && apt-get install --yes --no-install-recommends g++ librocksdb-dev \
    && python -m venv /opt/build \
    && CPPFLAGS='-O1 -g0' /opt/build/bin/python /src/build-aiorocksdb

# raftos pins dependencies that no longer build. It works with a newer msgpack.
RUN test -n "$TARGETARCH" || exit 0; \
    /opt/build/bin/pip --disable-pip-version-check install --no-cache-dir --no-deps raftos==0.2.6 msgpack==1.2.4 \
    && cd /opt/build \
    && for package in aiorocksdb msgpack raftos; do \
        cp --archive --parents lib/python3.*/site-packages/"$package"* /opt/alternatives || exit 1; \
    done

# --- raftos-aiorocksdb: the default image, with both packages ---------------------------------------------------------
FROM run AS raftos-aiorocksdb

ARG TARGETARCH
USER 0
RUN test -n "$TARGETARCH" || exit 0; \
    apt-get update && apt-get install --yes --no-install-recommends '^librocksdb[0-9.]+$' && rm -r /var/lib/apt/lists/*
COPY --from=build-alternatives /opt/alternatives /opt/kvorum
USER 10001:10001
RUN test -n "$TARGETARCH" || exit 0; \
    python -c 'import kvorum.consensus.driver.raftos_machine, kvorum.storage.aiorocksdb_engine'

# --- the last stage is the default target -----------------------------------------------------------------------------
FROM run
