# Generated from the Helm chart by `cargo xtask chart`. docs/reference/helm-chart.md says how to apply it.
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  labels:
    app.kubernetes.io/instance: ringfort
    app.kubernetes.io/name: ringfort
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: ringfort-0.5.0
  name: ringfort-node
  namespace: ringfort
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: node
      app.kubernetes.io/instance: ringfort
      app.kubernetes.io/name: ringfort
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  labels:
    app.kubernetes.io/instance: ringfort
    app.kubernetes.io/name: ringfort
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: ringfort-0.5.0
  name: ringfort-router
  namespace: ringfort
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: router
      app.kubernetes.io/instance: ringfort
      app.kubernetes.io/name: ringfort
  unhealthyPodEvictionPolicy: AlwaysAllow
---
apiVersion: v1
data:
  bootstrap_expect: "3"
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/instance: ringfort
    app.kubernetes.io/name: ringfort
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: ringfort-0.5.0
  name: ringfort-formation
  namespace: ringfort
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/instance: ringfort
    app.kubernetes.io/name: ringfort
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: ringfort-0.5.0
  name: ringfort-nodes
  namespace: ringfort
spec:
  clusterIP: None
  ports:
  - appProtocol: tcp
    name: client
    port: 7400
  - appProtocol: tcp
    name: peer
    port: 7401
  - name: health
    port: 7402
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: node
    app.kubernetes.io/instance: ringfort
    app.kubernetes.io/name: ringfort
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/instance: ringfort
    app.kubernetes.io/name: ringfort
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: ringfort-0.5.0
  name: ringfort
  namespace: ringfort
spec:
  ports:
  - appProtocol: https
    name: client
    port: 7500
    targetPort: client
  selector:
    app.kubernetes.io/component: router
    app.kubernetes.io/instance: ringfort
    app.kubernetes.io/name: ringfort
  type: ClusterIP
---
apiVersion: apps/v1
kind: Deployment
metadata:
  labels:
    app.kubernetes.io/instance: ringfort
    app.kubernetes.io/name: ringfort
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: ringfort-0.5.0
  name: ringfort-router
  namespace: ringfort
