image: shop:dev
# The name by which browsers call the site. localhost always works, for a port-forward.
host: localhost

web:
  replicas: 2
  command: [uvicorn, "shop.asgi:application", --host, 0.0.0.0, --port, "8000"]
  resources:
    requests: {cpu: 50m, memory: 96Mi}
    limits: {memory: 256Mi}

worker:
  replicas: 1
  command: [celery, --app, shop.tasks, worker, --concurrency, "2", --loglevel, info]
  resources:
    requests: {cpu: 50m, memory: 192Mi}
    limits: {memory: 512Mi}

beat:
  replicas: 1 # a second one would send each task again
  command: [celery, --app, shop.tasks, beat, --schedule, /tmp/beat, --loglevel, info]
  resources:
    requests: {cpu: 10m, memory: 96Mi}
    limits: {memory: 256Mi}

# The values of kvorum's chart. By default it has three pods, TLS and authentication.
kvorum:
  image: {repository: kvorum, tag: dev}
  access:
    users:
      shop:
        serviceAccounts: [shop]
        grants: [{rights: [read, write], subspace: shop}]

  # The sizes for a small site. Without them, you get the chart's larger defaults.
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 512Mi}
  storage: {size: 2Gi}
  cache: {maxBytes: 32Mi}
  config:
    rocksdb: {block_cache_size_mb: 32, write_buffer_size_mb: 16, max_write_buffer_number: 2}
