# Identical replicas of an application that embeds the engine. They need no volumes, and can scale to any number, even zero.
# Set the image and the bucket, and create the secrets as in docs/production.md.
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
kind: Deployment
metadata:
  name: app
spec:
  # Two replicas and the bucket survive the loss of any one of the three. See docs/discovery.md.
  replicas: 2
  # Outlasts a newcomer's probation, so that a version that crashes soon after it starts never displaces a working one.
  minReadySeconds: 15
  # A new replica has the data before an old one leaves.
  strategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  selector:
    matchLabels:
      app: app
  template:
    metadata:
      labels:
        app: app
    spec:
      enableServiceLinks: false
      terminationGracePeriodSeconds: 65
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app: app
      containers:
        - name: app
          image: registry.example.com/d-engine-app:1.0.0-rc.6
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          # Connections keep arriving until every node has learned that the pod has left the Service.
          lifecycle:
            preStop:
              sleep: { seconds: 5 }
          # The default storage quota is derived from the memory limit.
          resources:
            requests: { cpu: 500m, memory: 1Gi }
            limits: { memory: 1Gi }
          env:
            - name: D_ENGINE_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: D_ENGINE_DATA_DIR, value: /data/member }
            - { name: D_ENGINE_PEER_LISTEN, value: "https://0.0.0.0:2380" }
            - { name: D_ENGINE_DISCOVERY, value: "s3://my-bucket/app" }
            - { name: D_ENGINE_BACKUP_URL, value: "s3://my-bucket/app" }
            # "recover" also survives the loss of all replicas at once, but may lose the last writes.
            - { name: D_ENGINE_IF_QUORUM_LOST, value: wait }
            # A little less than terminationGracePeriodSeconds without the preStop delay. A pod cannot read them.
            - { name: D_ENGINE_CLOSE_TIMEOUT, value: 58s }
            - { name: D_ENGINE_PEER_JOIN_KEY_FILE, value: /secrets/join-key }
          envFrom:
            - secretRef: { name: app-bucket }
          ports:
            - { name: members, containerPort: 2380 }
            - { name: http, containerPort: 8080 }
          startupProbe:
            httpGet: { path: /livez, port: http }
            periodSeconds: 5
            failureThreshold: 120
          # Restarts a replica whose engine has closed because its cluster went on without it.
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
        - name: data
          emptyDir: {}
