# One image for the web server, the worker and beat. kvorum is not on PyPI, so the build needs its source: a clone, or
# a git URL such as https://HOST/PATH.git#COMMIT. In the root of a clone:
#
#   docker build -t shop:dev --build-context kvorum-source=. docs/example
FROM python:3.14-slim-bookworm AS build
WORKDIR /src
COPY --from=kvorum-source pyproject.toml README.md LICENSE ./
COPY --from=kvorum-source client client
COPY --from=kvorum-source service service
COPY requirements.txt ./
RUN python -m venv --without-pip /opt/shop \
    && pip --python /opt/shop/bin/python install --no-cache-dir --requirement requirements.txt '.[celery,channels,django]'

FROM python:3.14-slim-bookworm
# Celery takes a user without a named group for root.
RUN groupadd --gid 10001 shop && useradd --uid 10001 --gid 10001 --no-create-home --home-dir /tmp shop
COPY --from=build /opt/shop /opt/shop
WORKDIR /app
COPY shop shop
ENV PATH=/opt/shop/bin:$PATH \
    DJANGO_SETTINGS_MODULE=shop.settings \
    PYTHONPATH=/app \
    PYTHONUNBUFFERED=1
USER 10001:10001
