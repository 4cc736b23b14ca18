# A pod with the backups of deploy/kubernetes.yaml, in which you run `wukong restore`: docs/backup-jobs.md.
apiVersion: v1
kind: Pod
metadata:
  name: wukong-restore
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    fsGroup: 10001
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: restore
      image: wukong:latest
      args: [sleep, infinity]
      env:
        - {name: WUKONG_API, value: "http://wukong:5001"}
        - name: WUKONG_TOKEN
          valueFrom: {secretKeyRef: {name: wukong, key: manager-token, optional: true}}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      resources:
        requests: {cpu: 500m, memory: 1Gi}
        limits: {memory: 2Gi}
      volumeMounts:
        - {name: backups, mountPath: /backups}
        - {name: tmp, mountPath: /tmp}
        # For its managerToken.
        - {name: config, mountPath: /config, readOnly: true}
        # - {name: data, mountPath: /data}
  volumes:
    - name: backups
      persistentVolumeClaim: {claimName: wukong-backups}
    # A restore into a running cluster unpacks the backup here. Keep it as large as a node's volume.
    - name: tmp
      emptyDir: {sizeLimit: 10Gi}
    - name: config
      secret: {secretName: wukong-config, optional: true, defaultMode: 0440}
    # For the restore of a whole cluster: the volume of one stopped node.
    # - {name: data, persistentVolumeClaim: {claimName: data-wukong-1}}
