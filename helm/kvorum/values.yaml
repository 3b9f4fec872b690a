# Every value of the chart. Lines that begin with "# --" become the table in README.md (make chart-docs).

# -- Replaces "kvorum" in the names of all objects.
nameOverride: ""
# -- Replaces the whole name of all objects; at most 52 characters, because Kubernetes appends to it.
fullnameOverride: ""
# -- Labels on every object.
commonLabels: {}
# -- Annotations on every object.
commonAnnotations: {}
# -- Domain of the cluster, as in kvorum-0.kvorum-headless.default.svc.cluster.local.
clusterDomain: cluster.local

image:
  # -- Registry of the image; empty: the host in image.repository, or else global.imageRegistry.
  registry: ""
  # -- Name of the image. Nothing is published yet: build it with the Dockerfile of this repository.
  repository: kvorum
  # -- Tag; empty: the chart's appVersion.
  tag: ""
  # -- Digest, sha256:...; wins over the tag.
  digest: ""
  # -- Never, IfNotPresent or Always.
  pullPolicy: IfNotPresent
  # -- Names of Secrets with the registry's credentials, as in - name: my-secret; global.imagePullSecrets are added.
  pullSecrets: []

# -- Number of pods. Use an odd number. null: an installation gets 3 pods, and an upgrade keeps the pods that run.
replicaCount: null

scaling:
  # -- live: an upgrade scales only if replicaCount has changed, so kubectl scale lasts; values: every upgrade sets replicaCount.
  mode: live
  # -- A pod that is scaled away leaves the cluster under SIGTERM, before it ends.
  autoLeave: true
  # -- The leader adds new pods as learners, which become voters once they have caught up.
  autoJoin: true
  # -- Seconds after which the leader removes a member whose pod was scaled away and is gone.
  removeAfterSeconds: 60
  # -- Pods read their own StatefulSet from the Kubernetes API. false: no token is mounted, and no pod leaves by itself.
  useApi: true

reads:
  # -- Consistency of reads that do not choose one: read_index (linearizable), leader, or local (may be stale).
  consistencyLevel: read_index
  # -- Whether followers answer local reads.
  allowStaleReads: true
  # -- A follower serves local reads only if its last contact with a leader is at most this many milliseconds old.
  maxStalenessMs: 5000

consensus:
  # -- Upper end of the random time after which a follower calls an election. Raise it if zones are far apart.
  electionTimeoutMs: 1000
  # -- Longest time between two heartbeats of the leader.
  heartbeatIntervalMs: 100
  # -- Most entries in one message.
  maxBatchSize: 1024
  # -- Writes that may wait for their commit at the same time; further ones queue.
  maxOutstandingProposals: 1000

# -- Further sections and keys of kvorum.toml, as in rocksdb: {block_cache_size_mb: 512}; they win over the values above.
config: {}

logging:
  # -- debug, info, warning or error.
  level: info

http:
  # -- Who may change members, move the leader and take snapshots over the HTTP port without a token: local (the pod itself, so kubectl exec), anyone who reaches the port, or nobody.
  admin: local

console:
  # -- Who sees and changes data in the console (docs/console.md): users (who log in to a closed cluster), anyone (also visitors without a login, which on an open cluster may do everything), or nobody.
  keys: users
  # -- Data only through a port-forward, so that the HTTP port gives nobody what a network policy withholds on the client port. false: for whoever reaches that port, such as an Ingress.
  localOnly: true
  # -- Host names by which browsers call the console without a login, such as that of an Ingress; for console.keys=anyone.
  hosts: []

# -- A new or restored cluster refuses everything that no grant allows. An open one stays open, and fails helm test, until access.closeExisting.
closed: true
# -- Ask the API server about the ServiceAccount tokens that programs have shown: a deleted pod then loses its rights within a minute, and not when its token expires. This needs a ClusterRole.
reviewTokens: false

access:
  # -- Users by name, as in shop: {serviceAccounts: [shop/web], grants: [{rights: [read, write], subspace: shop}]} (docs/operations/users.md#declare-users). A ServiceAccount without a namespace is in the release's. A user that is taken out is removed; users made by hand stay.
  users: {}
  # -- Close a cluster that is open, and keep it closed. Programs without rights then fail.
  closeExisting: false
  # -- Keep the CA in a ConfigMap in the namespace of each declared ServiceAccount. These namespaces must exist.
  publishCa: true
  # -- Further namespaces that get the CA.
  caNamespaces: []
  # -- Issuers of ServiceAccount tokens besides the one that the API server names, such as its former one.
  issuers: []
  # -- Further keys that sign such tokens: https URLs or mounted files, each a JSON Web Key Set.
  keySources: []

tls:
  # -- Where the certificates come from: none (no encryption), generated (a job makes and renews them), secret (yours), or cert-manager, which must be installed.
  mode: generated
  # -- Secret with tls.crt, tls.key and ca.crt, of a private CA; in the other modes the one that is made.
  secretName: ""
  # -- Between pods: accept encrypted connections, also use them, or require them; one step per upgrade. Running pods that are more than one step from require keep their step, even if that is no TLS at all.
  peers: require
  # -- Refuse plain connections of clients, health probes and Prometheus; the chart has those of its own use HTTPS.
  required: false
  # -- Issuer of cert-manager, as in {name: my-ca, kind: ClusterIssuer}; empty: the chart makes a CA for this cluster.
  issuerRef: {}
  # -- Further names by which clients call the cluster, for certificates that are made here.
  extraNames: []

cache:
  # -- Limit of the memory cache, as in 512Mi or 1G; 0: no cache. It is refused unless 1.3 times as much fits into resources.limits.memory, beside a node's usual 768Mi. Empty: 128Mi, or less if that does not fit.
  maxBytes: ""

# -- CPU and memory. There is no CPU limit, because a throttled leader looks like a dead one. Block cache and write buffers take up to 512 MiB by default; the rest is for Python and the memory cache.
resources:
  requests:
    cpu: 100m
    memory: 768Mi
  limits:
    memory: 2Gi

storage:
  # -- false: an emptyDir, which loses its data whenever the pod is replaced. Only for trying out.
  enabled: true
  # -- Size of each pod's volume. An upgrade that raises it is refused, and prints the steps that grow the volumes.
  size: 8Gi
  # -- Share of the volume that store and log may use; then the store is full. Compaction needs the rest. 0: no quota.
  quotaShare: 0.75
  # -- Storage class; empty: the cluster's default. Use local disks or provisioned IOPS, because every write waits for an fsync.
  storageClassName: ""
  # -- Access modes of the volume.
  accessModes: [ReadWriteOnce]
  # -- Annotations of the volume claims.
  annotations: {}
  retention:
    # -- What happens to the volumes of pods that were scaled away: Retain or Delete. Beside a damaged pod, Delete can destroy the last sound copy.
    whenScaled: Retain
    # -- What happens to the volumes when the StatefulSet is deleted: Retain or Delete.
    whenDeleted: Retain

backup:
  # -- When to take backups, as in "17 */6 * * *"; empty: never.
  schedule: ""
  # -- Time zone of the schedule, as in Europe/Berlin; empty: that of Kubernetes.
  timeZone: ""
  # -- Prefix in an object store, as in s3://bucket/kvorum/; empty: the volume below.
  to: ""
  # -- Secret with the store's variables: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_ENDPOINT_URL and so on. Its keys are also files in /etc/kvorum-restore/credentials, for a private CA. The archiver follows changes without a restart.
  credentialsSecret: ""
  # -- Use the credentials that the cloud gives the pod (workload identity), for backups and for a restore.
  cloudCredentials: false
  # -- Annotations of the ServiceAccount of the jobs and the archiver, for workload identity.
  serviceAccountAnnotations: {}
  # -- Ports of the object store, for the network policy.
  ports: [443]
  # -- NAMESPACE/RELEASE of a cluster that was restored under these new names and replaces the original; any other copy saves nothing into the original's prefix.
  takeOver: ""
  # -- How many of the newest backups to keep; 0: no limit by number.
  keep: 14
  # -- Also keep those younger than this, as in 30d, and every archived moment of that span. With an archive and a limit by number, empty means 7d.
  keepFor: ""
  # -- Public age keys (age1..., neither post-quantum nor of a plugin) to encrypt to; empty: no encryption.
  encryptTo: []
  # -- Age of the newest backup at which the alert fires, as in 90m, 26h or 8d.
  maxAge: 26h
  # -- Seconds after which a backup is given up.
  timeoutSeconds: 21600
  # -- CPU and memory of the job, and of the archiver.
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 512Mi}
  archive:
    # -- Copy the log to the place of the backups, so that any moment can be restored (docs/operations/archive.md). It needs no schedule.
    enabled: false
    # -- How often new commits are stored.
    every: 5s
    # -- The archiver takes a backup when the newest is so old; empty: a day, or a quarter of keepFor if that is less. These count for backup.keep too.
    backupEvery: ""
  prove:
    # -- When to restore the newest backup and the archive in a job, as in "43 4 * * *"; empty: never. It reads with restore.credentialsSecret and restore.identitySecret.
    schedule: ""
    # -- Size of its scratch space; empty: storage.size. Without a storage class, the job runs only on a node with so much ephemeral storage.
    scratchSize: ""
    # -- Storage class of a volume that is made for each run, and deleted with the job's pod an hour after it; empty: the node's disk (emptyDir).
    storageClassName: ""
    # -- CPU and memory of that job.
    resources:
      requests: {cpu: 100m, memory: 512Mi}
      limits: {memory: 2Gi}
  volume:
    # -- A claim of yours; empty: the chart makes one, which helm uninstall keeps.
    existingClaim: ""
    # -- Size of the volume.
    size: 16Gi
    # -- Storage class; empty: the cluster's default.
    storageClassName: ""
    # -- Access modes, also of your claim. Several pods can restore from it only with ReadWriteMany.
    accessModes: [ReadWriteOnce]

restore:
  # -- Form a new cluster from this backup, or from the newest under a prefix: a URL, volume: or volume:NAME for the backup volume, or a path in the first pod. A cluster that has data ignores it.
  from: ""
  # -- Replay the archive up to this time, with its zone, as in 2030-01-31T14:05:00Z; empty: a prefix to its end, a named backup not at all. Remove it after the restore.
  at: ""
  # -- Instead: up to this version; 0: not set.
  atVersion: 0
  # -- If the prefix holds no backup and no cluster was formed before, form an empty one.
  orEmpty: false
  # -- Secret with the store's variables; empty: backup.credentialsSecret.
  credentialsSecret: ""
  # -- Secret whose key "identity" holds the private age key.
  identitySecret: ""
  # -- Keys go on with the time to live that they had left.
  keepExpired: false

# -- Number of the first pod, at the end of its name. Never change it on a running cluster.
firstOrdinal: 0
# -- Seconds that a pod may take to stop. A pod that is scaled away needs them to leave the cluster.
terminationGracePeriodSeconds: 120
# -- Seconds that a replaced pod must be ready before the next one is replaced.
minReadySeconds: 5
updateStrategy:
  # -- Pods with a lower ordinal keep the old revision; for a canary.
  partition: 0
  # -- How many pods an update may replace at once. Without the feature gate MaxUnavailableStatefulSet, Kubernetes replaces one.
  maxUnavailable: 1
upgrade:
  # -- Upgrade although a pod is down and the quorum will be lost: the number that the refusal names, which works once, or true.
  force: false
  # -- Check the image, the settings and the running pods in a job before each rollback and upgrade; Argo CD has no other check. Without rbac.create and scaling.useApi, an upgrade checks no pods.
  hook: true

probes:
  # -- Time for replaying the log: 30 minutes by default.
  startup:
    httpGet: {path: /startupz, port: http}
    periodSeconds: 5
    timeoutSeconds: 3
    failureThreshold: 360
  # -- Takes the pod out of the Service while it cannot serve clients.
  readiness:
    httpGet: {path: /readyz, port: http}
    periodSeconds: 3
    timeoutSeconds: 3
    failureThreshold: 2
  # -- Restarts a process whose event loop hangs. It does not check leader, peers or disk.
  liveness:
    httpGet: {path: /livez, port: http}
    periodSeconds: 10
    timeoutSeconds: 5
    failureThreshold: 6

# -- Checks kvorum.toml in the job before an upgrade, and in an init container of each pod. Their logs name a bad setting.
checkConfig: true

# -- Spreads pods over nodes: soft, hard (at most one pod per node; others stay Pending) or none.
affinityPreset: soft
# -- Complete affinity; replaces the preset.
affinity: {}
# -- Spread over zones by default; labelSelector is filled in. null: none.
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: ScheduleAnyway
# -- Labels a node must have.
nodeSelector: {}
# -- Taints that are tolerated.
tolerations: []
# -- Priority class of the pods.
priorityClassName: ""
# -- Runtime class of the pods.
runtimeClassName: ""

# -- Security context of the pods; the default meets the restricted Pod Security standard.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
# -- Security context of every container.
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

serviceAccount:
  # -- Create a ServiceAccount; false: use an existing one.
  create: true
  # -- Its name; empty: the name of the other objects, or "default" if none is created.
  name: ""
  # -- Its annotations.
  annotations: {}