spec:
  selector:
    matchLabels:
      app.kubernetes.io/component: router
      app.kubernetes.io/instance: ringfort
      app.kubernetes.io/name: ringfort
  strategy:
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  template:
    metadata:
      annotations:
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: temporary
        kubectl.kubernetes.io/default-container: ringfort
        ringfort/config: |
          [listen]
          client = "0.0.0.0:7500"
          health = "0.0.0.0:7402"
          [router]
          nodes = ["https://ringfort-0.ringfort-nodes.ringfort.svc.cluster.local:7400","https://ringfort-1.ringfort-nodes.ringfort.svc.cluster.local:7400","https://ringfort-2.ringfort-nodes.ringfort.svc.cluster.local:7400"]
          stop_delay = "5s"
          [security]
          client_cert = "/tls/routers/router.pem"
          client_key = "/tls/routers/router.key"
          health_tls = false
          insecure = false
          peer_ca = "/ca/ca.pem"
          peer_cert = "/tls/routers/router.pem"
          peer_key = "/tls/routers/router.key"
      labels:
        app.kubernetes.io/component: router
        app.kubernetes.io/instance: ringfort
        app.kubernetes.io/name: ringfort
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: router
                  app.kubernetes.io/instance: ringfort
                  app.kubernetes.io/name: ringfort
              topologyKey: kubernetes.io/hostname
            weight: 100
      automountServiceAccountToken: false
      containers:
      - args:
        - router
        - --config=/config/ringfort.toml
        env:
        - name: TMPDIR
          value: /temporary
        image: ringfort:0.5.0
        imagePullPolicy: IfNotPresent
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /livez
            port: health
          periodSeconds: 10
          timeoutSeconds: 5
        name: ringfort
        ports:
        - containerPort: 7500
          name: client
        - containerPort: 7402
          name: health
        readinessProbe:
          failureThreshold: 5
          httpGet:
            path: /readyz
            port: health
          periodSeconds: 2
          successThreshold: 1
          timeoutSeconds: 2
        resources:
          limits:
            memory: 1Gi
          requests:
            cpu: 250m
            memory: 256Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - mountPath: /config
          name: config
          readOnly: true
        - mountPath: /ca
          name: ca
          readOnly: true
        - mountPath: /tls
          name: tls
          readOnly: true
        - mountPath: /temporary
          name: temporary
      enableServiceLinks: false
      initContainers:
      - args:
        - certs
        - issue
        - --router=router
        - --dir=/tls
        - --ca-key=/authority/tls.key
        - --host=ringfort
        - --host=ringfort.ringfort
        - --host=ringfort.ringfort.svc
        - --host=ringfort.ringfort.svc.cluster.local
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        image: ringfort:0.5.0
        imagePullPolicy: IfNotPresent
        name: certificate
        resources:
          limits:
            memory: 1Gi
          requests:
            cpu: 250m
            memory: 256Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - mountPath: /tls
          name: tls
        - mountPath: /tls/ca.pem
          name: authority
          readOnly: true
          subPath: tls.crt
        - mountPath: /authority
          name: authority
          readOnly: true
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 60
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: router
            app.kubernetes.io/instance: ringfort
            app.kubernetes.io/name: ringfort
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - downwardAPI:
          items:
          - fieldRef:
              fieldPath: metadata.annotations['ringfort/config']
            path: ringfort.toml
        name: config
      - name: ca
        secret:
          items:
          - key: tls.crt
            path: ca.pem
          secretName: ringfort-authority
      - emptyDir:
          medium: Memory
        name: tls
      - name: authority
        secret:
          secretName: ringfort-authority
      - emptyDir: {}
        name: temporary
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  labels:
    app.kubernetes.io/instance: ringfort
    app.kubernetes.io/name: ringfort
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: ringfort-0.5.0
  name: ringfort-router
  namespace: ringfort
spec:
  maxReplicas: 10
  metrics:
  - resource:
      name: cpu
      target:
        averageUtilization: 70
        type: Utilization
    type: Resource
  minReplicas: 2
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: ringfort-router
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  labels:
    app.kubernetes.io/instance: ringfort
    app.kubernetes.io/name: ringfort
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: ringfort-0.5.0
  name: ringfort
  namespace: ringfort
