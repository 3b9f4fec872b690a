# A program that increments a counter, and counts the acknowledgements. A lost write would leave the counter behind.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: writer
---
apiVersion: v1
kind: Pod
metadata:
  name: writer
spec:
  serviceAccountName: writer
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: writer
      image: kvorum:tour
      command:
        - python
        - -c
        - |
          import itertools, time
          import kvorum

          with kvorum.connect() as db:
              db.delete("counter")
              for acknowledged in itertools.count(1):
                  counter = db.increment("counter")
                  print(f"{acknowledged} writes acknowledged, {acknowledged - counter} lost")
                  if counter != acknowledged:
                      raise SystemExit(1)
                  time.sleep(0.05)
      env:
        - name: KVORUM_URL
          value: kvorums://kvorum.kvorum-tour.svc/tour?ca_file=/var/run/secrets/kvorum/ca.crt&timeout=120
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      volumeMounts:
        - {name: kvorum, mountPath: /var/run/secrets/kvorum, readOnly: true}
  volumes:
    - name: kvorum
      projected:
        sources:
          - serviceAccountToken: {audience: kvorum, path: token}
          - configMap: {name: kvorum-kvorum-tour-ca, items: [{key: ca.crt, path: ca.crt}]}
