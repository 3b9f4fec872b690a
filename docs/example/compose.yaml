# The site on one machine, with one node of kvorum: docker compose up --build
# The node has no TLS and no login, and only these containers reach it.
name: shop

x-kvorum-source: &kvorum-source ${KVORUM_SOURCE:-../..} # a clone of kvorum, or its git URL

x-site: &site
  build:
    context: .
    additional_contexts:
      kvorum-source: *kvorum-source
  environment:
    KVORUM_URL: kvorum://kvorum/shop
    SHOP_SECRET_KEY: only for development
  depends_on:
    kvorum: {condition: service_healthy}

services:
  kvorum:
    build: *kvorum-source
    command: [serve, --listen, "*", --log-dir, "-"]
    volumes: ["kvorum:/var/lib/kvorum"]
    healthcheck:
      test: [CMD, kvorum, status]
      interval: 10s
      start_period: 1m

  web:
    <<: *site
    command: uvicorn shop.asgi:application --host 0.0.0.0 --port 8000
    ports: ["127.0.0.1:8000:8000"]

  worker:
    <<: *site
    command: celery --app shop.tasks worker --concurrency 2 --loglevel info

  beat:
    <<: *site
    command: celery --app shop.tasks beat --schedule /tmp/beat --loglevel info

volumes:
  kvorum:
