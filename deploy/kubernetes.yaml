# A cluster of three nodes with an Ingress and hourly backups, on Kubernetes 1.28 or newer. docs/kubernetes.md has the steps.
#
# Replace wukong:latest by your image, and chat.example.com by your host name. The pods use these Secrets:
#
#   wukong-config   the wk.yaml of `wukong config init --app --domain HOST`, under the key wk.yaml
#   wukong-files    the bucket for users' files, unless wk.yaml has one or has no files
#   wukong-tls      the certificate of the Ingress
#   wukong          optional: the keys cluster, manager-token and backend-token override the secrets of wk.yaml
#
# After the first start, set wukong.forbidNewSite: true in wk.yaml, so that pods without their volumes never create an empty site.
#
# `kubectl scale --replicas 5` adds nodes; before you take some away: `wukong cluster remove`. Each node needs a host of its own.
apiVersion: v1
kind: Service
metadata:
  name: wukong-nodes
  labels: {app: wukong}
spec:
  # Gives each node a name. They have to find one another before they can serve.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: wukong}
  ports:
    - {name: cluster, port: 11110}
    - {name: api, port: 5001}
---
# For backends and operators.
apiVersion: v1
kind: Service
metadata:
  name: wukong
  labels: {app: wukong}
spec:
  selector: {app: wukong}
  ports:
    - {name: api, port: 5001}
    - {name: console, port: 5300}
---
apiVersion: v1
kind: Service
metadata:
  name: wukong-clients
  labels: {app: wukong}
spec:
  type: LoadBalancer
  selector: {app: wukong}
  ports:
    - {name: tcp, port: 5100}
    - {name: websocket, port: 5200}
---
# For the Ingress. Fronts serve no files, so this is not part of `wukong-clients`.
apiVersion: v1
kind: Service
metadata:
  name: wukong-files
  labels: {app: wukong}
spec:
  selector: {app: wukong}
  ports:
    - {name: files, port: 5400}
---
# Clients' WebSockets and files, with TLS. The API and the console stay inside the cluster.
# The annotations are for Traefik 3, which also needs two options of its own. For those, and for other controllers: docs/kubernetes.md.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: wukong-public
  labels: {app: wukong}
  annotations:
    traefik.ingress.kubernetes.io/router.entrypoints: websecure
    traefik.ingress.kubernetes.io/router.tls: "true"
    # Traefik prefers the longer rule, and that of your app's path / is longer than that of /ws.
    traefik.ingress.kubernetes.io/router.priority: "1000"
    # A file's URL lets anyone download the file.
    traefik.ingress.kubernetes.io/router.observability.accesslogs: "false"
    traefik.ingress.kubernetes.io/router.observability.tracing: "false"
spec:
  ingressClassName: traefik
  tls:
    - hosts: [chat.example.com]
      secretName: wukong-tls
  rules:
    - host: chat.example.com
      http:
        paths:
          - path: /ws
            pathType: Exact
            backend:
              service: {name: wukong-clients, port: {name: websocket}}
          - path: /wukong-files/
            pathType: Prefix
            backend:
              service: {name: wukong-files, port: {name: files}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: wukong
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: wukong}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: wukong
  labels: {app: wukong}
