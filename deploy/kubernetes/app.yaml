# Three replicas of an application that embeds the engine. Set the image, and create the secret as in docs/production.md.
apiVersion: v1
kind: Service
metadata:
  name: app
spec:
  selector:
    app: app
  ports:
    - { name: http, port: 80, targetPort: http }
---
apiVersion: v1
kind: Service
metadata:
  name: app-members
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app: app
  ports:
    - { name: members, port: 2380 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: app
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: app
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: app
spec:
  serviceName: app-members
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app: app
  template:
    metadata:
      labels:
        app: app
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
              app: app
      containers:
        - name: app
          image: registry.example.com/d-engine-app:0.3.0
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
            - { name: D_ENGINE_LISTEN_PEER_URLS, value: "https://0.0.0.0:2380" }
            - { name: D_ENGINE_INITIAL_ADVERTISE_PEER_URLS, value: "https://$(D_ENGINE_NAME).app-members:2380" }
            - name: D_ENGINE_INITIAL_CLUSTER
              value: app-0=https://app-0.app-members:2380,app-1=https://app-1.app-members:2380,app-2=https://app-2.app-members:2380
            - { name: D_ENGINE_JOIN_KEY_FILE, value: /secrets/join-key }
          ports:
            - { name: members, containerPort: 2380 }
            - { name: http, containerPort: 8080 }
          startupProbe:
            httpGet: { path: /livez, port: http }
            periodSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet: { path: /livez, port: http }
          readinessProbe:
            httpGet: { path: /readyz, port: http }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: secrets, mountPath: /secrets, readOnly: true }
      volumes:
        - name: secrets
          secret: { secretName: app }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
