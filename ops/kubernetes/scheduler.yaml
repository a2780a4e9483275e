# A program that one of three pods runs.
# First make an image that holds the program and `leasehold`, and write its name and the path of the program below, in `image` and `command`.
# Then, in a namespace that is there:
#   kubectl apply -n NAMESPACE -f rights.yaml -f scheduler.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: scheduler
spec:
  replicas: 3
  selector:
    matchLabels: { app: scheduler }
  template:
    metadata:
      # The alerts tell the deployments of a namespace apart by `job`. Without this label, all pods of the cluster share one job.
      labels: { app: scheduler, job: scheduler }
      # The usual scrape configuration for pods reads these. With the Prometheus Operator, make a PodMonitor for the port `metrics`,
      # with `jobLabel: job`.
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "9464" }
    spec:
      serviceAccountName: leasehold
      # The sum of `--drain` below, `--grace`, which is 2 s, and ten seconds.
      terminationGracePeriodSeconds: 42
      # With that of the container, what a `restricted` namespace asks for.
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: { type: RuntimeDefault }
      containers:
      - name: scheduler
        # Yours.
        image: registry.example/scheduler:1
        # `--drain` is the time that your program may need after TERM.
        command: [leasehold, elect, scheduler, --drain=30s, "--metrics=0.0.0.0:9464", --, /usr/local/bin/scheduler]
        # A starting point. Add what your program needs.
        # The processor has no limit, because a throttled process renews its leases late.
        resources:
          requests: { cpu: 100m, memory: 128Mi }
        securityContext:
          allowPrivilegeEscalation: false
          capabilities: { drop: [ALL] }
        env:
        # The namespace of the pod.
        - name: LEASEHOLD_STORE
          value: "kubernetes:"
        # So that `kubectl get lease scheduler` names the pod that leads.
        - name: LEASEHOLD_REPLICA
          valueFrom:
            fieldRef: { fieldPath: metadata.name }
        ports:
        - { name: http, containerPort: 8080 }
        - { name: metrics, containerPort: 9464 }
        # A pod that waits for the lease is ready too, or a rollout would wait for it for ever.
        readinessProbe:
          httpGet: { path: /readyz, port: metrics }
        livenessProbe:
          httpGet: { path: /healthz, port: metrics }
---
# All pods by name, for a proxy that asks each of them at /leader/scheduler on the port `metrics` whether it leads.
apiVersion: v1
kind: Service
metadata:
  name: scheduler-pods
spec:
  clusterIP: None
  selector: { app: scheduler }
  ports:
  - { name: http, port: 8080 }
  - { name: metrics, port: 9464 }