spec:
  serviceName: wukong-nodes
  replicas: 3
  # A node is ready when the others are there.
  podManagementPolicy: Parallel
  ordinals: {start: 1}
  selector:
    matchLabels: {app: wukong}
  template:
    metadata:
      labels: {app: wukong}
    spec:
      terminationGracePeriodSeconds: 30
      enableServiceLinks: false
      # A host with two nodes would take the majority with it. Remove this only for a trial on one machine.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: wukong}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: wukong
          image: wukong:latest
          # A WK_ variable overrides wk.yaml, which overrides a DEFAULT_WK_ variable.
          env:
            - name: NUMBER
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - {name: WK_CLUSTER_NODEID, value: $(NUMBER)}
            - {name: WK_CLUSTER_ADDR, value: "tcp://0.0.0.0:11110"}
            - {name: WK_CLUSTER_SERVERADDR, value: "wukong-$(NUMBER).wukong-nodes:11110"}
            - {name: WK_CLUSTER_APIURL, value: "http://wukong-$(NUMBER).wukong-nodes:5001"}
            # The first three form the cluster, all others join it.
            - name: WK_CLUSTER_INITNODES
              value: 1@wukong-1.wukong-nodes:11110 2@wukong-2.wukong-nodes:11110 3@wukong-3.wukong-nodes:11110
            - name: WK_CLUSTER_SECRET
              valueFrom: {secretKeyRef: {name: wukong, key: cluster, optional: true}}
            - name: WK_MANAGERTOKEN
              valueFrom: {secretKeyRef: {name: wukong, key: manager-token, optional: true}}
            - name: WK_BACKENDTOKEN
              valueFrom: {secretKeyRef: {name: wukong, key: backend-token, optional: true}}
            # The client port is public, so clients need a token from your backend.
            - {name: WK_TOKENAUTHON, value: "true"}
            # Without 3, 6 and 11, through which strangers and blocked users can write: docs/channels.md.
            - {name: DEFAULT_WK_WUKONG_CLIENTCHANNELTYPES, value: 1 2 4 5 7 8 9 10 12}
            # For the hourly CronJob below.
            - {name: DEFAULT_WK_WUKONG_BACKUPOVERDUEAFTER, value: 3h}
            # Whoever reaches it can be any of its users.
            - {name: WK_DEMO_ON, value: "false"}
            # A node serves on while balancers in front of the cluster hear that it stops, as a preStop hook would make it.
            - {name: WK_WUKONG_STOPDELAY, value: 15s}
            # Operators reach the console with `kubectl port-forward`.
            - {name: WK_MANAGER_URL, value: "http://127.0.0.1:5300"}
            # What /route tells clients: the address of the Service `wukong-clients`, unless wk.yaml has another.
            - {name: DEFAULT_WK_EXTERNAL_TCPADDR, value: "chat.example.com:5100"}
            - {name: DEFAULT_WK_EXTERNAL_WSADDR, value: "ws://chat.example.com:5200"}
            - name: WK_WUKONG_FILES_URL
              valueFrom: {secretKeyRef: {name: wukong-files, key: url, optional: true}}
            - name: WK_WUKONG_FILES_S3_ENDPOINT
              valueFrom: {secretKeyRef: {name: wukong-files, key: endpoint, optional: true}}
            - name: WK_WUKONG_FILES_S3_REGION
              valueFrom: {secretKeyRef: {name: wukong-files, key: region, optional: true}}
            - name: WK_WUKONG_FILES_S3_BUCKET
              valueFrom: {secretKeyRef: {name: wukong-files, key: bucket, optional: true}}
            - name: WK_WUKONG_FILES_S3_ACCESSKEYID
              valueFrom: {secretKeyRef: {name: wukong-files, key: access-key-id, optional: true}}
            - name: WK_WUKONG_FILES_S3_SECRETACCESSKEY
              valueFrom: {secretKeyRef: {name: wukong-files, key: secret-access-key, optional: true}}
          ports:
            - {name: api, containerPort: 5001}
            - {name: tcp, containerPort: 5100}
            - {name: websocket, containerPort: 5200}
            - {name: console, containerPort: 5300}
            - {name: files, containerPort: 5400}
            - {name: cluster, containerPort: 11110}
          # If you add a liveness probe, use /healthz: /health fails without a majority, and a restart does not help then.
          readinessProbe:
            httpGet: {path: /health, port: console}
            periodSeconds: 2
            timeoutSeconds: 3
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            # 1 GiB for the node, and the rest for commands in its container and cached files. Add 512Mi for each worker.
            # Above about 50,000 registered users, see docs/performance.md.
            requests: {cpu: 500m, memory: 2Gi}
            limits: {memory: 2Gi}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            - {name: config, mountPath: /config, readOnly: true}
      volumes:
        # On disk and as large as the data, because restores and imports put their temporary files here.
        - name: tmp
          emptyDir: {sizeLimit: 10Gi}
        - name: config
          secret: {secretName: wukong-config, optional: true, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: wukong-backups
spec:
  accessModes: [ReadWriteOnce]
  resources:
    # Seven full backups of a node's volume, the one being written, the incremental ones, and one copy of the users' files.
    requests: {storage: 100Gi}
---
# docs/backup-jobs.md
apiVersion: batch/v1
kind: CronJob
metadata:
  name: wukong-backup
spec:
  schedule: "0 * * * *"
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 1800
  jobTemplate:
    spec:
      backoffLimit: 2
      # No activeDeadlineSeconds: a large backup takes many hours, and the job itself ends a step that makes no progress.
      template:
        metadata:
          labels: {app: wukong-backup}
        spec:
          restartPolicy: Never
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            fsGroup: 10001
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: wukong:latest
              args: [wukong-backup, /backups]
              env:
                # Not the Service `wukong`: all requests of a backup have to reach the same node.
                - name: WUKONG_API
                  value: http://wukong-1.wukong-nodes:5001,http://wukong-2.wukong-nodes:5001,http://wukong-3.wukong-nodes:5001
                - name: WUKONG_TOKEN
                  valueFrom: {secretKeyRef: {name: wukong, key: manager-token, optional: true}}
                - {name: RESTIC_CACHE_DIR, value: /tmp/restic}
              envFrom:
                - secretRef: {name: wukong-backup, optional: true}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              resources:
                requests: {cpu: 250m, memory: 256Mi}
                limits: {memory: 1Gi}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                - {name: tmp, mountPath: /tmp}
                # For its managerToken.
                - {name: config, mountPath: /config, readOnly: true}
          volumes:
            - name: backups
              persistentVolumeClaim: {claimName: wukong-backups}
            - name: tmp
              emptyDir: {sizeLimit: 10Gi}
            - name: config
              secret: {secretName: wukong-config, optional: true, defaultMode: 0440}
