# Fronts for the cluster of kubernetes.yaml: docs/kubernetes.md.
#
#   kubectl apply -f deploy/kubernetes-fronts.yaml
#
# The Service `wukong-clients` and the Ingress then lead to them instead of the nodes. To go back, apply kubernetes.yaml again.
# Enter your image and your host name; `kubectl scale statefulset/wukong-front --replicas 5` adds fronts.
apiVersion: v1
kind: Service
metadata:
  name: wukong-clients
  labels: {app: wukong}
spec:
  type: LoadBalancer
  selector: {app: wukong-front}
  ports:
    - {name: tcp, port: 5100}
    - {name: websocket, port: 5200}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: wukong-front
  labels: {app: wukong-front}
spec:
  serviceName: wukong-clients
  replicas: 2
  podManagementPolicy: Parallel
  # Numbers that no node has.
  ordinals: {start: 901}
  selector:
    matchLabels: {app: wukong-front}
  template:
    metadata:
      labels: {app: wukong-front}
    spec:
      terminationGracePeriodSeconds: 30
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: wukong
          image: wukong:latest
          env:
            - name: NUMBER
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - {name: WK_CLUSTER_NODEID, value: $(NUMBER)}
            - {name: WK_CLUSTER_ROLE, value: proxy}
            - name: WK_CLUSTER_SEED
              value: 1@wukong-1.wukong-nodes:11110 2@wukong-2.wukong-nodes:11110 3@wukong-3.wukong-nodes:11110
            - name: WK_CLUSTER_SECRET
              valueFrom: {secretKeyRef: {name: wukong, key: cluster, optional: true}}
            - {name: WK_WUKONG_STOPDELAY, value: 15s}
            # What /route tells clients, unless wk.yaml has other addresses.
            - {name: DEFAULT_WK_EXTERNAL_TCPADDR, value: "chat.example.com:5100"}
            - {name: DEFAULT_WK_EXTERNAL_WSADDR, value: "ws://chat.example.com:5200"}
          ports:
            - {name: http, containerPort: 5001}
            - {name: tcp, containerPort: 5100}
            - {name: websocket, containerPort: 5200}
          readinessProbe:
            httpGet: {path: /health, port: http}
            periodSeconds: 2
            timeoutSeconds: 3
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 500m, memory: 256Mi}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: config, mountPath: /config, readOnly: true}
      volumes:
        - name: tmp
          emptyDir: {medium: Memory, sizeLimit: 16Mi}
        - name: config
          secret: {secretName: wukong-config, optional: true, defaultMode: 0440}
