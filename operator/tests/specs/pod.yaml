allowRollback: true
pod:
  imagePullSecrets: [{name: registry}]
  nodeSelector: {pool: mqtt}
  tolerations: [{key: dedicated, operator: Equal, value: mqtt, effect: NoSchedule}]
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
          - matchExpressions: [{key: kubernetes.io/arch, operator: In, values: [amd64]}]
  priorityClassName: messaging
  labels: {team: iot}
  annotations: {prometheus.io/scrape: "true"}
  env:
    - {name: TIDEMILL_LOG, value: debug}
    - name: HTTPS_PROXY
      valueFrom: {secretKeyRef: {name: proxy, key: url}}
  volumes:
    - {name: company-ca, configMap: {name: company-ca}}
    - {name: scratch, emptyDir: {}}
  volumeMounts:
    - {name: company-ca, mountPath: /etc/company-ca, readOnly: true}
    - {name: scratch, mountPath: /tmp}
  serviceAccountAnnotations: {eks.amazonaws.com/role-arn: "arn:aws:iam::111122223333:role/archive"}