rbac:
  # -- Create Role and RoleBinding. If false, and scaling.useApi is true, grant the same rights yourself.
  create: true

service:
  # -- Type of the Service for clients. Only a ClusterIP also has the HTTP port, 8090.
  type: ClusterIP
  # -- Its port.
  port: 9090
  # -- Its annotations.
  annotations: {}
  # -- SingleStack, PreferDualStack or RequireDualStack; empty: the cluster's default. For all Services.
  ipFamilyPolicy: ""
leaderService:
  # -- Create a Service for the leader only. The leader writes the address itself, so this needs scaling.useApi.
  enabled: false
  # -- Its port.
  port: 9090
  # -- Its annotations.
  annotations: {}
  # -- Family of the pods' addresses: IPv4 or IPv6.
  addressType: IPv4

podDisruptionBudget:
  # -- Limit evictions, for example by kubectl drain, to one pod at a time.
  enabled: true
  # -- Pods that may be missing at the same time.
  maxUnavailable: 1

networkPolicy:
  # -- Only peers may reach the peer port, clients the client port, and those listed below the HTTP port.
  enabled: true
  # -- Who may reach the client port (list of NetworkPolicy peers); empty: everybody.
  clientFrom: []
  # -- Who may reach the HTTP port besides the pods themselves, for metrics, status and the console.
  httpFrom:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: monitoring
  # -- Let servers and jobs reach only the servers, and the ports of DNS, the Kubernetes API and the object store. Those ports are open to any host, unless apiTo and storeTo narrow them.
  egress: true
  # -- Ports of the Kubernetes API; its address is not known to the chart.
  apiPorts: [443, 6443]
  # -- Where the Kubernetes API is (list of NetworkPolicy peers), as in [{ipBlock: {cidr: 10.0.0.1/32}}]; empty: any host.
  apiTo: []
  # -- Likewise for the object store, on backup.ports.
  storeTo: []
  # -- Further egress rules, for servers and jobs.
  extraEgress: []

metrics:
  # -- Scrape annotations (prometheus.io/...) on the pods, for a Prometheus without the operator.
  annotations: false
  serviceMonitor:
    # -- Create a ServiceMonitor. Use it or the PodMonitor, not both.
    enabled: false
    # -- Its labels, by which your Prometheus finds it.
    labels: {}
    # -- How often to scrape.
    interval: 15s
    # -- How long a scrape may take.
    scrapeTimeout: 10s
    # -- Relabelings.
    relabelings: []
    # -- Metric relabelings.
    metricRelabelings: []
  podMonitor:
    # -- Create a PodMonitor.
    enabled: false
    # -- Its labels.
    labels: {}
    # -- How often to scrape.
    interval: 15s
    # -- How long a scrape may take.
    scrapeTimeout: 10s
    # -- Relabelings.
    relabelings: []
    # -- Metric relabelings.
    metricRelabelings: []
  prometheusRule:
    # -- Create a PrometheusRule from files/alerts.yaml.
    enabled: false
    # -- Its labels, by which your Prometheus finds it.
    labels: {}
    # -- URL of your copy of docs/operations/runbooks.md, for the alerts to link to. Empty: they name that path.
    runbookUrl: ""
    # -- Names of alerts to leave out.
    disabled: []
    # -- Further rules, in a group of their own.
    extra: []
  dashboard:
    # -- Create a ConfigMap with the Grafana dashboard of files/dashboard.json.
    enabled: false
    # -- Label by which Grafana's sidecar finds it.
    label: grafana_dashboard
    # -- Value of that label.
    labelValue: "1"
    # -- Annotations, for example the folder.
    annotations: {}
    # -- Namespace for it; empty: the release's.
    namespace: ""

# -- Labels of the pods.
podLabels: {}
# -- Annotations of the pods.
podAnnotations: {}
jobs:
  # -- Labels of the pods of jobs, hooks, the archiver and helm test.
  podLabels: {}
  # -- Their annotations.
  podAnnotations: {}
# -- Further arguments of kvorum serve.
extraArgs: []
# -- Further environment variables.
extraEnv: []
# -- Further sources of environment variables.
extraEnvFrom: []
# -- Further volumes.
extraVolumes: []
# -- Further mounts of kvorum's container.
extraVolumeMounts: []
# -- Further init containers.
extraInitContainers: []
# -- Further containers in each pod.
extraContainers: []
# -- Further objects; templates are rendered.
extraObjects: []

# -- Start the pods without kvorum and without probes, to work on the volumes (docs/operations).
diagnosticMode: false
