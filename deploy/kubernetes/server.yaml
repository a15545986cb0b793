# Three standalone servers with mutual TLS. Set the image, and create the secret as in docs/production.md.
apiVersion: v1
kind: Service
metadata:
  name: d-engine
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app: d-engine
  ports:
    - { name: clients, port: 2379 }
    - { name: members, port: 2380 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: d-engine
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: d-engine
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: d-engine
spec:
  serviceName: d-engine
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app: d-engine
  template:
    metadata:
      labels:
        app: d-engine
    spec:
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              app: d-engine
      containers:
        - name: d-engine
          image: registry.example.com/d-engine:1.0.0-rc.6
          args: [serve]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          # The default storage quota is derived from the memory limit.
          resources:
            requests: { cpu: 500m, memory: 1Gi }
            limits: { memory: 1Gi }
          env:
            - name: D_ENGINE_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: D_ENGINE_DATA_DIR, value: /data/member }
            - { name: D_ENGINE_LISTEN_CLIENT_URLS, value: "https://0.0.0.0:2379" }
            - { name: D_ENGINE_ADVERTISE_CLIENT_URLS, value: "https://$(D_ENGINE_NAME).d-engine:2379" }
            - { name: D_ENGINE_PEER_LISTEN, value: "https://0.0.0.0:2380" }
            - { name: D_ENGINE_PEER_ADVERTISE, value: "https://$(D_ENGINE_NAME).d-engine:2380" }
            - name: D_ENGINE_BOOTSTRAP
              value: d-engine-0=https://d-engine-0.d-engine:2380,d-engine-1=https://d-engine-1.d-engine:2380,d-engine-2=https://d-engine-2.d-engine:2380
            - { name: D_ENGINE_LISTEN_METRICS_URLS, value: "http://0.0.0.0:2381" }
            - { name: D_ENGINE_CERT_FILE, value: /certs/cert.pem }
            - { name: D_ENGINE_KEY_FILE, value: /certs/key.pem }
            - { name: D_ENGINE_TRUSTED_CA_FILE, value: /certs/ca.pem }
            - { name: D_ENGINE_PEER_TLS_CERT_FILE, value: /certs/cert.pem }
            - { name: D_ENGINE_PEER_TLS_KEY_FILE, value: /certs/key.pem }
            - { name: D_ENGINE_PEER_TLS_CA_FILE, value: /certs/ca.pem }
            - { name: D_ENGINE_PEER_TLS_CERT_NAMES, value: d-engine }
          ports:
            - { name: clients, containerPort: 2379 }
            - { name: members, containerPort: 2380 }
            - { name: metrics, containerPort: 2381 }
          startupProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: certs, mountPath: /certs, readOnly: true }
      volumes:
        - name: certs
          secret: { secretName: d-engine }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
