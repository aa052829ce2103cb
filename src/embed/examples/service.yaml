# Runs service.rs as three replicas (deploy/embed.md). Clients use http://app-http:8080.
# Put the program into an image as its entry point, and name that image below.
#   openssl rand -hex 32 | kubectl create secret generic app --from-file=secret=/dev/stdin
#   kubectl apply --filename src/embed/examples/service.yaml
#   kubectl scale statefulset app --replicas 5
apiVersion: v1
kind: Service
metadata:
  name: app-peers
spec:
  clusterIP: None
  # Replicas become ready only after they have found each other.
  publishNotReadyAddresses: true
  selector: {app: app}
  ports: [{name: peers, port: 7001}]
---
apiVersion: v1
kind: Service
metadata:
  name: app-http
spec:
  selector: {app: app}
  ports: [{name: http, port: 8080}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: app
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: app}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: app
spec:
  serviceName: app-peers
  replicas: 3
  # A new cluster needs all founders at the same time.
  podManagementPolicy: Parallel
  # After a restart, the name of a Pod may have its old address for this long.
  minReadySeconds: 30
  selector:
    matchLabels: {app: app}
  template:
    metadata:
      labels: {app: app}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: app}
      containers:
        - name: app
          image: app:1
          workingDir: /var/lib/app
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: HOST, value: $(POD).app-peers}
            - {name: FOUNDERS, value: "app-0.app-peers,app-1.app-peers,app-2.app-peers"}
            - {name: ALL_REPLICAS, value: app-peers}
            - {name: SECRET_FILE, value: /etc/app/secret}
          readinessProbe:
            httpGet: {path: /readyz, port: 8080}
            periodSeconds: 2
          livenessProbe:
            httpGet: {path: /livez, port: 8080}
            timeoutSeconds: 10
          resources:
            requests: {cpu: 100m}
            # The member plans with 512 MiB, and the rest is for the service.
            limits: {memory: 640Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/app}
            - {name: secret, mountPath: /etc/app, readOnly: true}
      volumes:
        - {name: secret, secret: {secretName: app}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 2Gi}
