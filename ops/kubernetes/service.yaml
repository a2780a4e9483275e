# Three replicas of a service that starts with `Replica::from_env`, such as the shop of docs/guide/shop.md with the feature `postgres`.
# First make its image with service.Dockerfile, and write the image's name below. Then make the certificates as
# docs/guide/running.md says, with `shop` in place of `orders`, and run this in a namespace that is there:
#   kubectl create secret generic shop-tls -n NAMESPACE --from-file=tls
#   kubectl create secret generic shop-database -n NAMESPACE --from-file=url=FILE_WITH_THE_POSTGRES_URL
#   kubectl apply -n NAMESPACE -f service.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
spec:
  replicas: 3
  # With `keep_warm`, a new pod is ready only when it has preloaded its state, which may take ten minutes. The default of 600
  # would mark such a rollout as failed. A pod that can load nothing stays unready, and so stops its rollout.
  progressDeadlineSeconds: 900
  strategy:
    # One pod at a time, and only once its replacement is ready. The default of 25% can stop a shard's holder and standby together.
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  selector:
    matchLabels: { app: shop }
  template:
    metadata:
      # The alerts tell the deployments of a namespace apart by `job`. Without this label, all pods of the cluster share one job.
      labels: { app: shop, job: shop }
      # The usual scrape configuration for pods reads these. With the Prometheus Operator, make a PodMonitor for the port `metrics`,
      # with `jobLabel: job`.
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "9464" }
    spec:
      automountServiceAccountToken: false
      # More than the `preStop` below, LEASEHOLD_STOP_WITHIN, and 2 s for telemetry.
      terminationGracePeriodSeconds: 35
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: { type: RuntimeDefault }
      containers:
      - name: shop
        # Yours.
        image: shop
        args: ["0.0.0.0:8080"]
        # A starting point. The memory must also hold the cache of the entities.
        # The processor has no limit, because a throttled process renews its leases late.
        resources:
          requests: { cpu: 500m, memory: 512Mi }
        securityContext:
          allowPrivilegeEscalation: false
          capabilities: { drop: [ALL] }
        env:
        - name: LEASEHOLD_STORE
          valueFrom:
            secretKeyRef: { name: shop-database, key: url }
        - name: LEASEHOLD_DATABASE
          valueFrom:
            secretKeyRef: { name: shop-database, key: url }
        - name: LEASEHOLD_REPLICA
          valueFrom:
            fieldRef: { fieldPath: metadata.name }
        - name: LEASEHOLD_ADVERTISE
          valueFrom:
            fieldRef: { fieldPath: status.podIP }
        - { name: LEASEHOLD_LISTEN, value: "0.0.0.0:7400" }
        - { name: LEASEHOLD_TLS_CA, value: /tls/ca.crt }
        - { name: LEASEHOLD_TLS_CERT, value: /tls/tls.crt }
        - { name: LEASEHOLD_TLS_KEY, value: /tls/tls.key }
        - { name: LEASEHOLD_TLS_NAME, value: shop.internal }
        # With `keep_warm`, allow at least three loads, and keep `terminationGracePeriodSeconds` 15 s above this. An autoscaler ignores
        # the disruption budget below, and can stop a shard's holder together with its standby.
        - { name: LEASEHOLD_STOP_WITHIN, value: 20s }
        - { name: OTEL_METRICS_EXPORTER, value: prometheus }
        - { name: OTEL_EXPORTER_PROMETHEUS_HOST, value: 0.0.0.0 }
        ports:
        - { name: http, containerPort: 8080 }
        - { name: tcp-leasehold, containerPort: 7400 }
        - { name: metrics, containerPort: 9464 }
        readinessProbe:
          httpGet: { path: /readyz, port: metrics }
          periodSeconds: 2
        livenessProbe:
          httpGet: { path: /healthz, port: metrics }
        # The port closes at SIGTERM, so the Service must have dropped the pod before. This needs Kubernetes 1.30.
        lifecycle:
          preStop:
            sleep: { seconds: 5 }
        # Without `subPath`, so that a renewed certificate arrives.
        volumeMounts:
        - { name: tls, mountPath: /tls, readOnly: true }
      volumes:
      - name: tls
        secret: { secretName: shop-tls }
---
# For clients. The replicas call each other at the addresses of their pods.
apiVersion: v1
kind: Service
metadata:
  name: shop
spec:
  selector: { app: shop }
  ports:
  - { name: http, port: 80, targetPort: http }
---
# A drain of nodes also evicts one pod at a time, and then waits until its replacement is ready.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: shop
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: shop }
