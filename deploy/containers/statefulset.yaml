# Three members on Kubernetes (install.md). Clients use http://quorate-client:4001.
#   quorate cert secret | kubectl create secret generic quorate --from-file=secret=/dev/stdin
#   kubectl apply --filename deploy/containers/statefulset.yaml
#   kubectl exec quorate-0 -- quorate status
apiVersion: v1
kind: Service
metadata:
  name: quorate
spec:
  clusterIP: None
  # Members become ready only after they have found each other.
  publishNotReadyAddresses: true
  selector: {app: quorate}
  ports: [{name: peers, port: 7001}]
---
apiVersion: v1
kind: Service
metadata:
  name: quorate-client
spec:
  selector: {app: quorate}
  ports: [{name: clients, port: 4001}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: quorate}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
spec:
  serviceName: quorate
  replicas: 3
  # A new cluster needs all three Pods.
  podManagementPolicy: Parallel
  # After a restart, the name of a Pod may have its old address for this long.
  minReadySeconds: 30
  selector:
    matchLabels: {app: quorate}
  template:
    metadata:
      labels: {app: quorate}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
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
                  matchLabels: {app: quorate}
      containers:
        - name: quorate
          image: quorate:0.11.0
          env:
            - name: ETCD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: ETCD_DATA_DIR
              value: /var/lib/quorate/data
          args:
            - -listen-client-urls=http://[::]:4001
            - -listen-peer-urls=http://[::]:7001
            - -advertise-client-urls=http://$(ETCD_NAME).quorate.$(NAMESPACE).svc:4001
            - -initial-advertise-peer-urls=http://$(ETCD_NAME).quorate:7001
            - -initial-cluster=quorate-0=http://quorate-0.quorate:7001,quorate-1=http://quorate-1.quorate:7001,quorate-2=http://quorate-2.quorate:7001
            - -initial-cluster-token=$(NAMESPACE)
            - -cluster-secret-file=/etc/quorate/secret
            # All Pods. Further replicas may have the data when the first three have lost theirs.
            - -peers=quorate:7001
          readinessProbe:
            httpGet: {path: /readyz, port: 4001}
            periodSeconds: 2
          livenessProbe:
            httpGet: {path: /livez, port: 4001}
            timeoutSeconds: 10
          resources:
            requests: {cpu: 100m}
            # The quota follows from this: 448 MiB of keys.
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorate}
            - {name: secret, mountPath: /etc/quorate, readOnly: true}
      volumes:
        - {name: secret, secret: {secretName: quorate, defaultMode: 0440}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 4Gi}