spec:
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  podManagementPolicy: Parallel
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/component: node
      app.kubernetes.io/instance: ringfort
      app.kubernetes.io/name: ringfort
  serviceName: ringfort-nodes
  template:
    metadata:
      annotations:
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: temporary
        kubectl.kubernetes.io/default-container: ringfort
        ringfort/config: |
          [cluster]
          seeds = ["ringfort-0.ringfort-nodes.ringfort.svc.cluster.local:7401","ringfort-1.ringfort-nodes.ringfort.svc.cluster.local:7401","ringfort-2.ringfort-nodes.ringfort.svc.cluster.local:7401","dns+a://ringfort-nodes.ringfort.svc.cluster.local:7401"]
          [listen]
          client = "0.0.0.0:7400"
          health = "0.0.0.0:7402"
          peer = "0.0.0.0:7401"
          [security]
          health_tls = false
          insecure = false
          peer_ca = "/ca/ca.pem"
          root_password_file = "/password/password"
      labels:
        app.kubernetes.io/component: node
        app.kubernetes.io/instance: ringfort
        app.kubernetes.io/name: ringfort
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: node
                  app.kubernetes.io/instance: ringfort
                  app.kubernetes.io/name: ringfort
              topologyKey: kubernetes.io/hostname
            weight: 100
      automountServiceAccountToken: false
      containers:
      - args:
        - server
        - --config=/config/ringfort.toml
        - --zone=$(ZONE)
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: ZONE
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['topology.kubernetes.io/zone']
        - name: RINGFORT_NODE__ID
          value: $(POD_NAME)
        - name: RINGFORT_NODE__DATA_DIR
          value: /data/node
        - name: RINGFORT_CLUSTER__BOOTSTRAP_EXPECT
          valueFrom:
            configMapKeyRef:
              key: bootstrap_expect
              name: ringfort-formation
        - name: RINGFORT_LISTEN__ADVERTISE_CLIENT
          value: $(POD_NAME).ringfort-nodes.ringfort.svc.cluster.local:7400
        - name: RINGFORT_LISTEN__ADVERTISE_PEER
          value: $(POD_NAME).ringfort-nodes.ringfort.svc.cluster.local:7401
        - name: RINGFORT_SECURITY__PEER_CERT
          value: /tls/$(POD_NAME).pem
        - name: RINGFORT_SECURITY__PEER_KEY
          value: /tls/$(POD_NAME).key
        - name: RINGFORT_SECURITY__CLIENT_CERT
          value: /tls/$(POD_NAME).pem
        - name: RINGFORT_SECURITY__CLIENT_KEY
          value: /tls/$(POD_NAME).key
        - name: RINGFORT_ENDPOINT
          value: https://$(POD_NAME).ringfort-nodes.ringfort.svc.cluster.local:7400
        - name: RINGFORT_CA
          value: /ca/ca.pem
        - name: RINGFORT_USER
          value: root
        - name: RINGFORT_PASSWORD_FILE
          value: /password/password
        - name: TMPDIR
          value: /temporary
        image: ringfort:0.5.0
        imagePullPolicy: IfNotPresent
        lifecycle:
          preStop:
            sleep:
              seconds: 3
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /livez
            port: health
          periodSeconds: 10
          timeoutSeconds: 5
        name: ringfort
        ports:
        - containerPort: 7400
          name: client
        - containerPort: 7401
          name: peer
        - containerPort: 7402
          name: health
        readinessProbe:
          failureThreshold: 5
          httpGet:
            path: /readyz?caught_up=true
            port: health
          periodSeconds: 2
          successThreshold: 5
          timeoutSeconds: 2
        resources:
          limits:
            memory: 2Gi
          requests:
            cpu: 250m
            memory: 2Gi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - mountPath: /data
          name: data
        - mountPath: /config
          name: config
          readOnly: true
        - mountPath: /ca
          name: ca
          readOnly: true
        - mountPath: /password
          name: password
          readOnly: true
        - mountPath: /tls
          name: tls
          readOnly: true
        - mountPath: /temporary
          name: temporary
      enableServiceLinks: false
      initContainers:
      - args:
        - certs
        - issue
        - $(POD_NAME)
        - --dir=/tls
        - --ca-key=/authority/tls.key
        - --host=$(POD_NAME).ringfort-nodes.ringfort.svc.cluster.local
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        image: ringfort:0.5.0
        imagePullPolicy: IfNotPresent
        name: certificate
        resources:
          limits:
            memory: 2Gi
          requests:
            cpu: 250m
            memory: 2Gi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - mountPath: /tls
          name: tls
        - mountPath: /tls/ca.pem
          name: authority
          readOnly: true
          subPath: tls.crt
        - mountPath: /authority
          name: authority
          readOnly: true
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 60
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: node
            app.kubernetes.io/instance: ringfort
            app.kubernetes.io/name: ringfort
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - downwardAPI:
          items:
          - fieldRef:
              fieldPath: metadata.annotations['ringfort/config']
            path: ringfort.toml
        name: config
      - name: ca
        secret:
          items:
          - key: tls.crt
            path: ca.pem
          secretName: ringfort-authority
      - name: password
        secret:
          secretName: ringfort-root
      - emptyDir:
          medium: Memory
        name: tls
      - name: authority
        secret:
          secretName: ringfort-authority
      - emptyDir: {}
        name: temporary
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 10Gi
